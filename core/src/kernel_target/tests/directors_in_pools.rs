//! Tests for directors whose own address is in a pool, with and without the real server role.

use std::sync::Arc;

use super::*;
use crate::kernel_target::{
    Holdings, blocked_vips, is_forwarded_to, missing_role_warnings, undeclared_address_faults,
};
use crate::model::SetName;

/// Builds a document whose pool has .9 and `lvs-1`, which is only a director.
fn document_with_lvs_1(forwarding: Forwarding) -> Document {
    let mut document = reference_document();
    document.pools = vec![pool("web", &[real_server_at(9, 1), real_server_at(101, 1)])];
    document.services[0].forwarding = forwarding;
    document
}

fn holder_weights(fleet: &TestFleet) -> Vec<(IpAddr, u32)> {
    let table = plan_node(&fleet.state, LVS_1, true).table;
    let destinations = table.values().flat_map(|service| &service.destinations);
    destinations.map(|(address, destination)| (address.ip(), destination.weight)).collect()
}

#[test]
fn dual_role_node_forwards_vips_it_serves_only_when_it_is_holder() {
    let mut document = reference_document();
    document.vips.push(vip("mail", &[110], &[]));
    document.pools.push(pool("mail", &[real_server_at(3, 1)]));
    document.services.push(service("mail", "mail", "mail"));
    let fleet = TestFleet::with_ready_nodes(document);

    let services = |holding| -> Vec<String> {
        plan_node(&fleet.state, LVS_2, holding).table.keys().map(ToString::to_string).collect()
    };
    assert_eq!(services(false), ["tcp 192.168.3.110:80"], "only the VIP that is not on its lo");
    assert_eq!(services(true), ["tcp 192.168.3.100:80", "tcp 192.168.3.110:80"]);
    let standby = plan_node(&fleet.state, LVS_2, false);
    assert_eq!(standby.real_server, plan_node(&fleet.state, LVS_2, true).real_server);
    assert_eq!(standby.vips.len(), 2, "it may claim both");
}

#[test]
fn address_without_real_server_node_is_unmanaged() {
    let mut document = reference_document();
    // No node owns .9, and the node at .101 is only a director.
    document.pools[0].source =
        PoolSource::Listed(vec![real_server_at(9, 1), real_server_at(101, 0)]);
    let mut fleet = TestFleet::new(document);
    assert_eq!(holder_weights(&fleet), [(ip(9), 1), (ip(101), 0)]);
    assert_eq!(
        fleet.status_lines(),
        ["web 192.168.3.9:80 unmanaged true -", "web 192.168.3.101:80 unmanaged true -"]
    );
    assert_eq!(explain(&fleet.state)[0].ready(), 1, "weight 0 gets no new connections");
    fleet.report_health(9, Some("timed out"));
    assert_eq!(holder_weights(&fleet), [(ip(101), 0)]);
}

#[test]
fn director_without_the_role_accepts_forwarded_packets_and_forwards_only_as_holder() {
    for forwarding in [Forwarding::Dr, Forwarding::Tunnel(Encapsulation::Ipip)] {
        let fleet = TestFleet::new(document_with_lvs_1(forwarding));
        let standby = plan_node(&fleet.state, LVS_1, false);
        assert!(standby.table.is_empty(), "{forwarding:?}: it would forward packets again");
        assert!(desired_service_table(&fleet.state, "web", LVS_1, false).is_empty());
        assert_eq!(standby.real_server.addresses, BTreeSet::from([ip(100)]));
        assert_eq!(standby.real_server.paths.tunnels.is_empty(), forwarding == Forwarding::Dr);
        assert_eq!(holder_weights(&fleet), [(ip(9), 1), (ip(101), 1)], "without a report");
        assert!(
            blocked_vips(&fleet.state, LVS_1, &SetName::DEFAULT)[&ip(100)]
                .contains_key(&Protocol::Tcp)
        );
        assert_eq!(plan_node(&fleet.state, LVS_2, false).table.len(), 1, "not in the pool");

        let is_target = |node| is_forwarded_to(&fleet.state, fleet.state.member(node).unwrap());
        assert_eq!([LVS_1, LVS_2].map(is_target), [true, false]);
        let warnings = missing_role_warnings(&fleet.state, fleet.state.document());
        let [warning] = warnings.as_slice() else { panic!("{warnings:?}") };
        for part in ["pools/web", "192.168.3.101", "`lvs-1`", "`realserver`"] {
            assert!(warning.contains(part), "{warning}");
        }
    }
}

#[test]
fn director_without_the_role_keeps_its_table_with_nat() {
    let fleet = TestFleet::new(document_with_lvs_1(Forwarding::Nat));
    let standby = plan_node(&fleet.state, LVS_1, false);
    assert_eq!(standby.real_server, RealServerConfig::default());
    assert_eq!(fleet.table(), [(100, vec![(9, 1), (101, 1)])]);
    assert_eq!(missing_role_warnings(&fleet.state, fleet.state.document()), [""; 0]);
    assert_eq!(missing_role_warnings(&fleet.state, &reference_document()), [""; 0], "both roles");
}

#[test]
fn standby_drops_its_table_while_discovery_lists_it() {
    let mut document = reference_document();
    document.pools[0].source = PoolSource::Discovery(Discovery::Push);
    let mut fleet = TestFleet::new(document);
    let mut planner = IncrementalPlanner::new(LVS_1);
    for (second, service_count) in [(10, 1), (101, 0), (10, 1)] {
        fleet.run_command(Command::Discovered(Discovered {
            pool: "web".into(),
            status: SourceStatus::Synced,
            real_servers: vec![real_server_at(9, 1), real_server_at(second, 1)],
            unhealthy: [].into(),
            unlisted: [].into(),
            inherited: [].into(),
            awaiting_vip: BTreeSet::new(),
        }));
        planner.update_holding(&Arc::new(fleet.state.clone()), &Holdings::default());
        assert_eq!(planner.plan().table.len(), service_count, "with .{second}");
    }
}

#[test]
fn sole_director_in_its_pool_becomes_a_real_server_only_when_a_second_director_joins() {
    let first = candidate("lvs-1", 101, &[Role::Director]);
    let mut fleet = TestFleet { state: State::init("blue", first), log_index: 0 };
    fleet.run_command(Command::Admit(candidate("web-1", 3, &[Role::RealServer])));
    let mut document = document_with_lvs_1(Forwarding::Dr);
    document.vips[0].attach = Attach::Responder;
    fleet.apply_document(document);
    let mut planner = IncrementalPlanner::new(LVS_1);
    planner.update_holding(&Arc::new(fleet.state.clone()), &Holdings::default());
    assert_eq!(planner.plan().table.len(), 1);
    assert_eq!(planner.plan().real_server, RealServerConfig::default());
    assert!(
        blocked_vips(&fleet.state, LVS_1, &SetName::DEFAULT)[&ip(100)].is_empty(),
        "no port stays open"
    );

    fleet.run_command(Command::Admit(candidate("lvs-2", 102, &[Role::Director])));
    assert!(planner.update_holding(&Arc::new(fleet.state.clone()), &Holdings::default()).others);
    assert!(planner.plan().table.is_empty());
    assert_eq!(planner.plan().real_server.addresses, BTreeSet::from([ip(100)]));
}

#[test]
fn undeclared_address_is_a_fault_only_if_packets_can_loop() {
    let local = Address { interface: "eth1".into(), address: ip(9), prefix: 24, marked: false };
    let local = BTreeSet::from([local]);
    let count_faults = |fleet: &TestFleet| {
        let (state, plan) = (&fleet.state, plan_node(&fleet.state, LVS_1, false));
        undeclared_address_faults(
            state,
            state.member(LVS_1).unwrap(),
            &plan,
            &Holdings::default(),
            &local,
        )
        .len()
    };
    let first = candidate("lvs-1", 101, &[Role::Director]);
    let mut fleet = TestFleet { state: State::init("blue", first), log_index: 0 };
    let mut document = reference_document();
    document.pools = vec![pool("web", &[real_server_at(9, 1)])];
    document.fleet.ipvs.sysctls.values.insert("backup_only", 1);
    fleet.apply_document(document.clone());
    assert_eq!(count_faults(&fleet), 0, "with one director");
    fleet.run_command(Command::Admit(candidate("lvs-2", 102, &[Role::Director])));
    assert_eq!(count_faults(&fleet), 1);
    fleet.apply_document(with_sync(document));
    assert_eq!(count_faults(&fleet), 0, "`backup_only` takes effect with a sync daemon");
}
