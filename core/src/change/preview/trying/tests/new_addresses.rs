//! Which new VIPs are probed, and which results are an outage.

use std::time::Duration;

use super::*;
use crate::change::preview::LiveDirectors;
use crate::model::{Attach, Vip};
use crate::vip_engine::address_prober::AddressUse::{self, *};

const DATABASE: AddressUse = Host([2, 0, 0, 0, 0, 10]);

fn mail() -> Vip {
    Vip::new("mail", "eth0", 52, vec![ip(10)])
}

/// Returns the addresses that a director checks, each with whether it sends probes.
fn checked_on(case: &Case, director: u64) -> Vec<(IpAddr, bool)> {
    let new = &case.projected.next;
    let assignment = case.assignments().remove(&NodeId(director)).unwrap_or_default();
    let groups = case.plan.addresses(&assignment, new, new.member(NodeId(director)).unwrap());
    groups.iter().flat_map(|new| new.addresses.iter().map(|it| (*it, new.group.probe))).collect()
}

fn is_probed(before: &Document, change: impl Fn(&mut Document)) -> bool {
    checked_on(&Case::new(before, change), 2) == [(ip(10), true)]
}

fn effects(case: &Case, directors: &LiveDirectors, uses: &[AddressUse]) -> Vec<(Impact, String)> {
    let report = |result: &AddressUse| {
        let results = TryResults {
            addresses: [(ip(10), *result)].into(),
            listened_for: Duration::from_secs(5),
            ..TryResults::default()
        };
        (Assignment::default(), results)
    };
    let findings = case.plan.findings(&Vec::from_iter(uses.iter().map(report)));
    let effects = tried_client_effects(&case.state, &case.projected, directors, &findings);
    effects.into_iter().map(|it| (it.impact, it.description)).collect()
}

#[test]
fn address_is_probed_if_it_would_go_on_lo() {
    assert!(is_probed(&checked(), |it| it.vips[0].addresses.push(ip(10))));
    assert!(is_probed(&checked(), |it| it.vips.push(mail())));
    let attached = |it: &mut Document| {
        it.vips[0].attach = Attach::Address;
        it.vips[0].addresses.push(ip(10));
    };
    assert!(is_probed(&direct(), attached));
    assert!(!is_probed(&checked(), attached));

    let with_rule = |it: &mut Document| {
        let from = ip(10).into();
        let rule = VipRule { priority: 9, from, to: None, fwmark: None, interface: None, table: 7 };
        it.vips.push(Vip { rules: vec![rule], ..mail() });
    };
    assert!(is_probed(&checked(), with_rule));
}

#[test]
fn known_and_routed_addresses_and_those_on_trial_cost_nothing() {
    let is_untried = |before: &Document, change: &dyn Fn(&mut Document)| {
        Case::new(before, change).assignments().is_empty()
    };
    let on_trial = Vip { trial: true, ..mail() };
    assert!(is_untried(&checked(), &|it| it.vips.push(on_trial.clone())));
    assert!(is_untried(&checked(), &|it| it.vips.push(Vip::new_routed("far", vec![ip(10)]))));

    let mut before = checked();
    before.vips.push(on_trial);
    assert!(is_untried(&before, &|it| it.vips[1].trial = false));
    before.vips[1].trial = false;
    assert!(is_untried(&before, &|it| it.vips[1].name = "renamed".to_owned()));
}

#[test]
fn no_probe_is_sent_for_probe_false_or_by_a_director_that_may_not_hold_the_group() {
    let case = Case::new(&checked(), |it| it.vips.push(Vip { probe: false, ..mail() }));
    assert_eq!(checked_on(&case, 1), [(ip(10), false)]);
    let case = Case::new(&checked(), |it| {
        it.vips.push(Vip { directors: vec!["lvs-2".to_owned()], ..mail() });
    });
    assert_eq!(checked_on(&case, 1), [(ip(10), false)]);
    assert_eq!(checked_on(&case, 2), [(ip(10), true)]);
}

#[test]
fn host_or_gateway_is_an_outage_unless_a_director_has_found_a_vrrp_router() {
    let case = Case::new(&checked(), |it| it.vips.push(mail()));
    let effects = |uses: &[AddressUse]| effects(&case, &directors(), uses);
    let description = "VIP group mail puts 192.0.2.10 (used by 02:00:00:00:00:0a) on `lo`, which cuts directors or \
                       real servers off from that host";
    assert_eq!(effects(&[Free, DATABASE]), [(Impact::Outage, description.to_owned())]);
    assert_eq!(worst(&effects(&[AnsweringNetwork, Gateway])), Impact::Outage);
    for uses in
        [&[][..], &[Free], &[AnsweringNetwork], &[DATABASE, VrrpRouter], &[VrrpRouter, Gateway]]
    {
        assert_eq!(effects(uses), [], "{uses:?}");
    }
}

#[test]
fn long_advert_interval_leaves_a_doubt_only_if_the_fleet_does_not_serve_the_group() {
    let mut before = checked();
    before.vips[0].vrrp.advert_interval = Duration::from_secs(10);
    let case = Case::new(&before, |it| it.vips[0].addresses.push(ip(10)));
    assert_eq!(worst(&effects(&case, &directors(), &[DATABASE])), Impact::Outage);
    let yielding = LiveDirectors { unserved_groups: ["web".to_owned()].into(), ..directors() };
    assert_eq!(worst(&effects(&case, &yielding, &[DATABASE])), Impact::Unpredictable);

    let case = Case::new(&checked(), |it| {
        it.vips.push(mail());
        it.vips[1].vrrp.advert_interval = Duration::from_secs(10);
    });
    assert_eq!(worst(&effects(&case, &directors(), &[DATABASE])), Impact::Unpredictable);
}
