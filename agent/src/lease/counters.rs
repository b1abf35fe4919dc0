//! Counters and gauges of the lease thread, for the metrics endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use lvsmesh_core::lease::LinkLoss;
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use lvsmesh_core::time::{Mono, nanos};
use tokio::sync::watch;

use super::advert_mismatch::Reason;
use super::failover_timing::{Release, Takeover};
use super::own_removals::OwnRemovals;
use crate::telemetry::peak_gauge::Peak;

/// Statistics of the lease thread since the agent started. Any thread may read them.
#[derive(Debug, Default)]
pub struct Counters {
    pub datagrams_sent: Counter,
    /// Datagrams to lease ports that the kernel refused to send.
    pub(crate) send_errors: Counter,
    /// Lease datagrams received from members.
    pub datagrams_received: Counter,
    /// Datagrams dropped because of a wrong MAC or an unknown key.
    pub auth_failures: Counter,
    /// Datagrams dropped because they could not be decoded.
    pub malformed: Counter,
    pub adverts_sent: Counter,
    /// Gratuitous ARP frames and unsolicited neighbour advertisements sent.
    pub garps_sent: Counter,
    /// Replies sent to ARP requests and neighbour solicitations.
    pub answers_sent: Counter,
    /// Adverts received from routers that are not members.
    pub foreign_adverts: Counter,
    mismatched_adverts: [Counter; Reason::ALL.len()],
    /// ARP packets and neighbour advertisements in which another host claimed a VIP.
    pub sightings: Counter,
    /// VIP addresses added or refreshed.
    pub address_refreshes: Counter,
    /// Times that this node became the default set's holder, with or without a lease.
    pub claims: Counter,
    /// VIP groups taken over without a lease.
    pub takeovers: Counter,
    /// Times that this node stopped being the default set's holder.
    pub releases: Counter,
    /// Times that this node's lease expired and was then renewed, with no other holder in between.
    pub lapses: Counter,
    /// Iterations of the thread's loop; at least one a second.
    pub turns: Counter,
    /// Promises that a RELINQUISH from the holder or its guard cancelled early.
    pub promises_voided: Counter,
    /// Promises cancelled by the guard of a dead agent; a subset of `promises_voided`.
    pub promises_voided_by_guards: Counter,
    /// Adverts, announcements and other sends that were skipped because the lease was no longer valid.
    pub withheld: Counter,
    /// Packets that the egress filter dropped after the lease expired.
    pub stopped: Total,
    /// Sends of adverts or announcements, and address refreshes, that failed with a kernel error.
    pub emission_errors: Counter,
    /// Times that the thread lost its real-time priority because it exceeded its CPU time limit.
    pub demotions: Counter,
    pub(super) lease_expires_at: TimeGauge,
    /// The currently requested promise duration.
    pub promise: Length,
    /// Wake-up latency of the thread: how long after its deadline it ran.
    pub lag: Peak,
    /// For each failover set: how often this node has taken it over from another director, and the latest timestamps.
    pub(crate) failovers: watch::Sender<BTreeMap<SetName, (u64, Takeover)>>,
    /// For each failover set: the end of this node's last tenure.
    pub(crate) last_releases: watch::Sender<BTreeMap<SetName, Release>>,
    /// The loss of heartbeats on the link to each voter that has answered this node in the last half minute.
    pub(crate) link_loss: watch::Sender<BTreeMap<NodeId, LinkLoss>>,
    pub(crate) probe_senders: ProbeSenders,
    pub(crate) own_removals: OwnRemovals,
    pub(crate) path_probes: super::probe_inbox::ProbeInbox,
    pub(crate) report_inbox: super::report_inbox::ReportInbox,
}

impl Counters {
    /// Returns the measured loss on the link to each voter, with the voter's name.
    pub(crate) fn link_loss_by_name(&self, state: &State) -> Vec<(String, LinkLoss)> {
        let links = self.link_loss.borrow().clone().into_iter();
        links.filter_map(|(id, loss)| Some((state.member(id)?.name.clone(), loss))).collect()
    }

    /// Returns a warning for each lossy link to a voter.
    pub(crate) fn lossy_link_warnings(&self, state: &State) -> Vec<NodeFault> {
        let lossy = self.link_loss_by_name(state).into_iter().filter(|(_, loss)| loss.is_lossy);
        let warning = |(voter, loss): (String, LinkLoss)| {
            node_fault!(
                LossyLink(voter, loss.percent),
                "the link to {voter} loses packets: {} % of the heartbeats stay unanswered",
                loss.percent
            )
        };
        lossy.map(warning).collect()
    }

    /// Returns the counter of received adverts that were invalid or mismatched for `reason`.
    #[must_use]
    pub(crate) fn odd_adverts(&self, reason: Reason) -> &Counter {
        &self.mismatched_adverts[reason as usize]
    }
}

/// A timestamp that the lease thread updates; 0 if unset.
#[derive(Debug, Default)]
pub(super) struct TimeGauge(AtomicU64);

impl TimeGauge {
    pub(super) fn set(&self, value: Option<Mono>) {
        // Relaxed ordering suffices, because the value is only displayed.
        self.0.store(value.map_or(0, |mono| mono.0), Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> Mono {
        Mono(self.0.load(Ordering::Relaxed))
    }
}

/// A copy of a counter that is maintained elsewhere.
#[derive(Debug, Default)]
pub struct Total(AtomicU64);

impl Total {
    pub(super) fn set(&self, value: u64) {
        // Relaxed ordering suffices, because the value is only displayed.
        self.0.store(value, Ordering::Relaxed);
    }

    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A gauge for a duration that the lease thread updates.
#[derive(Debug, Default)]
pub struct Length(AtomicU64);

impl Length {
    pub(super) fn set(&self, value: Duration) {
        // Relaxed ordering suffices, because the value is only displayed.
        self.0.store(nanos(value), Ordering::Relaxed);
    }

    /// Returns the duration, which is zero before the thread's first step.
    #[must_use]
    pub fn get(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self) {
        // Relaxed ordering suffices, because the counters are independent.
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The nodes from which a connectivity probe has arrived.
#[derive(Debug, Default)]
pub(crate) struct ProbeSenders(Mutex<BTreeSet<NodeId>>);

impl ProbeSenders {
    /// Records a sender without blocking the lease thread. If the lock is taken, the probe counts as lost.
    pub(super) fn record(&self, sender: NodeId) {
        if let Ok(mut senders) = self.0.try_lock() {
            senders.insert(sender);
        }
    }

    /// Returns and clears the senders recorded since the last call.
    pub(crate) fn take(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
