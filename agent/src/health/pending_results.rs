//! Tracks the health checks that have no result yet or cannot run.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use lvsmesh_core::probes::{ProbeScheduler, Query};
use tokio::sync::watch;

use crate::fleet::local::local_service_health::CheckProgress;
use crate::fleet::local::passing_servers::PassingServers;

/// Keeps a [`CheckProgress`] up to date, and clears it when this node stops checking.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The probes that cannot run, each with the reason.
    unrunnable_probes: BTreeMap<Query, String>,
    /// The document revision that the checks come from.
    revision: u64,
    /// Whether the published progress may be out of date.
    needs_publish: bool,
    sender: watch::Sender<CheckProgress>,
    passing: PassingServers,
}

impl Progress {
    pub(super) fn with_sender(
        sender: watch::Sender<CheckProgress>,
        passing: PassingServers,
    ) -> Self {
        Self {
            unrunnable_probes: BTreeMap::new(),
            revision: 0,
            needs_publish: true,
            sender,
            passing,
        }
    }

    /// Records that a probe ran (`None`), or the reason why it could not.
    pub(super) fn record_run_error(&mut self, query: &Query, reason: Option<&str>) {
        let previous = match reason {
            Some(reason) => self.unrunnable_probes.insert(query.clone(), reason.to_owned()),
            None => self.unrunnable_probes.remove(query),
        };
        self.needs_publish |= previous.as_deref() != reason;
    }

    /// Sets the revision after a state change, and marks the progress as stale.
    pub(super) const fn set_revision(&mut self, revision: u64) {
        (self.revision, self.needs_publish) = (revision, true);
    }

    pub(super) const fn is_stale(&self) -> bool {
        self.needs_publish
    }

    pub(super) fn publish(&mut self, scheduler: &ProbeScheduler) {
        self.unrunnable_probes
            .retain(|query, _| scheduler.servers_using_query(query).next().is_some());
        let mut pools = BTreeMap::<&str, (BTreeSet<SocketAddr>, &String)>::new();
        for (query, reason) in &self.unrunnable_probes {
            for (pool, address) in scheduler.servers_using_query(query) {
                pools.entry(pool).or_insert((BTreeSet::new(), reason)).0.insert(address);
            }
        }
        let unchecked = pools.into_iter().map(|(pool, (servers, first_reason))| {
            (pool.to_owned(), (servers.len(), first_reason.clone()))
        });
        self.passing.set(scheduler.passing().cloned().collect());
        let undecided = scheduler.undecided();
        self.needs_publish = !undecided.is_empty();
        self.sender.send_replace(CheckProgress {
            revision: Some(self.revision),
            undecided,
            unchecked: unchecked.collect(),
        });
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.sender.send_replace(CheckProgress::default());
        self.passing.set(Vec::new());
    }
}
