//! Determines how the real servers that a change removes will drain, and ends such drains early.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::change::drain_request;
use lvsmesh_core::command::{Command, RemovalDrain, RemovalId};
use lvsmesh_core::model::Document;
use lvsmesh_core::state::{Removal, State};
use lvsmesh_core::time::millis;
use lvsmesh_proto::v1;

use super::document_jobs;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;

pub(super) fn requested(state: &State, drain_ms: Option<u64>, message: &str) -> RemovalDrain {
    state.removal_drain(drain_ms.map(Duration::from_millis), message)
}

/// Returns the real servers that start to drain. Fails if `drain_ms` asks for a drain that the change cannot have.
pub(super) async fn predict(
    state: &Arc<State>,
    document: &Arc<Document>,
    drain_ms: Option<u64>,
    message: &str,
) -> Result<Vec<v1::RemovedServers>, CallError> {
    let drain = requested(state, drain_ms, message);
    let job = move |state: &State, document: &Document| {
        if drain_ms > Some(0) {
            drain_request::check(state.declared_document(), document)?;
        }
        Ok(state.removals_started_by(document, drain))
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

/// Ends the drains of these real servers, which earlier revisions have removed. Ignores those that do not drain.
pub(super) async fn cut(
    fleet: &FleetHandle,
    context: &CallContext,
    servers: &[v1::RemovedServers],
) -> Result<(), CallError> {
    let state = fleet.applied_state();
    let removals = servers.iter().flat_map(|of_pool| {
        let addresses = of_pool.real_servers.iter().filter_map(|it| it.parse().ok());
        addresses.filter_map(|address| state.removal(&of_pool.pool, address))
    });
    let ended: BTreeSet<RemovalId> = removals.map(Removal::id).collect();
    let Some(first) = ended.first() else { return Ok(()) };
    let description = match ended.len() - 1 {
        0 => format!("cut the drain of {}", first.real_server),
        more => format!("cut the drains of {} and {more} more", first.real_server),
    };
    let command = Command::EndRemovals(ended.into_iter().collect());
    fleet.propose_audited(context, description, command).await.map(drop)
}

fn by_pool(removals: &[Removal]) -> Vec<v1::RemovedServers> {
    let describe = |of_pool: &[Removal]| v1::RemovedServers {
        pool: of_pool[0].pool.clone(),
        real_servers: of_pool.iter().map(|it| it.server.socket_addr().to_string()).collect(),
        drain_ms: millis(of_pool[0].drain.limit()),
    };
    removals.chunk_by(|left, right| left.pool == right.pool).map(describe).collect()
}
