//! What a pair records and reports for the person on call: events, the time since when it holds, and a lossy link.

use std::time::Duration;

use lvsmesh_core::model::text;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_tests::cluster::{Cluster, Software, Topology};
use lvsmesh_tests::document::{LVS_1, LVS_2};
use lvsmesh_tests::eventually;

const TIMEOUT: Duration = Duration::from_secs(40);

fn run(cluster: &Cluster, command: &str) -> String {
    cluster.ctl(LVS_1.0).run(&command.split(' ').collect::<Vec<_>>()).expect_success()
}

fn wait_for_event(cluster: &Cluster, text: &str) -> String {
    eventually(text, TIMEOUT, || {
        run(cluster, "events").lines().find(|it| it.contains(text)).map(str::to_owned)
    })
}

#[test]
fn events_have_the_start_of_an_outage_its_rollback_and_a_drain() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    run(&cluster, "vip set web vrrp.priority=150 --confirm-within 5m");
    assert!(!run(&cluster, "rollback").contains("confirms"));
    wait_for_event(&cluster, "was rolled back by");
    assert!(!run(&cluster, "events").contains("was confirmed"));

    run(&cluster, "drain --director lvs-2 -m kernel");
    assert!(wait_for_event(&cluster, "director lvs-2 is drained by").ends_with(": kernel"));
    eventually("a drain alone is no fault", TIMEOUT, || {
        cluster.metric(LVS_1.0, "lvsmesh_status_faults").filter(|it| *it == 0)
    });
    run(&cluster, "undrain --director lvs-2");
    wait_for_event(&cluster, "director lvs-2 is no longer drained");

    let document = cluster.document().to_yaml().replace("eth0", "eth8").replace("eth2", "eth9");
    let applied_at = text::time(unix_ms());
    let _applied = cluster.ctl(LVS_1.0).apply(&document, &[]).expect_success();
    let event = wait_for_event(&cluster, "no director holds the VIPs");
    let (_, began_at) = event.split_once("the outage began at ").expect(&event);
    let latest = text::time(unix_ms() - 4000);
    assert!(*applied_at <= *began_at && *began_at <= *latest, "{event}");
    let has_faults = |name| cluster.metric(name, "lvsmesh_status_faults") > Some(0);
    eventually("the outage is a fault", TIMEOUT, || {
        [LVS_1.0, LVS_2.0].into_iter().any(has_faults).then_some(())
    });
}

#[test]
fn standby_that_restarts_changes_neither_the_holders_since_nor_its_backup_advice() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let since = |cluster: &Cluster| {
        let status = cluster.ctl(LVS_1.0).run(&["status", "-o", "json"]).out;
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        assert_eq!(status["nodes"][0]["state"], "holder", "{status:#}");
        status["nodes"][0]["state_since_unix_ms"].clone()
    };
    let first = since(&cluster);
    for _ in 0..2 {
        cluster.kill(LVS_2.0);
        cluster.wait_for_status(LVS_1.0, "the quorum is lost", |status| !status.quorum);
        let file = cluster.ctl(LVS_1.0).directory.join("backup");
        let refused = cluster.ctl(LVS_1.0).run(&["snapshot", "save", file.to_str().unwrap()]);
        assert!(refused.code == 6 && refused.err.contains("--stale"), "{refused:?}");
        assert!(!refused.err.contains("force"), "{refused:?}");
        cluster.start(LVS_2.0);
        cluster.wait_for_status(LVS_1.0, "the lease is back", |status| {
            status.vips.iter().all(|vip| vip.authority == "lease")
        });
        assert_eq!(since(&cluster), first);
    }
}

#[test]
fn lossy_link_is_named_until_it_is_repaired_and_moves_nothing() {
    let mut cluster = Cluster::new(Software::Lvsmesh("auto"), "relaxed");
    cluster.block_spare_paths();
    cluster.boot(Topology::Pair);
    let wait_for_lossy_links = |count: u64| {
        eventually(&format!("{count} links are lossy"), Duration::from_secs(90), || {
            cluster.metric(LVS_1.0, "lvsmesh_links_lossy").filter(|it| *it == count)
        });
    };
    cluster.drop_incoming(LVS_1.0, "udp dport 7401 numgen random mod 100 < 18");
    wait_for_lossy_links(1);
    let warning = "the link to lvs-2 loses packets";
    cluster.wait_for_output(LVS_2.0, "status", 3, warning);
    cluster.wait_for_output(LVS_2.0, "doctor --all", 3, warning);
    cluster
        .wait_for_status(LVS_1.0, "nothing has moved", |status| status.vips[0].holder == LVS_1.0);

    cluster.lab.run_on(LVS_1.0, "nft delete table inet lab");
    wait_for_lossy_links(0);
    assert!(!run(&cluster, "status").contains(warning));
}
