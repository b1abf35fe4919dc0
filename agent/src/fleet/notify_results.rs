//! The results of this node's notify scripts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A failure is reported to the leader for at least this long, so that each one makes an event.
const REPORTED: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NotifyResults {
    /// By key in `agent.toml` and by subject: why the last run failed.
    pub(crate) failing: BTreeMap<(String, String), String>,
    /// By VIP group: which `ensure` script has not succeeded since the claim.
    pub(crate) unconfirmed: BTreeMap<String, String>,
    /// Why an `ensure` script fails that has succeeded before.
    pub(crate) failed_repeat: Option<String>,
    /// Failed runs since the agent started.
    pub(crate) failures: usize,
    last: Option<(Instant, String)>,
}

impl NotifyResults {
    pub(crate) fn count_failure(&mut self, why: &str) {
        self.failures += 1;
        self.last = Some((Instant::now(), why.to_owned()));
    }

    /// One failure for each key.
    pub(crate) fn by_script(&self) -> BTreeMap<&str, String> {
        self.failing.iter().map(|((key, _), why)| (key.as_str(), why.clone())).collect()
    }

    /// A current or recent failure.
    pub(crate) fn reported(&self) -> Option<String> {
        let recent = self.last.as_ref().filter(|(at, _)| at.elapsed() < REPORTED);
        self.failing.values().next().or(recent.map(|(_, why)| why)).cloned()
    }
}
