//! Whether this machine still is a member of its fleet.
//!
//! *In*: the applied state, and the directors' answers to `Greet`. *Out*: at most one [`NonMember`]. From then on this
//! node neither campaigns nor votes, and refuses writes. Its kernel stays as it is until `lvs-agent leave`.
//!
//! The leader does not speak to a removed node, so one that was unreachable at the time has to ask. A node asks while it hears no leader, and when a peer
//! closes its stream. An answer never becomes wrong later: ids are not used again, and a fleet's epoch only grows.

use std::fmt;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::{GreetRequest, SelfRequest, Verdict};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, timeout};
use tokio_util::sync::CancellationToken;

use crate::node::identity::Identity;
use crate::raft::{RaftHandle, RaftStatus};
use crate::transport::channels::Channels;

/// How often a node that hears no leader asks. Longer than a learner of a large fleet may be without a heartbeat (one second).
const ASK_EVERY: Duration = Duration::from_secs(2);
/// At most so many directors are asked at once.
const MOST_ASKED: usize = 9;

/// Why a machine is not a member of the fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NonMemberKind {
    /// It was removed, or admitted again under another id.
    Removed,
    /// Its disk is a copy; the node itself runs elsewhere.
    Copy,
    /// The fleet was started anew from a survivor, without this node.
    Superseded,
}

/// A machine that is not a member of the fleet, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NonMember {
    /// Why, in a word.
    pub kind: NonMemberKind,
    /// Why, in one line.
    pub reason: String,
}

impl NonMember {
    /// The node has been taken out of the fleet.
    #[must_use]
    pub fn removed(id: NodeId, fleet: &str) -> Self {
        let reason = format!("node {id} was removed from fleet `{fleet}`");
        Self { kind: NonMemberKind::Removed, reason }
    }

    /// The node itself answers at that address.
    #[must_use]
    pub fn copy(id: NodeId, original: SocketAddr) -> Self {
        let reason = format!(
            "node {id} is already running at {original}; the second machine with this identity is a disk clone"
        );
        Self { kind: NonMemberKind::Copy, reason }
    }

    /// The fleet goes on in a later epoch.
    #[must_use]
    pub fn superseded(id: NodeId, fleet: &str, epoch: u64, current: u64) -> Self {
        let reason = format!(
            "fleet `{fleet}` was recovered from a surviving node: it is in epoch {current}, and node {id} is from epoch {epoch}"
        );
        Self { kind: NonMemberKind::Superseded, reason }
    }

    /// As `lvsctl status` shows it, in the place of the node's part in Raft.
    #[must_use]
    pub const fn word(&self) -> &'static str {
        match self.kind {
            NonMemberKind::Removed => "removed",
            NonMemberKind::Copy => "copy",
            NonMemberKind::Superseded => "superseded",
        }
    }

    /// What to do about it.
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
                "wipe and rejoin: stop the agent there, run `lvs-agent leave`, then `lvs-agent join ADDRESS` with the address of a node in the new epoch"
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
    known: Arc<watch::Sender<Option<NonMember>>>,
    raft: RaftHandle,
}

impl MembershipState {
    /// A member, until something says otherwise.
    #[must_use]
    pub fn new(raft: RaftHandle) -> Self {
        Self { known: Arc::new(watch::Sender::new(None)), raft }
    }

    /// Why this machine is not a member; `None` while it is one, as far as it knows.
    #[must_use]
    pub fn non_member(&self) -> Option<NonMember> {
        self.known.borrow().clone()
    }

    /// The same, as it changes.
    pub(crate) fn watch(&self) -> watch::Receiver<Option<NonMember>> {
        self.known.subscribe()
    }

    /// Notes that this machine is not a member. The first reason stands.
    pub fn cast_out(&self, non_member: &NonMember) {
        let first = self.known.send_if_modified(|known| {
            let first = known.is_none();
            known.get_or_insert_with(|| non_member.clone());
            first
        });
        if first {
            self.raft.retire();
            tracing::error!(
                reason = non_member.reason,
                hint = non_member.hint(),
                "this machine is not a fleet member: it starts no Raft elections, refuses writes, and leaves its kernel state unchanged"
            );
        }
    }
}

/// What is needed to ask the others whether this node still is a member.
#[derive(Clone, Debug)]
pub struct MembershipCheck {
    /// As its data directory has it.
    pub identity: Arc<Identity>,
    /// Which run of this agent this is.
    pub incarnation: u64,
    /// Says whether a leader is heard.
    pub raft: RaftHandle,
    /// Channels to other agents.
    pub channels: Channels,
    /// How long each of them may take to answer.
    pub patience: Duration,
    /// Where the answer goes.
    pub membership: MembershipState,
}

/// Asks while no leader is heard, until `shutdown` is cancelled or this node turns out not to be a member.
pub async fn run(inquiry: MembershipCheck, shutdown: CancellationToken) {
    let mut heard = None;
    let mut interval = tokio::time::interval(ASK_EVERY);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while inquiry.membership.non_member().is_none() {
        let mut doubted = false;
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            // Not more often than streams are opened again, which has pauses.
            () = inquiry.raft.wait_for_membership_rejection() => doubted = true,
            _ = interval.tick() => {}
        }
        let now = inquiry.raft.leader_seen_at();
        // A doubt comes between two ticks, too early to tell whether the leader is silent.
        let silent = !doubted && heard.replace(now).is_none_or(|before| before == now);
        if let Some(non_member) = by_own_log(&inquiry) {
            inquiry.membership.cast_out(&non_member);
        } else if doubted || (silent && !leads(&inquiry)) {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                told = ask(&inquiry) => if let Some(non_member) = told { inquiry.membership.cast_out(&non_member) },
            }
        }
    }
    shutdown.cancelled().await;
}

fn leads(inquiry: &MembershipCheck) -> bool {
    let status = inquiry.raft.status.borrow();
    status.leading && status.backed
}

/// Whether the node with that id was removed, and Raft's configuration no longer has it. Until then its vote may be needed, if only for its own
/// removal.
#[must_use]
pub fn is_gone(state: &State, status: &RaftStatus, id: NodeId) -> bool {
    let counted = status.voters.contains(&id) || status.learners.contains(&id);
    id < state.next_id() && state.member(id).is_none() && !counted
}

fn by_own_log(inquiry: &MembershipCheck) -> Option<NonMember> {
    let id = inquiry.identity.id;
    let state = inquiry.raft.state.borrow().state.clone();
    is_gone(&state, &inquiry.raft.status.borrow(), id)
        .then(|| NonMember::removed(id, &inquiry.identity.fleet))
}

/// Greets the directors, all at once, and checks whether another machine answers at this node's address.
async fn ask(inquiry: &MembershipCheck) -> Option<NonMember> {
    let own = inquiry.identity.id;
    let state = inquiry.raft.state.borrow().state.clone();
    let voters = inquiry.raft.status.borrow().voters_of(&state);
    let others = state.members().filter(|member| member.id != own);
    // Their answers can retire this node, which no real server may do.
    let mut asked: Vec<Member> = others.filter(|member| member.is_director()).cloned().collect();
    asked.sort_by_key(|member| !voters.contains(&member.id));
    asked.truncate(MOST_ASKED);
    let mut tasks = JoinSet::new();
    for member in asked {
        let inquiry = inquiry.clone();
        tasks.spawn(async move { greet(&inquiry, &member).await });
    }
    if let Some(member) = state.member(own).cloned() {
        let inquiry = inquiry.clone();
        tasks.spawn(async move {
            let MembershipCheck { identity, channels, patience, .. } = &inquiry;
            original(channels, identity, inquiry.incarnation, &member, *patience).await
        });
    }
    let mut worst: Option<NonMember> = None;
    while let Some(told) = tasks.join_next().await {
        match told {
            // Of a removed node's copy, this is the reason that matters.
            Ok(Some(non_member)) if non_member.kind == NonMemberKind::Copy => {
                worst = Some(non_member);
            }
            Ok(non_member) => worst = worst.or(non_member),
            Err(error) => tracing::error!(%error, "the membership check panicked"),
        }
    }
    worst
}

async fn greet(inquiry: &MembershipCheck, member: &Member) -> Option<NonMember> {
    let identity = &inquiry.identity;
    let request = GreetRequest {
        fleet: identity.fleet.clone(),
        id: identity.id.0,
        incarnation: inquiry.incarnation,
        epoch: identity.epoch,
    };
    let mut peer = inquiry.channels.peer_client(member);
    // A node that does not answer has no objection.
    let answer = timeout(inquiry.patience, peer.greet(request)).await.ok()?.ok()?.into_inner();
    let kind = match answer.verdict() {
        Verdict::Removed => NonMemberKind::Removed,
        Verdict::Copy => NonMemberKind::Copy,
        Verdict::Superseded => NonMemberKind::Superseded,
        Verdict::Unspecified | Verdict::Member => return None,
    };
    Some(NonMember {
        kind,
        reason: format!("{}, according to node `{}`", answer.reason, member.name),
    })
}

/// Checks before this node takes part in anything whether another machine runs as this node at the address that the fleet knows. In a fleet of one
/// node nobody else could notice the copy. Skipped if this machine has that address itself.
pub async fn precheck(
    channels: &Channels,
    identity: &Identity,
    incarnation: u64,
    state: &State,
    advertised: SocketAddr,
    patience: Duration,
) -> Option<NonMember> {
    let member = state.member(identity.id)?;
    if advertised == member.grpc && is_local(member.grpc) {
        return None;
    }
    original(channels, identity, incarnation, member, patience).await
}

/// Whether this machine has that address: only then can a socket be bound to it.
fn is_local(address: SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok()
}

/// Asks at the address that the fleet knows for this node who answers there.
async fn original(
    channels: &Channels,
    identity: &Identity,
    incarnation: u64,
    member: &Member,
    patience: Duration,
) -> Option<NonMember> {
    let found = whoever_answers(channels, member, patience).await?;
    (found != incarnation).then(|| NonMember::copy(identity.id, member.grpc))
}

/// The incarnation of the agent at that member's address; `None` if none answers, if it is another node, or if its version does not say.
pub(crate) async fn whoever_answers(
    channels: &Channels,
    member: &Member,
    patience: Duration,
) -> Option<u64> {
    let mut peer = channels.peer_client(member);
    let answer = timeout(patience, peer.self_(SelfRequest {})).await.ok()?.ok()?.into_inner();
    let same = answer.status.is_some_and(|status| status.id == member.id.0);
    (same && answer.incarnation != 0).then_some(answer.incarnation)
}

// Names of earlier releases.
#[doc(hidden)]
pub use {
    MembershipCheck as Inquiry, MembershipState as Belonging, NonMember as Outcast,
    NonMemberKind as OutcastKind,
};

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use lvsmesh_core::command::Command;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1};

    #[test]
    fn a_node_is_gone_once_it_is_no_member_and_no_majority_counts_it() {
        let mut fleet = TestFleet::new();
        let mut status =
            RaftStatus { voters: BTreeSet::from([LVS_1, LVS_2, WEB_1]), ..RaftStatus::default() };
        assert!(!is_gone(&fleet.state, &status, WEB_1), "it is a member");
        fleet.run(Command::Remove { name: "web-1".into(), vacates: true });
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
