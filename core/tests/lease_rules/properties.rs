//! Invariants of the lease state machine for arbitrary inputs.

use proptest::prelude::*;

use super::*;

fn any_input() -> impl Strategy<Value = Input> {
    let node = || (1u64..=4).prop_map(NodeId);
    let term = || 3u64..9;
    let leader = proptest::option::of(node());
    let term_seq_stamp = (term(), 0u64..6, 0u64..3000);
    prop_oneof![
        8 => Just(Input::Timer),
        4 => (node(), term_seq_stamp.clone()).prop_map(|(n, (t, s, at))| datagram_from(n, hold_message(t, s, at))),
        8 => (node(), term_seq_stamp).prop_map(|(n, (t, s, at))| datagram_from(n, ack(t, s, at))),
        1 => (node(), term()).prop_map(|(n, t)| datagram_from(n, nack(t, t))),
        1 => (node(), term(), 0u64..6).prop_map(|(n, t, s)| datagram_from(n, relinquish(t, s, None))),
        1 => (node(), term(), 0u64..300).prop_map(|(n, t, r)| datagram_from(n, busy_message(t, r))),
        6 => (term(), leader, any::<bool>()).prop_map(|(t, l, s)| raft_view(t, l, s)),
        1 => Just(Input::LeaderHeard),
        1 => proptest::collection::btree_set(1u64..=11, 0..11).prop_map(voters_input),
        1 => (any::<bool>(), 0u8..4).prop_map(|(eligible, rank)| {
            Input::Standing(Standing { eligible, rank, witness: false })
        }),
        4 => (any::<u64>(), node(), term(), any::<bool>())
            .prop_map(|(ticket, n, t, b)| vote_gate_request(ticket, n, t, b)),
        2 => term().prop_map(|epoch| Input::TableReady { epoch }),
        1 => proptest::option::of(node()).prop_map(|successor| Input::Abdicate { successor }),
        1 => Just(Input::Suspended),
        1 => (0u64..30).prop_map(|ms| Input::ReleaseMargin(Duration::from_millis(ms))),
    ]
}

proptest! {
    /// For any input sequence: the effects fit their capacity, each gate request is decided exactly once or is still
    /// deferred, emission requires a valid lease, and a timer before the deadline has nothing to do.
    #[test]
    fn invariants_hold_for_any_input_sequence(script in proptest::collection::vec((0u64..60, any_input()), 1..120)) {
        let mut node = Node::director(3);
        let (mut now, mut waiting) = (0, Vec::new());
        for (after, input) in script {
            now += after;
            if let Input::Gate(request) = &input {
                waiting.push(request.ticket);
            }
            for effect in node.step_at(now, input) {
                if let Effect::Pass(ticket) | Effect::Drop(ticket) = effect {
                    let at = waiting.iter().position(|waits| *waits == ticket);
                    prop_assert!(at.is_some(), "nobody waits under {}", ticket);
                    waiting.remove(at.unwrap());
                }
            }
            prop_assert!(waiting.len() <= 9);
            if node.lease.may_emit(ms(now)) {
                prop_assert!(node.lease.lease_until().unwrap() > ms(now));
            }
            let deadline = node.lease.deadline();
            prop_assert!(deadline > ms(now), "due at {:?}, now {:?}", deadline, ms(now));
            let before = Mono(deadline.0 - 1).min(ms(now + 1_000_000));
            let (mut copy, mut out) = (node.lease.clone(), Effects::new());
            if copy.status(before).phase.is_some() && copy.deadline() < Mono(u64::MAX) {
                copy.step(before, Input::Timer, &mut out);
                let renewal = |effect: &Effect| matches!(effect, Effect::Extend { .. } | Effect::Claim { .. });
                prop_assert!(out.iter().all(renewal), "{:?}", out);
            } else {
                copy.step(before, Input::Timer, &mut out);
                prop_assert!(out.is_empty(), "{:?}", out);
            }
        }
    }
}
