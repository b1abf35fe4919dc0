//! Tests which nodes campaign, and when.

use super::*;

/// Advances the clock from deadline to deadline, up to `limit`. Returns the time of the next campaign.
fn run_until_campaign(node: &mut Node, limit: u64) -> Option<u64> {
    loop {
        let now = node.lease.deadline().0.div_ceil(1_000_000);
        if now > limit {
            return None;
        }
        if node.step_at(now, Input::Timer).contains(&Effect::Campaign) {
            return Some(now);
        }
    }
}

#[test]
fn nodes_campaign_in_rank_order_after_the_promise_expires() {
    // Columns: eligible, rank, the holder's successor hint, expected campaign time. The promise expires at 1200.
    let table = [
        (true, 0, None, 1202),
        (true, 1, None, 1212),
        (true, 2, None, 1222),
        (true, 1, Some(ME), 1202),
        (true, 0, Some(Y), 1212),
        (false, 2, None, 1282),
    ];
    for (eligible, rank, hint, expected) in table {
        let mut node = Node::without_voters();
        node.step_at(0, voters_input(1..=3));
        node.step_at(0, Input::Standing(Standing { eligible, rank, witness: !eligible }));
        node.step_at(900, uncommitted_view(5, Some(X)));
        let (epoch, term, seq, stamp, promise) = (5, 5, 1, ms(0), duration_ms(200));
        let hold = Message::Hold { group: 0, epoch, term, seq, stamp, promise, hint };
        node.step_at(1000, datagram_from(X, hold));
        let case = format!("eligible {eligible} rank {rank} hint {hint:?}");
        assert_eq!(run_until_campaign(&mut node, 5000), Some(expected), "{case}");
    }
}

#[test]
fn ineligible_node_campaigns_only_without_a_leader() {
    let mut node = Node::without_voters();
    node.step_at(0, voters_input(1..=3));
    node.step_at(0, Input::Standing(Standing { eligible: false, rank: 2, witness: true }));
    for contact_at in (100..2000).step_by(100) {
        let effects = node.step_at(contact_at, Input::LeaderHeard);
        assert!(!effects.contains(&Effect::Campaign), "{contact_at}");
    }
    assert_eq!(run_until_campaign(&mut node, 5000), Some(1900 + 200 + 2 + 20 + 60));

    let mut director = Node::director(3);
    let campaigned = (60..200).any(|now| director.step_at(now, Input::LeaderHeard) != vec![]);
    assert!(campaigned, "a quiet leader does not keep an eligible director waiting");
}

#[test]
fn stalled_voter_postpones_its_campaign_once() {
    let voter_with_promise = || {
        let mut node = Node::director(3);
        node.step_at(1000, datagram_from(X, hold_message(5, 1, 0)));
        node
    };
    // The promise expires at 1200 and the campaign is due at 1202. Up to P/20 later is not a stall.
    assert_eq!(voter_with_promise().step_at(1212, Input::Timer), [Effect::Campaign]);
    let mut node = voter_with_promise();
    assert_eq!(node.step_at(1213, Input::Timer), []);
    assert_eq!(node.lease.deadline(), ms(1253), "a fifth of P later");
    assert_eq!(
        node.step_at(1300, Input::Timer),
        [Effect::Campaign],
        "late again, and all the same"
    );

    // The holder was paused together with this node.
    let mut node = voter_with_promise();
    assert_eq!(node.step_at(1500, Input::Timer), []);
    assert!(is_single_ack(&node.step_at(1501, datagram_from(X, hold_message(5, 2, 499)))));
    assert_eq!(run_until_campaign(&mut node, 5000), Some(1501 + 200 + 2));
    assert_eq!(node.lease.promise().unwrap().until, ms(1701));
}

#[test]
fn nodes_campaign_early_with_the_successor_first_when_the_holder_relinquishes() {
    for (successor, expected) in [(None, 1013), (Some(ME), 1112), (Some(Y), 1132)] {
        let mut node = Node::without_voters();
        node.step_at(0, voters_input(1..=3));
        node.step_at(0, Input::Standing(Standing { eligible: true, rank: 1, witness: false }));
        node.step_at(1000, datagram_from(X, hold_message(5, 1, 0)));
        node.step_at(1010, datagram_from(X, relinquish(5, 1, successor)));
        // Without a successor, the delay is a fifth of 12 ms: 2.4 ms, rounded up to 3.
        assert_eq!(run_until_campaign(&mut node, 5000), Some(expected), "{successor:?}");
    }
}

#[test]
fn campaign_retry_is_delayed_after_casting_a_vote_or_receiving_a_busy_reply() {
    let mut node = Node::director(3);
    assert_eq!(run_until_campaign(&mut node, 5000), Some(52), "two beats to hear a holder");
    assert_eq!(run_until_campaign(&mut node, 5000), Some(52 + 40 + 2));
    node.step_at(100, vote_request(1, X, 5));
    assert_eq!(run_until_campaign(&mut node, 5000), Some(100 + 200 + 2));
    node.step_at(310, datagram_from(X, busy_message(6, 150)));
    assert_eq!(run_until_campaign(&mut node, 5000), Some(310 + 150 + 2));
}

#[test]
fn leadership_transfer_target_delays_its_own_campaign_while_collecting_votes() {
    let mut node = Node::director(3);
    node.step_at(1000, datagram_from(X, hold_message(5, 1, 0)));
    assert_eq!(node.step_at(1005, vote_request(1, ME, 6)), [], "the promise still runs");
    let effects = node.step_at(1010, datagram_from(X, relinquish(5, 1, Some(ME))));
    assert_eq!(effects, [Effect::Pass(1)]);
    assert_eq!(run_until_campaign(&mut node, 5000), Some(1010 + 100 + 2));
}

#[test]
fn campaign_backoff_doubles_with_each_term_without_a_holder() {
    // Columns: terms since the start in term 4, and the backoff in milliseconds. The stagger adds 2 ms.
    for (terms, backoff) in [(0, 40), (1, 80), (2, 160), (3, 320), (4, 640), (50, 640)] {
        let mut node = Node::director(3);
        node.step_at(0, uncommitted_view(4 + terms, None));
        let first = run_until_campaign(&mut node, 5000).unwrap();
        let second = run_until_campaign(&mut node, 5000).unwrap();
        assert_eq!(second - first, backoff + 2, "{terms} terms");
        // A HOLD resets the backoff.
        node.step_at(second, datagram_from(X, hold_message(4 + terms, 1, 0)));
        let first = run_until_campaign(&mut node, 5000).unwrap();
        assert_eq!(run_until_campaign(&mut node, 5000), Some(first + 42), "{terms} terms");
    }
}

#[test]
fn learner_and_leader_do_not_campaign() {
    let mut learner = Node::director(3);
    learner.step_at(0, voters_input([2, 3]));
    assert_eq!(run_until_campaign(&mut learner, 60_000), None);
    let mut leader = Node::without_voters();
    leader.step_at(0, voters_input(1..=3));
    leader.step_at(0, committed_leader_view(5));
    assert_eq!(run_until_campaign(&mut leader, 60_000), None);
}

#[test]
fn sole_voter_wins_and_keeps_the_lease_without_acks() {
    let mut node = Node::director(1);
    assert_eq!(run_until_campaign(&mut node, 5000), Some(52));
    assert_eq!(
        node.step_at(60, datagram_from(X, hold_message(4, 1, 0))),
        vec![send_effect(X, nack(4, 5))]
    );
    let effects = node.step_at(61, committed_leader_view(5));
    assert_eq!(effects, vec![Effect::Prepare { epoch: 5 }], "a majority of one");
    node.step_at(61, Input::TableReady { epoch: 5 });
    // No other node can be elected, so even a stall of one minute does not lose the lease.
    assert_eq!(node.step_at(60_061, Input::Timer), vec![Effect::Extend { until: ms(60_231) }]);
}

#[test]
fn successor_hint_names_the_most_up_to_date_eligible_voter() {
    let mut node = Node::leader();
    for (voter, applied, eligible) in [(X, 9, false), (Y, 7, true)] {
        let (epoch, term, seq, echo) = (5, 5, 1, ms(1000));
        let ack = Message::Ack { group: 0, epoch, term, seq, echo, applied, eligible };
        node.step_at(1001, datagram_from(voter, ack));
    }
    let mut hints = Vec::new();
    for effect in node.step_at(1025, Input::Timer) {
        if let Effect::Send { message: Message::Hold { hint, .. }, .. } = effect {
            hints.push(hint);
        }
    }
    assert_eq!(hints, vec![Some(Y), Some(Y)]);
}
