//! Golden encodings from raft-proto 0.7.0 on crates.io. They must never change, because logs on disk and agents of
//! other versions use them.

use std::fmt::Debug;

use raft::eraftpb::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
    Entry, EntryType, HardState, Message, MessageType, Snapshot, SnapshotMetadata,
};

#[track_caller]
fn assert_encoding<M: prost::Message + Default + PartialEq + Debug>(
    message: &M,
    expected_hex: &str,
) {
    let bytes: Vec<u8> = (0..expected_hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&expected_hex[at..at + 2], 16).unwrap())
        .collect();
    assert_eq!(M::decode(bytes.as_slice()).unwrap(), *message);
    assert_eq!(message.encode_to_vec(), bytes);
}

fn sample_entry() -> Entry {
    Entry {
        entry_type: EntryType::EntryConfChangeV2.into(),
        term: 7,
        index: 300,
        data: b"data".to_vec(),
        context: b"context".to_vec(),
        sync_log: true,
    }
}

fn sample_conf_state() -> ConfState {
    ConfState {
        voters: vec![1, 2, 300],
        learners: vec![4],
        voters_outgoing: vec![1, 2, u64::MAX],
        learners_next: vec![5, 6],
        auto_leave: true,
    }
}

fn sample_snapshot() -> Snapshot {
    let metadata = SnapshotMetadata { conf_state: Some(sample_conf_state()), index: 299, term: 6 };
    Snapshot { data: b"state".to_vec(), metadata: Some(metadata) }
}

#[test]
fn persisted_types_match_golden_encoding() {
    assert_encoding(&sample_entry(), "0802100718ac0222046461746128013207636f6e74657874");
    assert_encoding(
        &sample_conf_state(),
        "0a040102ac021201041a0c0102ffffffffffffffffff01220205062801",
    );
    assert_encoding(
        &sample_snapshot(),
        "0a05737461746512240a1d0a040102ac021201041a0c0102ffffffffffffffffff0122020506280110ab021806",
    );
    assert_encoding(
        &HardState { term: u64::MAX, vote: 2, commit: 300 },
        "08ffffffffffffffffff01100218ac02",
    );
}

#[test]
fn conf_changes_match_golden_encoding() {
    let change = ConfChange {
        change_type: ConfChangeType::AddLearnerNode.into(),
        node_id: 4,
        context: b"context".to_vec(),
        id: 9,
    };
    assert_encoding(&change, "0809100218042207636f6e74657874");
    let changes = [
        (ConfChangeType::AddNode, 4),
        (ConfChangeType::RemoveNode, 300),
        (ConfChangeType::AddLearnerNode, 5),
    ];
    let change = ConfChangeV2 {
        transition: ConfChangeTransition::Explicit.into(),
        changes: changes
            .map(|(kind, node_id)| ConfChangeSingle { change_type: kind.into(), node_id })
            .to_vec(),
        context: b"context".to_vec(),
    };
    assert_encoding(&change, "0802120210041205080110ac021204080210051a07636f6e74657874");
}

#[test]
fn peer_message_matches_golden_encoding() {
    let message = Message {
        msg_type: MessageType::MsgRequestPreVoteResponse.into(),
        to: 1,
        from: 2,
        term: 3,
        log_term: 4,
        index: 5,
        entries: vec![sample_entry(), Entry::default()],
        commit: 6,
        commit_term: 7,
        snapshot: Some(sample_snapshot()),
        request_snapshot: 8,
        reject: true,
        reject_hint: 9,
        context: b"context".to_vec(),
        deprecated_priority: 10,
        priority: -1,
    };
    assert_encoding(
        &message,
        "0812100118022003280430053a180802100718ac0222046461746128013207636f6e746578743a0040064a2d0a0573746174\
         6512240a1d0a040102ac021201041a0c0102ffffffffffffffffff0122020506280110ab021806500158096207636f6e7465\
         78746808700a78078001ffffffffffffffffff01",
    );
}

#[test]
fn defaults_encode_as_empty_and_unknown_enum_values_are_preserved() {
    assert_encoding(&Message::default(), "");
    assert_encoding(&Entry::default(), "");
    assert_encoding(&HardState::default(), "");
    assert_encoding(&ConfState::default(), "");
    let metadata =
        SnapshotMetadata { conf_state: Some(ConfState::default()), ..SnapshotMetadata::default() };
    let snapshot = Snapshot { metadata: Some(metadata), ..Snapshot::default() };
    assert_encoding(&Message { snapshot: Some(snapshot), ..Message::default() }, "4a0412020a00");
    assert_encoding(&Message { msg_type: 1000, to: 1, ..Message::default() }, "08e8071001");
    assert_encoding(
        &Entry { entry_type: -1, index: 1, ..Entry::default() },
        "08ffffffffffffffffff011801",
    );
}

#[test]
fn enum_discriminants_are_stable() {
    let messages = [
        MessageType::MsgHup,
        MessageType::MsgBeat,
        MessageType::MsgPropose,
        MessageType::MsgAppend,
        MessageType::MsgAppendResponse,
        MessageType::MsgRequestVote,
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgSnapshot,
        MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResponse,
        MessageType::MsgUnreachable,
        MessageType::MsgSnapStatus,
        MessageType::MsgCheckQuorum,
        MessageType::MsgTransferLeader,
        MessageType::MsgTimeoutNow,
        MessageType::MsgReadIndex,
        MessageType::MsgReadIndexResp,
        MessageType::MsgRequestPreVote,
        MessageType::MsgRequestPreVoteResponse,
    ];
    assert_eq!(messages.map(i32::from).to_vec(), (0..19).collect::<Vec<_>>());
    let entries =
        [EntryType::EntryNormal, EntryType::EntryConfChange, EntryType::EntryConfChangeV2];
    assert_eq!(entries.map(i32::from), [0, 1, 2]);
    let transitions = [
        ConfChangeTransition::Auto,
        ConfChangeTransition::Implicit,
        ConfChangeTransition::Explicit,
    ];
    assert_eq!(transitions.map(i32::from), [0, 1, 2]);
}
