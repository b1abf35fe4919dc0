//! The status of pools, of their discovery sources and of their real servers, whether or not a service uses them.

use std::collections::BTreeSet;

use lvsmesh_core::command::{SourceStatus, Verdict};
use lvsmesh_core::discovery::unlisted_reason;
use lvsmesh_core::kernel_target::discovery_pause;
use lvsmesh_core::kernel_target::vip_tests::AWAITS_VIP_REASON;
use lvsmesh_core::model::{Pool, PoolSource, RealServer};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::SyncState;
use lvsmesh_proto::v1;

use crate::fleet::reports::node_status::{NodeResponses, successful_responses};

pub(super) fn statuses(state: &State, has_leader: bool, has_holder: bool) -> Vec<v1::PoolStatus> {
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let status = |pool: &Pool| {
        let source = match &pool.source {
            PoolSource::Listed(_) => "listed",
            PoolSource::Discovery(source) => source.name(),
        };
        let discovered = state.discovered(&pool.name);
        let pause = if has_leader { None } else { discovery_pause(state, &pool.name, has_holder) };
        let (sync_state, reason) = match (pause, discovered.map(|it| &it.status)) {
            (Some(reason), _) => (SyncState::Paused.name(), reason),
            (_, Some(SourceStatus::Synced)) => (SyncState::Synced.name(), ""),
            (_, Some(SourceStatus::Stale(reason))) => (SyncState::Stale.name(), reason.as_str()),
            (_, Some(SourceStatus::Lost(reason))) => (SyncState::Lost.name(), reason.as_str()),
            _ if matches!(pool.source, PoolSource::Listed(_)) => ("", ""),
            _ => (SyncState::Lost.name(), "no response from the discovery source yet"),
        };
        let draining = match discovered {
            Some(discovered) => discovered.unlisted.len(),
            None => state.removals().filter(|removal| removal.pool == pool.name).count(),
        };
        v1::PoolStatus {
            name: pool.name.clone(),
            source: source.to_owned(),
            state: sync_state.to_owned(),
            reason: reason.to_owned(),
            real_servers: count(state.real_servers(pool).len()),
            draining: Some(count(draining)).filter(|it| *it > 0),
            servers: Vec::new(),
        }
    };
    state.document().pools.iter().map(status).collect()
}

/// Adds the real servers to the result of [`statuses`].
pub(super) fn add_servers(
    statuses: &mut [v1::PoolStatus],
    state: &State,
    responses: &NodeResponses,
) {
    let reported = successful_responses(responses).flat_map(|(_, it)| &it.bridging);
    let bridging: BTreeSet<(&str, &str)> = reported.map(|it| (&*it.pool, &*it.address)).collect();
    for (status, pool) in statuses.iter_mut().zip(&state.document().pools) {
        status.servers =
            state.real_servers(pool).iter().map(|it| server(state, pool, it)).collect();
        for server in &mut status.servers {
            let serves = matches!(server.state.as_str(), "up" | "unchecked");
            if serves && bridging.contains(&(&pool.name, &server.address)) {
                "bridging".clone_into(&mut server.state);
                "it has left the source, and the listed servers cannot serve yet"
                    .clone_into(&mut server.reason);
            }
        }
    }
}

fn server(state: &State, pool: &Pool, server: &RealServer) -> v1::PoolServer {
    let address = server.socket_addr();
    let forced =
        state.overridden(&pool.name, server).filter(|it| !matches!(it.verdict, Verdict::Weight(_)));
    let (label, reason) = if let Some(reason) = unlisted_reason(state, pool, address) {
        ("draining", reason)
    } else if let Some((_, drain)) = state.drained(&pool.name, server, None) {
        ("drained", drain.to_string())
    } else if let Some(forced) = forced {
        (if forced.verdict == Verdict::Up { "up" } else { "down" }, forced.to_string())
    } else if let Some(fault) = state.fault(&pool.name, address) {
        ("down", fault.to_string())
    } else if state.discovered(&pool.name).is_some_and(|it| it.awaiting_vip.contains(&address)) {
        ("down", AWAITS_VIP_REASON.to_owned())
    } else if let Some(cause) = state.suspicion(&pool.name, address) {
        ("suspect", cause.to_owned())
    } else {
        let is_checked = pool.checks.iter().any(|it| it.is_for(address));
        (if is_checked { "up" } else { "unchecked" }, String::new())
    };
    v1::PoolServer {
        address: address.to_string(),
        weight: server.weight,
        state: label.to_owned(),
        reason,
    }
}
