use super::*;

const LOCAL_PRIORITY: u8 = 100;
const SECOND: Duration = Duration::from_secs(1);
const T0: Mono = Mono(1_000_000_000_000);

fn ip(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

const ACQUIRED: Input = Input::Acquired { alone: true };

/// Returns a machine at 192.0.2.10 that saw a member hold the addresses at `T0`.
fn standby_machine(policy: Policy) -> Coexist {
    let mut machine = fresh_machine(policy, LOCAL_PRIORITY);
    machine.record_member_ownership(T0);
    machine
}

fn fresh_machine(policy: Policy, priority: u8) -> Coexist {
    Coexist::new(policy, priority, VrrpVersion::V3, SECOND, ip(10))
}

fn advert(last: u8, priority: u8) -> Input {
    Input::Heard(Foreign { priority, source: ip(last), interval: SECOND, member: false })
}

/// Returns a machine that has processed `inputs` at `T0`.
fn machine_after(policy: Policy, inputs: &[Input]) -> Coexist {
    let mut machine = standby_machine(policy);
    for input in inputs {
        let _ = machine.step(T0, *input);
    }
    machine
}

const PROBE: Option<Effect> = Some(Effect::Ask { advert: false });
const PROBE_AND_ADVERT: Option<Effect> = Some(Effect::Ask { advert: true });

/// Description, policy, earlier inputs, input, expected effect, expected state.
type Case<'a> = (&'a str, Policy, &'a [Input], Input, Option<Effect>, State);

#[test]
fn state_transitions_match_table() {
    use Input::{Lost, Sighted, Timer};
    let lower = [advert(9, 50), ACQUIRED];
    let cases: &[Case<'_>] = &[
        ("nobody is heard", Policy::Yield, &[], ACQUIRED, Some(Effect::Claim), State::Active),
        ("no lease, no voice", Policy::Yield, &[], advert(9, 1), None, State::NoLease),
        ("no lease, no voice", Policy::Yield, &[], advert(9, 0), None, State::NoLease),
        ("no lease, no voice", Policy::Contest, &[], Sighted, None, State::NoLease),
        ("nothing to lose", Policy::Yield, &[], Lost, None, State::NoLease),
        ("a spurious timer", Policy::Yield, &[], Timer, None, State::NoLease),
        // Active.
        ("acquired twice", Policy::Yield, &[ACQUIRED], ACQUIRED, None, State::Active),
        (
            "lower priority",
            Policy::Yield,
            &[ACQUIRED],
            advert(20, 50),
            Some(Effect::Reassert),
            State::Active,
        ),
        (
            "equal, lower address",
            Policy::Contest,
            &[ACQUIRED],
            advert(9, 100),
            Some(Effect::Reassert),
            State::Active,
        ),
        (
            "equal, higher address",
            Policy::Contest,
            &[ACQUIRED],
            advert(11, 100),
            Some(Effect::Silence),
            State::Yielding,
        ),
        (
            "higher priority",
            Policy::Yield,
            &[ACQUIRED],
            advert(9, 101),
            Some(Effect::Silence),
            State::Yielding,
        ),
        (
            "the address owner",
            Policy::Yield,
            &[ACQUIRED],
            advert(9, 255),
            Some(Effect::Silence),
            State::Yielding,
        ),
        (
            "another router stops",
            Policy::Yield,
            &[ACQUIRED],
            advert(9, 0),
            Some(Effect::Reassert),
            State::Active,
        ),
        ("the lease ends", Policy::Yield, &[ACQUIRED], Lost, None, State::NoLease),
        ("a spurious timer", Policy::Yield, &[ACQUIRED], Timer, None, State::Active),
        (
            "another announces",
            Policy::Yield,
            &[ACQUIRED],
            Sighted,
            Some(Effect::Reassert),
            State::Active,
        ),
        // Yielding to an existing master.
        ("it was there", Policy::Yield, &[advert(9, 50)], ACQUIRED, None, State::Yielding),
        ("it goes on", Policy::Yield, &lower, advert(9, 50), None, State::Yielding),
        ("it wins", Policy::Contest, &[advert(9, 150)], ACQUIRED, None, State::Yielding),
        (
            "it goes on",
            Policy::Contest,
            &[advert(9, 150), ACQUIRED],
            advert(9, 150),
            None,
            State::Yielding,
        ),
        (
            "a third, lower than it",
            Policy::Contest,
            &[advert(9, 150), ACQUIRED],
            advert(20, 140),
            None,
            State::Yielding,
        ),
        (
            "it gives way to us",
            Policy::Contest,
            &[advert(9, 150), ACQUIRED],
            advert(9, 50),
            PROBE,
            State::Contesting,
        ),
        (
            "it stops: skew first",
            Policy::Contest,
            &[advert(9, 150), ACQUIRED],
            advert(9, 0),
            None,
            State::Yielding,
        ),
        (
            "another stops",
            Policy::Yield,
            &[advert(9, 150), ACQUIRED],
            advert(20, 0),
            None,
            State::Yielding,
        ),
        ("the lease ends", Policy::Yield, &lower, Lost, None, State::NoLease),
        ("the timer comes early", Policy::Yield, &lower, Timer, None, State::Yielding),
        ("it has the addresses", Policy::Yield, &lower, Sighted, None, State::Yielding),
        ("acquired twice", Policy::Yield, &lower, ACQUIRED, None, State::Yielding),
        // Contesting.
        ("we outrank it", Policy::Contest, &[advert(9, 50)], ACQUIRED, PROBE, State::Contesting),
        ("it goes on", Policy::Contest, &lower, advert(9, 50), None, State::Contesting),
        ("it raises itself", Policy::Contest, &lower, advert(9, 150), None, State::Yielding),
        ("it stops", Policy::Contest, &lower, advert(9, 0), PROBE, State::Checking),
        ("another stops", Policy::Contest, &lower, advert(20, 0), None, State::Contesting),
        ("it has the addresses", Policy::Contest, &lower, Sighted, None, State::Contesting),
        ("the lease ends", Policy::Contest, &lower, Lost, None, State::NoLease),
        ("the timer comes early", Policy::Contest, &lower, Timer, None, State::Contesting),
        ("acquired twice", Policy::Contest, &lower, ACQUIRED, None, State::Contesting),
    ];
    for (description, policy, before, input, effect, state) in cases {
        let mut machine = machine_after(*policy, before);
        assert_eq!(machine.step(T0, *input), *effect, "{description}, after {before:?}");
        assert_eq!(machine.state(), *state, "{description}, after {before:?}");
    }
}

/// Fires the timer at each deadline up to `until`. Returns the effects with their times in ms since `T0`.
fn run_timers(machine: &mut Coexist, until: Mono) -> Vec<(u64, Effect)> {
    let mut effects = Vec::new();
    while let Some(now) = machine.deadline().filter(|deadline| *deadline <= until) {
        let effect = machine.step(now, Input::Timer);
        assert!(
            machine.deadline().is_none_or(|next| next > now),
            "a deadline that stays would spin"
        );
        let elapsed_ms = u64::try_from(now.since(T0).as_millis()).unwrap();
        effects.extend(effect.map(|effect| (elapsed_ms, effect)));
    }
    effects
}

#[test]
fn addresses_are_claimed_after_three_unanswered_probes() {
    let mut fresh = fresh_machine(Policy::Yield, LOCAL_PRIORITY);
    assert_eq!(fresh.step(T0, ACQUIRED), PROBE, "a master may be between two adverts");
    let probe = Effect::Ask { advert: false };
    assert_eq!(
        run_timers(&mut fresh, T0.after(SECOND)),
        [(10, probe), (20, probe), (30, Effect::Claim)]
    );

    let mut recently_owned = fresh_machine(Policy::Yield, LOCAL_PRIORITY);
    recently_owned.record_member_ownership(T0);
    assert_eq!(recently_owned.step(T0, ACQUIRED), Some(Effect::Claim));

    let mut answered = fresh_machine(Policy::Yield, LOCAL_PRIORITY);
    assert_eq!(answered.step(T0, ACQUIRED), PROBE);
    assert_eq!(answered.step(T0, Input::Sighted), None);
    assert!(answered.is_occupied());
    assert_eq!(answered.state(), State::Yielding);
    // The machine probes again, and claims once the other host is gone.
    let retry_effects = run_timers(&mut answered, T0.after(SECOND));
    assert_eq!(retry_effects.last(), Some(&(230, Effect::Claim)));
    assert!(!answered.is_occupied());
}

#[test]
fn claim_probes_first_unless_a_member_recently_had_the_addresses() {
    let later = |seconds| T0.after(seconds * SECOND);
    let assert_probes = |description: &str, machine: &Coexist, now| {
        assert_eq!(machine.clone().step(now, ACQUIRED), PROBE, "{description}");
    };
    // A foreign master dies and leaves its address behind.
    let mut holder = machine_after(Policy::Yield, &[advert(9, 150), ACQUIRED]);
    let master_down_at = holder.deadline().unwrap();
    assert_eq!(holder.step(master_down_at, Input::Timer), PROBE);
    assert_eq!(holder.step(master_down_at, Input::Sighted), None);
    assert!(holder.is_occupied());
    let mut reconfigured = fresh_machine(Policy::Yield, LOCAL_PRIORITY);
    reconfigured.inherit_from(&holder);
    assert_probes("another configuration", &reconfigured, master_down_at);
    assert_eq!(holder.step(master_down_at, Input::Lost), None);
    assert_probes("the same node again", &holder, master_down_at);
    assert_probes("the same node, much later", &holder, master_down_at.after(3600 * SECOND));
    assert_probes(
        "another node that heard it",
        &machine_after(Policy::Yield, &[advert(9, 150)]),
        master_down_at,
    );
    assert_probes(
        "a node that has heard nothing for an hour",
        &fresh_machine(Policy::Yield, LOCAL_PRIORITY),
        later(3600),
    );

    // A member's adverts prove ownership only after the foreign master has expired.
    let mut standby = machine_after(Policy::Contest, &[advert(9, 50)]);
    standby.record_member_ownership(later(1));
    assert_probes("a member contests with it", &standby, later(5));
    standby.record_member_ownership(later(5));
    assert_eq!(standby.clone().step(later(6), ACQUIRED), Some(Effect::Claim));
    assert_probes("it was heard too long ago", &standby, later(16));
    let mut slow_advertiser =
        Coexist::new(Policy::Yield, LOCAL_PRIORITY, VrrpVersion::V3, 40 * SECOND, ip(10));
    slow_advertiser.record_member_ownership(T0);
    assert_eq!(
        slow_advertiser.step(later(120), ACQUIRED),
        Some(Effect::Claim),
        "three of its intervals"
    );

    // A former holder remembers that it had the addresses.
    let mut former_holder = machine_after(Policy::Yield, &[ACQUIRED]);
    assert_eq!(former_holder.step(later(60), Input::Lost), None);
    assert_eq!(former_holder.clone().step(later(61), ACQUIRED), Some(Effect::Claim));
    assert_probes("long ago", &former_holder, later(71));
    let mut after_ambiguous_advert = former_holder.clone();
    after_ambiguous_advert.require_probes();
    assert_probes(
        "a router that may be a member was there since",
        &after_ambiguous_advert,
        later(61),
    );
    assert_eq!(former_holder.step(later(61), advert(9, 50)), None);
    assert_probes("somebody was there since", &former_holder, later(65));
}

#[test]
fn contest_is_won_when_adverts_or_probe_replies_stop() {
    let contest = || machine_after(Policy::Contest, &[advert(9, 50), ACQUIRED]);
    let advert_times = |effects: &[(u64, Effect)]| -> Vec<u64> {
        let sent = effects.iter().filter(|(_, effect)| *effect == Effect::Ask { advert: true });
        sent.map(|(at, _)| *at).collect()
    };

    let mut silent = contest();
    let effects = run_timers(&mut silent, T0.after(10 * SECOND));
    assert_eq!(
        advert_times(&effects),
        [10, 110, 210],
        "after one probe; then one a second, and it ended before"
    );
    assert_eq!(
        effects.last(),
        Some(&(1230, Effect::Claim)),
        "1.2 of its intervals, three questions"
    );

    let mut yielded = contest();
    assert_eq!(yielded.step(T0, Input::Sighted), None, "it answers the probe before any advert");
    let effects = run_timers(&mut yielded, T0.after(10 * SECOND));
    assert_eq!(effects.last(), Some(&(60, Effect::Claim)));

    // No claim is made while the master answers probes.
    let mut still_held = contest();
    for step in 1..100 {
        let now = T0.after(step * PROBE_INTERVAL);
        assert_ne!(still_held.step(now, Input::Timer), Some(Effect::Claim));
        assert_eq!(still_held.step(now, Input::Sighted), None);
    }
}

#[test]
fn holder_yields_and_reports_foreign_master_when_the_contest_times_out() {
    let mut machine = machine_after(Policy::Contest, &[advert(9, 50), ACQUIRED]);
    for second in 1..=3 {
        let now = T0.after(second * SECOND);
        let effects = run_timers(&mut machine, now);
        assert!(effects.iter().all(|(_, effect)| *effect != Effect::Claim), "{effects:?}");
        assert_eq!(machine.unyielding_master(), None);
        assert_eq!(machine.step(now, advert(9, 50)), None);
    }
    assert_eq!((machine.state(), machine.unyielding_master()), (State::Yielding, Some(ip(9))));
    assert_eq!(machine.step(T0.after(4 * SECOND), advert(9, 50)), None, "once is enough");
    assert_eq!(machine.state(), State::Yielding);
    // After that master has expired, a different one is contested.
    let later = T0.after(20 * SECOND);
    assert_eq!(machine.step(later, advert(8, 50)), PROBE);
}

#[test]
fn late_foreign_adverts_do_not_restart_the_contest_timeout() {
    let mut machine = machine_after(Policy::Contest, &[advert(9, 50), ACQUIRED]);
    // Each advert arrives just after the contest has switched to probing.
    for advert_number in 1..=3 {
        let now = T0.after(advert_number * Duration::from_millis(1_220));
        let effects = run_timers(&mut machine, now);
        assert!(effects.iter().all(|(_, effect)| *effect != Effect::Claim), "{effects:?}");
        let _ = machine.step(now, advert(9, 50));
    }
    assert_eq!((machine.state(), machine.unyielding_master()), (State::Yielding, Some(ip(9))));
}

#[test]
fn higher_ipv6_address_wins_at_equal_priority() {
    let address = |last: u16| IpAddr::from([0xfe80, 0, 0, 0, 0, 0, 0, last]);
    for (last, effect) in [(9, Effect::Reassert), (0x11, Effect::Silence)] {
        let mut machine =
            Coexist { advert_source: address(0x10), ..standby_machine(Policy::Yield) };
        assert_eq!(machine.step(T0, ACQUIRED), Some(Effect::Claim));
        let foreign = Foreign {
            priority: LOCAL_PRIORITY,
            source: address(last),
            interval: SECOND,
            member: false,
        };
        assert_eq!(machine.step(T0, Input::Heard(foreign)), Some(effect), "{last}");
    }
}

#[test]
fn yielding_ends_when_foreign_master_times_out_or_sends_priority_zero() {
    // (256 - 100) / 256 of a second.
    let skew = Duration::from_micros(609_375);
    let master_down = 3 * SECOND + skew;
    let yielding = || machine_after(Policy::Yield, &[ACQUIRED, advert(9, 150)]);

    let mut silent = yielding();
    assert_eq!(silent.deadline(), Some(T0.after(master_down)));
    let just_before = Mono(T0.after(master_down).0 - 1);
    assert_eq!(silent.step(just_before, Input::Timer), None);
    assert_eq!(silent.step(T0.after(master_down), Input::Timer), PROBE);
    assert_eq!(silent.foreign(T0.after(master_down)), None);
    assert_eq!(silent.state(), State::Checking);

    let mut stopped = yielding();
    let later = T0.after(SECOND);
    assert_eq!(stopped.step(later, advert(9, 0)), None);
    assert_eq!(stopped.deadline(), Some(later.after(skew)));
    assert_eq!(stopped.step(later.after(skew), Input::Timer), PROBE);
    // A master that appears meanwhile is yielded to.
    assert_eq!(stopped.step(later.after(skew), advert(7, 1)), None);
    assert_eq!(stopped.state(), State::Yielding);
}

#[test]
fn address_is_defended_at_most_once_a_second() {
    let mut machine = machine_after(Policy::Yield, &[ACQUIRED, Input::Sighted]);
    let at = |ms| T0.after(Duration::from_millis(ms));
    assert_eq!(machine.step(at(999), Input::Sighted), None);
    assert_eq!(machine.step(at(1000), Input::Sighted), Some(Effect::Reassert));
}

#[test]
fn reconfigured_machine_inherits_the_foreign_master() {
    let reconfigure = |old: &Coexist, policy| {
        let mut new = fresh_machine(policy, LOCAL_PRIORITY);
        new.inherit_from(old);
        let effect = new.step(T0, ACQUIRED);
        (effect, new.state())
    };
    let yielding = machine_after(Policy::Yield, &[advert(9, 50), ACQUIRED]);
    assert_eq!(reconfigure(&yielding, Policy::Yield), (None, State::Yielding));
    assert_eq!(
        reconfigure(&yielding, Policy::Contest),
        (PROBE, State::Contesting),
        "taken by command"
    );
    // An active node stays active without a gap, unless it is now outranked.
    let active = machine_after(Policy::Yield, &[ACQUIRED, advert(9, 50)]);
    assert_eq!(reconfigure(&active, Policy::Yield), (Some(Effect::Claim), State::Active));
    let mut lowered = fresh_machine(Policy::Yield, 1);
    lowered.inherit_from(&active);
    assert_eq!(lowered.step(T0, ACQUIRED), None, "and back again");
    assert_eq!(lowered.state(), State::Yielding);
}

#[test]
fn holder_offers_addresses_back_when_policy_changes_from_contest_to_yield() {
    let taken = machine_after(Policy::Contest, &[ACQUIRED]);
    let give_back = || {
        let mut new = fresh_machine(Policy::Yield, 1);
        new.inherit_from(&taken);
        assert!(new.should_hand_back());
        assert_eq!(new.step(T0, ACQUIRED), None);
        assert_eq!(new.state(), State::Yielding);
        new
    };
    let mut given = give_back();
    assert_eq!(given.step(T0.after(SECOND), advert(9, 50)), None);
    assert!(run_timers(&mut given, T0.after(4 * SECOND)).is_empty());
    // 3 s plus the maximum skew time.
    let mut unwanted = give_back();
    let effects = run_timers(&mut unwanted, T0.after(5 * SECOND));
    assert_eq!(effects.first(), Some(&(3996, Effect::Ask { advert: false })));
    assert_eq!(effects.last(), Some(&(4026, Effect::Claim)));
    // A holder whose policy was already `yield` stays active.
    let alone = machine_after(Policy::Yield, &[ACQUIRED]);
    let mut new = standby_machine(Policy::Yield);
    new.inherit_from(&alone);
    assert!(!new.should_hand_back());
}

#[test]
fn v2_skew_time_is_independent_of_the_advert_interval() {
    let slow = 10 * SECOND;
    assert_eq!(skew_time(100, VrrpVersion::V2, slow), Duration::from_micros(609_375));
    assert_eq!(skew_time(100, VrrpVersion::V3, slow), Duration::from_micros(6_093_750));
    assert_eq!(skew_time(254, VrrpVersion::V3, slow), Duration::from_micros(78_125));
}

#[test]
fn master_with_zero_advert_interval_does_not_expire_at_once() {
    let mut machine = machine_after(Policy::Yield, &[ACQUIRED]);
    let broken = Foreign { priority: 150, source: ip(9), interval: Duration::ZERO, member: false };
    assert_eq!(machine.step(T0, Input::Heard(broken)), Some(Effect::Silence));
    assert!(machine.deadline().unwrap() > T0.after(Duration::from_millis(30)));
}

/// Returns an advert from a member that holds without a lease.
fn member_advert(last: u8, priority: u8) -> Input {
    Input::Heard(Foreign { priority, source: ip(last), interval: SECOND, member: true })
}

const ACQUIRED_NOT_ALONE: Input = Input::Acquired { alone: false };

/// Runs the timer until the machine claims, answering its first `replies` probes. Returns the elapsed ms and the number
/// of adverts sent.
fn run_until_claimed(machine: &mut Coexist, from: Mono, mut replies: u32) -> Option<(u128, u32)> {
    let mut adverts = 0;
    loop {
        let now = machine.deadline().filter(|now| now.since(from) < Duration::from_secs(10))?;
        match machine.step(now, Input::Timer) {
            Some(Effect::Claim) => return Some((now.since(from).as_millis(), adverts)),
            Some(Effect::Ask { advert }) => {
                adverts += u32::from(advert);
                if replies > 0 {
                    replies -= 1;
                    assert_ne!(machine.step(now, Input::Sighted), Some(Effect::Claim));
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn advert_precedes_claim_if_a_member_may_hold_without_a_lease() {
    let mut machine = standby_machine(Policy::Yield);
    assert_eq!(machine.step(T0, ACQUIRED_NOT_ALONE), PROBE_AND_ADVERT);
    assert_eq!(machine.state(), State::Contesting);
    // No foreign adverts and no probe replies.
    assert_eq!(run_until_claimed(&mut machine, T0, 0), Some((40, 0)));
}

#[test]
fn advert_is_repeated_while_a_member_answers_probes() {
    let mut machine = standby_machine(Policy::Yield);
    assert_eq!(machine.step(T0, ACQUIRED_NOT_ALONE), PROBE_AND_ADVERT);
    let (elapsed_ms, adverts) = run_until_claimed(&mut machine, T0, 3).unwrap();
    assert!(adverts >= 2, "{adverts} adverts within {elapsed_ms} ms");
    assert_eq!(machine.state(), State::Active);
}

#[test]
fn member_holding_without_a_lease_is_contested_even_under_yield_policy() {
    for policy in [Policy::Yield, Policy::Contest] {
        let mut machine = machine_after(policy, &[member_advert(9, 99)]);
        assert_eq!(machine.step(T0, ACQUIRED_NOT_ALONE), PROBE_AND_ADVERT, "{policy:?}");
        let claimed = run_until_claimed(&mut machine, T0, 1).unwrap();
        assert!(claimed.0 < 200, "{claimed:?}: it is silent when it is unreachable any more");
    }
    // The member has promised and therefore released, so no advert is needed.
    let mut machine = machine_after(Policy::Yield, &[member_advert(9, 99)]);
    assert_eq!(machine.step(T0, ACQUIRED), PROBE);
    // A node that already held without a lease claims at once.
    let mut machine = machine_after(Policy::Yield, &[member_advert(9, 99)]);
    machine.mark_already_active();
    assert_eq!(machine.step(T0, ACQUIRED), Some(Effect::Claim));
}
