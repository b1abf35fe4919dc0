//! This node's tenures of all failover sets, as the reconciler needs them.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::kernel_target::{HANDOVER_TIME, Holdings};
use lvsmesh_core::lease::Input;
use lvsmesh_core::model::{Document, SetName};
use tokio::time::Instant;

use crate::lease::{LeaseCommand, LeaseHandle, LeaseInputs, Tenure};

/// A snapshot of the sets that this node holds or prepares to hold.
#[derive(Debug)]
pub(crate) struct Tenures {
    /// Never contains [`Tenure::None`].
    by_set: BTreeMap<SetName, Tenure>,
    claimed_groups: BTreeSet<String>,
}

impl Tenures {
    pub(crate) fn read(lease: &LeaseHandle) -> Self {
        let by_set = lease.tenures();
        // The claims are published separately, and must not delay the end of the last tenure.
        let claimed_groups = if by_set.is_empty() {
            BTreeSet::new()
        } else {
            lease.status.borrow().claimed_groups().cloned().collect()
        };
        Self { by_set, claimed_groups }
    }

    /// Returns this node's tenure of `set`.
    pub(crate) fn of(&self, set: &SetName) -> Tenure {
        self.by_set.get(set).copied().unwrap_or_default()
    }

    pub(crate) fn holdings(&self) -> Holdings {
        Holdings {
            sets: self.by_set.keys().cloned().collect(),
            claimed_groups: self.claimed_groups.clone(),
            ..Holdings::default()
        }
    }

    /// Whether the lease thread waits for the IPVS table of any set.
    pub(super) fn is_preparing(&self) -> bool {
        self.by_set.values().any(|tenure| matches!(tenure, Tenure::Preparing { .. }))
    }

    /// Tells the lease thread that the IPVS table is programmed for each set that waits for it. The lease thread may
    /// have a newer document than the programmed one, so a set that `programmed` lacks goes on waiting.
    pub(super) fn report_table_ready(&self, programmed: &Document, inputs: &LeaseInputs) {
        for (set, tenure) in &self.by_set {
            let Tenure::Preparing { epoch } = *tenure else { continue };
            if set.is_default() {
                inputs.send(Input::TableReady { epoch });
            } else if programmed.groups_in(set).next().is_some() {
                inputs.send_command(LeaseCommand::SetTableReady { set: set.clone(), epoch });
            }
        }
    }
}

/// Remembers the tenures that ended less than [`HANDOVER_TIME`] ago.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    held: BTreeSet<SetName>,
    ends: BTreeMap<SetName, Instant>,
}

impl Handovers {
    /// Returns the holdings of `tenures`, with the sets that are still being handed over.
    pub(super) fn holdings(&mut self, tenures: &Tenures) -> Holdings {
        let (holdings, now) = (tenures.holdings(), Instant::now());
        let previous = std::mem::replace(&mut self.held, holdings.sets.clone());
        self.ends.extend(previous.into_iter().map(|set| (set, now + HANDOVER_TIME)));
        self.ends.retain(|set, end| *end > now && !holdings.sets.contains(set));
        Holdings { released_sets: self.ends.keys().cloned().collect(), ..holdings }
    }

    /// Returns when the next handover ends.
    pub(super) fn next_end(&self) -> Option<Instant> {
        self.ends.values().min().copied()
    }
}
