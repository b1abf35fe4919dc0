//! Tests how a leader acquires, renews and releases the lease.

use super::*;

#[test]
fn lease_starts_at_the_send_time_of_the_newest_heartbeat_acked_by_a_majority() {
    // Five voters. Table columns: sender of the ACK, echoed stamp, lease expiry afterwards.
    let mut node = Node::director(5);
    node.step_at(1000, committed_leader_view(5));
    node.step_at(1025, Input::Timer);
    node.step_at(1050, Input::Timer);
    let table: [(u64, u64, Option<u64>); 7] = [
        (2, 1000, None),
        (2, 1025, None),
        (3, 1000, Some(1170)),
        (3, 1050, Some(1195)),
        (2, 1000, Some(1195)),
        (4, 1050, Some(1220)),
        (9, 1050, Some(1220)),
    ];
    for (voter, echo, expiry) in table {
        node.step_at(1060, datagram_from(NodeId(voter), ack(5, 1, echo)));
        assert_eq!(node.lease.lease_until(), expiry.map(ms), "{voter} {echo}");
    }
}

#[test]
fn ack_with_another_term_or_a_future_stamp_is_ignored() {
    for message in [ack(4, 1, 1000), ack(6, 1, 1000), ack(5, 1, 1002)] {
        let mut node = Node::leader();
        assert_eq!(node.step_at(1001, datagram_from(X, message)), vec![], "{message:?}");
        assert_eq!(node.lease.lease_until(), None, "{message:?}");
    }
}

#[test]
fn claim_waits_for_the_ipvs_table_and_enough_remaining_lease() {
    let mut node = Node::leader();
    node.step_at(1001, datagram_from(X, ack(5, 1, 1000)));
    assert_eq!(node.lease.status(ms(1001)).phase, Some(Phase::Preparing { ready: false }));
    assert_eq!(
        node.step_at(1002, Input::TableReady { epoch: 4 }),
        vec![],
        "another tenure's table"
    );
    // A claim needs more than L/4 (42 ms) of the lease left.
    assert_eq!(node.step_at(1129, Input::TableReady { epoch: 5 }).len(), 2, "a beat, no claim");
    assert!(!node.lease.may_emit(ms(1129)));
    let renewed = node.step_at(1131, datagram_from(Y, ack(5, 2, 1129)));
    assert_eq!(renewed, vec![Effect::Claim { epoch: 5, until: ms(1299) }]);
    assert!(node.lease.may_emit(ms(1298)));
    assert!(!node.lease.may_emit(ms(1299)));
}

#[test]
fn leader_programs_ipvs_only_after_applying_the_entries_of_earlier_terms() {
    let mut node = Node::director(3);
    node.step_at(1000, uncommitted_view(5, Some(ME)));
    assert_eq!(node.step_at(1001, datagram_from(X, ack(5, 1, 1000))), vec![]);
    assert_eq!(node.lease.lease_until(), Some(ms(1170)));
    assert_eq!(node.step_at(1002, committed_leader_view(5)), vec![Effect::Prepare { epoch: 5 }]);
}

#[test]
fn lease_is_extended_when_periodic_heartbeats_are_acknowledged() {
    let mut node = Node::holder();
    assert_eq!(node.lease.deadline(), ms(1025));
    let holds = node.step_at(1025, Input::Timer);
    assert_eq!(
        holds,
        vec![send_effect(X, hold_message(5, 2, 1025)), send_effect(Y, hold_message(5, 2, 1025))]
    );
    let extended = node.step_at(1026, datagram_from(Y, ack(5, 2, 1025)));
    assert_eq!(extended, vec![Effect::Extend { until: ms(1195) }]);
    assert_eq!(node.step_at(1027, datagram_from(X, ack(5, 2, 1025))), vec![], "nothing newer");
}

#[test]
fn holder_stops_heartbeats_and_delays_its_campaign_when_its_lease_expires() {
    let mut node = Node::holder();
    let effects = node.step_at(1160, Input::Timer);
    assert_eq!(effects.first(), Some(&Effect::Release { epoch: 5, why: Loss::Expired }));
    assert!(!node.lease.may_emit(ms(1160)));
    // Raft has not stepped down yet, but the node must not hold in this term again.
    let mut now = 1160;
    let mut campaigned_at = None;
    for _ in 0..20 {
        let next = node.lease.deadline();
        if next == Mono(u64::MAX) {
            node.step_at(now, uncommitted_view(5, None));
            continue;
        }
        now = next.0.div_ceil(1_000_000);
        let effects = node.step_at(now, Input::Timer);
        assert!(!effects.iter().any(is_hold), "{effects:?}");
        if effects.contains(&Effect::Campaign) {
            campaigned_at = Some(now);
            break;
        }
    }
    assert_eq!(campaigned_at, Some(1160 + 2 * 200 + 2));
}

fn is_hold(effect: &Effect) -> bool {
    matches!(effect, Effect::Send { message: Message::Hold { .. }, .. })
}

#[test]
fn leader_without_acks_steps_down() {
    let mut node = Node::leader();
    for _ in 0..100 {
        let now = node.lease.deadline();
        let effects = node.step_at(now.0 / 1_000_000, Input::Timer);
        if effects.contains(&Effect::StepDown { term: 5 }) {
            assert_eq!(now, ms(1400));
            assert!(!effects.iter().any(|effect| matches!(effect, Effect::Release { .. })));
            return;
        }
    }
    panic!("it asks for ever");
}

#[test]
fn leader_releases_if_the_ipvs_table_is_never_ready() {
    let mut node = Node::leader();
    let mut now = 1000;
    let mut released_at = None;
    while released_at.is_none() && now < 5000 {
        now += 25;
        let effects = node.step_at(now, Input::Timer);
        let is_release = |effect: &Effect| matches!(effect, Effect::Release { .. });
        released_at = effects.iter().any(is_release).then_some(now);
        node.step_at(now, datagram_from(X, ack(5, 1, now)));
    }
    assert_eq!(released_at, Some(1025 + 2000));
}

#[test]
fn deposed_holder_releases_relinquishes_and_steps_down() {
    let relinquishes =
        [send_effect(X, relinquish(5, 1, None)), send_effect(Y, relinquish(5, 1, None))];
    let release = |reason| Effect::Release { epoch: 5, why: reason };
    let table: [(&str, Input, Loss); 5] = [
        ("a follower", uncommitted_view(5, None), Loss::Deposed),
        ("a new term", uncommitted_view(6, Some(X)), Loss::Deposed),
        ("a NACK", datagram_from(X, nack(5, 6)), Loss::Deposed),
        ("a HOLD of a higher term", datagram_from(X, hold_message(6, 1, 0)), Loss::Deposed),
        ("a suspended machine", Input::Suspended, Loss::Suspended),
    ];
    for (case, input, reason) in table {
        let mut node = Node::holder();
        let effects = node.step_at(1002, input);
        assert_eq!(effects[0], release(reason), "{case}");
        assert_eq!(effects[1..3], relinquishes, "{case}");
        assert_eq!(effects[3], Effect::StepDown { term: 5 }, "{case}");
        assert!(!node.lease.may_emit(ms(1002)), "{case}");
    }
    let mut node = Node::holder();
    assert_eq!(node.step_at(1002, datagram_from(X, nack(5, 5))), vec![], "no higher term");
}

#[test]
fn planned_move_releases_then_relinquishes_then_hands_over() {
    let mut node = Node::holder();
    let effects = node.step_at(1002, Input::Abdicate { successor: Some(Y) });
    let expected = vec![
        Effect::Release { epoch: 5, why: Loss::Abdicated },
        send_effect(X, relinquish(5, 1, Some(Y))),
        send_effect(Y, relinquish(5, 1, Some(Y))),
        Effect::HandOver { term: 5, to: Y },
    ];
    assert_eq!(effects, expected);
    for repeat in 1..10 {
        let effects = node.step_at(1002 + 2 * repeat, Input::Timer);
        assert_eq!(effects, expected[1..3], "repeat {repeat}");
    }
    assert_eq!(node.step_at(1100, Input::Timer), vec![], "ten in all");
    assert_eq!(node.step_at(1101, committed_leader_view(5)), vec![], "never again in that term");
    assert_eq!(node.step_at(1102, datagram_from(X, ack(5, 1, 1000))), vec![]);
    let next_term_effects = node.step_at(1103, committed_leader_view(6));
    assert!(
        next_term_effects.iter().all(is_hold) && !next_term_effects.is_empty(),
        "the next term is another matter"
    );
}

#[test]
fn abdicating_leader_without_a_lease_hands_over_unless_it_is_the_successor() {
    let mut node = Node::without_voters();
    node.step_at(0, voters_input(1..=3));
    node.step_at(1000, committed_leader_view(5));
    let effects = node.step_at(1001, Input::Abdicate { successor: Some(X) });
    assert_eq!(effects, [Effect::HandOver { term: 5, to: X }]);
    let effects = node.step_at(1002, Input::Abdicate { successor: Some(ME) });
    assert_eq!(effects, [Effect::StepDown { term: 5 }]);
    let mut follower = Node::director(3);
    assert_eq!(follower.step_at(10, Input::Abdicate { successor: Some(X) }), []);
}

#[test]
fn leader_steps_down_if_it_has_voted_in_a_higher_term() {
    // The vote gate passed a vote for term 6, but Raft ignored it and became leader of term 5.
    let mut node = Node::director(3);
    node.step_at(990, vote_request(1, ME, 6));
    let effects = node.step_at(1000, committed_leader_view(5));
    assert_eq!(effects, [Effect::StepDown { term: 5 }]);
    assert_eq!(node.step_at(1001, committed_leader_view(5)), [], "said once");
    node.step_at(1002, uncommitted_view(5, None));
    let effects = node.step_at(1003, committed_leader_view(6));
    assert!(effects.iter().all(is_hold) && effects.len() == 2, "the next term is high enough");

    // The node already holds, and has not yet learned that it is no longer the leader.
    let mut node = Node::holder();
    let effects = node.step_at(1010, vote_request(1, ME, 6));
    assert_eq!(effects.first(), Some(&Effect::Release { epoch: 5, why: Loss::Deposed }));
    assert!(effects.contains(&Effect::StepDown { term: 5 }));
}

#[test]
fn relinquish_cancels_a_promise_only_if_sender_term_and_sequence_number_cover_it() {
    // The promise is to X for term 5, seq 7. Columns: sender, term, last_seq, whether it is cancelled.
    let table = [
        (X, 5, 7, true),
        (X, 5, 8, true),
        (X, 5, 6, false),
        (X, 4, 9, false),
        (X, 6, 9, false),
        (Y, 5, 9, false),
    ];
    for (sender, term, last_seq, cancels) in table {
        let mut node = Node::director(3);
        node.step_at(10, datagram_from(X, hold_message(5, 7, 0)));
        node.step_at(15, pre_vote_request(1, Y, 6));
        let effects = node.step_at(20, datagram_from(sender, relinquish(term, last_seq, None)));
        let case = format!("{sender:?} {term} {last_seq}");
        assert_eq!(effects.contains(&Effect::Pass(1)), cancels, "{case}");
        let until = if cancels { 20 } else { 210 };
        assert_eq!(node.lease.promise().unwrap().until, ms(until), "{case}");
    }
}

#[test]
fn hold_message_is_ignored_when_it_arrives_after_its_relinquish() {
    let mut node = Node::director(3);
    node.step_at(10, datagram_from(X, hold_message(5, 7, 0)));
    node.step_at(20, datagram_from(X, relinquish(5, 8, None)));
    assert_eq!(node.step_at(20, datagram_from(X, hold_message(5, 8, 19))), vec![]);
    assert!(is_single_ack(&node.step_at(20, datagram_from(X, hold_message(5, 9, 20)))));
}

#[test]
fn late_relinquish_does_not_extend_an_expired_promise() {
    let mut node = Node::director(3);
    node.step_at(10, datagram_from(X, hold_message(5, 7, 0)));
    node.step_at(300, datagram_from(X, relinquish(5, 7, None)));
    assert_eq!(node.lease.promise().unwrap().until, ms(210));
}

#[test]
fn lease_survives_one_voter_change() {
    let mut node = Node::director(1);
    node.step_at(1000, committed_leader_view(5));
    node.step_at(1000, Input::TableReady { epoch: 5 });
    assert!(node.lease.may_emit(ms(1000)));
    let effects = node.step_at(1100, voters_input([1, 2]));
    assert!(
        effects.contains(&send_effect(X, hold_message(5, 2, 1100))),
        "the new voter is asked at once"
    );
    assert_eq!(node.lease.lease_until(), Some(ms(1270)));
    assert!(!node.lease.status(ms(1100)).confirmed);
    node.step_at(1105, datagram_from(X, ack(5, 2, 1100)));
    assert!(node.lease.status(ms(1105)).confirmed);
    node.step_at(1125, Input::Timer);
    node.step_at(1126, datagram_from(X, ack(5, 3, 1125)));
    assert_eq!(node.lease.lease_until(), Some(ms(1295)));
}

#[test]
fn two_voter_changes_without_a_renewal_end_the_lease() {
    let mut node = Node::director(1);
    node.step_at(1000, committed_leader_view(5));
    node.step_at(1000, Input::TableReady { epoch: 5 });
    node.step_at(1001, voters_input([1, 2]));
    let effects = node.step_at(1002, voters_input([1, 2, 3]));
    assert_eq!(effects.first(), Some(&Effect::Release { epoch: 5, why: Loss::Expired }));
}

#[test]
fn removing_a_voter_ends_the_lease_only_if_it_is_the_holder() {
    let mut node = Node::director(5);
    node.step_at(1000, committed_leader_view(5));
    for voter in [2, 3] {
        node.step_at(1001, datagram_from(NodeId(voter), ack(5, 1, 1000)));
    }
    node.step_at(1050, voters_input([1, 2, 4, 5]));
    assert_eq!(node.lease.lease_until(), Some(ms(1170)), "what the old majority gave");
    let effects = node.step_at(1051, voters_input([2, 4, 5]));
    assert_eq!(effects.first(), Some(&Effect::Release { epoch: 5, why: Loss::Ineligible }));
    assert_eq!(node.lease.lease_until(), None);
}

#[test]
fn ineligible_leader_stays_leader_without_requesting_a_lease() {
    let mut node = Node::without_voters();
    node.step_at(0, voters_input(1..=3));
    assert_eq!(node.step_at(1000, committed_leader_view(5)), vec![]);
    assert_eq!(node.lease.deadline(), Mono(u64::MAX));
    let eligible = Input::Standing(Standing { eligible: true, rank: 0, witness: false });
    let effects = node.step_at(2000, eligible);
    assert!(effects.iter().all(is_hold) && effects.len() == 2, "it becomes able to: it asks");
}

#[test]
fn holder_releases_when_it_becomes_ineligible() {
    let mut node = Node::holder();
    let effects = node.step_at(1002, Input::Standing(Standing::default()));
    assert_eq!(effects[0], Effect::Release { epoch: 5, why: Loss::Ineligible });
    assert_eq!(effects[1], send_effect(X, relinquish(5, 1, None)));
    assert_eq!(effects[3], Effect::StepDown { term: 5 });
}

#[test]
fn zero_release_margin_allows_renewal_until_expiry() {
    let mut node = Node::holder();
    node.step_at(1001, Input::ReleaseMargin(Duration::ZERO));
    // With the default margin, the holder would release 10 ms before expiry, at 1160.
    let is_release = |effect: &Effect| matches!(effect, Effect::Release { .. });
    assert!(!node.step_at(1169, Input::Timer).iter().any(is_release));
    assert!(node.lease.may_emit(ms(1169)));
    let extended = node.step_at(1169, datagram_from(X, ack(5, 2, 1025)));
    assert_eq!(extended.first(), Some(&Effect::Extend { until: ms(1195) }));
    assert!(node.lease.may_emit(ms(1194)));
    assert!(!node.lease.may_emit(ms(1195)));
}

impl Node {
    /// Returns a holder with a zero release margin whose thread was stalled from 1001 until `at`.
    fn holder_stalled_until(at: u64) -> Self {
        let mut node = Self::holder();
        node.step_at(1001, Input::ReleaseMargin(Duration::ZERO));
        let effects = node.step_at(at, Input::Timer);
        assert_eq!(
            effects,
            [
                Effect::Lapse,
                send_effect(X, hold_message(5, 2, at)),
                send_effect(Y, hold_message(5, 2, at))
            ]
        );
        assert!(!node.lease.may_emit(ms(at)));
        assert_eq!(node.lease.status(ms(at)).phase, Some(Phase::Holding));
        node
    }
}

const EXPIRED_RELEASE: Effect = Effect::Release { epoch: 5, why: Loss::Expired };

#[test]
fn holder_stops_emitting_but_retries_renewal_in_the_grace_period_after_expiry() {
    let mut node = Node::holder_stalled_until(1190);
    let resumed = node.step_at(1191, datagram_from(Y, ack(5, 2, 1190)));
    assert_eq!(resumed, [Effect::Resume { until: ms(1360) }]);
    assert!(node.lease.may_emit(ms(1359)));
    assert_eq!(node.step_at(1192, datagram_from(X, ack(5, 2, 1190))), [], "once");

    // Without ACKs, the holder keeps sending HOLDs for P - L, and then releases.
    let mut node = Node::holder_stalled_until(1190);
    assert_eq!(node.lease.deadline(), ms(1215));
    assert!(node.step_at(1215, Input::Timer).iter().all(is_hold));
    assert_eq!(node.step_at(1219, Input::Timer), []);
    assert_eq!(node.lease.deadline(), ms(1220));
    assert_eq!(node.step_at(1220, Input::Timer).first(), Some(&EXPIRED_RELEASE));
    assert_eq!(node.step_at(1221, datagram_from(X, ack(5, 3, 1215))), [], "the term is spent");
    assert!(!node.lease.may_emit(ms(1221)));
}

#[test]
fn stall_restarts_the_grace_period_at_most_three_times() {
    let mut node = Node::holder_stalled_until(1190);
    for at in [1251, 1311, 1371] {
        assert!(node.step_at(at, Input::Timer).iter().all(is_hold), "{at}");
    }
    let mut renewing_node = Node { lease: node.lease.clone() };
    let resumed = renewing_node.step_at(1372, datagram_from(X, ack(5, 5, 1371)));
    assert_eq!(resumed, [Effect::Resume { until: ms(1541) }]);
    assert_eq!(node.step_at(1431, Input::Timer).first(), Some(&EXPIRED_RELEASE));
}

#[test]
fn expired_holder_does_not_resume_when_the_renewed_lease_is_nearly_over() {
    let mut node = Node::holder_stalled_until(1170);
    // Resuming needs more than L/4 (42 ms) of the lease left.
    assert_eq!(node.step_at(1190, datagram_from(X, ack(5, 1, 1060))), [], "40 ms are left");
    assert!(!node.lease.may_emit(ms(1190)));
    let resumed = node.step_at(1191, datagram_from(X, ack(5, 2, 1170)));
    assert_eq!(resumed, [Effect::Resume { until: ms(1340) }]);
}

#[test]
fn expired_holder_stops_retrying_when_it_votes_or_gets_a_release_margin() {
    let mut node = Node::holder_stalled_until(1190);
    let effects = node.step_at(1201, vote_request(1, Y, 6));
    assert_eq!(effects.first(), Some(&Effect::Release { epoch: 5, why: Loss::Deposed }));
    assert_eq!(effects.last(), Some(&Effect::Pass(1)), "its own promise to itself is over");

    let mut node = Node::holder_stalled_until(1190);
    let effects = node.step_at(1191, Input::ReleaseMargin(duration_ms(10)));
    assert_eq!(effects.first(), Some(&EXPIRED_RELEASE));
}

#[test]
fn leader_keeps_its_lease_for_a_slow_first_commit_only_while_that_is_reported_as_pending() {
    let gives_up_at = |reported_until: u64| {
        let mut node = Node::director(3);
        node.step_at(1000, uncommitted_view(5, Some(ME)));
        (1000..20_000).step_by(25).find(|&at| {
            node.step_at(at, Input::Timer);
            node.step_at(at + 1, datagram_from(X, ack(5, 1, at)));
            if at < reported_until {
                node.step_at(at + 2, Input::CommitPending);
            }
            node.lease.status(ms(at + 2)).phase.is_none()
        })
    };
    assert_eq!([0, 10_000].map(gives_up_at), [Some(3000), Some(12_000)]);
}

#[test]
fn holder_is_steady_only_while_every_voter_answers() {
    let mut node = Node::holder();
    assert!(!node.lease.is_steady(ms(1003)));
    node.step_at(1003, datagram_from(Y, ack(5, 1, 1000)));
    assert_eq!([1003, 1101].map(|at| node.lease.is_steady(ms(at))), [true, false]);
}
