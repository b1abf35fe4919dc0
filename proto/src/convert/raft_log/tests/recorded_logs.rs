//! Replays logs that a release wrote at each cluster version, and compares the state after every entry with that
//! release's.
//!
//! `tests/upgrade/logs/N` is a [`RecordedLog`] that starts at cluster version N. The logs of a version reach every
//! replay rule that can apply at it.

use super::*;

/// The logs of each release, with the cluster version at which they end. Version 3 has no `Finalize` entry, so three
/// logs of version 2 have one of the entries that raise a fleet to it.
const LOGS: [(&[&str], u32); 2] = [
    (&["2", "2-delta", "2-audit", "2-facts", "3", "4", "5", "6", "7", "8", "9", "10"], 10),
    (&["10-ports", "11"], 11),
];

#[derive(Clone, PartialEq, prost::Message)]
struct RecordedLog {
    /// The state before the first entry.
    #[prost(bytes, tag = "1")]
    snapshot: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<RecordedEntry>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RecordedEntry {
    #[prost(bytes, tag = "1")]
    data: Vec<u8>,
    /// The result of [`hash_state`] after the entry.
    #[prost(fixed64, repeated, tag = "2")]
    hashes: Vec<u64>,
    /// The result of [`last_changes`] after the entry.
    #[prost(string, tag = "3")]
    changes: String,
}

fn log_path(name: &str) -> String {
    format!("{}/../tests/upgrade/logs/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Returns the history's text for the current revision, which the hashes do not cover.
fn last_changes(state: &State) -> String {
    state.history().summaries().next_back().map_or_default(|it| it.changes.join("\n"))
}

/// Replays each log. `between_entries` gives the state to which the next entry is applied.
fn assert_logs_replay_as_recorded(between_entries: fn(State) -> State) {
    let logs = LOGS.iter().flat_map(|(names, last)| names.iter().map(move |name| (name, *last)));
    for (name, last_version) in logs {
        let log = RecordedLog::decode(&*std::fs::read(log_path(name)).unwrap()).unwrap();
        let mut state = decode_snapshot(&log.snapshot).unwrap();
        assert!(name.starts_with(&state.cluster_version().to_string()), "{name}");
        assert!(log.entries.len() > 5, "log {name} is not whole");
        for recorded in log.entries {
            let (index, entry) = (state.applied() + 1, decode_entry(&recorded.data).unwrap());
            let description = format!("log {name}, entry {index}: {:?}", entry.command);
            state.apply_at(index, entry.unix_ms, entry.command);
            for ((part, hash), expected) in hash_state(&state).into_iter().zip(recorded.hashes) {
                assert_eq!(hash, expected, "{part} differs after {description}");
            }
            assert_eq!(last_changes(&state), recorded.changes, "{description}");
            state = between_entries(state);
        }
        assert_eq!(state.cluster_version(), last_version);
    }
}

#[test]
fn logs_of_every_cluster_version_replay_as_in_the_release_that_wrote_them() {
    assert_logs_replay_as_recorded(|state| state);
}

#[test]
fn replicas_agree_at_whichever_index_they_took_a_snapshot() {
    assert_logs_replay_as_recorded(|state| decode_snapshot(&encode_snapshot(&state)).unwrap());
}
