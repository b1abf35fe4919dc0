//! Routers outside the fleet that use the group's VRID.

use super::*;
use crate::failover::SenderId;
use crate::model::Auth;

fn unrelated_advert() -> Advert {
    Advert { addresses: vec![ip(200)], ..advert(100) }
}

fn run_beside_unrelated_master(director: &mut Director) {
    for _ in 0..5 {
        director.run(1000);
        director.receive_advert(FOREIGN_ADDRESS, unrelated_advert());
    }
}

#[test]
fn new_group_is_served_but_does_not_multicast_while_an_unrelated_master_has_its_vrid() {
    let mut director = Director::standby(Policy::Strict, web());
    director.elect();
    run_beside_unrelated_master(&mut director);
    assert_eq!(
        (director.state(), director.group().may_multicast()),
        (GroupState::HoldingWithLease, false)
    );
    assert_eq!(director.group().vrid_owner().map(|router| router.source), Some(FOREIGN_ADDRESS));
    director.run(59_000);
    assert!(!director.group().may_multicast(), "its backup may still take over");
    director.run(1100);
    assert!(director.group().may_multicast());
    assert!(director.take_effects().contains(&GroupEffect::UpdateAdvertDestinations));
}

#[test]
fn new_group_with_a_virtual_mac_is_not_claimed_while_an_unrelated_master_has_its_vrid() {
    let mut vip = Vip { attach: Attach::Responder, ..web() };
    vip.vrrp.virtual_mac = true;
    let mut director = Director::standby(Policy::Vrrp, vip);
    director.elect();
    run_beside_unrelated_master(&mut director);
    assert!(!director.take_effects().contains(&GroupEffect::Claim));
    director.run(60_500);
    assert_eq!(director.state(), GroupState::HoldingWithLease);
}

#[test]
fn group_that_had_the_vrid_first_keeps_multicasting() {
    let mut holder = Director::holder(Policy::Strict, web());
    run_beside_unrelated_master(&mut holder);
    assert!(holder.group().may_multicast());
    let mut restarted_standby = Director::standby(Policy::Strict, web());
    restarted_standby.receive_advert(FOREIGN_ADDRESS, unrelated_advert());
    restarted_standby.receive_advert(PEER_ADDRESS, advert(200));
    assert!(restarted_standby.group().may_multicast());
}

#[test]
fn other_checksum_variant_and_hmac_are_reported() {
    let mut vip = web();
    (vip.vrrp.version, vip.vrrp.checksum) = (crate::model::VrrpVersion::V3, Checksum::Pseudo);
    let cases = [
        (Checksum::Pseudo, false, None),
        (
            Checksum::Plain,
            false,
            Some("a checksum without the pseudo-header; set `vrrp.checksum: plain`"),
        ),
        (
            Checksum::Pseudo,
            true,
            Some("an HMAC, which lvsmesh cannot send; remove `auth_hmac` there"),
        ),
    ];
    for (checksum, hmac, expected) in cases {
        let mut director = Director::standby(Policy::Strict, vip.clone());
        director.receive_decoded(
            FOREIGN_ADDRESS,
            Ok(Received { advert: Advert::from_vip(&vip), checksum, hmac }),
        );
        let reported = director.take_effects().into_iter().find_map(|effect| {
            if let GroupEffect::Report(Event::InvalidAdvert { description, .. }) = effect {
                Some(description)
            } else {
                None
            }
        });
        assert_eq!(reported.as_deref(), expected);
    }
}

#[test]
fn advert_from_a_configured_source_is_a_members_only_if_an_agent_sent_it() {
    let (source, mut vip) = (ip(202), web());
    vip.vrrp.sources = vec![ip(201), source];
    for (marked, priority) in [(true, 200), (true, 199), (false, 200), (false, 199)] {
        let mut holder = Director::holder(Policy::Vrrp, vip.clone());
        let decoded =
            Ok(Received { advert: advert(priority), checksum: Checksum::Pseudo, hmac: false });
        let packet =
            ReceivedAdvert { source, destination: GROUP.into(), ttl: TTL, marked, decoded };
        holder.send(Input::Packet(ID, Packet::Advert(packet)));
        let is_foreign = holder
            .take_effects()
            .iter()
            .any(|effect| matches!(effect, GroupEffect::Report(Event::ForeignAdvert { .. })));
        assert_eq!(is_foreign, !marked, "marked: {marked}, priority {priority}");
    }
}

#[test]
fn agent_that_no_director_reports_becomes_a_foreign_master() {
    let removed = ip(103);
    for (reported, is_foreign) in
        [(None, false), (Some(removed), false), (Some(PEER_ADDRESS), true)]
    {
        let mut director = Director::standby(Policy::Vrrp, web());
        let senders = reported.map(|source| (PEER, [SenderId::of_source(source)].into()));
        director.send(Input::PeerSenders(senders.into_iter().collect()));
        for second in 0..5 {
            let decoded =
                Ok(Received { advert: advert(198), checksum: Checksum::Pseudo, hmac: false });
            let packet = ReceivedAdvert {
                source: removed,
                destination: GROUP.into(),
                ttl: TTL,
                marked: true,
                decoded,
            };
            director.send(Input::Packet(ID, Packet::Advert(packet)));
            let master = director.group().foreign_master(director.now);
            assert_eq!(
                master.is_some(),
                is_foreign && second >= 3,
                "{reported:?} after {second} s"
            );
            director.run(1000);
        }
    }
}

#[test]
fn rejection_needs_a_fatal_difference_and_ends_with_it() {
    let mut director = Director::standby(Policy::Strict, web());
    let with_password = Advert { auth: Some(Auth::Pass("1111".into())), ..advert(100) };
    let with_more_addresses = Advert { addresses: vec![VIP, ip(200)], ..advert(100) };
    for (advert, is_rejected) in [
        (with_password.clone(), true),
        (advert(100), false),
        (with_more_addresses, false),
        (with_password, true),
    ] {
        director.receive_advert(FOREIGN_ADDRESS, advert);
        assert_eq!(director.group().advert_rejection(director.now).is_some(), is_rejected);
    }
    director.run(4000);
    assert_eq!(director.group().advert_rejection(director.now), None);
}

#[test]
fn holder_that_learns_that_it_is_outside_the_fleet_releases_with_a_priority_zero_advert() {
    let with_lease = Director::holder(Policy::Strict, web());
    let mut without_lease = Director::holder(Policy::Vrrp, web());
    without_lease.is_peer_up = false;
    without_lease.run(3000);
    assert!(without_lease.group().is_held_without_lease());
    for mut holder in [with_lease, without_lease] {
        holder.take_effects();
        holder.send(Input::Lease(lease::Input::Voters([].into())));
        holder.run(5000);
        let mut effects = holder.take_effects();
        effects.retain(|it| matches!(it, GroupEffect::Advertise(..) | GroupEffect::Release));
        let goodbye = GroupEffect::Advertise(advert(0), AdvertKind::Notice);
        assert_eq!(effects, [goodbye, GroupEffect::Release]);
    }
}
