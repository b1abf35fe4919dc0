//! What the things in `track` of `agent.toml` say of this director.

use std::collections::BTreeMap;

use lvsmesh_core::director_ranking::Score;

/// What one of them says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
    /// It has neither failed nor passed often enough since the agent started.
    Pending,
    /// So much is added to the priority; with the reason, if that is less than it could be.
    Adds(i32, Option<String>),
    /// It fails, and has no weight.
    Fails(String),
}

/// The readings by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracked(pub BTreeMap<String, Reading>);

impl Tracked {
    /// Before any of them has run.
    pub fn new<'a>(names: impl Iterator<Item = &'a String>) -> Self {
        Self(names.map(|name| (name.clone(), Reading::Pending)).collect())
    }

    /// Why this director should give the VIPs away.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        self.faults().next().cloned()
    }

    /// Why it should not be given them.
    #[must_use]
    pub fn doubt(&self) -> Option<String> {
        let pending = self.0.iter().find(|(_, reading)| **reading == Reading::Pending);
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
            Reading::Adds(_, why) => why.clone(),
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
        self.0.values().filter_map(|it| if let Reading::Fails(why) = it { Some(why) } else { None })
    }

    fn weights(&self) -> impl Iterator<Item = (i32, Option<&String>)> {
        self.0.values().filter_map(|it| {
            if let Reading::Adds(weight, why) = it { Some((*weight, why.as_ref())) } else { None }
        })
    }
}
