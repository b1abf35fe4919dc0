//! What the handlers of a call and the duties need of the agent's other parts.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::membership::Change;
use lvsmesh_core::model::Member;
use lvsmesh_core::probing::Opinion;
use lvsmesh_core::state::State;
use lvsmesh_proto::v1::FailbackStatus;
use tokio::sync::{RwLock, watch};

use super::belonging::Belonging;
use super::call_error::CallError;
use super::door::Door;
use super::leader::Leader;
use super::observer::Observer;
use super::pace::Pace;
use super::portrait::Portrait;
use super::pushed::Pushed;
use super::remarks::Remarks;
use super::resignations::Resignations;
use super::roster::Roster;
use super::serving::Serving;
use super::survival::Survival;
use super::tries::Tries;
use super::undelivered::Undelivered;
use crate::config::Config;
use crate::lease::LeaseHandle;
use crate::node::identity::Identity;
use crate::node::keys::Keys;
use crate::node::lease_ring::LeaseRing;
use crate::node::listeners::Listeners;
use crate::node::owned::OwnerRecord;
use crate::node::tracked::Tracked;
use crate::raft::RaftHandle;
use crate::reconcile::NodeReport;
use crate::telemetry::memory::Memory;
use crate::wire::channels::Channels;
use crate::wire::issuer::Issuer;
use crate::wire::tls::Credentials;

/// What the handlers need. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Context {
    /// Who this node is.
    pub identity: Arc<Identity>,
    /// The way into Raft, and what it publishes.
    pub raft: RaftHandle,
    /// The state that this node serves.
    pub serving: Serving,
    /// The lease thread.
    pub lease: LeaseHandle,
    /// The reconciler's last report.
    pub report: watch::Receiver<NodeReport>,
    /// Channels to other agents.
    pub channels: Channels,
    /// The way to the leader.
    pub leader: Leader,
    /// Held for reading while a node is admitted, and for writing while the cluster version is raised: an old node must not join between the check of
    /// the members and the entry.
    pub admission: Arc<RwLock<()>>,
    /// How long others are waited for.
    pub pace: Pace,
    /// Which run of this agent this is; drawn at random, never 0.
    pub incarnation: u64,
    /// Which of several machines with one identity is the node.
    pub roster: Roster,
    /// Whether this machine is a node of the fleet.
    pub belonging: Belonging,
    /// Voters that are stopping.
    pub resignations: Resignations,
    /// What a failback waits for, and the way to delay it.
    pub failback: FailbackHandle,
    /// What sources of pools say that cannot be used.
    pub remarks: Remarks,
    /// What this node makes of the real servers while it does not lead.
    pub opinion: Arc<watch::Sender<Opinion>>,
    /// What this director's tracked programs say.
    pub tracked: watch::Sender<Tracked>,
    /// What verdicts need beside the state.
    pub observer: Observer,
    /// Whether the fleet would survive a failure, as far as this node can tell.
    pub survival: watch::Sender<Survival>,
    /// Whether programs listen where clients' packets arrive.
    pub listeners: Listeners,
    /// What clients say of pools that they fill.
    pub pushed: Pushed,
    /// `agent.toml`, as it was when the agent started.
    pub config: Arc<Config>,
    /// Where `agent.toml` differs from what the fleet was told, as of the start; one line each.
    pub differences: Arc<[String]>,
    /// This node's certificate; none with `--insecure`.
    pub credentials: Option<Credentials>,
    /// What this machine has of a fleet that makes its own certificates; none in any other.
    pub keys: Option<Keys>,
    /// The keys of lease datagrams.
    pub lease_ring: LeaseRing,
    /// How long the certificates last that it gives out.
    pub certificate_lifetime: Duration,
    /// Who has lately tried to get one without having one.
    pub tries: Tries,
    /// The way to the page; none if this node does not serve it.
    pub door: Option<Door>,
    /// Who cannot be told what happens.
    pub undelivered: Undelivered,
    /// How the last changes came about here.
    pub memory: Memory,
    /// Which registries do not take what is published.
    pub unpublished: Undelivered,
    /// What this agent put into its kernel.
    pub owned: OwnerRecord,
    /// What it can say of itself.
    pub portrait: Portrait,
    /// Turns true when the agent stops.
    pub shutdown: watch::Receiver<bool>,
}

/// What the rest of the agent sees of the failback.
#[derive(Clone, Debug, Default)]
pub struct FailbackHandle {
    /// How often operators asked for this node.
    wishes: watch::Sender<u64>,
    shown: watch::Sender<Option<FailbackStatus>>,
}

impl FailbackHandle {
    /// An operator wants this node to hold.
    pub fn announce(&self) {
        self.wishes.send_modify(|wishes| *wishes += 1);
    }

    /// What is waited for; nothing on a node that does not hold.
    #[must_use]
    pub fn shown(&self) -> Option<FailbackStatus> {
        self.shown.borrow().clone()
    }

    /// How often operators have asked for this node, as it grows.
    pub(crate) fn wishes(&self) -> watch::Receiver<u64> {
        self.wishes.subscribe()
    }

    pub(crate) fn show(&self, shown: Option<FailbackStatus>) {
        self.shown.send_replace(shown);
    }
}

impl Context {
    /// The newest state that this node has applied.
    pub(crate) fn applied(&self) -> Arc<State> {
        Arc::clone(&self.raft.state.borrow().state)
    }

    /// Guards a read: call this, read the applied state, then call the result. `true` means that the state read was the newest. This node led with an
    /// applied entry of its own term, and its lease still runs, so no other leader can have committed anything meanwhile.
    pub fn vouch(&self) -> impl Fn() -> bool + '_ {
        let settled = {
            let status = self.raft.status.borrow();
            status.leading && status.settled
        };
        move || settled && !self.lease.remaining().is_zero()
    }

    /// The key with which the leader makes certificates. Real servers never have it: one that leads, because no director can hold the VIPs, lets a director
    /// lead.
    ///
    /// # Errors
    ///
    /// [`CallError::NotLeader`] if there is none here: whoever asks tries again, and finds it at another leader, or here once this director got it.
    pub(crate) async fn issuer(&self, keys: &Keys) -> Result<Arc<Issuer>, CallError> {
        if let Some(issuer) = keys.issuer() {
            return Ok(issuer);
        }
        let successor = {
            let (state, status) = (self.applied(), self.raft.status.borrow());
            let is_director = state.member(self.identity.id).is_some_and(Member::is_director);
            let votes = |id| status.voters.contains(&id) && status.heard.contains(&id);
            let next = state.members().find(|member| member.is_director() && votes(member.id));
            next.map(|member| member.id).filter(|_| status.settled && !is_director)
        };
        if let Some(director) = successor {
            tracing::info!(%director, "a certificate is wanted, for which a director has to lead");
            let _tried = self.raft.change(Change::HandOver(director)).await;
        }
        Err(CallError::NotLeader)
    }

    /// Ends when the agent stops; for streams that would otherwise keep the server from stopping.
    pub(crate) fn stopping(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let mut shutdown = self.shutdown.clone();
        Box::pin(async move {
            // An error means that the sender is gone, which also asks us to stop.
            drop(shutdown.wait_for(|stop| *stop).await);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operators_wish_reaches_the_task() {
        let handle = FailbackHandle::default();
        let mut wishes = handle.wishes();
        handle.clone().announce();
        assert!(wishes.has_changed().unwrap());
        assert_eq!(*wishes.borrow_and_update(), 1);
    }
}
