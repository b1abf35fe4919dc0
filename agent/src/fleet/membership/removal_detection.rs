//! Detects that this machine is no longer a member of its fleet.
//!
//! The inputs are the applied state and the directors' responses to `Greet`. The result is at most one [`NonMember`].
//! From then on this node neither campaigns nor votes, and refuses writes. Its kernel state is unchanged until
//! `lvs-agent leave`.
//!
//! The leader sends nothing to a removed node, so a node that was unreachable during its removal must poll. A node
//! polls while it receives nothing from a leader, and when a peer closes its stream. A negative result is final,
//! because node IDs are never reused and a fleet's epoch only increases. Only a removal is stored: a clone stops
//! being one when the original is gone, and a recovery can be abandoned.

use std::fmt;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::RaftRole;
use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::internal::v1::{GreetRequest, SelfRequest, Verdict};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::node::identity::Identity;
use crate::node::removal_record::RemovalRecord;
use crate::raft::{RaftHandle, RaftStatus};
use crate::transport::authenticator::PeerChannel;
use crate::transport::channels::Channels;

/// Interval between membership checks while no leader messages arrive. Longer than the maximum heartbeat interval of a
/// learner in a large fleet (one second).
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time after its start in which a node expects a leader, even if the whole fleet is booting.
const FIRST_LEADER_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_QUERIED_DIRECTORS: usize = 9;

/// Why a machine is not a member of the fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NonMemberKind {
    /// The node was removed, or rejoined under another ID.
    Removed,
    /// The machine's disk is a clone; the original node runs elsewhere.
    Copy,
    /// The fleet was recovered from a surviving node, without this node.
    Superseded,
}

/// The reason why a machine is not a member of the fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NonMember {
    pub kind: NonMemberKind,
    /// One-line explanation.
    pub reason: String,
}

impl NonMember {
    /// Returns the reason for a node that was removed from the fleet.
    #[must_use]
    pub fn removed(id: NodeId, fleet: &str) -> Self {
        let reason = format!("node {id} was removed from fleet `{fleet}`");
        Self { kind: NonMemberKind::Removed, reason }
    }

    /// Returns the reason for a clone of a node that is running at `original`.
    #[must_use]
    pub fn copy(id: NodeId, original: SocketAddr) -> Self {
        let reason = format!(
            "node {id} is already running at {original}; the second machine with this identity is a disk clone"
        );
        Self { kind: NonMemberKind::Copy, reason }
    }

    /// Returns the reason for a node that a fleet recovery left out, so that its `epoch` is older than `current`.
    #[must_use]
    pub fn superseded(id: NodeId, fleet: &str, epoch: u64, current: u64) -> Self {
        let reason = format!(
            "fleet `{fleet}` was recovered from a surviving node: it is in epoch {current}, and node {id} is from epoch {epoch}"
        );
        Self { kind: NonMemberKind::Superseded, reason }
    }

    /// Returns the label that `lvsctl status` shows instead of the node's Raft role.
    #[must_use]
    pub const fn label(&self) -> &'static str {
        match self.kind {
            NonMemberKind::Removed => RaftRole::Removed.name(),
            NonMemberKind::Copy => RaftRole::Copy.name(),
            NonMemberKind::Superseded => RaftRole::Superseded.name(),
        }
    }

    /// Returns the suggested remedy for the operator.
    #[must_use]
    pub const fn hint(&self) -> &'static str {
        match self.kind {
            NonMemberKind::Removed => {
                "its kernel state is unchanged: stop the agent and run `lvs-agent leave`, then `lvs-agent join ADDRESS` to rejoin"
            }
            NonMemberKind::Copy => {
                "on the cloned machine, stop the agent, run `lvs-agent leave`, set a unique name in agent.toml, and run `lvs-agent join ADDRESS`"
            }
            NonMemberKind::Superseded => {
                "stop the agent there, and run `lvs-agent join ADDRESS --replace` with an address and a token of the recovered fleet, or `lvs-agent leave` to retire the machine"
            }
        }
    }
}

impl fmt::Display for NonMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// Whether this machine is a member, shared by all parts of the agent.
#[derive(Clone, Debug)]
pub struct MembershipState {
    non_member: Arc<watch::Sender<Option<NonMember>>>,
    /// Whether [`FIRST_LEADER_TIMEOUT`] has passed without any leader.
    is_unconfirmed: Arc<AtomicBool>,
    raft: RaftHandle,
}

impl MembershipState {
    /// Creates the state of a machine that is assumed to be a member.
    #[must_use]
    pub fn new(raft: RaftHandle) -> Self {
        Self {
            non_member: Arc::new(watch::Sender::new(None)),
            is_unconfirmed: Arc::default(),
            raft,
        }
    }

    /// Returns a note if nobody has been able to tell this node whether it is still a member.
    pub(crate) fn unconfirmed_note(&self) -> Option<String> {
        (self.is_unconfirmed.load(Ordering::Relaxed) && self.non_member().is_none()).then(|| {
            "it has had no leader since it started, and may have been removed while it was off; if the fleet runs \
             elsewhere, check `lvsctl node list` there"
                .to_owned()
        })
    }

    /// Returns why this machine is not a member, or `None` while it is assumed to be one.
    #[must_use]
    pub(crate) fn non_member(&self) -> Option<NonMember> {
        self.non_member.borrow().clone()
    }

    /// Subscribes to changes of [`Self::non_member`].
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<NonMember>> {
        self.non_member.subscribe()
    }

    /// Records that this machine is not a member, and stops its participation in Raft. Only the first reason is kept.
    pub(crate) fn mark_non_member(&self, non_member: &NonMember) {
        let is_first = self.non_member.send_if_modified(|current| {
            let is_first = current.is_none();
            current.get_or_insert_with(|| non_member.clone());
            is_first
        });
        if is_first {
            self.raft.retire();
            tracing::error!(
                reason = non_member.reason,
                hint = non_member.hint(),
                "this machine is not a fleet member: it starts no Raft elections, refuses writes, and leaves its kernel state unchanged"
            );
        }
    }
}

/// Returns the removal that an earlier run of this node has stored.
pub(crate) fn stored_removal(
    data_dir: &Path,
    identity: &Identity,
    state: &State,
) -> Option<NonMember> {
    let reason = RemovalRecord::new(data_dir, identity, state)?.read()?;
    Some(NonMember { kind: NonMemberKind::Removed, reason })
}

/// Waits until this node is known to be removed, and stores that. Retries while the disk fails.
pub(crate) async fn store_removal(
    membership: MembershipState,
    identity: Arc<Identity>,
    data_dir: PathBuf,
) {
    drop(membership.subscribe().wait_for(Option::is_some).await);
    let Some(NonMember { kind: NonMemberKind::Removed, reason }) = membership.non_member() else {
        return;
    };
    let state = membership.raft.state.borrow().state.clone();
    let Some(record) = RemovalRecord::new(&data_dir, &identity, &state) else { return };
    loop {
        let (record, reason) = (record.clone(), reason.clone());
        let store = move || if record.read().is_some() { Ok(()) } else { record.write(reason) };
        let Ok(Err(error)) = tokio::task::spawn_blocking(store).await else { return };
        tracing::error!(%error, "cannot store this node's removal, so it may claim the VIPs after a restart");
        sleep(STORE_RETRY_INTERVAL).await;
    }
}

/// Dependencies of the task that checks whether this node is still a member.
#[derive(Clone, Debug)]
pub(crate) struct MembershipCheck {
    pub identity: Arc<Identity>,
    /// Identifies this run of the agent.
    pub incarnation: u64,
    pub raft: RaftHandle,
    pub channels: Channels,
    /// Timeout of each request to another agent.
    pub patience: Duration,
    /// Receives the result of the check.
    pub membership: MembershipState,
}

/// Checks this node's membership while no leader messages arrive, until `shutdown` is cancelled or the node is found
/// not to be a member.
pub(crate) async fn run(check: MembershipCheck, shutdown: CancellationToken) {
    let mut previous_count = None;
    let (started_at, mut has_had_leader) = (Instant::now(), false);
    let mut interval = tokio::time::interval(CHECK_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while check.membership.non_member().is_none() {
        let mut rejected_by_peer = false;
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            // Rate-limited by the delay before a closed stream is reopened.
            () = check.raft.wait_for_membership_rejection() => rejected_by_peer = true,
            _ = interval.tick() => {}
        }
        let leader_message_count = check.raft.leader_seen_at();
        has_had_leader |= leader_message_count != 0 || is_leader_with_quorum(&check);
        let is_unconfirmed = !has_had_leader && started_at.elapsed() >= FIRST_LEADER_TIMEOUT;
        check.membership.is_unconfirmed.store(is_unconfirmed, Ordering::Relaxed);
        // A rejection arrives between two ticks, too early to decide whether the leader is silent.
        let is_leader_silent = !rejected_by_peer
            && previous_count
                .replace(leader_message_count)
                .is_none_or(|before| before == leader_message_count);
        if let Some(non_member) = detect_own_removal_in_log(&check) {
            check.membership.mark_non_member(&non_member);
        } else if rejected_by_peer || (is_leader_silent && !is_leader_with_quorum(&check)) {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                result = query_membership(&check) => if let Some(non_member) = result { check.membership.mark_non_member(&non_member) },
            }
        }
    }
    shutdown.cancelled().await;
}

fn is_leader_with_quorum(check: &MembershipCheck) -> bool {
    let status = check.raft.status.borrow();
    status.leading && status.backed
}

/// Whether node `id` was removed from both the member list and the Raft configuration. Until then its vote may be
/// needed, if only to commit its own removal.
#[must_use]
pub(crate) fn is_gone(state: &State, status: &RaftStatus, id: NodeId) -> bool {
    let in_raft_config = status.voters.contains(&id) || status.learners.contains(&id);
    id < state.next_id() && state.member(id).is_none() && !in_raft_config
}

fn detect_own_removal_in_log(check: &MembershipCheck) -> Option<NonMember> {
    let id = check.identity.id;
    let state = check.raft.state.borrow().state.clone();
    is_gone(&state, &check.raft.status.borrow(), id)
        .then(|| NonMember::removed(id, &check.identity.fleet))
}

/// Sends `Greet` to the directors concurrently, and checks whether another machine responds at this node's registered
/// address.
async fn query_membership(check: &MembershipCheck) -> Option<NonMember> {
    let own_id = check.identity.id;
    let state = check.raft.state.borrow().state.clone();
    let voters = check.raft.status.borrow().voters_of(&state);
    let others = state.members().filter(|member| member.id != own_id);
    // Query only directors, because a response can retire this node and a real server must not be able to do that.
    let mut directors: Vec<Member> =
        others.filter(|member| member.is_director()).cloned().collect();
    directors.sort_by_key(|member| !voters.contains(&member.id));
    directors.truncate(MAX_QUERIED_DIRECTORS);
    let mut tasks = JoinSet::new();
    for member in directors {
        let check = check.clone();
        tasks.spawn(async move { query_membership_from_peer(&check, &member).await });
    }
    if let Some(member) = state.member(own_id).cloned() {
        let check = check.clone();
        tasks.spawn(async move {
            let MembershipCheck { identity, channels, patience, .. } = &check;
            detect_being_a_clone(channels, identity, check.incarnation, &member, *patience).await
        });
    }
    let mut rejection: Option<NonMember> = None;
    while let Some(result) = tasks.join_next().await {
        match result {
            // For a clone of a removed node, being a clone is the more important reason.
            Ok(Some(non_member)) if non_member.kind == NonMemberKind::Copy => {
                rejection = Some(non_member);
            }
            Ok(non_member) => rejection = rejection.or(non_member),
            Err(error) => tracing::error!(%error, "the membership check panicked"),
        }
    }
    rejection
}

async fn query_membership_from_peer(check: &MembershipCheck, member: &Member) -> Option<NonMember> {
    let identity = &check.identity;
    let request = GreetRequest {
        fleet: identity.fleet.clone(),
        id: identity.id.0,
        incarnation: check.incarnation,
        epoch: identity.epoch,
    };
    let mut peer = check.channels.peer_client(member);
    // An unreachable node does not count as a rejection.
    let response = timeout(check.patience, peer.greet(request)).await.ok()?.ok()?.into_inner();
    let kind = match response.verdict() {
        Verdict::Removed => NonMemberKind::Removed,
        Verdict::Copy => NonMemberKind::Copy,
        Verdict::Superseded => NonMemberKind::Superseded,
        Verdict::Unspecified | Verdict::Member => return None,
    };
    Some(NonMember {
        kind,
        reason: format!("{}, according to node `{}`", response.reason, member.name),
    })
}

/// Checks, before this node participates in the fleet, whether another machine runs as this node at its registered
/// address. In a single-node fleet no other node could detect the clone. Skipped if this machine has the registered
/// address.
pub(crate) async fn precheck(
    channels: &Channels,
    identity: &Identity,
    incarnation: u64,
    state: &State,
    advertised: SocketAddr,
    request_timeout: Duration,
) -> Option<NonMember> {
    let member = state.member(identity.id)?;
    if advertised == member.grpc && is_local_address(member.grpc) {
        return None;
    }
    detect_being_a_clone(channels, identity, incarnation, member, request_timeout).await
}

/// Whether this machine has the IP address, tested by binding a socket to it.
fn is_local_address(address: SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok()
}

/// Returns a [`NonMember`] if another incarnation of this node responds at its registered address.
async fn detect_being_a_clone(
    channels: &Channels,
    identity: &Identity,
    incarnation: u64,
    member: &Member,
    request_timeout: Duration,
) -> Option<NonMember> {
    let found =
        query_incarnation(channels.registered_client(member), member, request_timeout).await?;
    (found != incarnation).then(|| NonMember::copy(identity.id, member.grpc))
}

/// Returns the incarnation of `member`'s agent at `peer`. Returns `None` if there is no response, or another node
/// responds.
pub(crate) async fn query_incarnation(
    mut peer: PeerClient<PeerChannel>,
    member: &Member,
    request_timeout: Duration,
) -> Option<u64> {
    let response =
        timeout(request_timeout, peer.self_(SelfRequest {})).await.ok()?.ok()?.into_inner();
    let is_same_node = response.status.is_some_and(|status| status.id == member.id.0);
    is_same_node.then_some(response.incarnation)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use lvsmesh_core::command::Command;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1};

    #[test]
    fn node_is_gone_only_after_leaving_members_voters_and_learners() {
        let mut fleet = TestFleet::new();
        let mut status =
            RaftStatus { voters: BTreeSet::from([LVS_1, LVS_2, WEB_1]), ..RaftStatus::default() };
        assert!(!is_gone(&fleet.state, &status, WEB_1), "it is a member");
        fleet.apply_command(Command::Remove { name: "web-1".into(), vacates: true });
        assert!(!is_gone(&fleet.state, &status, WEB_1), "its vote still counts");
        status.voters.remove(&WEB_1);
        status.learners.insert(WEB_1);
        assert!(!is_gone(&fleet.state, &status, WEB_1), "it is still sent the log");
        status.learners.clear();
        assert!(is_gone(&fleet.state, &status, WEB_1));
        assert!(
            !is_gone(&fleet.state, &status, NodeId(4)),
            "an id that this node has not heard of yet"
        );
    }
}
