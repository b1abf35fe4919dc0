//! Adverts that fail authentication.

use super::*;
use crate::failover::SenderId;
use crate::model::{Auth, VrrpVersion};
use crate::packet::arp::Mac;

const PEER_MAC: Mac = [2, 0, 0, 0, 0, 2];

fn with_password(password: &str) -> Vip {
    let mut vip = web();
    vip.vrrp.version = VrrpVersion::V2;
    vip.vrrp.auth = Some(Auth::Pass(password.to_owned()));
    vip
}

fn advert_with(password: &str, priority: u8) -> Advert {
    Advert { priority, ..Advert::from_vip(&with_password(password)) }
}

fn report_peer(director: &mut Director) {
    let senders = [SenderId::of_mac(PEER_MAC), SenderId::of_source(PEER_ADDRESS)];
    director.send(Input::PeerSenders([(PEER, senders.into())].into()));
}

fn holder(policy: Policy, vip: Vip) -> Director {
    let mut holder = Director::holder(policy, vip);
    report_peer(&mut holder);
    holder
}

fn count_probes(director: &mut Director) -> usize {
    director.take_effects().iter().filter(|it| matches!(it, GroupEffect::Probe(_))).count()
}

#[test]
fn holder_stays_until_another_host_answers() {
    // Version 3 has no password at all.
    let adverts = [advert_with("other", 250), advert(250)];
    for (policy, wrong) in [Policy::Strict, Policy::Vrrp].into_iter().zip(adverts) {
        let mut holder = holder(policy, with_password("secret"));
        for _ in 0..3 {
            holder.receive_advert(FOREIGN_ADDRESS, wrong.clone());
            assert_eq!(count_probes(&mut holder), 1);
            holder.run(1000);
            assert_eq!(holder.state(), GroupState::HoldingWithLease);
        }
        holder.receive_advert(FOREIGN_ADDRESS, wrong);
        holder.receive_claim(VIP);
        assert_eq!(holder.state(), GroupState::Yielding);
    }
}

#[test]
fn confirmed_sender_counts_with_its_priority() {
    let mut holder = holder(Policy::Strict, with_password("secret"));
    holder.receive_advert(FOREIGN_ADDRESS, advert_with("other", 100));
    holder.receive_claim(VIP);
    assert_eq!(holder.state(), GroupState::HoldingWithLease);
    assert_eq!(holder.group().foreign_master(holder.now).map(|it| it.priority), Some(100));
}

#[test]
fn holder_returns_when_the_answers_end_although_the_adverts_continue() {
    let mut holder = holder(Policy::Strict, with_password("secret"));
    for second in 0..20 {
        holder.receive_advert(FOREIGN_ADDRESS, advert_with("other", 250));
        if second < 10 {
            holder.receive_claim(VIP);
            assert_eq!(holder.state(), GroupState::Yielding, "second {second}");
        }
        holder.run(1000);
    }
    assert_eq!(holder.state(), GroupState::HoldingWithLease);
}

#[test]
fn only_a_stranger_from_before_the_adverts_confirms_nothing() {
    for (head_start_ms, expected) in
        [(900, GroupState::Yielding), (3000, GroupState::HoldingWithLease)]
    {
        let mut holder = holder(Policy::Vrrp, with_password("secret"));
        holder.receive_claim(VIP);
        holder.run(head_start_ms);
        for _ in 0..20 {
            holder.receive_advert(FOREIGN_ADDRESS, advert_with("other", 250));
            holder.receive_claim(VIP);
            holder.run(1000);
            assert_eq!(holder.state(), expected);
        }
    }
}

#[test]
fn standby_does_not_take_the_holders_answer_for_the_senders() {
    let mut standby = Director::standby(Policy::Vrrp, with_password("secret"));
    report_peer(&mut standby);
    standby.receive_advert(PEER_ADDRESS, advert_with("secret", 200));
    standby.receive_advert(FOREIGN_ADDRESS, advert_with("other", 250));
    let reply = AddressClaim { address: VIP, mac: PEER_MAC, is_request: false };
    standby.send(Input::Packet(ID, Packet::AddressClaim(reply)));
    assert_eq!(standby.group().foreign_master(standby.now), None);
    standby.receive_claim(VIP);
    assert!(standby.group().foreign_master(standby.now).is_some());
}

#[test]
fn flood_of_adverts_causes_two_probes_a_second() {
    let mut holder = holder(Policy::Strict, with_password("secret"));
    for _ in 0..200 {
        holder.receive_advert(FOREIGN_ADDRESS, advert_with("other", 250));
        holder.run(10);
    }
    assert_eq!(count_probes(&mut holder), 4);
}

#[test]
fn group_that_cannot_be_probed_ignores_the_advert() {
    let mut holder = holder(Policy::Strict, Vip { probe: false, ..with_password("secret") });
    holder.receive_advert(FOREIGN_ADDRESS, advert_with("other", 250));
    holder.receive_claim(VIP);
    assert_eq!(count_probes(&mut holder), 0);
    assert_eq!(holder.state(), GroupState::HoldingWithLease);
}

#[test]
fn first_claim_waits_for_the_sender() {
    let mut director = Director::standby(Policy::Strict, with_password("secret"));
    director.receive_advert(FOREIGN_ADDRESS, advert_with("other", 100));
    director.elect();
    director.run(1000);
    assert_eq!(director.state(), GroupState::Yielding);
}

#[test]
fn member_with_the_old_password_keeps_the_standby_waiting() {
    let mut standby = Director::standby(Policy::Vrrp, with_password("new"));
    standby.is_peer_up = false;
    for _ in 0..10 {
        standby.receive_advert(PEER_ADDRESS, advert_with("old", 200));
        standby.run(1000);
        assert_eq!(standby.state(), GroupState::Standby);
    }
}

#[test]
fn group_with_a_virtual_mac_ignores_the_advert_once_it_is_served() {
    let mut vip = Vip { attach: Attach::Responder, ..with_password("secret") };
    vip.vrrp.virtual_mac = true;
    let mut holder = holder(Policy::Strict, vip.clone());
    for _ in 0..3 {
        holder.receive_advert(FOREIGN_ADDRESS, advert_with("other", 250));
        assert_eq!(count_probes(&mut holder), 0);
        holder.run(1000);
        assert_eq!(holder.state(), GroupState::HoldingWithLease);
    }
    holder.receive_advert(FOREIGN_ADDRESS, advert_with("secret", 250));
    assert_eq!(holder.state(), GroupState::Yielding);

    let mut newcomer = Director::standby(Policy::Strict, vip);
    newcomer.receive_advert(FOREIGN_ADDRESS, advert_with("other", 100));
    newcomer.elect();
    newcomer.run(1000);
    assert_eq!(newcomer.state(), GroupState::Yielding);
}

#[test]
fn ordinary_request_from_the_vip_confirms_nothing() {
    let mut holder = holder(Policy::Strict, with_password("secret"));
    holder.receive_advert(FOREIGN_ADDRESS, advert_with("other", 250));
    let request = AddressClaim { address: VIP, mac: [2, 0, 0, 0, 0, 9], is_request: true };
    holder.send(Input::Packet(ID, Packet::AddressClaim(request)));
    assert_eq!(holder.state(), GroupState::HoldingWithLease);
}

#[test]
fn holder_does_not_defend_against_an_announcement_that_is_read_before_its_advert() {
    for policy in [Policy::Strict, Policy::Vrrp] {
        for wrong in [advert_with("other", 250), advert(250)] {
            let mut holder = holder(policy, with_password("secret"));
            let claim = AddressClaim { address: VIP, mac: [2, 0, 0, 0, 0, 9], is_request: false };
            holder.step(Input::Packet(ID, Packet::AddressClaim(claim)));
            holder.receive_advert(FOREIGN_ADDRESS, wrong);
            assert_eq!(holder.state(), GroupState::Yielding);
            assert!(!holder.take_effects().contains(&GroupEffect::Announce(VIP)));
        }
    }
}

#[test]
fn claim_before_the_advert_confirms_nothing_if_it_is_old_or_a_known_strangers() {
    for pauses_ms in [[0, 300], [3000, 0]] {
        let mut holder = holder(Policy::Vrrp, with_password("secret"));
        for pause_ms in pauses_ms {
            holder.receive_claim(VIP);
            holder.run(pause_ms);
        }
        holder.receive_advert(FOREIGN_ADDRESS, advert_with("other", 250));
        assert_eq!(holder.state(), GroupState::HoldingWithLease, "{pauses_ms:?}");
    }
}
