//! The lease thread's interface to the rest of the agent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::model::SetName;
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;

use super::commands::LeaseInputs;
use super::counters::Counters;
use super::failover_timing::Takeover;
use super::realtime::RealTimeHandle;
use super::status::{LeaseStatus, Tenure};

/// A handle for sending commands to the lease thread and watching its state.
#[derive(Clone, Debug)]
pub struct LeaseHandle {
    pub inputs: LeaseInputs,
    /// Whether this node holds the default failover set, or is preparing to.
    pub tenure: watch::Receiver<Tenure>,
    /// The tenure of each named failover set that this node holds or is preparing to hold. Epochs are local counters.
    pub set_tenures: watch::Receiver<BTreeMap<SetName, Tenure>>,
    /// The status of the VIP groups: claims, faults and foreign masters.
    pub status: watch::Receiver<LeaseStatus>,
    /// Timestamps of the last failover to this node.
    pub takeover: watch::Receiver<Option<Takeover>>,
    pub counters: Arc<Counters>,
    /// Set once the thread has real-time priority.
    pub favoured: RealTimeHandle,
}

impl LeaseHandle {
    /// Returns the tenure of each failover set that this node holds or is preparing to hold.
    pub(crate) fn tenures(&self) -> BTreeMap<SetName, Tenure> {
        let mut tenures = self.set_tenures.borrow().clone();
        tenures.insert(SetName::DEFAULT, *self.tenure.borrow());
        tenures.retain(|_, tenure| *tenure != Tenure::None);
        tenures
    }

    /// Returns the epoch of each failover set that this node holds.
    pub(crate) fn held_epochs(&self) -> BTreeMap<SetName, u64> {
        let epoch = |(set, tenure)| match tenure {
            Tenure::Holding { epoch } => Some((set, epoch)),
            Tenure::None | Tenure::Preparing { .. } => None,
        };
        self.tenures().into_iter().filter_map(epoch).collect()
    }

    /// Waits until the tenure of any set changes. Returns `false` if the lease thread has exited. Cancel safe.
    pub(crate) async fn tenure_changed(&mut self) -> bool {
        tokio::select! {
            Ok(()) = self.tenure.changed() => true,
            Ok(()) = self.set_tenures.changed() => true,
            else => false,
        }
    }

    /// Returns the time left on the lease, or zero without one. For display only: it can change at any time.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.counters.lease_expires_at.get().remaining(raw_now())
    }
}
