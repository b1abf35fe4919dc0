//! `lvsctl upgrade status` and `lvsctl upgrade finalize`.

use lvsmesh_core::document::feature_level::Need;
use lvsmesh_core::model::Member;
use lvsmesh_core::version::{Feature, LEVEL};
use lvsmesh_proto::v1;
use tonic::Request;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::node_status::NodeError;

pub(crate) async fn upgrade_status(fleet: &FleetHandle) -> v1::GetUpgradeResponse {
    let mut reports = fleet.query_members().await;
    let state = fleet.applied_state();
    let node = |member: &Member| {
        let name = member.name.clone();
        match reports.remove(&member.id).unwrap_or_else(|| {
            Err(NodeError::Failed("it joined during this request and was not queried".to_owned()))
        }) {
            Ok(report) => v1::NodeVersion {
                name,
                version: report.status.version,
                commit: report.source_commit,
                level: report.level,
                error: String::new(),
            },
            Err(error) => v1::NodeVersion { name, error: error.to_string(), ..Default::default() },
        }
    };
    let pending = Feature::ALL.iter().copied().filter(|feature| !state.allows(*feature));
    v1::GetUpgradeResponse {
        cluster_version: state.cluster_version(),
        latest: LEVEL,
        nodes: state.members().map(node).collect(),
        pending: pending.map(Feature::benefit).map(str::to_owned).collect(),
        warnings: Vec::new(),
    }
}

pub(crate) async fn finalize_upgrade(
    fleet: &FleetHandle,
    request: Request<v1::FinalizeUpgradeRequest>,
) -> Result<v1::FinalizeUpgradeResponse, CallError> {
    let context =
        CallContext::for_idempotent_call_by(&request, &request.get_ref().unverified_author);
    let message = request.into_inner();
    let need =
        Need { path: "lvsctl".to_owned(), word: "upgrade finalize".to_owned(), level: LEVEL };
    let on_leader = async || {
        let from = fleet.raise_cluster_version(&context, &need).await?;
        let to = fleet.applied_state().cluster_version();
        Ok(v1::FinalizeUpgradeResponse { from: from.unwrap_or(to), to })
    };
    fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.finalize_upgrade(request).await
        })
        .await
}
