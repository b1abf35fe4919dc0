//! The list of all agents, in the form of Prometheus' `http_sd`.

use axum::extract::State;
use axum::{Json, Router, routing};
use lvsmesh_core::model::Member;
use serde_json::{Value, json};

use crate::raft::RaftHandle;

/// `/targets`.
pub fn router(raft: RaftHandle) -> Router {
    Router::new().route("/targets", routing::get(list)).with_state(raft)
}

async fn list(State(raft): State<RaftHandle>) -> Json<Value> {
    let state = raft.state.borrow().state.clone();
    let group = |member: &Member| {
        let labels = json!({ "instance": member.name, "fleet": state.fleet() });
        json!({ "targets": [member.grpc.to_string()], "labels": labels })
    };
    Json(state.members().map(group).collect())
}
