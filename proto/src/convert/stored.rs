//! Formats that only stored data still has. What any release has stored opens whole in every later one.
//!
//! The rules for applying old log entries are in `core/src/state/replay_rules.rs`.

pub(super) mod cluster_version;
pub(super) mod drain_event;
pub(super) mod full_history;
pub(crate) mod snapshot_file;
