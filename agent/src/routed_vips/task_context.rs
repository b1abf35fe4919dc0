//! What the loops of this module work with. They run side by side, so that no slow peer or daemon delays a renewal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::command::Export;
use lvsmesh_core::health_probes::RoutedResults;
use lvsmesh_core::routed_vips::Freshness;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::config::RoutingDaemon;
use crate::controllers::hash_scheduler_sync::HashOrder;
use crate::fleet::handle::FleetHandle;
use crate::fleet::route_announcement_status::OwnRoutes;
use crate::health::track::results::Tracked;
use crate::reconcile::{ReorderRequest, RoutedRound};

/// The task's handles.
#[derive(Debug)]
pub(crate) struct RoutedVips {
    pub(crate) fleet: FleetHandle,
    pub(crate) rounds: watch::Receiver<Option<RoutedRound>>,
    pub(crate) tracked: watch::Sender<Tracked>,
    pub(crate) probed: watch::Receiver<RoutedResults>,
    pub(crate) daemon: Option<RoutingDaemon>,
    pub(crate) hash_order: HashOrder,
    pub(crate) put_back: mpsc::Sender<ReorderRequest>,
    /// For status, metrics and the doctor.
    pub(crate) routes: watch::Sender<OwnRoutes>,
}

pub(super) struct Shared {
    pub(super) task: RoutedVips,
    /// The routing daemon is FRR 10 or later.
    pub(super) frr_10: watch::Sender<bool>,
    pub(super) freshness: watch::Sender<Freshness>,
    /// By group.
    pub(super) exports: watch::Sender<BTreeMap<String, Export>>,
    /// Groups that are ready but for the comparison of their order, each with whether that is done now.
    pub(super) unordered: watch::Sender<BTreeMap<String, bool>>,
}

impl Shared {
    /// Returns once there is a routed group.
    pub(super) async fn until_needed(&self) {
        // The sender lives as long as `self`.
        drop(self.task.routes.subscribe().wait_for(|routes| !routes.groups.is_empty()).await);
    }

    /// Waits for `pause`, or until `part` of the routes is no longer `known`.
    pub(super) async fn pause<T: PartialEq>(
        &self,
        pause: Duration,
        known: &T,
        part: impl Fn(&OwnRoutes) -> T,
    ) {
        let mut routes = self.task.routes.subscribe();
        drop(timeout(pause, routes.wait_for(|routes| part(routes) != *known)).await);
    }

    pub(super) fn awaiting_order(&self) -> BTreeSet<String> {
        self.unordered
            .borrow()
            .iter()
            .filter(|(_, done)| !**done)
            .map(|(group, _)| group.clone())
            .collect()
    }
}
