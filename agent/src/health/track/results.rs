//! Results of the items in the `track` section of `agent.toml`, and their effect on this director's ranking.

use std::collections::BTreeMap;

use lvsmesh_core::director_ranking::Score;

use crate::config::Track;

/// The current result of one tracked item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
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
    pub(super) const fn is_pending(&self) -> bool {
        matches!(self, Self::Pending | Self::Excludes(None))
    }
}

/// The result of each tracked item, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracked(pub BTreeMap<String, Reading>);

impl Tracked {
    /// Creates a pending result for each name.
    pub fn new<'a>(names: impl Iterator<Item = &'a String>) -> Self {
        Self(names.map(|name| (name.clone(), Reading::Pending)).collect())
    }

    /// Creates the results at startup, when mandatory items still make this director ineligible.
    pub(crate) fn initial(track: &Track) -> Self {
        let reading =
            |mandatory: bool| if mandatory { Reading::Excludes(None) } else { Reading::Pending };
        Self(
            track
                .items
                .iter()
                .map(|(name, item)| (name.clone(), reading(item.mandatory)))
                .collect(),
        )
    }

    /// Returns why this director is not eligible to hold the VIPs, if a mandatory item has not passed.
    pub(crate) fn ineligible_reason(&self) -> Option<String> {
        self.0.iter().find_map(|(name, reading)| {
            let Reading::Excludes(reason) = reading else { return None };
            Some(reason.clone().unwrap_or_else(|| {
                format!("the mandatory tracked item `{name}` has not passed yet")
            }))
        })
    }

    pub(crate) fn has_pending_mandatory_item(&self) -> bool {
        self.0.values().any(|reading| *reading == Reading::Excludes(None))
    }

    /// Sets the notify scripts whose repeated failures count as failing tracked items. Returns whether they changed.
    pub(crate) fn set_failing_scripts(&mut self, scripts: BTreeMap<String, String>) -> bool {
        let previous = self.0.clone();
        self.0.retain(|name, _| !name.starts_with("notify.script."));
        self.0.extend(scripts.into_iter().map(|(key, reason)| (key, Reading::Fails(reason))));
        self.0 != previous
    }

    /// Returns why this director should relinquish the VIPs: the first unweighted or mandatory item that fails.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        self.fault_reasons().next().cloned()
    }

    /// Returns why this director should not receive the VIPs: a fault, or an item without a result.
    #[must_use]
    pub fn unready_reason(&self) -> Option<String> {
        let pending = self.0.iter().find(|(_, reading)| reading.is_pending());
        self.fault().or_else(|| {
            pending.map(|(name, _)| format!("the tracked program `{name}` has not passed yet"))
        })
    }

    /// Returns one warning for each failing item, weighted or not.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.fault_reasons()
            .chain(self.priority_adjustments().filter_map(|(_, reason)| reason))
            .cloned()
            .collect()
    }

    /// Returns each item's name, and its failure reason if it fails.
    pub(crate) fn failures_by_item(&self) -> BTreeMap<String, Option<String>> {
        let failure = |reading: &Reading| match reading {
            Reading::Pending => None,
            Reading::Adds(_, reason) | Reading::Excludes(reason) => reason.clone(),
            Reading::Fails(reason) => Some(reason.clone()),
        };
        self.0.iter().map(|(name, reading)| (name.clone(), failure(reading))).collect()
    }

    /// Returns the ranking score of a director with the configured `priority`.
    #[must_use]
    pub fn score(&self, priority: Option<u8>) -> Score {
        Score {
            failing: u32::try_from(self.fault_reasons().count()).unwrap_or(u32::MAX),
            priority,
            adjustment: self.priority_adjustments().map(|(weight, _)| weight).sum(),
            lowered: self.priority_adjustments().find_map(|(_, reason)| reason.cloned()),
        }
    }

    fn fault_reasons(&self) -> impl Iterator<Item = &String> {
        self.0.values().filter_map(|it| {
            if let Reading::Fails(reason) | Reading::Excludes(Some(reason)) = it {
                Some(reason)
            } else {
                None
            }
        })
    }

    fn priority_adjustments(&self) -> impl Iterator<Item = (i32, Option<&String>)> {
        self.0.values().filter_map(|it| {
            if let Reading::Adds(weight, reason) = it {
                Some((*weight, reason.as_ref()))
            } else {
                None
            }
        })
    }
}
