use proptest::prelude::*;

use super::*;

const T0: Mono = Mono(1_000_000_000);

fn at_ms(ms: u64) -> Mono {
    T0.after(Duration::from_millis(ms))
}

fn ip(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

fn sample_config(policy: Policy) -> FallbackConfig {
    FallbackConfig {
        policy,
        patience: MIN_QUORUM_TIMEOUT,
        priority: priority(200, 0),
        rank: 0,
        interval: Duration::from_secs(1),
        source: ip(101),
        arbiters: false,
    }
}

fn eligible_machine(config: FallbackConfig) -> Fallback {
    let mut machine = Fallback::new(config, T0);
    assert_eq!(machine.step(T0, Input::Fit(true)), None);
    machine
}

const PROBE: Option<Effect> = Some(Effect::Ask { addresses: true });

/// Fires the timer at each deadline up to `until` ms. Returns the first effect other than an address probe, with its
/// time in ms.
fn run_timers(machine: &mut Fallback, until: u64) -> Option<(u64, Effect)> {
    loop {
        let now = machine.deadline().filter(|now| *now <= at_ms(until))?;
        match machine.step(now, Input::Timer) {
            PROBE => assert_eq!(machine.step(now, Input::Ready), None),
            Some(effect) => {
                return Some((u64::try_from(now.since(T0).as_millis()).unwrap(), effect));
            }
            None => assert_eq!(machine.state(), State::Idle, "nothing was due at {now:?}"),
        }
    }
}

/// Returns a holder whose lease expired at time 0.
fn sticky_holder(config: FallbackConfig) -> Fallback {
    let mut machine = eligible_machine(config);
    machine.record_poll(at_ms(0));
    assert_eq!(machine.step(at_ms(0), Input::Expired), Some(Effect::Claim));
    machine
}

#[test]
fn auto_policy_depends_on_the_number_of_voting_directors() {
    #[rustfmt::skip]
    let cases = [
        (NoQuorum::Strict,       1, Policy::Strict),
        (NoQuorum::Sticky,       5, Policy::Sticky),
        (NoQuorum::VrrpFallback, 5, Policy::Vrrp),
        (NoQuorum::Auto,         1, Policy::Vrrp),
        (NoQuorum::Auto,         2, Policy::Vrrp),
        (NoQuorum::Auto,         3, Policy::Strict),
    ];
    for (configured, directors, policy) in cases {
        assert_eq!(Policy::resolve(configured, directors), policy, "{configured:?} {directors}");
    }
}

#[test]
fn fallback_priority_is_below_leased_priority_and_never_zero() {
    assert_eq!([priority(200, 0), priority(200, 1), priority(200, 250)], [199, 198, 1]);
    assert_eq!([priority(2, 0), priority(2, 1)], [1, 1]);
}

#[test]
fn holder_keeps_group_after_lease_expiry_unless_strict_or_ineligible() {
    for (policy, keeps_group) in
        [(Policy::Strict, false), (Policy::Sticky, true), (Policy::Vrrp, true)]
    {
        let mut machine = eligible_machine(sample_config(policy));
        let effect = machine.step(at_ms(0), Input::Expired);
        assert_eq!(effect.is_some(), keeps_group, "{policy:?}");
        assert_eq!(machine.is_master(), keeps_group, "{policy:?}");
        assert!(!machine.may_emit(at_ms(0)), "{policy:?}: not before it has listened");
        machine.record_poll(at_ms(0));
        assert_eq!(machine.may_emit(at_ms(0)), keeps_group, "{policy:?}");
    }
    let mut ineligible = Fallback::new(sample_config(Policy::Vrrp), T0);
    assert_eq!(ineligible.step(at_ms(0), Input::Expired), None);
    assert!(!ineligible.is_master());
}

#[test]
fn standby_takes_over_within_master_down_interval_after_three_probes() {
    // Two advert intervals, plus 600 ms for probe replies.
    let mut first = eligible_machine(sample_config(Policy::Vrrp));
    assert_eq!(run_timers(&mut first, 60_000), Some((2600, Effect::Claim)));
    // The next rank claims one probe interval later.
    let mut second = eligible_machine(FallbackConfig {
        priority: priority(200, 1),
        rank: 1,
        ..sample_config(Policy::Vrrp)
    });
    assert_eq!(run_timers(&mut second, 60_000), Some((2800, Effect::Claim)));
    // The standby of a pair is never slower than a VRRP backup, which waits for more than three intervals.
    for interval in [100, 500, 1000, 5000] {
        let (timeout, rank) = (quorum_timeout(2, Duration::from_millis(200)), 1);
        let mut standby = eligible_machine(FallbackConfig {
            patience: timeout,
            rank,
            interval: Duration::from_millis(interval),
            ..sample_config(Policy::Vrrp)
        });
        assert!(run_timers(&mut standby, 60_000).unwrap().0 < 3 * interval, "{interval}");
    }
    // No takeover starts before the quorum timeout.
    let timeout = Duration::from_secs(20);
    let mut long_timeout =
        eligible_machine(FallbackConfig { patience: timeout, ..sample_config(Policy::Vrrp) });
    assert_eq!(run_timers(&mut long_timeout, 60_000), Some((20_600, Effect::Claim)));
    for policy in [Policy::Strict, Policy::Sticky] {
        assert_eq!(
            run_timers(&mut eligible_machine(sample_config(policy)), 600_000),
            None,
            "{policy:?}"
        );
    }
    assert_eq!(
        run_timers(&mut Fallback::new(sample_config(Policy::Vrrp), T0), 600_000),
        None,
        "unfit"
    );
}

#[test]
fn takeover_timer_restarts_when_a_holder_or_quorum_is_seen() {
    let advert = Input::Heard { priority: 1, source: ip(9) };
    for input in [advert, Input::Sighted, Input::Asked] {
        let mut machine = eligible_machine(sample_config(Policy::Vrrp));
        assert_eq!(machine.step(at_ms(3000), input), None);
        assert_eq!(run_timers(&mut machine, 60_000), Some((5600, Effect::Claim)), "{input:?}");

        let mut machine = eligible_machine(sample_config(Policy::Vrrp));
        assert_eq!(machine.step(at_ms(3300), Input::Timer), PROBE);
        assert_eq!(machine.step(at_ms(3310), input), None);
        assert_eq!(machine.state(), State::Idle, "{input:?}");
        assert_eq!(run_timers(&mut machine, 60_000), Some((5910, Effect::Claim)), "{input:?}");
    }
    let mut machine = eligible_machine(sample_config(Policy::Vrrp));
    assert_eq!(machine.step(at_ms(3300), Input::Timer), PROBE);
    assert_eq!(machine.step(at_ms(3310), Input::Contact), None);
    assert_eq!(
        run_timers(&mut machine, 60_000),
        Some((5910, Effect::Claim)),
        "no holder, but a majority"
    );
}

#[test]
fn takeover_waits_for_the_ipvs_table() {
    let mut machine = eligible_machine(sample_config(Policy::Vrrp));
    for probe_number in 0..10 {
        let now = machine.deadline().unwrap();
        assert_eq!(machine.step(now, Input::Timer), PROBE, "{probe_number}");
    }
    assert_eq!(machine.step(machine.deadline().unwrap(), Input::Ready), None);
    assert_eq!(machine.step(machine.deadline().unwrap(), Input::Timer), Some(Effect::Claim));
}

#[test]
fn unleased_holder_releases_on_heartbeat_higher_advert_or_fault() {
    let own_priority = sample_config(Policy::Vrrp).priority;
    let advert = |priority, last| Input::Heard { priority, source: ip(last) };
    #[rustfmt::skip]
    let cases = [
        ("before it promises",             Input::Asked,           Some(Effect::Silence)),
        ("to a holder under a lease",      advert(200, 1),          Some(Effect::Silence)),
        ("to a higher address",            advert(own_priority, 102),        Some(Effect::Silence)),
        ("not to a lower address",         advert(own_priority, 100),        Some(Effect::Reassert)),
        ("not to a lower priority",        advert(own_priority - 1, 250),    Some(Effect::Reassert)),
        ("when it is unfit",               Input::Fit(false),      Some(Effect::Silence)),
        ("after a suspend",                Input::Suspended,       Some(Effect::Silence)),
        ("not to a leader that only leads", Input::Contact,        None),
        ("to its own lease, unseen",       Input::Lease,           None),
    ];
    for (description, input, effect) in cases {
        let mut machine = sticky_holder(sample_config(Policy::Vrrp));
        assert_eq!(machine.step(at_ms(10), input), effect, "{description}");
        let holds = !matches!(effect, Some(Effect::Silence)) && input != Input::Lease;
        assert_eq!(machine.is_master(), holds, "{description}");
        assert_eq!(machine.may_emit(at_ms(11)), holds, "{description}");
    }
}

#[test]
fn second_conflict_within_defend_interval_releases_the_group() {
    let mut machine = sticky_holder(sample_config(Policy::Sticky));
    assert_eq!(machine.step(at_ms(10), Input::Sighted), Some(Effect::Reassert));
    assert_eq!(machine.step(at_ms(10_011), Input::Sighted), Some(Effect::Reassert), "long after");
    assert_eq!(machine.step(at_ms(10_020), Input::Sighted), Some(Effect::Silence));
    assert_eq!(run_timers(&mut machine, 600_000), None, "sticky takes nothing back");
}

#[test]
fn arbiter_replies_are_required_to_claim_and_to_keep_the_group() {
    let with_arbiters = FallbackConfig { arbiters: true, ..sample_config(Policy::Vrrp) };
    let mut machine = eligible_machine(with_arbiters);
    assert_eq!(
        run_timers(&mut machine, 60_000),
        None,
        "nobody vouches for it, and it asks again and again"
    );

    let mut machine = eligible_machine(with_arbiters);
    assert_eq!(machine.step(at_ms(3300), Input::Timer), PROBE);
    assert_eq!(machine.step(at_ms(3301), Input::Arbiter), None);
    let claim = Some(Effect::Claim);
    assert_eq!(machine.step(at_ms(3500), Input::Timer), PROBE);
    assert_eq!(machine.step(at_ms(3500), Input::Ready), None);
    assert_eq!(machine.step(at_ms(3700), Input::Timer), PROBE);
    assert_eq!(machine.step(at_ms(3900), Input::Timer), claim);
    let arbiter_probe = Some(Effect::Ask { addresses: false });
    assert_eq!(machine.step(at_ms(3900), Input::Timer), arbiter_probe);
    assert_eq!(machine.step(at_ms(4300), Input::Arbiter), None);
    for ms in [4400, 4900, 5400] {
        assert_eq!(machine.step(at_ms(ms), Input::Timer), arbiter_probe, "{ms}");
    }
    assert_eq!(machine.step(at_ms(5900), Input::Timer), Some(Effect::Silence));

    let mut holder = sticky_holder(with_arbiters);
    assert_eq!(holder.step(at_ms(0), Input::Timer), arbiter_probe, "asked at once");
    assert_eq!(holder.step(at_ms(1700), Input::Timer), Some(Effect::Silence));
}

#[test]
fn stalled_holder_may_not_send_until_it_has_read_received_packets() {
    let mut machine = sticky_holder(sample_config(Policy::Sticky));
    assert!(machine.may_emit(at_ms(49)));
    assert!(!machine.may_emit(at_ms(50)));
    machine.record_poll(at_ms(5000));
    assert!(machine.may_emit(at_ms(5001)));
}

#[test]
fn adverts_and_address_claims_update_holder_seen_at() {
    let advert = Input::Heard { priority: 1, source: ip(1) };
    for (input, updates) in
        [(advert, true), (Input::Sighted, true), (Input::Arbiter, false), (Input::Contact, false)]
    {
        let mut machine = eligible_machine(sample_config(Policy::Sticky));
        assert_eq!(machine.step(at_ms(7), input), None);
        assert_eq!(machine.holder_seen_at() >= at_ms(7), updates, "{input:?}");
    }
}

#[test]
fn reconfiguration_releases_group_if_new_policy_forbids_holding() {
    let mut taken = eligible_machine(sample_config(Policy::Vrrp));
    assert!(run_timers(&mut taken, 60_000).is_some());
    assert_eq!(taken.reconfigure(at_ms(5000), sample_config(Policy::Vrrp)), None, "the same");
    let other = FallbackConfig { priority: 150, ..sample_config(Policy::Vrrp) };
    assert_eq!(taken.reconfigure(at_ms(5000), other), Some(Effect::Claim), "to be said anew");
    assert_eq!(
        taken.reconfigure(at_ms(5000), sample_config(Policy::Sticky)),
        Some(Effect::Silence)
    );
    let mut held = sticky_holder(sample_config(Policy::Vrrp));
    assert_eq!(held.reconfigure(at_ms(1), sample_config(Policy::Sticky)), Some(Effect::Claim));
    assert_eq!(held.reconfigure(at_ms(1), sample_config(Policy::Strict)), Some(Effect::Silence));
}

fn any_input() -> impl Strategy<Value = Input> {
    let advert = (1u8..=254, 1u8..=254)
        .prop_map(|(priority, last)| Input::Heard { priority, source: ip(last) });
    prop_oneof![
        1 => Just(Input::Contact),
        1 => Just(Input::Asked),
        1 => Just(Input::Lease),
        1 => Just(Input::Expired),
        3 => any::<bool>().prop_map(Input::Fit),
        1 => advert,
        1 => Just(Input::Sighted),
        4 => Just(Input::Arbiter),
        4 => Just(Input::Ready),
        1 => Just(Input::Suspended),
        30 => Just(Input::Timer),
    ]
}

proptest! {
    /// The guarantees of ADR 0009 hold for any sequence of inputs.
    #[test]
    fn never_claims_while_another_holder_is_reachable(
        policy in prop_oneof![Just(Policy::Strict), Just(Policy::Sticky), Just(Policy::Vrrp)],
        arbiters in any::<bool>(),
        rank in 0u8..4,
        inputs in proptest::collection::vec((any_input(), 0u64..700), 1..200),
    ) {
        let config = FallbackConfig { arbiters, rank, priority: priority(200, rank), ..sample_config(policy) };
        let mut machine = Fallback::new(config, T0);
        let (mut now, mut holding) = (T0, false);
        // Since the last sign of a holder or a majority.
        let (mut probes_sent, mut arbiter_replied, mut quiet_since) = (0, false, T0);
        for (input, pause) in inputs {
            now = now.after(Duration::from_millis(pause));
            if input == Input::Timer && let Some(deadline) = machine.deadline() {
                now = now.max(deadline);
            }
            let was_master = machine.is_master();
            let effect = machine.step(now, input);
            match input {
                Input::Asked | Input::Suspended | Input::Fit(false) => prop_assert!(!machine.is_master()),
                Input::Heard { .. } | Input::Sighted if !was_master => {
                    prop_assert!(!machine.is_master());
                }
                Input::Contact | Input::Lease | Input::Expired | Input::Fit(true) | Input::Arbiter | Input::Ready
                | Input::Timer | Input::Heard { .. } | Input::Sighted | Input::HeardUnfit { .. } | Input::Goodbye
                | Input::Received(_) | Input::Stance(_) => {}
            }
            let resets_wait = matches!(input, Input::Asked | Input::Contact | Input::Heard { .. } | Input::Sighted | Input::Suspended);
            if resets_wait || effect == Some(Effect::Silence) {
                (probes_sent, arbiter_replied, quiet_since) = (0, false, now);
            }
            if input == Input::Arbiter && probes_sent > 0 {
                arbiter_replied = true;
            }
            match effect {
                Some(Effect::Ask { addresses: true }) => {
                    prop_assert!(policy == Policy::Vrrp);
                    prop_assert!(now >= quiet_since.after(MIN_QUORUM_TIMEOUT));
                    probes_sent += 1;
                }
                Some(Effect::Claim) if input == Input::Expired => prop_assert!(policy != Policy::Strict),
                Some(Effect::Claim) => {
                    prop_assert!(policy == Policy::Vrrp && probes_sent >= PROBE_COUNT && (arbiter_replied || !arbiters));
                }
                Some(Effect::Preempt) => prop_assert!(false, "the default stance preempts nobody"),
                Some(Effect::Silence) => prop_assert!(was_master && !machine.is_master()),
                Some(Effect::Reassert) | Some(Effect::Ask { addresses: false }) => prop_assert!(machine.is_master()),
                None => {}
            }
            // Every change of mastership produces an effect.
            match (holding, machine.is_master()) {
                (false, true) => prop_assert_eq!(effect, Some(Effect::Claim)),
                (true, false) => prop_assert!(effect == Some(Effect::Silence) || input == Input::Lease),
                _ => {}
            }
            holding = machine.is_master();
            prop_assert!(machine.deadline().is_none_or(|deadline| input != Input::Timer || deadline > now || effect == Some(Effect::Claim)), "a deadline that stays in the past");
        }
    }
}

/// Returns the standby of a pair with default timing.
fn pair_standby(arbiters: bool, takeover: Takeover) -> Fallback {
    let mut machine = eligible_machine(FallbackConfig {
        arbiters,
        patience: Duration::from_millis(200),
        ..sample_config(Policy::Vrrp)
    });
    let takeover_policy = TakeoverPolicy {
        keeps_without_arbiter: false,
        gateway_optional: true,
        pair: true,
        addressless: false,
        has_failing_item: false,
        preempts_below: 200,
        takeover,
        standby_position: None,
    };
    assert_eq!(machine.step(T0, Input::Stance(takeover_policy)), None);
    machine
}

const ADVERT: Input =
    Input::Heard { priority: 200, source: IpAddr::V4(std::net::Ipv4Addr::LOCALHOST) };

#[test]
fn pair_fails_over_early_only_if_the_holder_used_to_answer_probes() {
    let claim_time_ms = |holder_replies: bool, later_input: Option<Input>| {
        let mut machine = pair_standby(false, Takeover::Forbidden);
        for ms in (0..=1000).step_by(25) {
            if machine.step(at_ms(ms), Input::Asked) == PROBE && holder_replies {
                assert_eq!(machine.step(at_ms(ms), Input::Sighted), None);
            }
        }
        assert_eq!(later_input.and_then(|input| machine.step(at_ms(1160), input)), None);
        run_timers(&mut machine, 60_000).unwrap().0
    };
    assert_eq!(claim_time_ms(true, None), 1350);
    assert_eq!(claim_time_ms(false, None), 3600);
    assert_eq!(claim_time_ms(true, Some(ADVERT)), 3760);
    assert_eq!(claim_time_ms(false, Some(Input::Goodbye)), 1260);
}

#[test]
fn standby_that_stalls_while_probing_still_fails_over_early() {
    for (last_input, claim_ms) in [(Input::Asked, 1650), (Input::Goodbye, 1560)] {
        let mut machine = pair_standby(false, Takeover::Forbidden);
        for ms in (0..=1000).step_by(25) {
            if machine.step(at_ms(ms), Input::Asked) == PROBE {
                assert_eq!(machine.step(at_ms(ms), Input::Sighted), None);
            }
        }
        assert_eq!(machine.step(at_ms(1000), last_input), None);
        assert_eq!(machine.step(at_ms(1200), Input::Timer), PROBE);
        assert!(machine.restart_timers(at_ms(1300)));
        assert_eq!(run_timers(&mut machine, 60_000), Some((claim_ms, Effect::Claim)));
    }
}

#[test]
fn takeover_needs_recently_received_frames_when_gateway_does_not_answer() {
    for (received, claims) in [(900, false), (1100, true)] {
        let mut machine = pair_standby(true, Takeover::Allowed);
        assert_eq!(machine.step(at_ms(0), ADVERT), None);
        assert_eq!(machine.step(at_ms(1500), Input::Received(at_ms(received))), None);
        assert_eq!(run_timers(&mut machine, 60_000).is_some(), claims);
        assert_eq!((run_timers(&mut machine, 60_000), machine.is_master()), (None, claims));
    }
}

#[test]
fn standby_does_not_override_the_leader_when_it_never_received_adverts() {
    for advert_received in [false, true] {
        let mut machine = pair_standby(true, Takeover::IfAdvertsStop);
        assert_eq!(advert_received.then(|| machine.step(at_ms(0), ADVERT)).flatten(), None);
        for ms in (0..10_000).step_by(25) {
            for input in [Input::Asked, Input::Timer, Input::Arbiter, Input::Ready] {
                let _effect = machine.step(at_ms(ms), input);
            }
        }
        assert_eq!(machine.is_master(), advert_received);
    }
}

#[test]
fn preempting_standby_claims_only_after_the_holder_releases() {
    for releases in [false, true] {
        let mut machine = pair_standby(false, Takeover::Forbidden);
        assert_eq!(
            machine.step(at_ms(0), Input::HeardUnfit { priority: 12, source: ip(9) }),
            PROBE
        );
        assert_eq!(machine.step(at_ms(20), Input::Timer), PROBE);
        assert_eq!(machine.step(at_ms(30), Input::Ready), None);
        for ms in (40..2000).step_by(20) {
            if machine.step(at_ms(ms), Input::Timer) == Some(Effect::Preempt) && !releases {
                assert_eq!(machine.step(at_ms(ms), Input::Sighted), None);
            }
        }
        assert_eq!(
            machine.state(),
            if releases { State::Master { sticky: false } } else { State::Idle }
        );
    }
}

#[test]
fn a_group_without_addresses_is_taken_only_after_three_missed_adverts() {
    let mut machine = pair_standby(false, Takeover::Forbidden);
    for input in [
        Input::Stance(TakeoverPolicy { addressless: true, ..machine.takeover_policy }),
        Input::Asked,
        ADVERT,
    ] {
        assert_eq!(machine.step(at_ms(0), input), None);
    }
    assert_eq!(run_timers(&mut machine, 60_000).unwrap().0, 3600);
}
