//! The transitions of the state diagram.

use super::*;

#[test]
fn group_is_probed_claimed_kept_without_a_lease_and_released() {
    let mut director = Director::standby(Policy::Vrrp, web());
    assert_eq!(director.state(), GroupState::Standby);
    director.elect();
    assert_eq!(director.state(), GroupState::Probing);
    director.run(100);
    assert_eq!(director.state(), GroupState::HoldingWithLease);
    director.is_peer_up = false;
    director.run(500);
    assert_eq!(director.state(), GroupState::HoldingWithoutLease);
    assert!(!director.take_effects().contains(&GroupEffect::Release));
    director.receive_advert(PEER_ADDRESS, advert(200));
    assert_eq!(director.state(), GroupState::Standby);
    assert!(director.take_effects().contains(&GroupEffect::Release));
}

#[test]
fn holder_yields_to_a_better_foreign_master_until_it_is_gone() {
    let mut director = Director::holder(Policy::Strict, web());
    director.receive_advert(FOREIGN_ADDRESS, advert(250));
    assert_eq!(director.state(), GroupState::Yielding);
    assert_eq!(director.engine.may_emit_until(ID, director.now), None);
    director.run(4000);
    assert_eq!(director.state(), GroupState::HoldingWithLease);
}

#[test]
fn address_in_use_is_not_claimed() {
    let mut director = Director::standby(Policy::Strict, web());
    director.elect();
    director.receive_claim(VIP);
    director.run(100);
    assert_eq!(director.state(), GroupState::Yielding);
    assert!(!director.take_effects().contains(&GroupEffect::Claim));
}

#[test]
fn addresses_are_released_before_the_lease_is_relinquished() {
    let mut director = Director::holder(Policy::Strict, web());
    director.send(Input::Stop);
    let position =
        |is_wanted: fn(&Effect) -> bool| director.effects.iter().position(is_wanted).unwrap();
    let release = position(|it| *it == Effect::Group(ID, GroupEffect::Release));
    let tenure_end = position(|it| *it == Effect::Tenure(SetName::DEFAULT, Tenure::None));
    let relinquish = position(|it| {
        matches!(it, Effect::Lease(lease::Effect::Send { message: Message::Relinquish { .. }, .. }))
    });
    assert!(release < tenure_end && tenure_end < relinquish);
}

#[test]
fn nothing_may_be_emitted_once_the_lease_has_expired() {
    let mut director = Director::holder(Policy::Strict, web());
    assert!(director.engine.may_emit_until(ID, director.now).is_some());
    director.pause(170);
    assert_eq!(director.engine.may_emit_until(ID, director.now), None);
}

#[test]
fn many_groups_are_claimed_in_several_steps() {
    let mut director = Director::without_groups(Policy::Strict);
    for index in 0..100 {
        director.set_group(
            GroupId(index.into()),
            Vip::new(&format!("g{index}"), "eth0", index + 1, vec![ip(index + 110)]),
        );
    }
    director.elect();
    let mut claims = 0;
    while !director
        .effects
        .contains(&Effect::Tenure(SetName::DEFAULT, Tenure::Holding { epoch: 1 }))
    {
        director.take_effects();
        director.pause(1);
        director.step(Input::Timer { polled_at: director.now });
        let new_claims = director
            .effects
            .iter()
            .filter(|it| matches!(it, Effect::Group(_, GroupEffect::Claim)))
            .count();
        assert!(new_claims <= 16, "{new_claims} claims between two renewals");
        claims += new_claims;
    }
    assert_eq!(claims, 100);
}

/// The thread may be paused after it has run the lease's timer, and before it reads the segment.
#[test]
fn holder_yields_to_a_backup_whose_advert_is_its_first_input_after_a_pause() {
    let mut director = Director::holder(Policy::Strict, Vip { attach: Attach::Responder, ..web() });
    director.pause(900);
    director.receive_advert(FOREIGN_ADDRESS, advert(100));
    director.run(100);
    assert!(director.engine.has_lease());
    assert_eq!(director.state(), GroupState::Yielding);
}

#[test]
fn standby_is_fenced_only_while_a_member_holds_and_no_local_program_has_the_vip() {
    let ends: [fn(&mut Director); 5] = [
        |it| it.send(Input::LocalVrrpDaemon(true)),
        |it| it.run(2600),
        |it| it.receive_advert(PEER_ADDRESS, advert(0)),
        |it| it.send(Input::LocalAddresses([("eth0".to_owned(), VIP)].into())),
        |it| it.send(Input::Stop),
    ];
    for (index, end) in ends.into_iter().enumerate() {
        let mut director =
            Director::standby(Policy::Strict, Vip { attach: Attach::Responder, ..web() });
        director.receive_advert(PEER_ADDRESS, advert(200));
        assert!(
            director.group().is_fenced()
                && director.take_effects().contains(&GroupEffect::UpdateFence)
        );
        end(&mut director);
        assert!(
            !director.group().is_fenced()
                && director.take_effects().contains(&GroupEffect::UpdateFence),
            "{index}"
        );
    }
}

#[test]
fn standby_awaits_an_advert_after_its_start_and_after_its_link_returns() {
    let mut director = Director::standby(Policy::Strict, web());
    for _ in 0..2 {
        assert!(director.group().awaits_first_advert());
        director.receive_advert(PEER_ADDRESS, advert(200));
        assert!(!director.group().awaits_first_advert());
        director.send(Input::DownGroups(["web".to_owned()].into()));
        director.run(100);
        director.send(Input::DownGroups([].into()));
    }
}

#[test]
fn standby_without_probes_waits_for_three_missing_adverts() {
    let mut standby = Director::standby(Policy::Vrrp, Vip { probe: false, ..web() });
    standby.is_peer_up = false;
    standby.receive_advert(PEER_ADDRESS, advert(200));
    standby.run(2990);
    assert_eq!(standby.state(), GroupState::Standby);
    standby.run(1000);
    assert_eq!(standby.state(), GroupState::HoldingWithoutLease);
    assert!(!standby.take_effects().contains(&GroupEffect::Probe(VIP)));
}
