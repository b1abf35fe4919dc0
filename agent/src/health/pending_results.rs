//! Which health checks have no result: not yet, or because they cannot run.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use lvsmesh_core::health_probes::{ProbeScheduler, Query};
use tokio::sync::watch;

use crate::fleet::local_service_health::CheckProgress;

/// Keeps a [`CheckProgress`] up to date, and clears it when this node stops checking.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Why each cannot run.
    unrunnable: BTreeMap<Query, String>,
    /// The revision that the checks are those of.
    revision: u64,
    /// What is shown may be out of date.
    stale: bool,
    shown: watch::Sender<CheckProgress>,
}

impl Progress {
    pub(super) fn shown_in(shown: watch::Sender<CheckProgress>) -> Self {
        Self { unrunnable: BTreeMap::new(), revision: 0, stale: true, shown }
    }

    /// A probe has run, or could not for that reason.
    pub(super) fn record(&mut self, query: &Query, reason: Option<&str>) {
        let before = match reason {
            Some(reason) => self.unrunnable.insert(query.clone(), reason.to_owned()),
            None => self.unrunnable.remove(query),
        };
        self.stale |= before.as_deref() != reason;
    }

    /// The state has changed.
    pub(super) const fn follow(&mut self, revision: u64) {
        (self.revision, self.stale) = (revision, true);
    }

    pub(super) const fn is_stale(&self) -> bool {
        self.stale
    }

    pub(super) fn show(&mut self, rounds: &ProbeScheduler) {
        self.unrunnable.retain(|query, _| rounds.subscribers(query).next().is_some());
        let mut pools = BTreeMap::<&str, (BTreeSet<SocketAddr>, &String)>::new();
        for (query, reason) in &self.unrunnable {
            for (pool, at) in rounds.subscribers(query) {
                pools.entry(pool).or_insert((BTreeSet::new(), reason)).0.insert(at);
            }
        }
        let unchecked =
            pools.into_iter().map(|(pool, (all, why))| (pool.to_owned(), (all.len(), why.clone())));
        let undecided = rounds.undecided();
        self.stale = !undecided.is_empty();
        self.shown.send_replace(CheckProgress {
            revision: Some(self.revision),
            undecided,
            unchecked: unchecked.collect(),
        });
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.shown.send_replace(CheckProgress::default());
    }
}
