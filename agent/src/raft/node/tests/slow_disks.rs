//! The writes that an election needs, and those that it does without.

use super::*;

/// Returns a fleet whose node 3 has learned the next term from a rejection, and that term.
fn with_unsaved_term() -> (Fleet, u64) {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.advance_ticks(30);
    let (term, writes) = (fleet.status(3).term + 1, fleet.hosts[&3].disk.writes());
    fleet.step(3, NodeInput::Campaign);
    let rejection = message_to_node_3(MessageType::MsgRequestPreVoteResponse, term);
    fleet.step(3, NodeInput::Message(Box::new(Message { reject: true, ..rejection })));
    fleet.step(3, NodeInput::Campaign);
    for _ in 0..30 {
        fleet.step(3, NodeInput::Tick);
    }
    assert_eq!((fleet.status(3).term, fleet.hosts[&3].disk.writes()), (term, writes));
    fleet.in_flight.clear();
    (fleet, term)
}

fn message_to_node_3(kind: MessageType, term: u64) -> Message {
    Message { msg_type: kind.into(), from: 2, to: 3, term, ..Message::default() }
}

#[test]
fn term_and_vote_share_one_write() {
    let (mut fleet, term) = with_unsaved_term();
    let writes = fleet.hosts[&3].disk.writes();
    let request = Message {
        index: 99,
        log_term: term,
        ..message_to_node_3(MessageType::MsgRequestVote, term)
    };
    fleet.step(3, NodeInput::Message(Box::new(request)));
    assert!(
        fleet
            .in_flight
            .iter()
            .any(|it| it.msg_type() == MessageType::MsgRequestVoteResponse && !it.reject)
    );
    assert_eq!(fleet.hosts[&3].disk.writes(), writes + 1);
}

#[test]
fn no_response_leaves_before_the_deferred_term_is_on_disk() {
    for kind in [MessageType::MsgHeartbeat, MessageType::MsgAppend] {
        for fault in [Fault::BeforeWrite, Fault::AtSync] {
            let (mut fleet, term) = with_unsaved_term();
            let host = fleet.hosts.get_mut(&3).unwrap();
            host.disk.fail(fault);
            let (node, mut effects) = (host.node.as_mut().unwrap(), Vec::new());
            node.feed(NodeInput::Message(Box::new(message_to_node_3(kind, term))), &mut effects);
            node.flush(&mut effects).unwrap_err();
            assert!(!effects.iter().any(|it| matches!(it, NodeEffect::Send(_))), "{effects:?}");
        }
    }
}

#[test]
fn leader_is_up_to_date_before_its_first_commit_only_without_an_uncommitted_tail() {
    for has_tail in [false, true] {
        let mut fleet = Fleet::with_voters(3);
        fleet.elect(1);
        fleet.advance_ticks(30);
        if has_tail {
            fleet.propose(1, 1, "a");
            let append = fleet.in_flight.iter().find(|it| it.to == 2).unwrap().clone();
            fleet.step(2, NodeInput::Message(Box::new(append)));
        }
        fleet.crash(1);
        fleet.in_flight.clear();
        fleet.step(2, NodeInput::Campaign);
        while !fleet.status(2).leading {
            let message = fleet.in_flight.pop_front().unwrap();
            if message.to != 1 {
                fleet.step(message.to, NodeInput::Message(Box::new(message)));
            }
        }
        assert_eq!((fleet.status(2).settled, fleet.status(2).is_up_to_date), (false, !has_tail));
        fleet.deliver_all();
        assert!(fleet.status(2).is_up_to_date);
    }
}
