//! A fleet with a hundred VIP groups on one interface.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, GROUP_NETWORK, LVS_1, LVS_2, group_address, many_groups};
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{eventually, timing};

const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];
const GROUP_COUNT: u8 = 100;
/// Allows for gRPC connections, which come and go.
const SOCKET_TOLERANCE: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(30);

fn socket_count(fleet: &Fleet, name: &str) -> usize {
    let directory = format!("/proc/{}/fd", fleet.agent(name).process().pid());
    let descriptors = std::fs::read_dir(directory).expect("the agent runs").flatten();
    let targets = descriptors.filter_map(|descriptor| std::fs::read_link(descriptor.path()).ok());
    targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count()
}

fn wait_until_groups_are_served_by(fleet: &Fleet, count: u8, name: &str) {
    for address in (1..=count).map(group_address) {
        eventually(&format!("{name} answers for {address}"), TIMEOUT, || {
            probe_once(fleet.client(), address).filter(|by| by == name)
        });
    }
}

#[test]
fn groups_share_their_sockets_and_fail_over_together() {
    // A long lease prevents a leader change on a busy machine.
    let options = Options { timing_profile: "wan".to_owned(), ..Options::default() };
    let fleet = Fleet::start_on(reference_lab(), &options);
    let _echoes = DIRECTORS.map(|name| Echo::start(fleet.lab.node(name)));
    fleet.lab.run_on(CLIENT.0, &format!("ip route add {GROUP_NETWORK} dev eth0"));
    let serve_groups = |count: u8| {
        let document = many_groups(count, &["responder", "address"], "strict");
        let _applied = fleet.ctl.apply(&document, &["--timeout", "60s"]).expect_success();
        fleet.wait_until_converged();
        wait_until_groups_are_served_by(&fleet, count, LVS_1.0);
    };
    serve_groups(1);
    let with_one_group = DIRECTORS.map(|name| socket_count(&fleet, name));
    serve_groups(GROUP_COUNT);

    fleet.ctl.fail_over(&["--to", LVS_2.0]);
    // The client has the old holder's MAC for every address.
    wait_until_groups_are_served_by(&fleet, GROUP_COUNT, LVS_2.0);

    for (name, before) in DIRECTORS.into_iter().zip(with_one_group) {
        // Sockets may be closed in the background.
        let is_small = timing::poll_until(Duration::from_secs(5), || {
            (socket_count(&fleet, name) <= before + SOCKET_TOLERANCE).then_some(())
        });
        let now = socket_count(&fleet, name);
        assert!(is_small.is_some(), "{name} has {now} sockets, and had {before} with one group");
    }
}
