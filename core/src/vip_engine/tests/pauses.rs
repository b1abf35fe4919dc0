//! A holder or a standby that wakes late.

use super::*;
use crate::lease::GateRequest;

/// Returns a holder that has just woken from a pause of a second.
fn late_holder(mut director: Director) -> Director {
    director.is_peer_up = false;
    director.pause(1000);
    director.send(Input::Lease(lease::Input::Timer));
    director
}

#[test]
fn late_holder_is_silent_until_its_probes_go_unanswered_and_keeps_its_claim() {
    let mut director = late_holder(Director::holder(Policy::Vrrp, web()));
    assert_eq!(director.state(), GroupState::Verifying);
    director.run(50);
    assert_eq!(director.engine.may_emit_until(ID, director.now), None);
    let is_handover = |it: &Effect| {
        matches!(
            it,
            Effect::Tenure(_, Tenure::None)
                | Effect::Lease(lease::Effect::Send { message: Message::Relinquish { .. }, .. })
        )
    };
    assert!(!director.effects.iter().any(is_handover));
    let effects = director.take_effects();
    assert!(effects.contains(&GroupEffect::Mute) && !effects.contains(&GroupEffect::Release));
    assert_eq!(effects.iter().filter(|it| **it == GroupEffect::Probe(VIP)).count(), 3);
    director.run(20);
    assert_eq!(
        (director.state(), director.group().claim_number()),
        (GroupState::HoldingWithoutLease, 0)
    );
    assert!(director.take_effects().contains(&GroupEffect::Announce(VIP)));
}

#[test]
fn late_holder_releases_if_another_host_has_taken_over() {
    let signs: [fn(&mut Director); 2] =
        [|it| it.receive_claim(VIP), |it| it.receive_advert(PEER_ADDRESS, advert(198))];
    for receive_sign in signs {
        let mut director = late_holder(Director::holder(Policy::Vrrp, web()));
        receive_sign(&mut director);
        director.run(500);
        let effects = director.take_effects();
        assert!(
            effects.contains(&GroupEffect::Release)
                && !effects.contains(&GroupEffect::Announce(VIP))
        );
    }
}

#[test]
fn late_holder_needs_an_arbiters_reply() {
    for (is_arbiter_up, state) in
        [(true, GroupState::HoldingWithoutLease), (false, GroupState::Standby)]
    {
        let mut director = Director::holder(Policy::Vrrp, web());
        director.has_arbiters = true;
        director.set_group(ID, Vip { arbiters: vec![ip(1)], ..web() });
        director.is_arbiter_up = is_arbiter_up;
        let mut director = late_holder(director);
        director.run(1100);
        assert_eq!(director.state(), state);
        assert_eq!(director.take_effects().contains(&GroupEffect::Release), !is_arbiter_up);
    }
}

#[test]
fn late_holder_releases_under_other_policies_without_probes_and_after_a_suspend() {
    for (policy, probe) in [(Policy::Strict, true), (Policy::Sticky, true), (Policy::Vrrp, false)] {
        let director = late_holder(Director::holder(policy, Vip { probe, ..web() }));
        assert_eq!(director.state(), GroupState::Standby, "{policy:?}");
    }
    let mut director = Director::holder(Policy::Vrrp, web());
    director.pause(1000);
    director.send(Input::Suspended);
    assert_eq!(director.state(), GroupState::Standby);
}

#[test]
fn late_holder_without_a_lease_probes_too() {
    let mut director = Director::holder(Policy::Vrrp, web());
    director.is_peer_up = false;
    director.run(1000);
    director.pause(3000);
    director.send(Input::Lease(lease::Input::Timer));
    assert_eq!(director.state(), GroupState::Verifying);
}

#[test]
fn late_holder_votes_for_no_other_node_until_it_has_had_time_to_campaign() {
    let mut director = Director::holder(Policy::Vrrp, web());
    director.pause(1000);
    for (ticket, expected) in [(1, lease::Effect::Drop(1)), (2, lease::Effect::Pass(2))] {
        director.send(Input::Lease(lease::Input::Gate(GateRequest {
            ticket,
            candidate: PEER,
            term: 2,
            binding: true,
        })));
        assert!(director.effects.contains(&Effect::Lease(expected)), "{expected:?}");
        director.run(700);
    }
}

#[test]
fn paused_standby_restarts_its_takeover_timers_a_limited_number_of_times() {
    let mut director = Director::standby(Policy::Vrrp, web());
    for expected in
        [GroupState::Standby, GroupState::Standby, GroupState::Standby, GroupState::Probing]
    {
        director.pause(3000);
        director.send(Input::Lease(lease::Input::Timer));
        assert_eq!(director.state(), expected);
    }
}

#[test]
fn holder_that_keeps_waking_late_still_completes_its_probes() {
    let mut director = late_holder(Director::holder(Policy::Vrrp, web()));
    for _ in 0..6 {
        director.pause(150);
        director.send(Input::Lease(lease::Input::Timer));
    }
    assert_eq!(director.state(), GroupState::HoldingWithoutLease);
}

#[test]
fn repeated_lease_expiries_cause_a_warning_that_names_a_profile_and_ends() {
    let mut director = Director::holder(Policy::Strict, Vip { attach: Attach::Responder, ..web() });
    let warning = |it: &Director| it.engine.expiry_warning(it.now, &Profile::Default.timing());
    for term in 2..5 {
        assert_eq!(warning(&director), None);
        director.is_peer_up = false;
        director.run(2000);
        director.is_peer_up = true;
        director.send(Input::Lease(lease::Input::Raft(RaftView {
            term,
            leader: Some(NodeId(1)),
            settled: true,
        })));
        director.run(1000);
        assert_eq!(director.state(), GroupState::HoldingWithLease);
    }
    let advice = warning(&director).unwrap();
    assert!(
        advice.sentence.contains("`profile = \"relaxed\"` under an uncommented `[beat]`"),
        "{advice}"
    );
    assert!(
        advice.sentence.contains("`realtime = true` under an uncommented `[beat]`"),
        "{advice}"
    );
    director.pause(300_000);
    assert_eq!(warning(&director), None);
}
