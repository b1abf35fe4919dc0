//! The events about outages that no leader was there to record.

use std::time::{Duration, Instant};

use lvsmesh_core::model::text;
use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::probe::probe_once;

const TIMEOUT: Duration = Duration::from_secs(40);

/// Waits until a new client is served or not, and returns the time.
fn wait_for_client(cluster: &Cluster, is_served: bool) -> Instant {
    eventually(&format!("a client is served: {is_served}"), TIMEOUT, || {
        cluster.lab.run_on(CLIENT.0, "ip neighbour flush all");
        (probe_once(cluster.lab.node(CLIENT.0), VIP).is_some() == is_served).then(Instant::now)
    })
}

/// Waits until `count` outages are committed, and returns the two events of the last one.
fn wait_for_outage(cluster: &Cluster, count: usize) -> [String; 2] {
    eventually(&format!("{count} outages are recorded"), TIMEOUT, || {
        let events = cluster.ctl(LVS_1.0).run(&["events"]).out;
        let committed = events.lines().filter(|it| !it.contains("not committed"));
        let lines: Vec<&str> = committed.filter(|it| it.contains("the outage")).collect();
        assert!(lines.len() <= 2 * count, "{events}");
        let [loss, end] = lines.get(2 * count - 2..)? else { return None };
        assert!(loss.contains("no director holds the VIPs"), "{events}");
        Some([(*loss).to_owned(), (*end).to_owned()])
    })
}

#[test]
fn events_have_the_length_of_an_outage_without_a_quorum_or_say_that_it_is_unknown() {
    let mut cluster = Cluster::start_fleet("strict", Topology::Pair);
    // Either director may hold next, and the one that has restarted must then ask the other.
    for (count, absent) in [(1, LVS_2.0), (2, LVS_1.0)] {
        cluster.converge_on_first_director();
        wait_for_client(&cluster, true);
        cluster.kill(absent);
        let began_at = wait_for_client(&cluster, false);
        std::thread::sleep(Duration::from_secs(8));
        cluster.start(absent);
        let seen_by_client = wait_for_client(&cluster, true) - began_at;

        let [loss, end] = wait_for_outage(&cluster, count);
        assert!(
            loss.contains(&format!("voter {absent} was missing; the outage began at")),
            "{loss}"
        );
        let length = end.split_once("the outage lasted ").and_then(|it| text::parse_duration(it.1));
        let error = length.expect(&end).abs_diff(seen_by_client);
        assert!(error < lvsmesh_tests::scaled(Duration::from_secs(5)), "{end}: {seen_by_client:?}");
    }

    let directors = [LVS_1.0, LVS_2.0];
    directors.iter().for_each(|name| cluster.kill(name));
    directors.iter().for_each(|name| cluster.start(name));
    let [loss, end] = wait_for_outage(&cluster, 3);
    assert!(loss.ends_with("it is unknown when the outage began"), "{loss}");
    assert!(end.ends_with("it is unknown how long the outage lasted"), "{end}");
}
