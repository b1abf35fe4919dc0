//! A director's heartbeat to the leader. The request carries the director's routes. The response proves that there is a
//! quorum and has the leader's applied index.

use lvsmesh_core::command::{Command, RouteReport};
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::NodeId;
use lvsmesh_proto::internal::v1::{ReportRoutesResponse, RouteReports};

use super::call_error::CallError;
use crate::fleet::handle::FleetHandle;

/// Sends one heartbeat. Returns `None` if there is no leader that can commit. The caller sets a timeout.
pub(crate) async fn send_to_leader(
    fleet: &FleetHandle,
    request: RouteReports,
) -> Option<ReportRoutesResponse> {
    let leader = fleet.raft.status.borrow().leader?;
    if leader == fleet.identity.id {
        return handle_heartbeat(fleet, request).await.ok();
    }
    let address = fleet.applied_state().member(leader)?.grpc;
    let response = fleet.channels.peer_client(address).report_routes(request).await.ok()?;
    Some(response.into_inner())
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
    let director =
        director.ok_or_else(|| CallError::invalid_field("node", "expected a director"))?;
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
