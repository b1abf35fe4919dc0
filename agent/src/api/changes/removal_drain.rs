//! Determines how the real servers that a change removes will drain.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::change::drain_request;
use lvsmesh_core::command::RemovalDrain;
use lvsmesh_core::model::Document;
use lvsmesh_core::state::{Removal, State};
use lvsmesh_proto::v1;

use super::document_jobs;
use crate::fleet::calls::call_error::CallError;

pub(super) fn requested(state: &State, drain_ms: Option<u64>) -> RemovalDrain {
    state.removal_drain(drain_ms.map(Duration::from_millis))
}

/// Returns the real servers that start to drain. Fails if `drain_ms` asks for a drain that the change cannot have.
pub(super) async fn predict(
    state: &Arc<State>,
    document: &Arc<Document>,
    drain_ms: Option<u64>,
) -> Result<Vec<v1::RemovedServers>, CallError> {
    let job = move |state: &State, document: &Document| {
        if drain_ms > Some(0) {
            drain_request::check(state.cluster_version(), state.declared_document(), document)?;
        }
        Ok(state.removals_started_by(document, requested(state, drain_ms)))
    };
    let removals = document_jobs::compare(state, document, job).await.map_err(
        |refusal: drain_request::DrainRefusal| CallError::Field {
            field: "drain_ms",
            reason: refusal.to_string(),
        },
    )?;
    Ok(by_pool(&removals))
}

/// Returns the real servers that `revision` has removed, and that still drain.
pub(super) fn of_revision(state: &State, revision: u64) -> Vec<v1::RemovedServers> {
    by_pool(&Vec::from_iter(state.removals().filter(|it| it.revision == revision).cloned()))
}

fn by_pool(removals: &[Removal]) -> Vec<v1::RemovedServers> {
    let describe = |of_pool: &[Removal]| v1::RemovedServers {
        pool: of_pool[0].pool.clone(),
        real_servers: of_pool.iter().map(|it| it.server.socket_addr().to_string()).collect(),
        drain_ms: u64::try_from(of_pool[0].drain.limit().as_millis()).unwrap_or(u64::MAX),
    };
    removals.chunk_by(|left, right| left.pool == right.pool).map(describe).collect()
}
