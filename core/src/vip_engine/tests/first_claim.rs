//! The first claim of a group that another VRRP daemon has served.

use super::*;
use crate::model::{Coexist, VrrpVersion};
use crate::vip_engine::hand_back_requests::{HandBack, HandBacks};
use crate::vrrp::Master;

/// The skew time of keepalived's backup, which has priority 100.
const BACKUP_SKEW_MS: u64 = 610;

/// Returns the group as the import of a pair with the priorities 150 and 100 has it.
fn imported(coexist: Coexist) -> Vip {
    let mut vip = web();
    vip.vrrp.priority = 150;
    vip.vrrp.coexist = coexist;
    vip
}

fn found() -> Input {
    Input::FoundGroups(["web".to_owned()].into())
}

#[track_caller]
fn assert_claims_only_after(director: &mut Director, ms: u64) {
    director.run(ms + 200);
    assert!(!director.group().is_claimed());
    director.run(1000);
    assert!(director.group().is_claimed());
}

#[test]
fn backup_of_a_foreign_master_goes_first_with_and_without_a_lease() {
    for (has_lease, resigns) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut director = Director::standby(Policy::Vrrp, imported(Coexist::Yield));
        director.receive_advert(FOREIGN_ADDRESS, advert(150));
        if has_lease {
            director.elect();
        }
        director.run(1000);
        director.receive_advert(FOREIGN_ADDRESS, advert(if resigns { 0 } else { 150 }));
        assert_eq!(director.group().master(), Master::Router);
        assert_claims_only_after(&mut director, BACKUP_SKEW_MS + if resigns { 0 } else { 3000 });
    }
}

#[test]
fn backup_of_a_master_on_this_machine_goes_first() {
    let mut director = Director::standby(Policy::Strict, imported(Coexist::Yield));
    director.send(Input::LocalVrrpDaemon(true));
    director.send(Input::LocalAddresses([("eth0".to_owned(), VIP)].into()));
    director.elect();
    director.run(5000);
    assert_eq!(director.group().master(), Master::LocalProgram);
    director.send(Input::LocalVrrpDaemon(false));
    director.send(Input::LocalAddresses([].into()));
    assert_claims_only_after(&mut director, BACKUP_SKEW_MS);
}

#[test]
fn group_that_the_fleet_has_served_waits_by_its_own_priority() {
    let mut director = Director::holder(Policy::Strict, imported(Coexist::Yield));
    director.receive_advert(FOREIGN_ADDRESS, advert(200));
    assert!(!director.group().is_claimed());
    director.receive_advert(FOREIGN_ADDRESS, advert(0));
    director.run(500);
    assert!(director.group().is_claimed());
}

#[test]
fn after_a_reboot_the_daemon_of_found_services_goes_first() {
    let mut director = Director::standby(Policy::Strict, imported(Coexist::Yield));
    director.send(found());
    director.elect();
    director.run(2000);
    director.send(Input::LocalVrrpDaemon(true));
    director.run(3200 + BACKUP_SKEW_MS);
    assert_eq!(director.group().master(), Master::Unknown);
    director.run(500);
    assert_eq!(director.group().master(), Master::ThisAgent);
}

#[test]
fn claim_waits_for_found_services_but_not_for_ever() {
    for is_reconciler_running in [true, false] {
        let mut director = Director::standby(Policy::Strict, imported(Coexist::Contest));
        director.send(found());
        director.elect();
        director.run(1000);
        assert_eq!(director.group().master(), Master::ThisAgent);
        assert!(!director.take_effects().contains(&GroupEffect::Claim));
        if is_reconciler_running {
            director.send(Input::FoundGroups([].into()));
        } else {
            director.run(1500);
        }
        assert!(director.take_effects().contains(&GroupEffect::Claim));
    }
}

#[test]
fn keepalived_on_another_director_is_not_the_fleet_even_with_its_priority() {
    let mut director = Director::standby(Policy::Strict, imported(Coexist::Yield));
    receive_unmarked(&mut director, PEER_ADDRESS, advert(150));
    assert_eq!(director.group().master(), Master::Router);
    director.receive_advert(PEER_ADDRESS, advert(150));
    assert_eq!(director.group().master(), Master::Member);
}

/// Answers the director's probes for `ms`.
fn answer_probes(director: &mut Director, ms: u64) {
    for _ in 0..ms / 5 {
        if director.take_effects().contains(&GroupEffect::Probe(VIP)) {
            director.receive_claim(VIP);
        }
        director.run(5);
    }
}

#[test]
fn backup_of_a_master_that_only_answers_probes_goes_first() {
    for answered_ms in [5000, 6500, 8000] {
        let mut director = Director::standby(Policy::Strict, imported(Coexist::Yield));
        director.send(Input::LocalVrrpDaemon(true));
        director.elect();
        answer_probes(&mut director, answered_ms);
        assert_claims_only_after(&mut director, 3000 + BACKUP_SKEW_MS);
    }
}

#[test]
fn answers_that_may_be_the_fleets_own_delay_no_claim() {
    let mut director = Director::standby(Policy::Strict, imported(Coexist::Yield));
    director.elect();
    answer_probes(&mut director, 5000);
    assert!(!director.group().is_claimed());
    director.run(300);
    assert!(director.group().is_claimed());
}

fn receive_unmarked(director: &mut Director, source: IpAddr, advert: Advert) {
    let packet = ReceivedAdvert {
        source,
        destination: GROUP.into(),
        ttl: TTL,
        marked: false,
        decoded: Ok(Received { advert, checksum: Checksum::Pseudo, hmac: false }),
    };
    director.send(Input::Packet(ID, Packet::Advert(packet)));
}

#[test]
fn keepalived_with_the_priority_of_a_group_in_a_named_set_is_a_foreign_master() {
    let vip = Vip { failover_set: SetName::new("db"), ..imported(Coexist::Yield) };
    let mut director = Director::standby(Policy::Vrrp, vip);
    receive_unmarked(&mut director, PEER_ADDRESS, advert(150));
    receive_unmarked(&mut director, PEER_ADDRESS, advert(0));
    director.run(BACKUP_SKEW_MS + 200);
    assert!(director.group().foreign_master(director.now).is_some());
}

#[test]
fn ipv6_adverts_from_before_the_local_daemons_start_do_not_end_the_deferral() {
    let master: IpAddr = "fe80::1".parse().unwrap();
    let mut vip =
        Vip { addresses: vec!["2001:db8::100".parse().unwrap()], ..imported(Coexist::Yield) };
    vip.vrrp.version = VrrpVersion::V3;
    let advert = Advert::from_vip(&vip);
    let mut director = Director::standby(Policy::Strict, vip);
    receive_unmarked(&mut director, master, advert.clone());
    assert_eq!(director.group().master(), Master::Member);

    director.send(Input::LocalVrrpDaemon(true));
    director.elect();
    director.receive_claim(advert.addresses[0]);
    receive_unmarked(&mut director, master, advert.clone());
    receive_unmarked(&mut director, master, advert.goodbye());
    assert_claims_only_after(&mut director, BACKUP_SKEW_MS);
}

#[test]
fn change_to_yield_hands_the_group_back_only_on_request_or_with_the_lowest_priority() {
    for (is_requested, priority, is_kept) in
        [(false, 150, true), (true, 150, false), (false, 2, false)]
    {
        let mut director = Director::holder(Policy::Strict, imported(Coexist::Contest));
        if is_requested {
            request(&mut director, HandBack::Requested);
        }
        let mut vip = imported(Coexist::Yield);
        vip.vrrp.priority = priority;
        director.set_group(ID, vip);
        let expected = if is_kept { GroupState::HoldingWithLease } else { GroupState::Yielding };
        assert_eq!(director.state(), expected);
    }
}

fn request(director: &mut Director, request: HandBack) {
    director.send(Input::HandBackRequests([("web".to_owned(), request)].into()));
}

#[test]
fn rollback_hands_the_group_back_only_if_it_was_taken_from_another_master() {
    for had_master in [true, false] {
        let yielding = imported(Coexist::Yield);
        let mut director = Director::standby(Policy::Strict, yielding.clone());
        if had_master {
            receive_unmarked(&mut director, ip(77), Advert::from_vip(&yielding));
        }
        director.elect();
        let mut contesting = imported(Coexist::Contest);
        contesting.vrrp.priority = 254;
        director.set_group(ID, contesting);
        director.run(10_000);
        assert_eq!(director.state(), GroupState::HoldingWithLease);

        request(&mut director, HandBack::IfTakenOver);
        director.set_group(ID, yielding);
        let expected = if had_master { GroupState::Yielding } else { GroupState::HoldingWithLease };
        assert_eq!(director.state(), expected);
    }
}

#[test]
fn rollback_during_the_contest_lets_the_displaced_master_go_first() {
    let yielding = imported(Coexist::Yield);
    let mut director = Director::standby(Policy::Strict, yielding.clone());
    director.elect();
    receive_unmarked(&mut director, FOREIGN_ADDRESS, advert(150));
    let mut contesting = imported(Coexist::Contest);
    contesting.vrrp.priority = 254;
    director.set_group(ID, contesting);
    director.run(1000);
    assert!(!director.group().is_claimed());

    request(&mut director, HandBack::IfTakenOver);
    director.set_group(ID, yielding);
    // The master's timer runs from the last advert of the contest.
    assert_claims_only_after(&mut director, 3000 + BACKUP_SKEW_MS);
}

#[test]
fn each_request_hands_a_yielding_group_back_once() {
    let mut director = Director::holder(Policy::Strict, imported(Coexist::Yield));
    request(&mut director, HandBack::Requested);
    for (priority, expected) in [(50, GroupState::Yielding), (60, GroupState::HoldingWithLease)] {
        let mut vip = imported(Coexist::Yield);
        vip.vrrp.priority = priority;
        director.set_group(ID, vip);
        director.send(Input::HandBackRequests(HandBacks::new()));
        assert_eq!(director.state(), expected);
        director.run(6000);
    }
}
