//! Addresses that are added to a claimed group.

use super::*;

const ADDED: IpAddr = ip(1);

fn extended() -> Vip {
    Vip { addresses: vec![VIP, ADDED], ..web() }
}

fn uses_added_address(effects: &[GroupEffect]) -> bool {
    effects
        .iter()
        .any(|it| matches!(it, GroupEffect::AddAddress(ADDED) | GroupEffect::Announce(ADDED)))
}

#[test]
fn added_address_is_served_after_three_unanswered_probes() {
    let mut director = Director::holder(Policy::Vrrp, web());
    director.set_group(ID, extended());
    director.run(25);
    let effects = director.take_effects();
    assert_eq!(effects.iter().filter(|it| **it == GroupEffect::Probe(ADDED)).count(), 3);
    assert!(!uses_added_address(&effects) && !effects.contains(&GroupEffect::Release));
    assert!(director.group().answers_for(VIP) && !director.group().answers_for(ADDED));
    director.run(10);
    assert!(uses_added_address(&director.take_effects()));
}

#[test]
fn added_address_is_left_to_a_host_that_answers_until_it_stops() {
    let mut director = Director::holder(Policy::Strict, web());
    director.set_group(ID, extended());
    for _ in 0..10 {
        director.receive_claim(ADDED);
        director.run(200);
    }
    assert_eq!(director.group().conflicting_address(), Some((ADDED, Some([2, 0, 0, 0, 0, 9]))));
    assert!(!uses_added_address(&director.take_effects()));
    director.run(1000);
    assert!(uses_added_address(&director.take_effects()));
}

#[test]
fn added_address_is_left_to_a_program_on_this_machine() {
    let mut director = Director::holder(Policy::Strict, web());
    director.send(Input::LocalAddresses([("eth0".to_owned(), ADDED)].into()));
    director.set_group(ID, extended());
    director.run(2000);
    assert!(!uses_added_address(&director.take_effects()));
}

#[test]
fn successor_that_claims_without_probes_still_probes_an_added_address() {
    let mut director = Director::standby(Policy::Strict, web());
    director.set_group(ID, extended());
    director.receive_advert(PEER_ADDRESS, Advert::from_vip(&extended()));
    director.elect();
    director.run(15);
    assert_eq!(director.state(), GroupState::HoldingWithLease);
    let effects = director.take_effects();
    assert!(effects.contains(&GroupEffect::Probe(ADDED)) && !uses_added_address(&effects));
}
