//! A discovered real server waits until it accepts a connection at the VIP.

use super::*;
use crate::kernel_target::vip_tests::VipTests;

fn listing(servers: &[u8], waiting: &[u8]) -> Discovered {
    let servers = servers.iter().map(|it| real_server_at(*it, 1)).collect();
    let awaiting_vip = waiting.iter().map(|it| real_server_at(*it, 1).socket_addr()).collect();
    Discovered {
        awaiting_vip,
        ..crate::discovery::merge_discovery_result("web", Ok(servers), None)
    }
}

/// Returns a fleet whose source lists server 21.
fn discovering_fleet(forwarding: Forwarding) -> TestFleet {
    let mut document = reference_document();
    document.pools[0].source = PoolSource::Discovery(Discovery::Push);
    document.services[0].forwarding = forwarding;
    let mut fleet = TestFleet::with_ready_nodes(document);
    fleet.run_command(Command::Discovered(listing(&[21], &[])));
    fleet
}

/// Returns how many servers wait if only the machine `accepting` answers the SYNs.
fn count_waiting(tests: &VipTests, accepting: &[u8], rounds: &mut u32) -> usize {
    let sent = tests.candidates.values().chain(&tests.controls).copied();
    let accepted = sent.filter(|syn| accepting.iter().any(|it| ip(*it) == syn.server)).collect();
    tests.waiting(&accepted, rounds).len()
}

#[test]
fn new_server_waits_only_if_a_serving_one_passes_the_same_test() {
    let fleet = discovering_fleet(Forwarding::Dr);
    let tests = VipTests::new(&fleet.state, &listing(&[3, 21, 22], &[]));
    assert_eq!(tests.candidates.len(), 1, "server 3 has an agent");
    assert_eq!([&[21][..], &[21, 22], &[]].map(|it| count_waiting(&tests, it, &mut 0)), [1, 0, 0]);

    let with_nat = discovering_fleet(Forwarding::Nat);
    assert!(VipTests::new(&with_nat.state, &listing(&[21, 22], &[])).candidates.is_empty());
}

#[test]
fn waiting_server_survives_a_few_unanswered_rounds() {
    let mut fleet = discovering_fleet(Forwarding::Dr);
    fleet.run_command(Command::Discovered(listing(&[21, 22], &[22])));
    let (tests, mut rounds) = (VipTests::new(&fleet.state, &listing(&[21, 22], &[])), 0);
    assert_eq!([(); 5].map(|()| count_waiting(&tests, &[], &mut rounds)), [1, 1, 1, 1, 0]);
}

#[test]
fn waiting_server_gets_clients_when_the_others_are_too_few() {
    let mut fleet = discovering_fleet(Forwarding::Dr);
    fleet.run_command(Command::Discovered(listing(&[21, 22], &[22])));
    assert_eq!(fleet.table(), [(100, vec![(21, 1)])]);
    fleet.report_health(21, Some("refused"));
    assert!(fleet.table()[0].1.contains(&(22, 1)));
}

#[test]
fn running_director_adds_a_server_when_only_its_wait_ends() {
    let mut fleet = discovering_fleet(Forwarding::Dr);
    let mut planner = IncrementalPlanner::new(LVS_1);
    for waiting in [&[22][..], &[]] {
        fleet.run_command(Command::Discovered(listing(&[21, 22], waiting)));
        planner.update_holding(&std::sync::Arc::new(fleet.state.clone()), &Holdings::default());
        assert_eq!(planner.plan().table, plan_node(&fleet.state, LVS_1, false).table);
    }
}
