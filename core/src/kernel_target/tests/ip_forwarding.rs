//! Tests for `fleet.ipvs.ip_forward`, and for what its absence means in new and upgraded fleets.

use std::sync::Arc;

use super::*;
use crate::doctor::{check_full_forwarding, full_forwarding_warning};
use crate::kernel_diff::ip_forwarding::Family;
use crate::state::Parts;

fn nat_document(ip_forward: Option<IpForward>) -> Document {
    let mut document = reference_document();
    document.services[0].forwarding = Forwarding::Nat;
    document.fleet.ipvs.ip_forward = ip_forward;
    document
}

fn fleet_at_version_10(document: Document) -> TestFleet {
    let mut fleet = TestFleet::new(document);
    fleet.state = State::from_parts(Parts { version: 10, ..fleet.state.parts() }).unwrap();
    fleet
}

fn forwards_everything(fleet: &TestFleet) -> bool {
    let director = plan_node(&fleet.state, LVS_1, false).director;
    let is_full = director.sysctls.contains_key(&Family::Ipv4.global_sysctl());
    assert_eq!(director.nat_replies.servers.is_empty(), is_full);
    is_full
}

#[test]
fn new_fleet_forwards_only_replies_unless_the_key_asks_for_all() {
    for (key, is_full) in
        [(None, false), (Some(IpForward::Replies), false), (Some(IpForward::All), true)]
    {
        let fleet = TestFleet::new(nat_document(key));
        assert_eq!(forwards_everything(&fleet), is_full, "{key:?}");
        assert_eq!(check_full_forwarding(&fleet.state), None);
    }
}

#[test]
fn upgraded_fleet_with_nat_forwards_everything_while_it_omits_the_key() {
    let mut fleet = fleet_at_version_10(nat_document(None));
    assert!(forwards_everything(&fleet));
    fleet.run_command(Command::Finalize { level: 11 });
    fleet.state = State::from_parts(fleet.state.parts()).unwrap();
    for key in [None, Some(IpForward::Replies), None] {
        fleet.apply_document(nat_document(key));
        assert_eq!(forwards_everything(&fleet), key.is_none());
        assert_eq!(check_full_forwarding(&fleet.state).is_some(), key.is_none());
    }
}

#[test]
fn upgraded_fleet_without_nat_forwards_only_replies_when_it_gets_nat() {
    let mut fleet = fleet_at_version_10(reference_document());
    let warning = full_forwarding_warning(&fleet.state, &nat_document(None)).unwrap();
    assert!(warning.contains("will route"), "{warning}");
    fleet.run_command(Command::Finalize { level: 11 });
    assert_eq!(full_forwarding_warning(&fleet.state, &nat_document(None)), None);
    fleet.apply_document(nat_document(None));
    fleet.run_command(Command::Finalize { level: 11 });
    assert!(!forwards_everything(&fleet));
}

#[test]
fn sorry_server_with_nat_counts_and_servers_without_nat_do_not() {
    let mut document = reference_document();
    let sorry = RealServer { forwarding: Some(Forwarding::Nat), ..real_server_at(9, 1) };
    document.pools.push(pool("sorry", &[sorry]));
    document.pools[0].sorry = Some(Sorry::new("sorry"));
    let fleet = TestFleet::new(document.clone());
    let replies = plan_node(&fleet.state, LVS_1, false).director.nat_replies;
    assert_eq!(*replies.servers, BTreeSet::from([ip(9)]));

    let mut upgraded = fleet_at_version_10(document);
    upgraded.run_command(Command::Finalize { level: 11 });
    assert!(forwards_everything(&upgraded));
}

#[test]
fn gateway_and_holder_routes_have_the_machines_interface_names() {
    let mut document = nat_document(None);
    let route = VipRoute {
        interface: Some("eth1".into()),
        ..VipRoute::new("10.8.0.0/16".parse().unwrap())
    };
    let routes = vec![VipRoute { table: 9, ..route.clone() }, route];
    document.vips.push(Vip { interface: "eth1".into(), routes, ..vip("inside", &[200], &[]) });
    document.services[0].gateway = Some("inside".into());
    let interfaces = Interfaces([("eth1".to_owned(), "ens5".to_owned())].into());
    let mut planner = IncrementalPlanner::new(LVS_1).with_interfaces(interfaces);
    planner.update_holding(&Arc::new(TestFleet::new(document).state), &Holdings::default());
    let replies = planner.plan().director.nat_replies.clone();
    assert_eq!(replies.gateways, BTreeSet::from([(Family::Ipv4, "ens5".to_owned())]));
    let routes: Vec<String> = replies.holder_routes.iter().map(ToString::to_string).collect();
    assert_eq!(routes, ["10.8.0.0/16 dev ens5"]);
}

#[test]
fn first_ipv6_nat_service_warns_about_older_kernels() {
    let mut document = nat_document(None);
    document.vips[0].addresses = vec!["2001:db8::1".parse().unwrap()];
    let mut fleet = TestFleet::new(reference_document());
    assert!(full_forwarding_warning(&fleet.state, &document).unwrap().contains("Linux 6.17"));
    fleet.apply_document(document.clone());
    assert_eq!(full_forwarding_warning(&fleet.state, &document), None);
}
