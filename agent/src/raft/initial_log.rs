//! Creates the initial Raft log of a fleet's first node or of a joining node.

use std::path::Path;

use lvsmesh_core::command::{Apply, Candidate, Command};
use lvsmesh_core::fleet_id::FleetId;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::pki::join_tokens::JoinTokens;
use lvsmesh_core::state::{Inconsistent, Parts, State};
use lvsmesh_proto::convert;
use raft::eraftpb::{ConfState, Snapshot};

use super::storage::{FIRST_INDEX, FIRST_TERM, LogStore, RedbStore, StoreError};
use crate::node::identity::random_bits;

pub(crate) const FIRST_NODE: NodeId = NodeId(1);

/// Creates the log of a new fleet, with [`FIRST_NODE`] as its only member and voter. `join_tokens` is empty unless the
/// fleet issues its own certificates. `document` becomes the first revision.
///
/// # Errors
///
/// If the log already belongs to a node, or cannot be written.
pub(crate) fn bootstrap_with_document(
    log: &Path,
    fleet: &str,
    first: Candidate,
    join_tokens: JoinTokens,
    document: Option<Apply>,
) -> Result<(), StoreError> {
    let random = random_bits().map_err(|error| StoreError::Io {
        action: "generate the fleet ID for",
        path: log.to_owned(),
        source: error.into(),
    })?;
    let state = State::init(fleet, first)
        .with_join_tokens(join_tokens)
        .with_fleet_id(Some(FleetId::for_new_fleet(random)));
    super::clear_regressed(log);
    bootstrap_with_state(&mut RedbStore::open(log)?, state, document)
}

/// Builds a joining node's initial state, which has only the members. The node needs their addresses to reply to the
/// leader before it has received the full state.
///
/// # Errors
///
/// If two members share an ID or a name, or a member has ID 0.
pub(crate) fn seed(fleet: &str, members: Vec<Member>) -> Result<State, Inconsistent> {
    let next_id = members.iter().map(|member| member.id.0).max().unwrap_or(0) + 1;
    State::from_parts(Parts { fleet: fleet.to_owned(), members, next_id, ..Parts::default() })
}

/// Creates an empty log for node `id` of an existing fleet. The leader then replicates the state to it.
///
/// # Errors
///
/// If the log already belongs to a node, or cannot be written.
pub(crate) fn join(log: &Path, id: NodeId, seed: &State) -> Result<(), StoreError> {
    super::clear_regressed(log);
    join_in(&mut RedbStore::open(log)?, id, seed)
}

/// Initializes `store` with an empty log for node `id` of an existing fleet.
///
/// # Errors
///
/// As [`join`].
pub(crate) fn join_in<S: LogStore>(
    store: &mut S,
    id: NodeId,
    seed: &State,
) -> Result<(), StoreError> {
    let data = convert::encode_snapshot(seed);
    store.install(id, Some(&Snapshot { data, ..Snapshot::default() }))
}

/// Initializes `store` with the log of a new fleet, with [`FIRST_NODE`] as its only member and voter.
///
/// # Errors
///
/// As [`join`].
#[cfg(test)]
pub(crate) fn bootstrap_store<S: LogStore>(
    store: &mut S,
    fleet: &str,
    first: Candidate,
) -> Result<(), StoreError> {
    bootstrap_with_state(store, State::init(fleet, first), None)
}

fn bootstrap_with_state<S: LogStore>(
    store: &mut S,
    mut state: State,
    document: Option<Apply>,
) -> Result<(), StoreError> {
    match document {
        Some(apply) => drop(state.apply_at(FIRST_INDEX, apply.unix_ms, Command::Apply(apply))),
        None => state.skip(FIRST_INDEX),
    }
    let mut snapshot = Snapshot { data: convert::encode_snapshot(&state), ..Snapshot::default() };
    let meta = snapshot.mut_metadata();
    meta.index = FIRST_INDEX;
    meta.term = FIRST_TERM;
    meta.set_conf_state(ConfState { voters: vec![FIRST_NODE.0], ..ConfState::default() });
    store.install(FIRST_NODE, Some(&snapshot))
}
