//! Which real servers can take over traffic in a deployment.

use super::*;
use crate::discovery::merge_discovery_result;
use crate::kernel_target::{UndrainOutlook, servers_still_needed};

fn servers(last_octets: &[u8]) -> Vec<RealServer> {
    last_octets.iter().map(|it| real_server_at(*it, 1)).collect()
}

fn addresses(last_octets: &[u8]) -> BTreeSet<SocketAddr> {
    servers(last_octets).iter().map(RealServer::socket_addr).collect()
}

/// Returns a fleet that has discovered the old servers .11 and .12, and `new`.
fn fleet_with(new: &[u8], change: fn(&mut Pool)) -> TestFleet {
    let mut document = reference_document();
    document.pools[0].source = PoolSource::Discovery(Discovery::Push);
    change(&mut document.pools[0]);
    let mut fleet = TestFleet::with_ready_nodes(document);
    let found = servers(&[&[11, 12], new].concat());
    fleet.run_command(Command::Discovered(merge_discovery_result("web", Ok(found), None)));
    fleet
}

fn needed(fleet: &TestFleet, listed: &[u8], passed: &[u8]) -> BTreeSet<SocketAddr> {
    let has_passed = |address| addresses(passed).contains(&address);
    servers_still_needed(
        &fleet.state,
        "web",
        &servers(listed),
        &servers(&[11, 12]),
        &[].into(),
        has_passed,
    )
}

#[test]
fn old_servers_are_needed_until_a_new_one_is_set_up_and_has_passed_its_check() {
    let mut fleet = fleet_with(&[3], |_| {});
    assert_eq!(needed(&fleet, &[3], &[3]), addresses(&[11, 12]));
    fleet.report_readiness(WEB_1, None);
    assert_eq!(needed(&fleet, &[3], &[]), addresses(&[11, 12]));
    assert_eq!(needed(&fleet, &[3, 21], &[3]), addresses(&[]));
    let unchecked = fleet_with(&[], |pool| pool.checks.clear());
    assert_eq!(needed(&unchecked, &[21], &[]), addresses(&[]));
}

#[test]
fn failed_or_drained_server_is_not_kept_and_a_drained_one_is_not_waited_for() {
    let cases: [(FleetAction, &[u8]); 4] = [
        (|fleet| fleet.report_health(11, Some("refused")), &[12]),
        (|fleet| fleet.drain(12), &[11]),
        (|fleet| fleet.drain(21), &[]),
        (|fleet| fleet.set_override(21, Some(Verdict::Up)), &[]),
    ];
    for (action, expected) in cases {
        let mut fleet = fleet_with(&[21], |_| {});
        action(&mut fleet);
        assert_eq!(needed(&fleet, &[21], &[]), addresses(expected));
    }
}

#[test]
fn old_servers_are_needed_until_the_new_ones_have_the_pools_quorum() {
    let fleet =
        fleet_with(&[], |pool| pool.sorry = Some(Sorry { pool: None, quorum: 2, hysteresis: 0 }));
    assert_eq!(needed(&fleet, &[21, 22, 23], &[21]), addresses(&[11, 12]));
    assert_eq!(needed(&fleet, &[21, 22, 23], &[21, 22]), addresses(&[]));
    assert_eq!(needed(&fleet, &[21], &[21]), addresses(&[]), "no more are to come");
}

#[test]
fn undrained_server_has_a_fault_only_if_it_should_serve_and_cannot() {
    // The numbers of faults, idle, checked and unchecked servers.
    let cases: [(FleetAction, [usize; 4]); 6] = [
        (|_| {}, [0, 0, 1, 0]),
        (|fleet| fleet.report_health(102, Some("refused")), [0, 0, 1, 0]),
        (|fleet| fleet.report_health(3, Some("refused")), [1, 0, 0, 0]),
        (|fleet| fleet.report_readiness(WEB_1, Some("no sysctl")), [1, 0, 0, 0]),
        (|fleet| fleet.set_override(3, Some(Verdict::Down)), [0, 1, 0, 0]),
        (|fleet| fleet.set_override(3, Some(Verdict::Up)), [0, 0, 0, 1]),
    ];
    for (action, expected) in cases {
        let mut fleet = TestFleet::with_ready_nodes(reference_document());
        action(&mut fleet);
        let outlook = UndrainOutlook::new(&fleet.state, &[Place::all_ports(ip(3))]);
        let UndrainOutlook { faults, idle, checked, unchecked } = &outlook;
        assert_eq!(
            [faults.len(), idle.len(), checked.len(), unchecked.len()],
            expected,
            "{outlook:?}"
        );
    }
}

#[test]
fn unchecked_server_waits_for_a_setup_but_not_for_a_server_that_its_source_reports_as_unhealthy() {
    let fleet = fleet_with(&[21], |pool| pool.checks.clear());
    assert_eq!(needed(&fleet, &[3], &[]), addresses(&[11, 12]));
    let (listed, retiring) = (servers(&[21]), servers(&[11, 12]));
    assert_eq!(
        servers_still_needed(&fleet.state, "web", &listed, &retiring, &addresses(&[21]), |_| false),
        addresses(&[])
    );
}
