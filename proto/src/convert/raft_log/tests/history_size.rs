//! Tests the encoded size of the revision history in entries and snapshots.

use std::sync::Arc;

use lvsmesh_core::command::RevisionSummary;
use lvsmesh_core::model::Service;
use lvsmesh_core::state::{History, Revision};

use super::*;
use crate::convert::raft_log::snapshot::{MAX_HISTORY_BYTES, truncate_history};
use crate::convert::stored::full_history;

#[test]
fn snapshot_drops_oldest_revisions_over_size_limit() {
    let mut document = Document::default();
    document.fleet.name = "blue".into();
    let document = Arc::new(document);
    let revision = |number: u64| {
        let summary = RevisionSummary {
            revision: number,
            author: String::new(),
            from: String::new(),
            message: "x".repeat(1000),
            unix_ms: 0,
            changes: vec![],
        };
        Revision { summary, document: Arc::clone(&document) }
    };
    let history = |from| History::from_revisions((from..12).map(revision).collect()).unwrap();
    let all = truncate_history(full_history::encode(&history(7)), MAX_HISTORY_BYTES);
    assert_eq!(all.len(), 5);
    let size = |kept: &[internal::StoredRevision]| -> usize {
        kept.iter().map(internal::StoredRevision::encoded_len).sum()
    };
    for (max_bytes, expected) in
        [(size(&all), 5), (size(&all) - 1, 4), (size(&all[3..]), 2), (0, 1)]
    {
        let kept = truncate_history(full_history::encode(&history(7)), max_bytes);
        assert_eq!(kept, all[5 - expected..], "{max_bytes} bytes");
    }

    for version in 2..=LEVEL {
        let parts = Parts { history: history(10), version, ..Parts::default() };
        let state = State::from_parts(parts).unwrap();
        assert_eq!(decode_snapshot(&encode_snapshot(&state)), Ok(state), "it begins anywhere");
    }
}

/// Builds a document with 1000 services of ten real servers each. One real server has `weight`.
fn large_document(weight: u32) -> Document {
    let servers = |weight| {
        let server = |last| {
            let weight = if last == 5 { weight } else { 1 };
            RealServer::new(IpAddr::from([10, 0, 0, last]), 80, weight)
        };
        (1..=10).map(server).collect()
    };
    let weight = |pool| if pool == 500 { weight } else { 1 };
    let pool = |number| Pool::new(&format!("s{number}"), servers(weight(number)));
    let service = |number| Service::new(&format!("s{number}"), "web", 80, &format!("s{number}"));
    let mut document = Document {
        pools: (0..1000).map(pool).collect(),
        services: (0..1000).map(service).collect(),
        ..Document::default()
    };
    document.fleet.name = "blue".into();
    document
}

#[test]
fn history_of_200_weight_changes_is_stored_as_small_deltas() {
    let candidate = Candidate {
        name: "a".into(),
        roles: [Role::Director].into(),
        addresses: vec![IpAddr::from([192, 0, 2, 1])],
        grpc: SocketAddr::from(([192, 0, 2, 1], 7400)),
        lease: SocketAddr::from(([192, 0, 2, 1], 7401)),
    };
    let mut state = State::init("blue", candidate);
    let (author, message) = (String::new(), String::new());
    let document = large_document(1);
    let first = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
    let full_entry_len = encode_entry(&Command::Apply(first.clone()), "", 1, 1).len();
    state.apply(1, Command::Apply(first));
    for change in 1..=200 {
        let amendment = DocumentDelta::between(state.document(), &large_document(1 + change));
        let (author, message) = ("operator/ann".into(), "a little more".into());
        let base = state.revision();
        let amend = Command::Amend(Amend {
            base,
            amendment,
            cleared: Vec::new(),
            drain: lvsmesh_core::command::RemovalDrain::Cut,
            author,
            message,
            unix_ms: 0,
        });
        let entry = encode_entry(&amend, "", 1, 1);
        assert!(entry.len() < 200, "{} bytes for a weight", entry.len());
        let outcome = state.apply(1 + u64::from(change), amend);
        assert_eq!(outcome, Outcome::Applied { revision: 1 + u64::from(change) });
    }
    let snapshot = encode_snapshot(&state);
    assert!(
        snapshot.len() < full_entry_len + 200 * 300,
        "{} bytes, {full_entry_len} for one",
        snapshot.len()
    );
    assert_eq!(state.get_revision(151).unwrap().document.pools, large_document(151).pools);
    assert_eq!(decode_snapshot(&snapshot), Ok(state));
}

#[test]
fn weight_change_deltas_take_less_space_than_one_full_document() {
    let pool = |index: usize| {
        let servers = (1..=10).map(|port| RealServer::new([10, 0, 0, 1].into(), port, 1)).collect();
        Pool::new(&format!("pool-{index}"), servers)
    };
    let service = |index: usize| {
        let name = format!("pool-{index}");
        Service::new(&name, "web", u16::try_from(index + 1).unwrap(), &name)
    };
    let mut document = Document {
        pools: (0..1000).map(pool).collect(),
        services: (0..1000).map(service).collect(),
        ..Document::default()
    };
    document.fleet.name = "blue".into();
    let address = SocketAddr::from(([192, 0, 2, 1], 7400));
    let first = Candidate {
        name: "a".into(),
        roles: [Role::Director].into(),
        addresses: vec![address.ip()],
        grpc: address,
        lease: address,
    };
    let mut state = State::init("blue", first);
    // Returns the size of the entry.
    let apply = |state: &mut State, command: Command| {
        let size = encode_entry(&command, "", 1, 1).len();
        state.apply(state.applied() + 1, command);
        size
    };
    let (author, message) = (String::from("operator/ann"), String::new());
    let full_entry_len = apply(
        &mut state,
        Command::Apply(Apply {
            document: document.clone(),
            expected_revision: None,
            author: author.clone(),
            message: message.clone(),
            unix_ms: 0,
        }),
    );
    let before = encode_snapshot(&state).len();
    let mut deltas_len = 0;
    for index in 0..200 {
        let mut next = document.clone();
        let PoolSource::Listed(listed) = &mut next.pools[index].source else { unreachable!() };
        listed[3].weight = 7;
        let amendment = DocumentDelta::between(&document, &next);
        let (base, author, message) = (state.revision(), author.clone(), message.clone());
        let amend = Amend {
            base,
            amendment,
            cleared: Vec::new(),
            drain: lvsmesh_core::command::RemovalDrain::Cut,
            author,
            message,
            unix_ms: 0,
        };
        deltas_len += apply(&mut state, Command::Amend(amend));
        document = next;
    }
    assert_eq!((state.revision(), &**state.document()), (201, &document));
    let after = encode_snapshot(&state).len();
    assert!(
        deltas_len < full_entry_len && after < before + deltas_len,
        "{deltas_len} {full_entry_len} {before} {after}"
    );
}
