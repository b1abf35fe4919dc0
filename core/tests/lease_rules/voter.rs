//! Tests a voter's promises, and the vote gate that enforces them.

use super::*;

#[test]
fn hold_message_is_acknowledged_unless_a_higher_term_is_known() {
    // Columns: Raft's term, term of an earlier vote and of an earlier promise to X (0: none), term of X's HOLD, term in
    // the expected NACK (`None`: ACK).
    let table: [(u64, u64, u64, u64, Option<u64>); 9] = [
        (4, 0, 0, 4, None),
        (4, 0, 0, 5, None),
        (4, 0, 0, 3, Some(4)),
        (6, 0, 0, 5, Some(6)),
        (4, 6, 0, 5, Some(6)),
        (4, 6, 0, 6, None),
        (4, 0, 6, 5, Some(6)),
        (4, 0, 6, 6, None),
        (4, 0, 6, 7, None),
    ];
    for (raft_term, voted_term, promised_term, hold_term, nack_term) in table {
        let mut node = Node::director(3);
        node.step_at(0, uncommitted_view(raft_term, None));
        if voted_term > 0 {
            assert_eq!(node.step_at(1, vote_request(1, X, voted_term)), vec![Effect::Pass(1)]);
        }
        if promised_term > 0 {
            assert!(is_single_ack(
                &node.step_at(1, datagram_from(X, hold_message(promised_term, 1, 0)))
            ));
        }
        let case = format!(
            "raft {raft_term} voted {voted_term} promised {promised_term} HOLD {hold_term}"
        );
        let before = node.lease.promise();
        let effects = node.step_at(10, datagram_from(X, hold_message(hold_term, 2, 7)));
        if let Some(term) = nack_term {
            assert_eq!(effects, vec![send_effect(X, nack(hold_term, term))], "{case}");
            assert_eq!(node.lease.promise(), before, "{case}");
        } else {
            assert_eq!(effects, vec![send_effect(X, eligible_ack(hold_term, 2, 7))], "{case}");
            assert_eq!(node.lease.promise().unwrap().until, ms(210), "{case}: from receipt");
        }
    }
}

fn eligible_ack(term: u64, seq: u64, echo: u64) -> Message {
    let echo = ms(echo);
    Message::Ack { group: 0, epoch: term, term, seq, echo, applied: 0, eligible: true }
}

#[test]
fn leader_refuses_a_hold_message_for_its_own_term() {
    let mut node = Node::leader();
    assert_eq!(
        node.step_at(1001, datagram_from(X, hold_message(5, 9, 0))),
        vec![send_effect(X, nack(5, 5))]
    );
    assert_eq!(node.lease.promise(), None);
}

#[test]
fn duplicate_or_reordered_hold_message_does_not_extend_the_promise() {
    let mut node = Node::director(3);
    assert!(is_single_ack(&node.step_at(10, datagram_from(X, hold_message(5, 3, 0)))));
    for seq in [3, 2, 1] {
        assert_eq!(
            node.step_at(20, datagram_from(X, hold_message(5, seq, 0))),
            vec![],
            "seq {seq}"
        );
    }
    assert_eq!(node.lease.promise().unwrap().until, ms(210));
    assert!(is_single_ack(&node.step_at(30, datagram_from(X, hold_message(5, 4, 0)))));
    assert_eq!(node.lease.promise().unwrap().until, ms(230));
}

#[test]
fn promise_longer_than_the_restart_wait_is_refused() {
    let reply_to_hold = |promise| {
        let mut node = Node::director(3);
        let (epoch, term, seq, stamp, hint) = (5, 5, 1, ms(0), None);
        node.step_at(
            10,
            datagram_from(X, Message::Hold { group: 0, epoch, term, seq, stamp, promise, hint }),
        )
    };
    assert!(is_single_ack(&reply_to_hold(duration_ms(2000))));
    assert_eq!(reply_to_hold(duration_ms(2001)), vec![send_effect(X, nack(5, 4))]);
}

#[test]
fn hold_message_is_ignored_when_for_another_group_or_from_this_node() {
    let mut node = Node::director(3);
    let (epoch, term, seq, stamp, promise, hint) = (5, 5, 1, ms(0), duration_ms(200), None);
    let other = Message::Hold { group: 7, epoch, term, seq, stamp, promise, hint };
    assert_eq!(node.step_at(10, datagram_from(X, other)), vec![]);
    assert_eq!(node.step_at(10, datagram_from(ME, hold_message(5, 1, 0))), vec![]);
    assert_eq!(node.lease.promise(), None);
}

#[test]
fn promise_defers_votes_for_other_candidates_until_it_expires() {
    // Columns: candidate, and whether its request passes while the promise to X is valid.
    for (candidate, passes) in [(X, true), (Y, false), (ME, false)] {
        for binding in [false, true] {
            let mut node = Node::director(3);
            node.step_at(10, datagram_from(X, hold_message(5, 1, 0)));
            let case = format!("{candidate:?} binding {binding}");
            let effects = node.step_at(209, vote_gate_request(1, candidate, 6, binding));
            if passes {
                assert_eq!(effects, vec![Effect::Pass(1)], "{case}");
                continue;
            }
            let hint = (candidate != ME).then(|| send_effect(candidate, busy_message(6, 1)));
            assert_eq!(effects, Vec::from_iter(hint), "{case}");
            assert_eq!(node.lease.deadline(), ms(210), "{case}");
            assert_eq!(node.step_at(210, Input::Timer), vec![Effect::Pass(1)], "{case}");
        }
    }
}

#[test]
fn deferred_vote_request_is_replaced_by_a_newer_one_from_the_same_candidate() {
    let mut node = Node::director(3);
    node.step_at(10, datagram_from(X, hold_message(5, 1, 0)));
    node.step_at(20, pre_vote_request(1, Y, 6));
    node.step_at(30, vote_request(2, ME, 6));
    let effects = node.step_at(40, pre_vote_request(3, Y, 7));
    assert_eq!(effects, vec![Effect::Drop(1), send_effect(Y, busy_message(7, 170))]);
    assert_eq!(node.step_at(210, Input::Timer), vec![Effect::Pass(2), Effect::Pass(3)]);
}

#[test]
fn deferred_vote_requests_are_dropped_when_the_leader_renews_its_lease() {
    let mut node = Node::director(3);
    node.step_at(10, datagram_from(X, hold_message(5, 1, 0)));
    node.step_at(20, pre_vote_request(1, Y, 6));
    let effects = node.step_at(30, datagram_from(X, hold_message(5, 2, 25)));
    assert_eq!(effects, vec![Effect::Drop(1), send_effect(X, eligible_ack(5, 2, 25))]);
    assert!(!node.step_at(230, Input::Timer).contains(&Effect::Pass(1)));
}

#[test]
fn vote_request_is_dropped_when_the_deferred_list_is_full() {
    let mut node = Node::director(3);
    node.step_at(10, datagram_from(X, hold_message(5, 1, 0)));
    for ticket in 0..9 {
        node.step_at(20, vote_request(ticket, NodeId(10 + ticket), 6));
    }
    assert_eq!(node.step_at(20, vote_request(9, NodeId(19), 6)), vec![Effect::Drop(9)]);
}

#[test]
fn pre_vote_is_not_recorded_as_a_vote() {
    for (binding, reply) in [(true, nack(5, 6)), (false, eligible_ack(5, 1, 9))] {
        let mut node = Node::director(3);
        assert_eq!(node.step_at(1, vote_gate_request(1, Y, 6, binding)), vec![Effect::Pass(1)]);
        assert_eq!(
            node.step_at(10, datagram_from(X, hold_message(5, 1, 9))),
            vec![send_effect(X, reply)],
            "{binding}"
        );
    }
}

#[test]
fn holder_defers_votes_until_its_own_lease_is_released() {
    let mut node = Node::holder();
    assert_eq!(
        node.step_at(1010, vote_request(1, X, 6)),
        vec![send_effect(X, busy_message(6, 160))]
    );
    // At expiry, the vote passes only after the release, the RELINQUISH and the step-down.
    node.step_at(1025, Input::Timer);
    node.step_at(1050, Input::Timer);
    let effects = node.step_at(1160, Input::Timer);
    let expected = vec![
        Effect::Release { epoch: 5, why: Loss::Expired },
        send_effect(X, relinquish(5, 3, None)),
        send_effect(Y, relinquish(5, 3, None)),
        Effect::StepDown { term: 5 },
        Effect::Pass(1),
    ];
    assert_eq!(effects, expected);
}

#[test]
fn leader_ignores_acks_after_voting_for_another_node() {
    let mut node = Node::leader();
    let effects = node.step_at(1001, vote_request(1, X, 6));
    assert_eq!(effects.last(), Some(&Effect::Pass(1)));
    assert!(effects.contains(&Effect::StepDown { term: 5 }));
    assert_eq!(node.step_at(1002, datagram_from(Y, ack(5, 1, 1000))), vec![]);
    assert_eq!(node.lease.lease_until(), None);
}

#[test]
fn restarted_voter_acks_heartbeats_but_defers_elections_until_its_wait_ends() {
    let config = LeaseConfig::new(ME, Profile::Default.timing(), 4);
    let mut node = Node { lease: Lease::new(config, ms(2000)) };
    node.step_at(0, voters_input(1..=3));
    node.step_at(0, Input::Standing(Standing { eligible: true, rank: 0, witness: false }));
    assert_eq!(
        node.step_at(100, vote_request(1, X, 6)),
        vec![send_effect(X, busy_message(6, 1900))]
    );
    assert_eq!(node.step_at(1999, Input::Timer), vec![]);
    assert!(node.step_at(2000, Input::Timer).contains(&Effect::Pass(1)));

    let mut node = Node { lease: Lease::new(config, ms(2000)) };
    assert!(
        is_single_ack(&node.step_at(100, datagram_from(X, hold_message(4, 1, 0)))),
        "even before it knows the voters"
    );
    assert_eq!(
        node.step_at(100, datagram_from(X, hold_message(3, 2, 0))),
        vec![send_effect(X, nack(3, 4))],
        "durable term"
    );
}

#[test]
fn bound_until_is_the_latest_of_promise_lease_expiry_and_restart_wait() {
    let mut voter = Node::director(3);
    assert_eq!(voter.lease.bound_until(), Mono(0));
    voter.step_at(10, datagram_from(X, hold_message(5, 1, 0)));
    assert_eq!(voter.lease.bound_until(), ms(210));
    voter.step_at(20, datagram_from(X, relinquish(5, 1, None)));
    assert_eq!(voter.lease.bound_until(), ms(20));
    assert_eq!(Node::holder().lease.bound_until(), ms(1170), "the VIP may outlive the process");
    let config = LeaseConfig::new(ME, Profile::Default.timing(), 4);
    assert_eq!(Lease::new(config, ms(77)).bound_until(), ms(77));
}
