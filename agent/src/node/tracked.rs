//! What the programs in `track` of `agent.toml` say of this director.

use std::collections::BTreeMap;

/// By name, the programs that do not pass, and why; `None`: it has neither failed nor passed often enough since the agent started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracked(pub BTreeMap<String, Option<String>>);

impl Tracked {
    /// Before any of them has run.
    #[must_use]
    pub fn new<'a>(names: impl Iterator<Item = &'a String>) -> Self {
        Self(names.map(|name| (name.clone(), None)).collect())
    }

    /// Why this director should give the VIPs away.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        self.0.values().flatten().next().map(|fault| format!("a tracked program fails: {fault}"))
    }

    /// Why it should not be given them.
    #[must_use]
    pub fn doubt(&self) -> Option<String> {
        let waits = |name: &String| format!("the tracked program `{name}` has not passed yet");
        self.fault().or_else(|| self.0.keys().next().map(waits))
    }
}
