//! A director's heartbeat to the leader. It carries the routes for the log, and its answer shows that there is a quorum and how far the log is.

use std::time::Duration;

use lvsmesh_core::command::{Command, RouteReport};
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::chain;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::{ReportRoutesResponse, RouteReports};
use tokio::time::timeout;

use super::task_context::Shared;
use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::route_announcement_status::OwnRoutes;

const INTERVAL: Duration = Duration::from_secs(1);

/// For the answer, which may wait for a commit.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Reports at each interval and after each change.
pub(super) async fn send(shared: &Shared) {
    let fleet = &shared.task.fleet;
    let reports =
        |routes: &OwnRoutes| routes.groups.values().map(|it| it.report.clone()).collect::<Vec<_>>();
    loop {
        shared.until_needed().await;
        let sent = reports(&shared.task.routes.borrow());
        let request = RouteReports {
            node: fleet.identity.id.0,
            reports: sent.iter().map(Into::into).collect(),
        };
        if let Ok(Some(answer)) = timeout(TIMEOUT, call(fleet, request)).await {
            shared
                .freshness
                .send_modify(|freshness| freshness.record_leader_index(raw_now(), answer.applied));
        }
        shared.pause(INTERVAL, &sent, reports).await;
    }
}

async fn call(fleet: &FleetHandle, request: RouteReports) -> Option<ReportRoutesResponse> {
    let leader = fleet.raft.status.borrow().leader?;
    if leader == fleet.identity.id {
        return accept(fleet, request).await.ok();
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

/// On the leader: commits what is new.
pub(crate) async fn accept(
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
