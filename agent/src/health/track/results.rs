//! Results of the items in the `track` section of `agent.toml`, and their effect on this director's ranking.
//!
//! The methods that rate the director describe the default failover set. `by_set.rs` selects the items of another.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::failover::director_ranking::item_fault;
use lvsmesh_core::failover::director_ranking::{Programs, Score};
use lvsmesh_core::model::SetName;
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;

use crate::config::Track;

/// The current result of one tracked item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// The item has neither passed nor failed often enough since the agent started.
    Pending,
    /// The value added to the priority, and a reason if the item fails or is a file with a negative value.
    Adds(i32, Option<String>),
    /// An unweighted item fails, so this director should relinquish the VIPs. Holds the reason.
    Fails(String),
    /// A mandatory item makes this director ineligible. Holds the failure reason, or `None` if there is no result yet.
    Excludes(Option<String>),
}

impl Reading {
    /// Returns why the item fails, or `None` if it passes or has no result yet.
    pub(super) fn failure_reason(&self) -> Option<&str> {
        match self {
            Self::Pending => None,
            Self::Adds(_, reason) | Self::Excludes(reason) => reason.as_deref(),
            Self::Fails(reason) => Some(reason),
        }
    }

    pub(super) const fn is_pending(&self) -> bool {
        matches!(self, Self::Pending | Self::Excludes(None))
    }

    /// Returns the reading's effect on the ranking, where less is worse. `None` without a result.
    pub(super) const fn rank(&self) -> Option<i32> {
        match self {
            Self::Pending | Self::Excludes(None) => None,
            Self::Adds(weight, _) => Some(*weight),
            Self::Fails(_) | Self::Excludes(Some(_)) => Some(i32::MIN),
        }
    }
}

/// By item name: the only failover sets for which the item counts. An item without an entry counts for all.
pub(super) type ItemSets = BTreeMap<String, BTreeSet<SetName>>;

/// The result of each tracked item, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TrackedResults(pub(crate) BTreeMap<String, Reading>, pub(super) ItemSets);

impl TrackedResults {
    /// Creates results that count for all failover sets.
    pub(crate) const fn new(readings: BTreeMap<String, Reading>) -> Self {
        Self(readings, ItemSets::new())
    }

    /// Creates the results at startup, when mandatory items still make this director ineligible.
    pub(crate) fn initial(track: &Track) -> Self {
        let reading =
            |mandatory: bool| if mandatory { Reading::Excludes(None) } else { Reading::Pending };
        Self::new(
            track
                .items
                .iter()
                .map(|(name, item)| (name.clone(), reading(item.mandatory)))
                .collect(),
        )
    }

    /// Returns why this director is not eligible to hold the VIPs, if a mandatory item has not passed.
    pub(crate) fn ineligible_reason(&self) -> Option<NodeFault> {
        self.default_set_items().find_map(|(name, reading)| {
            let Reading::Excludes(reason) = reading else { return None };
            Some(match reason {
                Some(reason) => item_fault(name, reason),
                None => node_fault!(
                    TrackedItemPending(name),
                    "the mandatory tracked item `{name}` has not passed yet"
                ),
            })
        })
    }

    pub(crate) fn has_pending_mandatory_item(&self) -> bool {
        self.default_set_items().any(|(_, reading)| *reading == Reading::Excludes(None))
    }

    /// Returns why this director should relinquish the VIPs: the first unweighted or mandatory item that fails.
    pub(crate) fn fault(&self) -> Option<NodeFault> {
        self.fault_reasons().next()
    }

    /// Returns why this director should not receive the VIPs: a fault, or an item without a result.
    pub(crate) fn unready_reason(&self) -> Option<String> {
        let pending = self.default_set_items().find(|(_, reading)| reading.is_pending());
        self.fault().map(|fault| fault.sentence).or_else(|| {
            pending.map(|(name, _)| format!("the tracked program `{name}` has not passed yet"))
        })
    }

    /// Returns one warning for each failing item, weighted or not, in any failover set.
    pub(crate) fn warnings(&self) -> Vec<NodeFault> {
        let all = self.select(|_| true);
        let weighted = all.priority_adjustments().filter_map(|(_, reason)| reason);
        all.fault_reasons().chain(weighted).collect()
    }

    /// Returns each item's name, and its failure reason if it fails.
    pub(crate) fn failures_by_item(&self) -> BTreeMap<String, Option<String>> {
        let failure = |reading: &Reading| reading.failure_reason().map(str::to_owned);
        self.0.iter().map(|(name, reading)| (name.clone(), failure(reading))).collect()
    }

    /// Returns the combined result of the unweighted items.
    pub(crate) fn programs(&self) -> Programs {
        match self.fault() {
            Some(fault) => Programs::Fail(fault),
            None if self.unready_reason().is_some() => Programs::Unknown,
            None => Programs::Pass,
        }
    }

    /// Returns the ranking score of a director with the configured `priority`.
    pub(crate) fn score(&self, priority: Option<u8>) -> Score {
        Score {
            failing: u32::try_from(self.fault_reasons().count()).unwrap_or(u32::MAX),
            priority,
            adjustment: self.priority_adjustments().map(|(weight, _)| weight).sum(),
            lowered: self.priority_adjustments().find_map(|(_, reason)| reason),
        }
    }

    fn fault_reasons(&self) -> impl Iterator<Item = NodeFault> {
        self.default_set_items().filter_map(|(name, it)| {
            let (Reading::Fails(reason) | Reading::Excludes(Some(reason))) = it else {
                return None;
            };
            Some(item_fault(name, reason))
        })
    }

    fn priority_adjustments(&self) -> impl Iterator<Item = (i32, Option<NodeFault>)> {
        self.default_set_items().filter_map(|(name, it)| {
            let Reading::Adds(weight, reason) = it else { return None };
            Some((*weight, reason.as_ref().map(|reason| item_fault(name, reason))))
        })
    }
}
