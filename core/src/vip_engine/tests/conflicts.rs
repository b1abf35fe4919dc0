//! Conflicts between members, and announcements that may have been lost.

use super::*;

fn holder_without_lease() -> Director {
    let mut director = Director::holder(Policy::Vrrp, web());
    director.is_peer_up = false;
    director.run(7000);
    assert_eq!(director.state(), GroupState::HoldingWithoutLease);
    director.take_effects();
    director
}

fn heartbeat(term: u64) -> Input {
    let promise = Duration::from_millis(200);
    let message =
        Message::Hold { group: 0, epoch: term, term, seq: 1, stamp: Mono(1), promise, hint: None };
    Input::Lease(lease::Input::Datagram { from: PEER, message })
}

#[test]
fn holder_announces_again_when_it_learns_of_another_master() {
    let signs: [fn(&mut Director); 3] = [
        |it| it.send(Input::OtherMaster),
        |it| it.receive_advert(PEER_ADDRESS, advert(200)),
        |it| it.send(heartbeat(0)),
    ];
    for (index, receive_sign) in signs.into_iter().enumerate() {
        let mut director = Director::holder(Policy::Strict, web());
        receive_sign(&mut director);
        assert!(director.take_effects().contains(&GroupEffect::Announce(VIP)), "sign {index}");
    }
}

#[test]
fn holder_without_a_lease_sends_a_last_advert_when_it_gives_way_to_a_heartbeat() {
    let mut director = holder_without_lease();
    director.send(heartbeat(2));
    let effects = director.take_effects();
    assert_eq!(effects.first(), Some(&GroupEffect::Advertise(advert(199), AdvertKind::Notice)));
    assert!(effects.contains(&GroupEffect::Release));
}

#[test]
fn holder_does_not_release_for_the_arp_of_a_member_with_a_lower_priority() {
    let mut director = holder_without_lease();
    director.receive_advert(PEER_ADDRESS, advert(198));
    for _ in 0..4 {
        director.receive_claim(VIP);
        director.run(600);
    }
    assert_eq!(director.state(), GroupState::HoldingWithoutLease);
}

#[test]
fn holder_releases_for_a_host_that_keeps_claiming_after_the_grace_period() {
    let mut director = holder_without_lease();
    for _ in 0..3 {
        director.receive_claim(VIP);
        assert_eq!(director.state(), GroupState::HoldingWithoutLease);
        director.run(200);
    }
    director.receive_claim(VIP);
    assert_eq!(director.state(), GroupState::Standby);
}

#[test]
fn claim_behind_a_blocked_port_is_announced_when_an_arbiter_first_answers() {
    for was_blocked in [true, false] {
        let mut director = Director::without_groups(Policy::Strict);
        (director.has_arbiters, director.is_arbiter_up) = (true, !was_blocked);
        director.set_group(ID, web());
        director.elect();
        director.run(10_000);
        director.take_effects();
        director.is_arbiter_up = true;
        director.run(500);
        assert_eq!(director.take_effects().contains(&GroupEffect::Announce(VIP)), was_blocked);
    }
}

#[test]
fn only_a_director_that_never_reported_its_mac_leaves_a_doubt_after_its_removal() {
    for has_reported in [false, true] {
        let mut holder = Director::holder(Policy::Vrrp, web());
        holder.send(Input::PeerSenders(
            has_reported.then(|| (PEER, [].into())).into_iter().collect(),
        ));
        holder.send(Input::NoQuorumPolicy {
            policy: Policy::Vrrp,
            rank: 0,
            other_directors: [].into(),
        });
        holder.receive_claim(VIP);
        assert_eq!(holder.group().strangers(holder.now).count(), usize::from(has_reported));
    }
}

#[test]
fn stranger_stays_one_after_a_foreign_masters_advert() {
    let mut holder = Director::holder(Policy::Vrrp, web());
    holder.send(Input::PeerSenders([(PEER, [].into())].into()));
    holder.receive_claim(VIP);
    holder.run(2000);
    holder.receive_advert(FOREIGN_ADDRESS, advert(100));
    holder.receive_claim(VIP);
    holder.run(15_000);
    assert_eq!(holder.group().strangers(holder.now).count(), 0);
    holder.receive_claim(VIP);
    assert_eq!(holder.group().strangers(holder.now).count(), 1);
}
