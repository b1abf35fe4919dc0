use std::assert_matches;

use proptest::prelude::*;

use super::*;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

fn at_ms(millis: u64) -> Mono {
    Mono::default().after(Duration::from_millis(millis))
}

fn eligible_observation(node: NodeId) -> Observation {
    Observation { node, run: 7, fit: Ok(()) }
}

fn ineligible_observation(node: NodeId) -> Observation {
    Observation { node, run: 0, fit: Err("it is unreachable".to_owned()) }
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn expected_wait(to: NodeId, until: Until) -> Verdict {
    Verdict::Wait(Waiting { to, until })
}

#[test]
fn immediate_policy_moves_after_two_consecutive_eligible_polls() {
    let mut machine = Machine::default();
    let mut poll = |millis, observation: Observation| {
        machine.decide(at_ms(millis), Failback::Immediate, 4, &[observation], true)
    };
    assert_eq!(
        poll(0, ineligible_observation(A)),
        expected_wait(A, Until::Fit("it is unreachable".to_owned()))
    );
    assert_eq!(poll(500, eligible_observation(A)), expected_wait(A, Until::Proven(POLL_INTERVAL)));
    assert_matches!(
        poll(1000, ineligible_observation(A)),
        Verdict::Wait(_),
        "it was too early to be sure"
    );
    assert_eq!(poll(1500, eligible_observation(A)), expected_wait(A, Until::Proven(POLL_INTERVAL)));
    assert_eq!(poll(2000, eligible_observation(A)), Verdict::Move(A));
}

#[test]
fn delayed_failback_compares_connections_after_the_delay_when_sync_is_enabled() {
    let policy = Failback::Delayed(secs(60));
    let mut machine = Machine::default();
    assert_eq!(
        machine.decide(at_ms(0), policy, 4, &[eligible_observation(A)], true),
        expected_wait(A, Until::Proven(secs(60)))
    );
    for second in (0..60).step_by(2) {
        let left = Until::Proven(secs(60 - second));
        let verdict =
            machine.decide(at_ms(second * 1000), policy, 4, &[eligible_observation(A)], true);
        assert_eq!(verdict, expected_wait(A, left), "{second}");
    }
    assert_eq!(
        machine.decide(at_ms(60_000), policy, 4, &[eligible_observation(A)], true),
        Verdict::Compare(A)
    );
    let reason = || "it knows 3 of 9 connections".to_owned();
    assert_eq!(
        machine.on_sync_checked(A, Err(reason())),
        expected_wait(A, Until::Synchronised(reason()))
    );
    assert_eq!(machine.on_sync_checked(A, Ok(())), Verdict::Move(A));
    assert_eq!(
        machine.decide(at_ms(60_500), policy, 4, &[eligible_observation(A)], false),
        Verdict::Move(A)
    );
}

#[test]
fn failback_delay_resets_when_target_is_ineligible_restarts_or_misses_polls() {
    let policy = Failback::Delayed(secs(10));
    #[rustfmt::skip]
    let cases = [
        ("seen unfit",       4_500, ineligible_observation(A)),
        ("another run",      4_500, Observation { run: 8, ..eligible_observation(A) }),
        ("nobody looked",    9_500, eligible_observation(A)),
    ];
    for (description, millis, observation) in cases {
        let mut machine = Machine::default();
        for earlier in [0, 4_000] {
            let _unused =
                machine.decide(at_ms(earlier), policy, 4, &[eligible_observation(A)], false);
        }
        let run = observation.run.max(7);
        let _unused = machine.decide(at_ms(millis), policy, 4, &[observation], false);
        let verdict = machine.decide(
            at_ms(10_000),
            policy,
            4,
            &[Observation { run, ..eligible_observation(A) }],
            false,
        );
        assert_matches!(
            verdict,
            Verdict::Wait(Waiting { until: Until::Proven(_), .. }),
            "{description}: {verdict:?}"
        );
    }
}

#[test]
fn failback_waits_for_the_most_preferred_eligible_director() {
    let policy = Failback::Delayed(secs(10));
    let mut machine = Machine::default();
    for second in 0..8 {
        let _unused = machine.decide(
            at_ms(second * 1000),
            policy,
            4,
            &[ineligible_observation(A), eligible_observation(B)],
            false,
        );
    }
    for second in 8..18 {
        let verdict = machine.decide(
            at_ms(second * 1000),
            policy,
            4,
            &[eligible_observation(A), eligible_observation(B)],
            false,
        );
        assert_matches!(&verdict, Verdict::Wait(Waiting { to: A, until: Until::Proven(_) }));
    }
    assert_eq!(
        machine.decide(
            at_ms(18_000),
            policy,
            4,
            &[eligible_observation(A), eligible_observation(B)],
            false
        ),
        Verdict::Move(A)
    );
    assert_eq!(
        machine.decide(
            at_ms(18_500),
            policy,
            4,
            &[ineligible_observation(A), eligible_observation(B)],
            false
        ),
        Verdict::Move(B)
    );
}

#[test]
fn manual_move_blocks_failback_until_the_target_has_been_ineligible() {
    for announced_before in [true, false] {
        let mut machine = Machine::default();
        if announced_before {
            machine.announce_manual_move(at_ms(0));
        }
        let poll = |machine: &mut Machine, millis, observation: Observation| {
            machine.decide(at_ms(millis), Failback::Immediate, 4, &[observation], false)
        };
        let _unused = poll(&mut machine, 100, eligible_observation(A));
        if !announced_before {
            // The operator selects the node that already holds the VIPs.
            machine.announce_manual_move(at_ms(200));
        }
        for millis in (500..60_000).step_by(500) {
            let verdict = poll(&mut machine, millis, eligible_observation(A));
            assert_eq!(verdict, expected_wait(A, Until::Operator), "after {millis} ms");
        }
        let drained =
            Observation { fit: Err("it is drained".to_owned()), ..eligible_observation(A) };
        let _unused = poll(&mut machine, 60_000, drained);
        assert_eq!(
            poll(&mut machine, 60_500, eligible_observation(A)),
            expected_wait(A, Until::Proven(POLL_INTERVAL))
        );
        assert_eq!(poll(&mut machine, 61_000, eligible_observation(A)), Verdict::Move(A));
    }
}

#[test]
fn failback_resumes_after_a_manual_move_when_the_target_restarts() {
    let mut machine = Machine::default();
    machine.announce_manual_move(at_ms(0));
    let mut poll = |millis, run| {
        let observation = Observation { run, ..eligible_observation(A) };
        machine.decide(at_ms(millis), Failback::Immediate, 4, &[observation], false)
    };
    let _unused = poll(0, 7);
    assert_eq!(poll(500, 7), expected_wait(A, Until::Operator));
    assert_eq!(poll(1000, 8), expected_wait(A, Until::Proven(POLL_INTERVAL)));
    assert_eq!(poll(1500, 8), Verdict::Move(A));
}

#[test]
fn missed_polls_undo_a_manual_move_only_if_the_target_was_down_or_may_have_restarted() {
    // The incarnation in each poll, half a second apart. 0 is a poll without a response.
    let cases: [(&[u64], bool); 6] = [
        (&[7, 0, 7, 7], false),
        (&[7, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 7, 7], false),
        (&[7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7, 7], false),
        (&[7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7, 7], true),
        (&[7, 0, 8, 8], true),
        (&[0, 8, 8], true),
    ];
    for (runs, fails_back) in cases {
        let mut machine = Machine::default();
        machine.announce_manual_move(at_ms(0));
        let mut verdict = Verdict::Stay;
        for (poll, &run) in (0..).zip(runs) {
            let observation = match run {
                0 => ineligible_observation(A),
                _ => Observation { run, ..eligible_observation(A) },
            };
            verdict =
                machine.decide(at_ms(poll * 500), Failback::Immediate, 4, &[observation], false);
        }
        let expected =
            if fails_back { Verdict::Move(A) } else { expected_wait(A, Until::Operator) };
        assert_eq!(verdict, expected, "{runs:?}");
    }
}

#[test]
fn manual_move_blocks_failback_only_if_next_tenure_begins_before_timeout() {
    let mut machine = Machine::default();
    machine.announce_manual_move(at_ms(0));
    let late = MANUAL_MOVE_TIMEOUT + secs(1);
    let _unused = machine.decide(
        Mono::default().after(late),
        Failback::Immediate,
        4,
        &[eligible_observation(A)],
        false,
    );
    let then = Mono::default().after(late + POLL_INTERVAL);
    let verdict = machine.decide(then, Failback::Immediate, 4, &[eligible_observation(A)], false);
    assert_eq!(verdict, Verdict::Move(A), "it went another way");

    let mut machine = Machine::default();
    machine.announce_manual_move(at_ms(0));
    let _unused =
        machine.decide(at_ms(100), Failback::Immediate, 4, &[eligible_observation(A)], false);
    machine.released();
    let _unused =
        machine.decide(at_ms(1_000), Failback::Immediate, 6, &[eligible_observation(A)], false);
    let verdict =
        machine.decide(at_ms(1_500), Failback::Immediate, 6, &[eligible_observation(A)], false);
    assert_eq!(verdict, Verdict::Move(A), "another tenure");
}

#[test]
fn failed_failbacks_back_off_exponentially() {
    let mut machine = Machine::default();
    let mut now = Mono::default();
    let mut backoffs = Vec::new();
    for tenure in 1..=9 {
        let _unused =
            machine.decide(now, Failback::Immediate, tenure, &[eligible_observation(A)], false);
        let started_at = now;
        loop {
            now = now.after(POLL_INTERVAL);
            match machine.decide(
                now,
                Failback::Immediate,
                tenure,
                &[eligible_observation(A)],
                false,
            ) {
                Verdict::Move(to) => {
                    assert_eq!(to, A);
                    break;
                }
                Verdict::Wait(_) => {}
                other @ (Verdict::Stay | Verdict::Compare(_)) => panic!("{other:?}"),
            }
        }
        backoffs.push(now.since(started_at).as_secs());
        if tenure % 2 == 0 {
            machine.record_failure(A, now);
        } else {
            machine.record_move(A, now);
            now = now.after(secs(5));
        }
        machine.released();
    }
    assert_eq!(backoffs, [0, 10, 20, 40, 80, 160, 320, 640, 640]);

    machine.record_move(A, now);
    now = now.after(FLAP_WINDOW + secs(1));
    let _unused = machine.decide(now, Failback::Immediate, 20, &[eligible_observation(A)], false);
    let verdict = machine.decide(
        now.after(POLL_INTERVAL),
        Failback::Immediate,
        20,
        &[eligible_observation(A)],
        false,
    );
    assert_eq!(verdict, Verdict::Move(A), "it had them long enough");
}

#[test]
fn holder_stays_if_no_director_is_preferred_or_policy_is_never() {
    let mut machine = Machine::default();
    assert_eq!(machine.decide(at_ms(0), Failback::Immediate, 4, &[], false), Verdict::Stay);
    for millis in [500, 1000] {
        let verdict =
            machine.decide(at_ms(millis), Failback::Never, 4, &[eligible_observation(A)], false);
        assert_eq!(verdict, Verdict::Stay);
    }
}

#[test]
fn sync_check_requires_95_percent_of_connections() {
    #[rustfmt::skip]
    let cases = [
        (0, 0, true), (6, 6, true), (5, 6, false), (18, 19, false), (19, 20, true), (972, 1024, false), (973, 1024, true),
    ];
    for (synced, sampled, expected) in cases {
        assert_eq!(check_sync_ratio(synced, sampled).is_ok(), expected, "{synced} of {sampled}");
    }
    assert_eq!(
        check_sync_ratio(5, 6).unwrap_err(),
        "it has synchronized 5 of 6 established connections, and needs 95 %"
    );
    assert!(check_sync_ratio(3, SAMPLE).unwrap_err().contains("3 of 1024 sampled"));
}

#[test]
fn sample_is_independent_of_order_and_duplicates() {
    let digest = |port| {
        let client = SocketAddr::from(([192, 0, 2, 7], port));
        digest("TCP", client, SocketAddr::from(([192, 0, 2, 1], 80)))
    };
    let (mut ascending, mut descending) = (Sample::default(), Sample::default());
    for port in 1..=5000 {
        ascending.insert(digest(port));
        descending.insert(digest(5001 - port));
        descending.insert(digest(5001 - port));
    }
    assert_eq!(ascending, descending);
    assert_eq!(ascending.digests().len(), SAMPLE);
    assert_eq!(
        digest(80),
        0xeb39_9106_69c1_f404,
        "the digest is part of what versions have in common"
    );
}

/// An input to the state machine.
#[derive(Clone, Debug)]
enum Event {
    Poll { fit: bool, run: u64 },
    Announce,
    Failed,
    Moved,
    Released,
}

/// Generates an event and its delay in milliseconds after the previous one.
fn any_timed_event() -> impl Strategy<Value = (u64, Event)> {
    let kind = prop_oneof![
        20 => (prop::bool::weighted(0.9), 1..3_u64).prop_map(|(fit, run)| Event::Poll { fit, run }),
        1 => Just(Event::Announce),
        1 => Just(Event::Failed),
        1 => Just(Event::Moved),
        1 => Just(Event::Released),
    ];
    (prop_oneof![8 => 300..700_u64, 1 => 4_000..9_000_u64], kind)
}

proptest! {
    /// Checks each move against the full history, which the machine does not keep.
    #[test]
    fn failback_happens_only_when_all_its_conditions_hold(
        steps in prop::collection::vec(any_timed_event(), 1..200),
        delay in prop::option::of(1..6_u64),
    ) {
        let policy = delay.map_or(Failback::Immediate, |delay| Failback::Delayed(secs(delay)));
        let mut machine = Machine::default();
        let (mut now, mut tenure, mut holds) = (Mono::default(), 1, false);
        let mut polls: Vec<(Mono, bool, u64)> = Vec::new();
        let (mut manual_tenure, mut announced, mut failed) = (false, None, None);
        for (pause, step) in steps {
            now = now.after(Duration::from_millis(pause));
            match step {
                Event::Announce => {
                    machine.announce_manual_move(now);
                    if holds { manual_tenure = true } else { announced = Some(now) }
                }
                Event::Failed => {
                    machine.record_failure(A, now);
                    failed = Some(now);
                    polls.clear();
                }
                Event::Moved | Event::Released => {
                    if matches!(step, Event::Moved) {
                        machine.record_move(A, now);
                    }
                    machine.released();
                    holds = false;
                    manual_tenure = false;
                    tenure += 1;
                    polls.clear();
                }
                Event::Poll { fit, run } => {
                    if !holds {
                        holds = true;
                        manual_tenure = announced.take().is_some_and(|at| now.since(at) <= MANUAL_MOVE_TIMEOUT);
                    }
                    if !fit || polls.last().is_some_and(|&(_, _, before)| before != run) {
                        manual_tenure = false;
                    }
                    polls.push((now, fit, run));
                    let observation = Observation { node: A, run, fit: if fit { Ok(()) } else { Err(String::new()) } };
                    let verdict = machine.decide(now, policy, tenure, &[observation], false);
                    if verdict != Verdict::Move(A) {
                        continue;
                    }
                    prop_assert!(fit && !manual_tenure);
                    prop_assert!(failed.is_none_or(|at| now.since(at) >= FIRST_PAUSE));
                    let latest_start = now.before(policy.delay().unwrap_or(Duration::ZERO));
                    let streak = polls.iter().rev().take_while(|poll| poll.1 && poll.2 == run);
                    let times: Vec<Mono> = streak.map(|poll| poll.0).collect();
                    prop_assert!(times.iter().any(|at| *at <= latest_start) && times.len() >= 2);
                    let spanned = times.windows(2).take_while(|pair| pair[0] > latest_start);
                    for pair in spanned {
                        prop_assert!(pair[0].since(pair[1]) <= MAX_POLL_GAP);
                    }
                }
            }
        }
    }
}

#[test]
fn surplus_of_one_service_does_not_hide_the_missing_connections_of_another() {
    let counters =
        |web: u64, mail: u64| [("web".to_owned(), web), ("mail".to_owned(), mail)].into();
    let holder = counters(100_000, 50_000);
    assert_eq!(check_sync_counters(&holder, &counters(99_000, 50_010)), Ok(()));
    let reason = check_sync_counters(&holder, &counters(200_000, 0)).unwrap_err();
    assert!(reason.contains("100000 of 150000"), "{reason}");
    assert_eq!(check_sync_counters(&holder, &BTreeMap::new()), Ok(()));
}
