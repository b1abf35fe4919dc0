//! State shared by the loops for routed VIP groups. The loops run concurrently, so that a slow peer or daemon cannot
//! delay an address renewal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::command::Export;
use lvsmesh_core::probes::RoutedResults;
use lvsmesh_core::routed_vips::Freshness;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::config::RoutingDaemon;
use crate::controllers::hash_scheduler_sync::HashOrder;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::route_announcement_status::OwnRoutes;
use crate::health::track::results::TrackedResults;
use crate::reconcile::{ReorderRequest, RoutedRound};

/// The channels and handles that connect the routed VIP task to the rest of the agent.
#[derive(Debug)]
pub(crate) struct RoutedVips {
    pub(crate) fleet: FleetHandle,
    pub(crate) reconciler_rounds: watch::Receiver<Option<RoutedRound>>,
    pub(crate) tracked_items: watch::Sender<TrackedResults>,
    pub(crate) probe_results: watch::Receiver<RoutedResults>,
    pub(crate) routing_daemon: Option<RoutingDaemon>,
    pub(crate) hash_order: HashOrder,
    pub(crate) reorder_requests: mpsc::Sender<ReorderRequest>,
    /// This director's routes, published for status, metrics and the doctor.
    pub(crate) routes: watch::Sender<OwnRoutes>,
}

pub(super) struct RoutedContext {
    pub(super) handles: RoutedVips,
    pub(super) is_frr_10_or_later: watch::Sender<bool>,
    pub(super) kernel_freshness: watch::Sender<Freshness>,
    /// By VIP group: whether the routing daemon exports its addresses over BGP.
    pub(super) exports: watch::Sender<BTreeMap<String, Export>>,
    /// For each VIP group that becomes ready once its real server order matches the other directors': whether the match
    /// is confirmed.
    pub(super) order_confirmed_by_group: watch::Sender<BTreeMap<String, bool>>,
}

impl RoutedContext {
    pub(super) async fn wait_for_routed_group(&self) {
        let mut routes = self.handles.routes.subscribe();
        // The sender lives as long as `self`.
        drop(routes.wait_for(|routes| !routes.routes_by_group.is_empty()).await);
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

    pub(super) fn groups_awaiting_order_check(&self) -> BTreeSet<String> {
        let confirmed = self.order_confirmed_by_group.borrow();
        confirmed.iter().filter(|(_, done)| !**done).map(|(group, _)| group.clone()).collect()
    }
}
