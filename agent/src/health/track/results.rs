//! What the things in `track` of `agent.toml` say of this director.

use std::collections::BTreeMap;

use lvsmesh_core::director_ranking::Score;

use crate::config::Track;

/// What one of them says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
    /// It has neither failed nor passed often enough since the agent started.
    Pending,
    /// So much is added to the priority; with the reason, if that is less than it could be.
    Adds(i32, Option<String>),
    /// It fails, and has no weight.
    Fails(String),
    /// It is mandatory, and fails for this reason or has no result yet.
    Excludes(Option<String>),
}

impl Reading {
    pub(super) const fn is_pending(&self) -> bool {
        matches!(self, Self::Pending | Self::Excludes(None))
    }
}

/// The readings by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracked(pub BTreeMap<String, Reading>);

impl Tracked {
    /// Before any of them has run.
    pub fn new<'a>(names: impl Iterator<Item = &'a String>) -> Self {
        Self(names.map(|name| (name.clone(), Reading::Pending)).collect())
    }

    /// The same, with mandatory items.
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

    /// Why this director must not hold the VIPs.
    pub(crate) fn exclusion(&self) -> Option<String> {
        self.0.iter().find_map(|(name, reading)| {
            let Reading::Excludes(why) = reading else { return None };
            Some(why.clone().unwrap_or_else(|| {
                format!("the mandatory tracked item `{name}` has not passed yet")
            }))
        })
    }

    pub(crate) fn awaits_mandatory(&self) -> bool {
        self.0.values().any(|reading| *reading == Reading::Excludes(None))
    }

    /// Replaces the `ensure` scripts that count as failing items. Returns whether anything has changed.
    pub(crate) fn set_failing_scripts(&mut self, scripts: BTreeMap<String, String>) -> bool {
        let before = self.0.clone();
        self.0.retain(|name, _| !name.starts_with("notify.script."));
        self.0.extend(scripts.into_iter().map(|(key, why)| (key, Reading::Fails(why))));
        self.0 != before
    }

    /// Why this director should give the VIPs away.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        self.faults().next().cloned()
    }

    /// Why it should not be given them.
    #[must_use]
    pub fn doubt(&self) -> Option<String> {
        let pending = self.0.iter().find(|(_, reading)| reading.is_pending());
        self.fault().or_else(|| {
            pending.map(|(name, _)| format!("the tracked program `{name}` has not passed yet"))
        })
    }

    /// One line for each that fails, with or without a weight.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.faults().chain(self.weights().filter_map(|(_, why)| why)).cloned().collect()
    }

    /// Each item by name, with the reason if it fails.
    pub(crate) fn failures(&self) -> BTreeMap<String, Option<String>> {
        let failure = |reading: &Reading| match reading {
            Reading::Pending => None,
            Reading::Adds(_, why) | Reading::Excludes(why) => why.clone(),
            Reading::Fails(why) => Some(why.clone()),
        };
        self.0.iter().map(|(name, reading)| (name.clone(), failure(reading))).collect()
    }

    /// For a director with that priority.
    #[must_use]
    pub fn score(&self, priority: Option<u8>) -> Score {
        Score {
            failing: u32::try_from(self.faults().count()).unwrap_or(u32::MAX),
            priority,
            adjustment: self.weights().map(|(weight, _)| weight).sum(),
            lowered: self.weights().find_map(|(_, why)| why.cloned()),
        }
    }

    fn faults(&self) -> impl Iterator<Item = &String> {
        self.0.values().filter_map(|it| {
            if let Reading::Fails(why) | Reading::Excludes(Some(why)) = it {
                Some(why)
            } else {
                None
            }
        })
    }

    fn weights(&self) -> impl Iterator<Item = (i32, Option<&String>)> {
        self.0.values().filter_map(|it| {
            if let Reading::Adds(weight, why) = it { Some((*weight, why.as_ref())) } else { None }
        })
    }
}
