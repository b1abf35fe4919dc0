use std::assert_matches;
use std::net::IpAddr;

use super::*;
use crate::document::faults;
use crate::model::{Fleet, Forwarding, Pool, RealServer, Service, VipRoute};

fn ip(last_octet: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last_octet])
}

fn group(name: &str, last_octet: u8, trial: bool) -> Vip {
    Vip { trial, ..Vip::new(name, "eth0", last_octet, vec![ip(last_octet)]) }
}

fn document(vips: impl Into<Vec<Vip>>) -> Document {
    let fleet = Fleet { name: "shop".to_owned(), ..Fleet::default() };
    Document { fleet, vips: vips.into(), ..Document::default() }
}

fn paths(faults: &[Fault]) -> Vec<&str> {
    faults.iter().map(|fault| fault.path.as_str()).collect()
}

/// `web` uses `inside` as its gateway, and `out` has a route from the address of `inside`.
fn linked_document() -> Document {
    let route = VipRoute {
        source: Some(ip(2)),
        interface: Some("eth0".to_owned()),
        ..VipRoute::new("10.0.0.0/8".parse().unwrap())
    };
    let out = Vip { routes: vec![route], ..group("out", 3, true) };
    let service = Service {
        forwarding: Forwarding::Nat,
        gateway: Some("inside".to_owned()),
        ..Service::new("web", "web", 80, "web")
    };
    Document {
        pools: vec![Pool::new("web", vec![RealServer::new(ip(50), 80, 1)])],
        services: vec![service],
        ..document([out, group("inside", 2, true), group("web", 1, true), group("db", 4, true)])
    }
}

#[test]
fn linked_groups_must_agree_on_the_key() {
    let faults_after_ending = |index: usize| {
        let mut document = linked_document();
        document.vips[index].trial = false;
        faults(&document)
    };
    assert_eq!(paths(&faults_after_ending(0)), ["vips[0].routes[0].source"]);
    assert_eq!(paths(&faults_after_ending(2)), ["services[0].gateway"]);
    assert_eq!(faults_after_ending(1).len(), 2);
    assert_eq!(faults_after_ending(3), []);
}

#[test]
fn links_are_followed_in_both_directions_and_through_other_groups() {
    for name in ["web", "inside", "out"] {
        assert_eq!(
            Vec::from_iter(linked_groups(&linked_document(), name)),
            ["inside", "out", "web"]
        );
    }
    assert_eq!(Vec::from_iter(linked_groups(&linked_document(), "db")), ["db"]);
}

#[test]
fn served_address_cannot_go_on_trial_under_any_name() {
    let current = document([group("web", 1, false)]);
    let merged = Vip { addresses: vec![ip(9), ip(1)], excluded: 1, ..group("new", 9, true) };
    let routed = Vip { trial: true, ..Vip::new_routed("routed", vec![ip(1)]) };
    for on_trial in [group("web", 1, true), group("renamed", 1, true), merged, routed] {
        let faults = change_faults(&current, &document([group("db", 4, true), on_trial]));
        assert_eq!(paths(&faults), ["vips[1].trial"]);
        assert!(faults[0].message.starts_with("192.0.2.1 is in VIP group `web`"), "{faults:?}");
        assert!(faults[0].hint.as_ref().unwrap().starts_with("remove `trial: true`"));
    }
}

#[test]
fn served_group_without_addresses_cannot_go_on_trial() {
    let cloud = |trial| document([Vip { addresses: Vec::new(), ..group("cloud", 1, trial) }]);
    assert_eq!(paths(&change_faults(&cloud(false), &cloud(true))), ["vips[0].trial"]);
    assert_eq!(change_faults(&cloud(true), &cloud(false)), []);
}

#[test]
fn ending_a_trial_is_named_and_cannot_be_rolled_back() {
    let current = document([group("web", 1, true), group("db", 2, true), group("mail", 3, true)]);
    let next = document([group("renamed", 1, false), group("db", 2, true)]);
    assert_eq!(change_faults(&current, &next), []);
    let warnings = change_warnings(&current, &next);
    assert_matches!(&warnings[..], [it] if it.starts_with("vips/web: this change ends the trial"));
    assert_eq!(rollback_fault(&current, &next).unwrap().path, "vips[0].trial");
    assert_eq!(rollback_fault(&current, &document([group("db", 2, true)])), None);
}
