//! Presents the fleet's status as metrics. The status is built only while somebody reads them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1::StatusResponse;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::sample::{Sample, count_sample, labelled_sample};
use crate::fleet::handle::FleetHandle;
use crate::status::watch::current_status;

/// Maximum wait of a scrape. A status that takes longer, as with an unreachable node, appears in the next one.
const SCRAPE_WAIT: Duration = Duration::from_millis(200);
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The latest status, which is empty unless this node is the leader or a holder. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatestStatus {
    status: watch::Sender<(Option<Instant>, StatusResponse)>,
    requests: Arc<Notify>,
}

impl LatestStatus {
    /// Answers the requests of [`Self::refresh`]. Never returns.
    pub(crate) async fn run(self, fleet: FleetHandle) {
        loop {
            self.requests.notified().await;
            let is_in_charge = fleet.serving.is_leader_or_any_holder();
            let status =
                if is_in_charge { current_status(&fleet).await } else { StatusResponse::default() };
            self.status.send_replace((Some(Instant::now()), status));
        }
    }

    pub(super) async fn refresh(&self) {
        let mut status = self.status.subscribe();
        if status.borrow().0.is_none_or(|at| at.elapsed() >= MIN_REFRESH_INTERVAL) {
            self.requests.notify_waiters();
            let _refreshed = timeout(SCRAPE_WAIT, status.changed()).await;
        }
    }

    pub(super) fn samples(&self, read: fn(&StatusResponse) -> Vec<Sample>) -> Vec<Sample> {
        read(&self.status.borrow().1)
    }
}

#[must_use]
pub fn state_samples(status: &StatusResponse) -> Vec<Sample> {
    status.summary.iter().map(|it| labelled_sample(&[("state", &it.state)], 1.0)).collect()
}

#[must_use]
pub fn director_samples(status: &StatusResponse) -> Vec<Sample> {
    let directors = status.nodes.iter().filter(|it| !it.state.is_empty());
    directors
        .map(|it| labelled_sample(&[("director", &it.name), ("state", &it.state)], 1.0))
        .collect()
}

pub(super) fn copy_samples(status: &StatusResponse) -> Vec<Sample> {
    let copies = status.nodes.iter().filter_map(|it| Some((&it.name, it.connections.as_ref()?)));
    copies
        .map(|(name, it)| labelled_sample(&[("director", name), ("state", &it.state)], 1.0))
        .collect()
}

/// Counts the causes that call for action.
pub(super) fn fault_samples(status: &StatusResponse) -> Vec<Sample> {
    let Some(summary) = &status.summary else { return Vec::new() };
    let faults =
        summary.causes.iter().filter(|it| !it.planned && it.severity() != Some(Severity::Note));
    count_sample(faults.count())
}

/// A cause's text is no label, because it would make the number of series unbounded.
#[must_use]
pub fn cause_samples(status: &StatusResponse) -> Vec<Sample> {
    let mut counts = BTreeMap::<(&str, String), f64>::new();
    for cause in status.summary.iter().flat_map(|it| &it.causes) {
        *counts.entry((&cause.weight, cause.nodes.join(","))).or_default() += 1.0;
    }
    counts
        .iter()
        .map(|((weight, nodes), count)| {
            labelled_sample(&[("weight", weight), ("nodes", nodes)], *count)
        })
        .collect()
}
