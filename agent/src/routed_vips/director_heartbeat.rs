//! Reports this director's routes to the leader, in [heartbeats](crate::fleet::calls::director_heartbeat).

use std::time::Duration;

use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::RouteReports;
use tokio::time::timeout;

use super::task_context::RoutedContext;
use crate::fleet::calls::director_heartbeat::send_to_leader;
use crate::fleet::reports::route_announcement_status::OwnRoutes;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for the response, which may wait for a commit.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Sends a heartbeat at each interval and after each route change.
pub(super) async fn send_heartbeats(shared: &RoutedContext) {
    let fleet = &shared.handles.fleet;
    let reports = |routes: &OwnRoutes| {
        routes.routes_by_group.values().map(|it| it.report.clone()).collect::<Vec<_>>()
    };
    loop {
        shared.wait_for_routed_group().await;
        let sent = reports(&shared.handles.routes.borrow());
        let request = RouteReports {
            node: fleet.identity.id.0,
            reports: sent.iter().map(Into::into).collect(),
        };
        if let Ok(Some(response)) = timeout(RESPONSE_TIMEOUT, send_to_leader(fleet, request)).await
        {
            shared.kernel_freshness.send_modify(|freshness| {
                freshness.record_leader_index(raw_now(), response.applied);
            });
        }
        shared.wait_for_route_change(HEARTBEAT_INTERVAL, &sent, reports).await;
    }
}
