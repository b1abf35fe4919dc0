//! Lists all agents as scrape targets for Prometheus HTTP service discovery (`http_sd`).

use axum::extract::State;
use axum::{Json, Router, routing};
use lvsmesh_core::model::Member;
use serde_json::{Value, json};

use crate::raft::RaftHandle;

/// Returns the router for `/targets`.
pub(crate) fn router(raft: RaftHandle) -> Router {
    Router::new().route("/targets", routing::get(get_targets)).with_state(raft)
}

async fn get_targets(State(raft): State<RaftHandle>) -> Json<Value> {
    let state = raft.state.borrow().state.clone();
    let target_group = |member: &Member| {
        let labels = json!({ "instance": member.name, "fleet": state.fleet() });
        json!({ "targets": [member.grpc.to_string()], "labels": labels })
    };
    Json(state.members().map(target_group).collect())
}
