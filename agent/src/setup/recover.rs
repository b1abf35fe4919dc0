//! `lvs-agent recover`: inspects the disk of a node whose fleet has lost its quorum, or makes that node a single-node
//! fleet in a new epoch. The agent must be stopped.
//!
//! The new fleet keeps every entry of this node's log, including entries that may never have been committed. They
//! cannot be distinguished from committed entries, and losing a committed entry would be worse. Entries that only other
//! nodes had are lost.
//!
//! Nodes of the old epoch are not members of the new fleet, even if a majority of them returns. Their messages are
//! rejected as superseded, and their lease datagrams are signed with a key that the new fleet does not have.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::pki::lease_keys::LeaseKeys;
use lvsmesh_core::state::{AdaptivePolicy, Inconsistent, MAX_FORMER_MEMBERS, State};
use lvsmesh_proto::convert::{self};
use raft::Storage as _;
use raft::eraftpb::{ConfState, HardState, Snapshot};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::address_checks::warn_of_missing_addresses;
use super::bootstrap::log_path;
use crate::config::Config;
use crate::node::identity::{Identity, IdentityError, random_key};
use crate::raft::storage::{Batch, LogStore, RedbStore, StoreError};
use crate::raft::{RaftError, stored_state};
use crate::transport::authenticator::Authenticator;
use crate::transport::lease_hmac::LeaseKey;

/// Amount added to the Raft term by a recovery. It exceeds the number of elections that the old fleet can have held
/// without this node.
const RECOVERY_TERM_INCREMENT: u64 = 1000;
/// A voter that does not accept a TCP connection within this time counts as stopped or unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why inspection or recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("an agent is running with the data directory {}", dir.display())]
    Running { dir: PathBuf },
    /// A log entry or the snapshot cannot be decoded.
    #[error(transparent)]
    Replay(#[from] RaftError),
    #[error(
        "this node joined but never received the fleet's state, so there is nothing to recover"
    )]
    Empty,
    #[error("node {id} was removed from the fleet, so the fleet cannot be recovered from it")]
    Removed { id: NodeId },
    /// The fleet name or node name given as confirmation is wrong.
    #[error("{option} {given}: this is {actual}")]
    Mistaken {
        /// `--fleet` or `--survivor`.
        option: &'static str,
        given: String,
        actual: String,
    },
    /// Other voters are still reachable.
    #[error("voters of this fleet are still reachable: {}", .0.iter().map(|(name, at)| format!("{name} ({at})")).collect::<Vec<_>>().join(", "))]
    Alive(Vec<(String, SocketAddr)>),
    /// The stored state cannot be converted into a valid state for the new fleet.
    #[error(transparent)]
    Inconsistent(#[from] Inconsistent),
    #[error("cannot get random numbers for the lease key")]
    Random(#[source] std::io::Error),
}

impl RecoverError {
    /// Returns a suggested fix.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Identity(error) => error.hint(),
            Self::Store(error) => error.hint(),
            Self::Running { .. } => Some("stop it first: `systemctl stop lvs-agent`".to_owned()),
            Self::Replay(RaftError::Store(error)) => error.hint(),
            Self::Replay(_) => Some(
                "a newer version of lvs-agent wrote this log entry: use that version for the recovery".to_owned(),
            ),
            Self::Empty | Self::Removed { .. } => {
                Some("choose another surviving node; `lvs-agent recover inspect` shows the state of each".to_owned())
            }
            Self::Mistaken { .. } => Some("run `lvs-agent recover inspect` to see the fleet name and the node name".to_owned()),
            Self::Alive(_) => Some(
                "if they form a majority, no recovery is needed; otherwise stop them (`systemctl stop lvs-agent`), and rejoin them afterwards".to_owned(),
            ),
            Self::Inconsistent(_) | Self::Random(_) => None,
        }
    }
}

/// Summary of a stopped node's identity and Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Findings {
    /// The node's name.
    pub node: String,
    pub id: NodeId,
    pub fleet: String,
    pub epoch: u64,
    /// Raft's current term.
    pub term: u64,
    /// Term and index of the last entry. The survivor with the highest pair has the most complete log.
    pub last: (u64, u64),
    /// Raft's commit index.
    pub commit: u64,
    /// The document revision at `commit`, and at the last entry.
    pub revisions: (u64, u64),
    /// Raft's voters.
    pub voters: Vec<u64>,
    /// The members as of the last entry.
    pub members: Vec<Member>,
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, id, fleet, epoch, term, last, commit, revisions, voters, members } = self;
        let (last_term, last_index) = last;
        let (committed_revision, last_revision) = revisions;
        let unconfirmed = last_index.saturating_sub(*commit);
        writeln!(f, "fleet      {fleet}, epoch {epoch}")?;
        writeln!(f, "node       {node} (id {id})")?;
        writeln!(
            f,
            "log        ends at term {last_term} entry {last_index}; \
             recover from the node with the highest term, then the highest entry"
        )?;
        writeln!(
            f,
            "committed  up to entry {commit}; {unconfirmed} later entries may or may not be committed"
        )?;
        writeln!(
            f,
            "revision   {committed_revision}, or {last_revision} with the uncommitted entries"
        )?;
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

/// The outcome of recovering a fleet from one surviving node with [`force_new_fleet`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forced {
    pub epoch: u64,
    /// The current document revision.
    pub revision: u64,
    /// Number of possibly uncommitted entries that are now committed.
    pub unconfirmed: u64,
    /// Names of the nodes that are no longer members.
    pub left_behind: Vec<String>,
}

/// The data directory's contents, with the log replayed into `state`.
struct StoredNode {
    identity: Identity,
    store: RedbStore,
    state: State,
    findings: Findings,
}

impl StoredNode {
    fn read(config: &Config) -> Result<Self, RecoverError> {
        let identity = Identity::load(&config.data_dir, &config.name)?;
        // Opening the log locks it, so that no agent can start meanwhile.
        let store = RedbStore::open(&log_path(&config.data_dir)).map_err(|error| match error {
            StoreError::InUse { .. } => RecoverError::Running { dir: config.data_dir.clone() },
            error @ (StoreError::Io { .. }
            | StoreError::Damaged { .. }
            | StoreError::Regressed { .. }
            | StoreError::Vacant { .. }
            | StoreError::Occupied { .. }
            | StoreError::GivenUp { .. }) => error.into(),
        })?;
        let raft_state = store.initial_state().map_err(log_read_error)?;
        let HardState { term, commit, .. } = raft_state.hard_state;
        let snapshot = store.stored_snapshot()?.ok_or(RecoverError::Empty)?;
        let snapshot_index = snapshot.get_metadata().index;
        if raft_state.conf_state.voters.is_empty() || snapshot_index == 0 {
            return Err(RecoverError::Empty);
        }
        let last = store.last_index().map_err(log_read_error)?;
        let state = stored_state(&store, last)?;
        let committed_revision = match commit < last {
            true => stored_state(&store, commit)?.revision(),
            false => state.revision(),
        };
        let findings = Findings {
            node: identity.name.clone(),
            id: identity.id,
            fleet: identity.fleet.clone(),
            epoch: identity.epoch,
            term,
            last: (store.term(last).map_err(log_read_error)?, last),
            commit,
            revisions: (committed_revision, state.revision()),
            voters: raft_state.conf_state.voters,
            members: state.members().cloned().collect(),
        };
        Ok(Self { identity, store, state, findings })
    }
}

fn log_read_error(error: raft::Error) -> RecoverError {
    crate::raft::node::into_store_error(error).into()
}

/// Summarizes this node's identity and Raft log without changing them.
///
/// # Errors
///
/// If an agent is running, there is no identity, or the log cannot be read.
pub fn inspect(config: &Config) -> Result<Findings, RecoverError> {
    StoredNode::read(config).map(|disk| disk.findings)
}

/// Returns this node's ID and the fleet's state as of the last entry in the log.
///
/// # Errors
///
/// As [`inspect`].
pub(crate) fn last_state(config: &Config) -> Result<(NodeId, State), RecoverError> {
    StoredNode::read(config).map(|disk| (disk.identity.id, disk.state))
}

/// Like [`inspect`], but also returns an authenticator for calling other members while the agent is stopped.
pub(super) fn inspect_with_authenticator(
    config: &Config,
) -> Result<(Findings, Authenticator), RecoverError> {
    let StoredNode { identity, state, findings, .. } = StoredNode::read(config)?;
    Ok((findings, Authenticator::offline(identity.id, identity.epoch, state)))
}

/// Makes this node the only member and voter of its fleet, in a new epoch and with the addresses in `config`. The whole
/// log is compacted into one snapshot.
///
/// The fleet name and node name are required as confirmation, because this cannot be undone.
///
/// # Errors
///
/// If an agent is running, another voter is still reachable, a name is wrong, or this node has no state to recover
/// from. Nothing is changed in these cases. If a disk write fails partway, run the command again.
pub async fn force_new_fleet(
    config: &Config,
    fleet: &str,
    survivor: &str,
) -> Result<Forced, RecoverError> {
    let StoredNode { mut identity, mut store, state, findings } = StoredNode::read(config)?;
    for (option, given, actual) in
        [("--fleet", fleet, &identity.fleet), ("--survivor", survivor, &identity.name)]
    {
        if given != actual {
            let (given, actual) = (given.to_owned(), actual.clone());
            return Err(RecoverError::Mistaken { option, given, actual });
        }
    }
    let registered = state.member(identity.id).ok_or(RecoverError::Removed { id: identity.id })?;
    let old_address = registered.grpc;
    let survivor = Member {
        addresses: config.addresses.clone(),
        grpc: config.advertise.grpc,
        lease: config.advertise.lease,
        ..registered.clone()
    };
    let reachable = reachable_voters(&findings).await;
    if !reachable.is_empty() {
        return Err(RecoverError::Alive(reachable));
    }
    let (_, last_index) = findings.last;
    let index = last_index + 1;
    let new_state = single_node_state(state, survivor, index)?;
    let left_behind =
        findings.members.iter().filter(|member| member.id != identity.id).map(|m| m.name.clone());
    let forced = Forced {
        epoch: identity.epoch + 1,
        revision: new_state.revision(),
        unconfirmed: last_index.saturating_sub(findings.commit),
        left_behind: left_behind.collect(),
    };

    // Store the new epoch first, because with the old epoch the other nodes would still accept this node as a member.
    let LeaseKey { secret, .. } = random_key().map_err(RecoverError::Random)?;
    let newest = identity.more_lease_keys.drain(..).map(|key| key.id).max().unwrap_or(0);
    let id = identity.lease_key.id.max(newest).wrapping_add(1);
    identity.lease_key = LeaseKey { id, secret };
    identity.epoch = forced.epoch;
    identity.store(&config.data_dir)?;
    crate::raft::clear_regressed(store.path());
    crate::node::removal_record::clear(&config.data_dir);

    let term = findings.term + RECOVERY_TERM_INCREMENT;
    let mut snapshot =
        Snapshot { data: convert::encode_snapshot(&new_state), ..Snapshot::default() };
    let meta = snapshot.mut_metadata();
    meta.index = index;
    meta.term = term;
    meta.set_conf_state(ConfState { voters: vec![identity.id.0], ..ConfState::default() });
    store.write(&Batch {
        snapshot: Some(snapshot),
        hard_state: Some(HardState { term, vote: 0, commit: index }),
        declaration: Some(None),
        ..Batch::default()
    })?;
    if old_address != config.advertise.grpc {
        tracing::warn!(
            "this node's address is now {}, not {old_address}. This command cannot verify that agents at new addresses \
             are stopped: stop all of them before you start this one, or two machines may hold the VIPs",
            config.advertise.grpc
        );
    }
    warn_of_missing_addresses(config);
    Ok(forced)
}

/// Returns the state at entry `index` with `survivor` as the only member.
fn single_node_state(
    mut state: State,
    survivor: Member,
    index: u64,
) -> Result<State, Inconsistent> {
    state.skip(index);
    let (mut parts, own_id) = (state.parts(), survivor.id);
    let members = std::mem::replace(&mut parts.members, vec![survivor]);
    parts.former_members.extend(members.into_iter().filter(|member| member.id != own_id));
    let excess = parts.former_members.len().saturating_sub(MAX_FORMER_MEMBERS);
    parts.former_members.drain(..excess);
    parts.readiness.retain(|readiness| readiness.node == own_id);
    parts.join_tokens.remove_other_keys(own_id);
    parts.down_directors.clear();
    parts.adaptive_policy = AdaptivePolicy::default();
    // This node gets a new lease key, which no removed node has.
    let made_after = parts.former_members.last().map(|member| member.id);
    parts.lease_keys = LeaseKeys { made_after, ..LeaseKeys::default() };
    State::from_parts(parts)
}

/// Returns the other voters that accept TCP connections. Learners are ignored, because they learn of the new epoch when
/// they send a request.
async fn reachable_voters(findings: &Findings) -> Vec<(String, SocketAddr)> {
    let mut probes = JoinSet::new();
    let is_voter = |member: &&Member| findings.voters.contains(&member.id.0);
    for member in findings.members.iter().filter(is_voter).filter(|member| member.id != findings.id)
    {
        let (name, address) = (member.name.clone(), member.grpc);
        probes.spawn(async move {
            let connected = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await;
            matches!(connected, Ok(Ok(_))).then_some((name, address))
        });
    }
    let mut reachable = Vec::new();
    while let Some(probed) = probes.join_next().await {
        match probed {
            Ok(found) => reachable.extend(found),
            Err(error) => tracing::error!(error = chain(&error), "a probe panicked"),
        }
    }
    reachable.sort();
    reachable
}

#[cfg(test)]
mod tests;
