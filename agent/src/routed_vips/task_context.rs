//! State shared by the loops for routed VIP groups. The loops run concurrently, so that a slow peer or daemon cannot
//! delay an address renewal.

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

/// The channels and handles that connect the routed VIP task to the rest of the agent.
#[derive(Debug)]
pub(crate) struct RoutedVips {
    pub(crate) fleet: FleetHandle,
    pub(crate) rounds: watch::Receiver<Option<RoutedRound>>,
    pub(crate) tracked: watch::Sender<Tracked>,
    pub(crate) probe_results: watch::Receiver<RoutedResults>,
    pub(crate) daemon: Option<RoutingDaemon>,
    pub(crate) hash_order: HashOrder,
    pub(crate) put_back: mpsc::Sender<ReorderRequest>,
    /// This director's routes, published for status, metrics and the doctor.
    pub(crate) routes: watch::Sender<OwnRoutes>,
}

pub(super) struct Shared {
    pub(super) handles: RoutedVips,
    /// Whether the routing daemon is FRR 10 or later.
    pub(super) is_frr_10: watch::Sender<bool>,
    pub(super) freshness: watch::Sender<Freshness>,
    /// The export status of each group.
    pub(super) exports: watch::Sender<BTreeMap<String, Export>>,
    /// Groups that need only the comparison of their real server order to become ready. The value is true once it has
    /// succeeded.
    pub(super) order_checks: watch::Sender<BTreeMap<String, bool>>,
}

impl Shared {
    pub(super) async fn wait_for_routed_group(&self) {
        // The sender lives as long as `self`.
        drop(self.handles.routes.subscribe().wait_for(|routes| !routes.groups.is_empty()).await);
    }

    /// Waits until `project` of the routes differs from `current`, for at most `max_wait`.
    pub(super) async fn wait_for_route_change<T: PartialEq>(
        &self,
        max_wait: Duration,
        current: &T,
        project: impl Fn(&OwnRoutes) -> T,
    ) {
        let mut routes = self.handles.routes.subscribe();
        drop(timeout(max_wait, routes.wait_for(|routes| project(routes) != *current)).await);
    }

    pub(super) fn awaiting_order(&self) -> BTreeSet<String> {
        self.order_checks
            .borrow()
            .iter()
            .filter(|(_, done)| !**done)
            .map(|(group, _)| group.clone())
            .collect()
    }
}
