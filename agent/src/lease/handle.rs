//! What the rest of the agent uses of the lease thread.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;

use super::commands::LeaseInputs;
use super::counters::Counters;
use super::failover_timing::Takeover;
use super::realtime::Favoured;
use super::status::{LeaseStatus, Tenure};

/// What the rest of the agent sees of the lease thread.
#[derive(Clone, Debug)]
pub struct LeaseHandle {
    /// The way into the thread.
    pub inputs: LeaseInputs,
    /// Whether this node holds, or is about to.
    pub tenure: watch::Receiver<Tenure>,
    /// Faults, and foreign masters.
    pub outlook: watch::Receiver<LeaseStatus>,
    /// The last failover to this node.
    pub takeover: watch::Receiver<Option<Takeover>>,
    /// Counters since the agent started.
    pub counters: Arc<Counters>,
    /// The thread, once it has real-time priority.
    pub favoured: Favoured,
}

impl LeaseHandle {
    /// How long the lease still runs; zero without one. Only for display, since the lease may be renewed or given up at any moment.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.counters.lease_until.get().remaining(raw_now())
    }
}
