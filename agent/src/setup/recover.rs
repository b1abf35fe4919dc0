//! `lvs-agent recover`: shows the disk of a node whose fleet has lost its majority, or makes that node a new fleet. Its agent must not run.
//!
//! *In*: identity and log. *Out*: what is in them; or a fleet of this one node, in a new epoch.
//!
//! The new fleet keeps every entry of this node's log, including those that may never have been confirmed: confirmed ones cannot be told from the others,
//! and losing one of them would be worse. Entries that only other machines had are lost.
//!
//! Nodes of the old epoch are not members of the new fleet, even if a majority of them comes back. Their messages are refused with "wipe and rejoin", and
//! their lease datagrams are sealed with a key that the new fleet does not have.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::pki::lease_keys::LeaseKeys;
use lvsmesh_core::state::{Inconsistent, MAX_FORMER_MEMBERS, State};
use lvsmesh_kernel::chain;
use lvsmesh_proto::convert::{self, DecodeError};
use raft::eraftpb::{ConfState, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, Storage as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::bootstrap::log_path;
use crate::config::Config;
use crate::node::identity::{Identity, IdentityError, random_key};
use crate::raft::storage::{Batch, LogStore, RedbStore, StoreError};
use crate::transport::authenticator::Authenticator;
use crate::transport::lease_hmac::LeaseKey;

/// Added to the term by a new epoch. More elections than the old fleet can have held without this node.
const TERM_STEP: u64 = 1000;
/// Another agent that has not accepted a connection by then does not run, or cannot be reached.
const PROBE: Duration = Duration::from_secs(1);

/// Why nothing was done.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The agent runs.
    #[error("an agent is running with the data directory {}", dir.display())]
    Running { dir: PathBuf },
    /// An entry of the log, or its snapshot.
    #[error("this version of lvs-agent cannot read entry {index} of the Raft log")]
    Entry {
        index: u64,
        #[source]
        source: DecodeError,
    },
    /// The node has never received the fleet's state.
    #[error(
        "this node joined but never received the fleet's state, so there is nothing to recover"
    )]
    Empty,
    /// It is no member any more.
    #[error("node {id} was removed from the fleet, so the fleet cannot be recovered from it")]
    Removed {
        /// This node.
        id: NodeId,
    },
    /// The name that was given to confirm the command is not this fleet's or node's.
    #[error("{option} {given}: this is {actual}")]
    Mistaken {
        /// `--fleet`, `--survivor`.
        option: &'static str,
        given: String,
        /// The right name.
        actual: String,
    },
    /// Other voters answer.
    #[error("voters of this fleet are still reachable: {}", .0.iter().map(|(name, at)| format!("{name} ({at})")).collect::<Vec<_>>().join(", "))]
    Alive(Vec<(String, SocketAddr)>),
    /// The state on this disk cannot be made the state of a new fleet.
    #[error(transparent)]
    Inconsistent(#[from] Inconsistent),
    /// No random numbers.
    #[error("cannot get random numbers for the lease key")]
    Random(#[source] std::io::Error),
}

impl RecoverError {
    /// What to do about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Identity(error) => error.hint(),
            Self::Store(error) => error.hint(),
            Self::Running { .. } => Some("stop it first: `systemctl stop lvs-agent`".to_owned()),
            Self::Entry { .. } => Some("a newer version of lvs-agent wrote this log entry: use that version for the recovery".to_owned()),
            Self::Empty | Self::Removed { .. } => {
                Some("choose another surviving node; `lvs-agent recover inspect` shows the state of each".to_owned())
            }
            Self::Mistaken { .. } => Some("run `lvs-agent recover inspect` to see the fleet name and the node name".to_owned()),
            Self::Alive(_) => Some(
                "if they form a majority, no recovery is needed; otherwise stop them (`systemctl stop lvs-agent`), then wipe and rejoin them afterwards".to_owned(),
            ),
            Self::Inconsistent(_) | Self::Random(_) => None,
        }
    }
}

/// What is on the disk of a node that does not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Findings {
    /// Its name.
    pub node: String,
    /// Its id.
    pub id: NodeId,
    /// Its fleet.
    pub fleet: String,
    /// Its fleet's epoch.
    pub epoch: u64,
    /// Raft's current term.
    pub term: u64,
    /// Term and index of the last entry: the survivor with the highest has the most.
    pub last: (u64, u64),
    /// Newest entry that is known to be committed.
    pub commit: u64,
    /// The revision in force as of `commit`, and as of the last entry.
    pub revisions: (u64, u64),
    /// Raft's voters.
    pub voters: Vec<u64>,
    /// The members as of the last entry.
    pub members: Vec<Member>,
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, id, fleet, epoch, term, last, commit, revisions, voters, members } = self;
        let unconfirmed = last.1.saturating_sub(*commit);
        writeln!(f, "fleet      {fleet}, epoch {epoch}")?;
        writeln!(f, "node       {node} (id {id})")?;
        writeln!(
            f,
            "log        ends at term {} entry {}; recover from the node with the highest term, then the highest entry",
            last.0, last.1
        )?;
        writeln!(
            f,
            "committed  up to entry {commit}; {unconfirmed} later entries may or may not be committed"
        )?;
        writeln!(f, "revision   {}, or {} with the uncommitted entries", revisions.0, revisions.1)?;
        writeln!(f, "term       {term}")?;
        for member in members {
            let votes = if voters.contains(&member.id.0) { "voter" } else { "learner" };
            writeln!(
                f,
                "member     {} (id {}, {votes}) at {}",
                member.name, member.id, member.grpc
            )?;
        }
        Ok(())
    }
}

/// The new fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forced {
    /// The new epoch.
    pub epoch: u64,
    /// The revision in force.
    pub revision: u64,
    /// Entries that may never have been confirmed, and now count.
    pub unconfirmed: u64,
    /// Names of the nodes that are no longer members.
    pub left_behind: Vec<String>,
}

/// A disk that was read.
struct Disk {
    identity: Identity,
    store: RedbStore,
    state: State,
    findings: Findings,
}

impl Disk {
    fn read(config: &Config) -> Result<Self, RecoverError> {
        let identity = Identity::load(&config.data_dir, &config.name)?;
        // This locks the log, so that no agent can start meanwhile.
        let store = RedbStore::open(&log_path(&config.data_dir)).map_err(|error| match error {
            StoreError::InUse { .. } => RecoverError::Running { dir: config.data_dir.clone() },
            error @ (StoreError::Io { .. }
            | StoreError::Damaged { .. }
            | StoreError::Regressed { .. }
            | StoreError::Vacant { .. }
            | StoreError::Occupied { .. }
            | StoreError::GivenUp { .. }) => error.into(),
        })?;
        let raft = store.initial_state().map_err(unreadable)?;
        let HardState { term, commit, .. } = raft.hard_state;
        let snapshot = store.stored_snapshot()?.ok_or(RecoverError::Empty)?;
        let floor = snapshot.get_metadata().index;
        if raft.conf_state.voters.is_empty() || floor == 0 {
            return Err(RecoverError::Empty);
        }
        let mut state = convert::decode_snapshot(&snapshot.data)
            .map_err(|source| RecoverError::Entry { index: floor, source })?;
        let last = store.last_index().map_err(unreadable)?;
        let mut confirmed = state.revision();
        let mut next = floor + 1;
        while next <= last {
            let context = GetEntriesContext::empty(false);
            let entries = store.entries(next, last + 1, None, context).map_err(unreadable)?;
            for entry in entries {
                let index = entry.index;
                next = index + 1;
                if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
                    let entry = convert::decode_entry(&entry.data)
                        .map_err(|source| RecoverError::Entry { index, source })?;
                    state.apply_at(index, entry.unix_ms, entry.command);
                } else if index > state.applied() {
                    state.skip(index);
                }
                if index <= commit {
                    confirmed = state.revision();
                }
            }
        }
        let findings = Findings {
            node: identity.name.clone(),
            id: identity.id,
            fleet: identity.fleet.clone(),
            epoch: identity.epoch,
            term,
            last: (store.term(last).map_err(unreadable)?, last),
            commit,
            revisions: (confirmed, state.revision()),
            voters: raft.conf_state.voters,
            members: state.members().cloned().collect(),
        };
        Ok(Self { identity, store, state, findings })
    }
}

fn unreadable(error: raft::Error) -> RecoverError {
    crate::raft::node::into_store_error(error).into()
}

/// Reads what is on this machine's disk. Changes nothing.
///
/// # Errors
///
/// If an agent runs here, there is no identity, or the log cannot be read.
pub fn inspect(config: &Config) -> Result<Findings, RecoverError> {
    Disk::read(config).map(|disk| disk.findings)
}

/// This node, and the fleet's state as of the last entry on its disk.
///
/// # Errors
///
/// As [`inspect`].
pub fn last_state(config: &Config) -> Result<(NodeId, State), RecoverError> {
    Disk::read(config).map(|disk| (disk.identity.id, disk.state))
}

/// As [`inspect`], with what this node needs to call other members while its agent is stopped.
pub(super) fn inspect_for_calls(
    config: &Config,
) -> Result<(Findings, Authenticator), RecoverError> {
    let Disk { identity, state, findings, .. } = Disk::read(config)?;
    Ok((findings, Authenticator::offline(identity.id, identity.epoch, state)))
}

/// Makes this machine the only node of its fleet, in a new epoch. Its log becomes one snapshot of everything that it has, and it becomes the only voter.
///
/// The names of fleet and node have to be given because this cannot be undone.
///
/// # Errors
///
/// If an agent runs here, another voter of the fleet still answers, the names are others, or this node has nothing to go on from. Nothing was
/// changed then. If the disk fails on the way, run it again.
pub async fn force_new_fleet(
    config: &Config,
    fleet: &str,
    survivor: &str,
) -> Result<Forced, RecoverError> {
    let Disk { mut identity, mut store, state, findings } = Disk::read(config)?;
    for (option, given, actual) in
        [("--fleet", fleet, &identity.fleet), ("--survivor", survivor, &identity.name)]
    {
        if given != actual {
            let (given, actual) = (given.to_owned(), actual.clone());
            return Err(RecoverError::Mistaken { option, given, actual });
        }
    }
    if state.member(identity.id).is_none() {
        return Err(RecoverError::Removed { id: identity.id });
    }
    let alive = alive(&findings).await;
    if !alive.is_empty() {
        return Err(RecoverError::Alive(alive));
    }
    let index = findings.last.1 + 1;
    let alone = alone(state, identity.id, index)?;
    let left_behind =
        findings.members.iter().filter(|member| member.id != identity.id).map(|m| m.name.clone());
    let forced = Forced {
        epoch: identity.epoch + 1,
        revision: alone.revision(),
        unconfirmed: findings.last.1.saturating_sub(findings.commit),
        left_behind: left_behind.collect(),
    };

    // The epoch first: with the old one the other nodes would still accept this node as a member.
    let LeaseKey { secret, .. } = random_key().map_err(RecoverError::Random)?;
    let newest = identity.more_lease_keys.drain(..).map(|key| key.id).max().unwrap_or(0);
    let id = identity.lease_key.id.max(newest).wrapping_add(1);
    identity.lease_key = LeaseKey { id, secret };
    identity.epoch = forced.epoch;
    identity.store(&config.data_dir)?;
    crate::raft::clear_regressed(store.path());

    let term = findings.term + TERM_STEP;
    let mut snapshot = Snapshot { data: convert::encode_snapshot(&alone), ..Snapshot::default() };
    let meta = snapshot.mut_metadata();
    meta.index = index;
    meta.term = term;
    meta.set_conf_state(ConfState { voters: vec![identity.id.0], ..ConfState::default() });
    store.write(&Batch {
        snapshot: Some(snapshot),
        hard_state: Some(HardState { term, vote: 0, commit: index }),
        ..Batch::default()
    })?;
    Ok(forced)
}

/// The state with this node as its only member, as of the entry `index`.
fn alone(mut state: State, own: NodeId, index: u64) -> Result<State, Inconsistent> {
    state.skip(index);
    let mut parts = state.parts();
    let (kept, gone) = parts.members.into_iter().partition(|member| member.id == own);
    parts.members = kept;
    parts.departed.extend::<Vec<Member>>(gone);
    let excess = parts.departed.len().saturating_sub(MAX_FORMER_MEMBERS);
    parts.departed.drain(..excess);
    parts.readiness.retain(|readiness| readiness.node == own);
    parts.doors.remove_other_keys(own);
    // This machine gets a new key, which nobody else knows.
    let made_after = parts.departed.last().map(|member| member.id);
    parts.lease_keys = LeaseKeys { made_after, ..LeaseKeys::default() };
    State::from_parts(parts)
}

/// Other voters that accept connections. Learners do not matter: they hear of the new epoch when they ask.
async fn alive(findings: &Findings) -> Vec<(String, SocketAddr)> {
    let mut probes = JoinSet::new();
    let votes = |member: &&Member| findings.voters.contains(&member.id.0);
    for member in findings.members.iter().filter(votes).filter(|member| member.id != findings.id) {
        let (name, address) = (member.name.clone(), member.grpc);
        probes.spawn(async move {
            let connected = tokio::time::timeout(PROBE, TcpStream::connect(address)).await;
            matches!(connected, Ok(Ok(_))).then_some((name, address))
        });
    }
    let mut alive = Vec::new();
    while let Some(probed) = probes.join_next().await {
        match probed {
            Ok(found) => alive.extend(found),
            Err(error) => tracing::error!(error = chain(&error), "a probe panicked"),
        }
    }
    alive.sort();
    alive
}

#[cfg(test)]
mod tests;
