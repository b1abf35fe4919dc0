//! `/checks`: fetches the latest health check results of one real server from the node that runs the checks.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::internal::v1::{LastCheck, LastChecksRequest};
use serde::Deserialize;
use serde_json::{Value, json};

use super::access_control::{UiState, WebUi};

#[derive(Debug, Deserialize)]
pub(super) struct ServerQuery {
    pool: String,
    server: String,
}

pub(super) async fn get_check_results(
    State(ui_state): State<UiState>,
    headers: HeaderMap,
    Query(ServerQuery { pool, server }): Query<ServerQuery>,
) -> Response {
    if ui_state.authenticate(&headers).is_none() {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    let request = LastChecksRequest { pool, real_server: server };
    let (node, checks) = find_results(&ui_state.ui, request).await.unwrap_or_default();
    let now = unix_ms();
    let check_json = |it: &LastCheck| {
        let at = now.saturating_sub(it.age_ms);
        json!({ "kind": it.kind, "at": at, "failure": it.failure, "node": node })
    };
    Json(checks.iter().map(check_json).collect::<Value>()).into_response()
}

/// Returns the first results that a node has, and its name. The leader runs the checks, or without one a director.
async fn find_results(ui: &WebUi, request: LastChecksRequest) -> Option<(String, Vec<LastCheck>)> {
    let (fleet, request) = (&ui.fleet, &request);
    let (state, leader) = (fleet.applied_state(), fleet.raft.status.borrow().leader);
    let mut responses = FuturesUnordered::new();
    for member in state.members().filter(|it| it.is_director() || Some(it.id) == leader) {
        responses.push(tokio::time::timeout(fleet.timeouts.answer, async move {
            let response = if member.id == fleet.identity.id {
                ui.last_checks.read(request.clone()).await
            } else {
                let mut peer = fleet.channels.peer_client(member);
                peer.last_checks(request.clone()).await.ok()?.into_inner()
            };
            (!response.checks.is_empty()).then(|| (member.name.clone(), response.checks))
        }));
    }
    while let Some(response) = responses.next().await {
        if let Ok(Some(found)) = response {
            return Some(found);
        }
    }
    None
}
