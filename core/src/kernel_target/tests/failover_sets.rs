//! Tests for directors that hold only some failover sets.

use std::sync::Arc;

use super::*;
use crate::kernel_target::{
    Holdings, node_needs_table, paused_sync_warning, plan_node_holding, vip_group_of,
};
use crate::model::SetName;

/// Builds a document with `web` (.100) in the default set and `db` (.110) in its own. `lvs-2` is a real server of both.
fn two_sets(attach: Attach) -> Document {
    let mut document = reference_document();
    document.fleet.no_quorum = NoQuorum::Auto;
    document.vips[0].attach = attach;
    document.vips.push(Vip {
        attach,
        failover_set: SetName::new("db"),
        ..Vip::new("db", "eth1", 52, vec![ip(110)])
    });
    document.services.push(service("db", "db", "web"));
    document
}

fn holding(sets: &[&str]) -> Holdings {
    Holdings { sets: sets.iter().map(|name| SetName::new(name)).collect(), ..Holdings::default() }
}

/// Returns the VIP groups that have a service in the node's table, in table order.
fn forwarded_groups(fleet: &TestFleet, node: NodeId, holdings: &Holdings) -> String {
    let table = plan_node_holding(&fleet.state, node, holdings).table;
    let groups = table.keys().map(|key| vip_group_of(fleet.state.document(), key).unwrap());
    groups.map(|vip| vip.name.as_str()).collect::<Vec<_>>().join(" ")
}

fn marked_port_80() -> Listen {
    let ports = vec![PortRange { first: 80, last: 80 }];
    Listen::Mark { mark: 7, marking: Some(Marking { protocol: Protocol::Tcp, ports }) }
}

#[test]
fn dual_role_director_forwards_only_its_own_sets_and_keeps_everything_else() {
    for (attach, is_marked) in
        [(Attach::Address, false), (Attach::Responder, false), (Attach::Responder, true)]
    {
        let mut document = two_sets(attach);
        if is_marked {
            document.services[1].listen = marked_port_80();
        }
        let fleet = TestFleet::with_ready_nodes(document);
        let standby = plan_node(&fleet.state, LVS_2, false);
        assert_eq!(standby.real_server.addresses, BTreeSet::from([ip(100), ip(110)]));
        let cases: [(&[&str], &str); 4] =
            [(&[], ""), (&["default"], "web"), (&["db"], "db"), (&["default", "db"], "web db")];
        for (sets, expected) in cases {
            let holdings = holding(sets);
            assert_eq!(forwarded_groups(&fleet, LVS_2, &holdings), expected, "{attach:?}");
            assert_eq!(forwarded_groups(&fleet, LVS_1, &holdings), "web db", "not a real server");
            let plan = plan_node_holding(&fleet.state, LVS_2, &holdings);
            assert_eq!(NodePlan { table: Table::new(), ..plan }, standby, "{attach:?} {sets:?}");
        }
    }
}

#[test]
fn director_does_not_configure_a_set_that_it_may_not_hold() {
    let mut document = two_sets(Attach::Responder);
    document.vips[1].directors = vec!["lvs-2".into()];
    document.services[1].listen = marked_port_80();
    (document.services[1].forwarding, document.services[1].source_nat) = (Forwarding::Nat, true);
    let mut fleet = TestFleet::with_ready_nodes(document.clone());
    assert_eq!(plan_node(&fleet.state, LVS_1, true).table.len(), 2, "`true` means every group");
    let plan = plan_node_holding(&fleet.state, LVS_1, &Holdings::all_sets(&document));
    assert_eq!((plan.table.len(), plan.vips.len()), (1, 1));
    assert_eq!(plan.director.addresses, BTreeSet::from([ip(100)]));
    assert_eq!(plan.director.conntrack.to_string(), "notrack for 192.168.3.100");
    assert!(plan.director.marks.is_empty());
    assert!(plan.director.sysctls.keys().all(|name| !name.0.contains("eth1")), "{plan:?}");

    document.services.remove(0);
    fleet.apply_document(document);
    let needs_ipvs = |node| node_needs_table(&fleet.state, &plan_node(&fleet.state, node, false));
    assert_eq!([LVS_1, LVS_2].map(needs_ipvs), [false, true]);
}

#[test]
fn claimed_group_is_forwarded_until_its_release() {
    let claimed = Holdings { claimed_groups: ["db".to_owned()].into(), ..holding(&["default"]) };
    let mut document = two_sets(Attach::Responder);
    let mut fleet = TestFleet::with_ready_nodes(document.clone());
    assert_eq!(forwarded_groups(&fleet, LVS_2, &claimed), "web db", "it moved to another set");

    (document.vips[1].failover_set, document.vips[1].directors) =
        (SetName::DEFAULT, vec!["lvs-1".into()]);
    fleet.apply_document(document);
    assert_eq!(forwarded_groups(&fleet, LVS_2, &claimed), "db", "it moved to another director");
    assert_eq!(forwarded_groups(&fleet, LVS_2, &holding(&["default"])), "", "only the leader");
}

#[test]
fn nat_gateway_is_local_only_on_the_holder_of_its_set() {
    let mut document = two_sets(Attach::Responder);
    (document.services[1].forwarding, document.services[1].gateway) =
        (Forwarding::Nat, Some("db".into()));
    let fleet = TestFleet::with_ready_nodes(document);
    for (set, is_local) in [("default", false), ("db", true)] {
        let plan = plan_node_holding(&fleet.state, LVS_2, &holding(&[set]));
        assert_eq!(plan.director.addresses.contains(&ip(110)), is_local, "{set}");
    }
}

#[test]
fn directors_run_both_sync_daemons_unless_they_are_real_servers() {
    let mut document = with_sync(two_sets(Attach::Responder));
    document.fleet.ipvs.sysctls.profile = SysctlProfile::Recommended;
    let fleet = TestFleet::with_ready_nodes(document.clone());
    for holdings in [holding(&[]), holding(&["db"])] {
        let plan = plan_node_holding(&fleet.state, LVS_1, &holdings);
        assert!(plan.director.globals.both_roles);
        assert_eq!(
            plan.director.sysctls[&Sysctl("net/ipv4/vs/backup_only".into())],
            Want::Exactly(0)
        );
        assert_eq!(paused_sync_warning(&document, &plan), None);

        let plan = plan_node_holding(&fleet.state, LVS_2, &holdings);
        assert!(paused_sync_warning(&document, &plan).is_some());
        let globals = plan.director.globals;
        assert_eq!((globals.both_roles, globals.daemon.unwrap().role), (false, SyncRole::Master));
    }
}

#[test]
fn incremental_plan_equals_full_plan_after_any_change_of_holdings() {
    let mut document = two_sets(Attach::Responder);
    document.vips[1].directors = vec!["lvs-2".into()];
    let state = Arc::new(TestFleet::with_ready_nodes(document).state);
    let claimed = Holdings { claimed_groups: ["db".to_owned()].into(), ..holding(&["db"]) };
    let all = [
        holding(&[]),
        holding(&["default"]),
        holding(&["db"]),
        holding(&["default", "db"]),
        claimed,
    ];
    for node in [LVS_1, LVS_2, WEB_1] {
        let mut planner = IncrementalPlanner::new(node);
        for holdings in all.iter().flat_map(|from| all.iter().flat_map(move |to| [from, to])) {
            planner.update_holding(&state, holdings);
            assert_eq!(
                *planner.plan(),
                plan_node_holding(&state, node, holdings),
                "{node} {holdings:?}"
            );
        }
    }
}
