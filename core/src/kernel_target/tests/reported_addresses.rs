//! Real servers at an address that a member has reported, but has not joined with.

use std::sync::Arc;

use super::*;
use crate::doctor::{OwnInterface, UnmanagedServers};

fn fleet_with_servers(hosts: &[u8], forwarding: Forwarding) -> TestFleet {
    let mut document = reference_document();
    let servers: Vec<RealServer> = hosts.iter().map(|host| real_server_at(*host, 1)).collect();
    document.pools = vec![pool("web", &servers)];
    document.services[0].forwarding = forwarding;
    TestFleet::new(document)
}

fn report(fleet: &mut TestFleet, node: NodeId, hosts: &[u8]) {
    fleet.run_command(Command::Addresses {
        node,
        addresses: hosts.iter().copied().map(ip).collect(),
    });
}

fn has_vip(fleet: &TestFleet, node: NodeId) -> bool {
    plan_node(&fleet.state, node, false).real_server.addresses.contains(&ip(100))
}

#[test]
fn node_sets_itself_up_for_an_address_that_only_it_reports() {
    let mut fleet = fleet_with_servers(&[32], Forwarding::Dr);
    let addresses = vec![ipnet::IpNet::from(ip(32))];
    let interfaces = [OwnInterface { names: Vec::new(), has_mac: true, addresses }];
    let count_findings = |state: &State| {
        let member = state.member(WEB_1).unwrap();
        UnmanagedServers::new(state, state.document()).findings(member, &interfaces).len()
    };
    assert_eq!((has_vip(&fleet, WEB_1), count_findings(&fleet.state)), (false, 0));
    report(&mut fleet, WEB_1, &[32]);
    assert_eq!((has_vip(&fleet, WEB_1), count_findings(&fleet.state)), (true, 0));
    report(&mut fleet, LVS_2, &[32]);
    assert_eq!((has_vip(&fleet, WEB_1), count_findings(&fleet.state)), (false, 1));
    assert!(!has_vip(&fleet, LVS_2));
}

#[test]
fn vip_or_registered_address_belongs_to_no_reporter() {
    let mut fleet = fleet_with_servers(&[102], Forwarding::Dr);
    report(&mut fleet, WEB_1, &[32, 100, 102]);
    assert_eq!(fleet.state.machine_addresses(fleet.state.member(WEB_1).unwrap()), [ip(3), ip(32)]);
    assert!(!has_vip(&fleet, WEB_1));
}

#[test]
fn reporting_node_cannot_take_the_address_out_of_service() {
    let mut fleet = fleet_with_servers(&[32], Forwarding::Dr);
    let serving = fleet.table();
    assert_eq!(serving[0].1.len(), 1);
    report(&mut fleet, WEB_1, &[32]);
    assert_eq!(fleet.table(), serving);
    fleet.report_readiness(WEB_1, Some("cannot add the VIP"));
    assert_eq!(fleet.table(), serving);
}

#[test]
fn standby_stops_forwarding_once_it_has_reported_its_address() {
    for node in [LVS_1, LVS_2] {
        let mut fleet = fleet_with_servers(&[32], Forwarding::Dr);
        let mut planner = IncrementalPlanner::new(node);
        let mut count_services = |state: &State| {
            planner.update_holding(&Arc::new(state.clone()), &Holdings::default());
            planner.plan().table.len()
        };
        assert_eq!(count_services(&fleet.state), 1);
        report(&mut fleet, node, &[32]);
        assert_eq!(count_services(&fleet.state), 0);
        assert_eq!(plan_node(&fleet.state, node, true).table.len(), 1);
    }
}

#[test]
fn each_address_has_a_tunnel_whose_name_ignores_unused_addresses() {
    let mut fleet = fleet_with_servers(&[3, 32, 33], Forwarding::Tunnel(Encapsulation::Ipip));
    let tunnels =
        |fleet: &TestFleet| plan_node(&fleet.state, WEB_1, false).real_server.paths.tunnels;
    report(&mut fleet, WEB_1, &[32, 33]);
    let before = tunnels(&fleet);
    assert_eq!(before.len(), 3);
    report(&mut fleet, WEB_1, &[31, 32, 33]);
    assert_eq!(tunnels(&fleet), before);
}

#[test]
fn address_survives_a_rejoin_and_stays_in_service_after_a_removal() {
    let mut fleet = fleet_with_servers(&[32], Forwarding::Dr);
    let join = || Command::Admit(candidate("web-1", 3, &[Role::RealServer]));
    report(&mut fleet, WEB_1, &[32]);
    fleet.run_command(join());
    assert!(has_vip(&fleet, NodeId(4)));
    fleet.run_command(Command::Remove { name: "web-1".into(), vacates: true });
    assert!(!fleet.state.has_left(ip(32)), "it may have moved to another machine");
}
