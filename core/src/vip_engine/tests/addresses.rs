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

#[test]
fn starting_agent_removes_only_expiring_addresses_that_it_knows_to_be_its_own() {
    let cleanup = |was_holding: bool, address: IpAddr, seconds: u32, is_marked: bool| {
        let found =
            HostAddress { address, lifetime: Duration::from_secs(seconds.into()), is_marked };
        let Cleanup { remove, wait_for } =
            PreviousRun::new(Mono(0), was_holding).cleanup(&[found], &[VIP]);
        (remove == [address], wait_for == Some(address))
    };
    let (removes, waits, ignores) = ((true, false), (false, true), (false, false));
    assert_eq!(cleanup(false, ip(7), 9, true), removes, "it may have left the document");
    assert_eq!(cleanup(true, VIP, 9, false), removes);
    assert_eq!(cleanup(false, VIP, 9, false), waits);
    assert_eq!(cleanup(true, ip(7), 9, false), waits);
    assert_eq!(cleanup(true, VIP, u32::MAX, false), ignores, "keepalived's");
    assert_eq!(cleanup(true, VIP, u32::MAX, true), ignores, "a real server's");
}

#[test]
fn local_vrrp_daemon_with_one_address_vetoes_the_whole_group() {
    for has_daemon in [false, true] {
        let mut director =
            Director::standby(Policy::Strict, Vip { addresses: vec![VIP, ip(7)], ..web() });
        director.send(Input::LocalAddresses([("eth0".to_owned(), ip(7))].into()));
        director.send(Input::LocalVrrpDaemon(has_daemon));
        director.elect();
        director.run(3000);
        assert_eq!([VIP, ip(7)].map(|it| director.group().answers_for(it)), [!has_daemon, false]);
    }
}
