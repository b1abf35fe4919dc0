//! A director's heartbeat to the leader. The request carries the director's routes. The response proves that there is a
//! quorum and has the leader's applied index.

use std::time::Duration;

use lvsmesh_core::command::{Command, RouteReport};
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::chain;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::{ReportRoutesResponse, RouteReports};
use tokio::time::timeout;

use super::task_context::RoutedContext;
use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::route_announcement_status::OwnRoutes;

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
        if let Ok(Some(response)) =
            timeout(RESPONSE_TIMEOUT, report_to_leader(fleet, request)).await
        {
            shared.kernel_freshness.send_modify(|freshness| {
                freshness.record_leader_index(raw_now(), response.applied);
            });
        }
        shared.wait_for_route_change(HEARTBEAT_INTERVAL, &sent, reports).await;
    }
}

async fn report_to_leader(
    fleet: &FleetHandle,
    request: RouteReports,
) -> Option<ReportRoutesResponse> {
    let leader = fleet.raft.status.borrow().leader?;
    if leader == fleet.identity.id {
        return handle_heartbeat(fleet, request).await.ok();
    }
    let address = fleet.applied_state().member(leader)?.grpc;
    fleet
        .channels
        .peer_client(address)
        .report_routes(request)
        .await
        .ok()
        .map(tonic::Response::into_inner)
}

/// Handles a heartbeat on the leader, and commits the routes that changed.
pub(crate) async fn handle_heartbeat(
    fleet: &FleetHandle,
    request: RouteReports,
) -> Result<ReportRoutesResponse, CallError> {
    if !fleet.serving.can_commit() {
        return Err(CallError::NotLeader);
    }
    let (state, node) = (fleet.applied_state(), NodeId(request.node));
    let director = state.member(node).filter(|it| it.is_director());
    let director = director.ok_or_else(|| CallError::Field {
        field: "node",
        reason: "expected a director".to_owned(),
    })?;
    let reports: Result<Vec<RouteReport>, _> =
        request.reports.into_iter().map(TryInto::try_into).collect();
    let mut reports =
        reports.map_err(|error| CallError::Field { field: "reports", reason: chain(&error) })?;
    reports.retain(|it| {
        state.document().routed().any(|vip| vip.name == it.group)
            && state.routes().is_news(&director.name, it)
    });
    if !reports.is_empty() {
        fleet.leader.propose(Command::Routes { node, reports }).await?;
    }
    Ok(ReportRoutesResponse { applied: state.applied() })
}
