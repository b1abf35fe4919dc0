//! Handles the leader's probe requests: probes of this machine (sent by `remote_probe.rs`) and second opinions (sent by
//! `second_opinion.rs`).

use std::sync::Arc;

use lvsmesh_core::model::{Check, Document, PoolSource, RealServer};
use lvsmesh_core::probes::queries;
use lvsmesh_proto::internal::v1::{ProbeRequest, ProbeResponse, SecondOpinionRequest};
use lvsmesh_proto::v1;

use super::command::AllowedPrograms;
use super::connect::ProbeResult;
use super::probe::{Probe, ProbeKind, run_own_probe, run_probe};
use super::remote_probe::RemoteProbe;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::handle::FleetHandle;

/// The agent's share of the probe timeout, in quarters. The rest is left for reporting a timeout to the leader.
const AGENT_TIMEOUT_QUARTERS: u32 = 3;

/// Runs a probe for another agent. Rejects a target that is not an address of this machine.
pub(crate) async fn handle_probe_request(
    fleet: &FleetHandle,
    allowed: &Arc<AllowedPrograms>,
    request: ProbeRequest,
) -> Result<ProbeResponse, CallError> {
    let (check, real_server) = parse_request(&fleet.identity.fleet, request)?;
    let state = fleet.applied_state();
    let local_addresses = state
        .member(fleet.identity.id)
        .map_or(&[][..], |local_addresses| &local_addresses.addresses);
    if !local_addresses.contains(&real_server.address) {
        return Err(invalid_pool_error(format!(
            "{} is not an address of this node",
            real_server.address
        )));
    }
    let probe = Probe {
        kind: ProbeKind::from_check(&check, allowed),
        target: real_server.socket_addr().into(),
        timeout: check.timeout * AGENT_TIMEOUT_QUARTERS / 4,
    };
    Ok(to_response(run_own_probe(probe).await))
}

/// Repeats one of the leader's probes, using the check's definition in this node's own state.
pub(crate) async fn second_opinion(
    fleet: &FleetHandle,
    allowed: &Arc<AllowedPrograms>,
    request: &SecondOpinionRequest,
) -> Result<ProbeResponse, CallError> {
    let SecondOpinionRequest { pool, real_server, position } = request;
    let state = fleet.applied_state();
    // This node may have taken over the address that the leader has for a dead director.
    if !state.member(fleet.identity.id).is_some_and(|own| own.is_director()) {
        return Err(CallError::NotDirector { action: "give a second opinion".to_owned() });
    }
    let server_queries =
        real_server.parse().ok().and_then(|address| queries(&state, pool, address));
    let query = server_queries.and_then(|server_queries| {
        server_queries.into_iter().nth(usize::try_from(*position).ok()?)
    });
    let query = query.ok_or_else(|| CallError::Field {
        field: "real_server",
        reason: format!(
            "pool {pool} does not have the requested health check for real server {real_server}"
        ),
    })?;
    let kind = match query.agent {
        Some(agent) => {
            ProbeKind::Delegate(Arc::new(RemoteProbe::new(&fleet.channels, agent, &query)))
        }
        None => ProbeKind::from_check(&query.settings, allowed),
    };
    let own = state.member(fleet.identity.id).map_or(&[][..], |own| &own.addresses);
    let probe = Probe::from_query(&query, kind, &Arc::default(), &allowed.source_candidates(own));
    Ok(to_response(run_probe(probe).await))
}

fn to_response(result: ProbeResult) -> ProbeResponse {
    match result {
        ProbeResult::Healthy => ProbeResponse::default(),
        ProbeResult::Weighted(weight) => {
            ProbeResponse { weight: Some(weight), ..ProbeResponse::default() }
        }
        ProbeResult::Failed(fault) => ProbeResponse { fault, ..ProbeResponse::default() },
        ProbeResult::NotRun(reason) => {
            ProbeResponse { unasked: reason, ..ProbeResponse::default() }
        }
    }
}

/// Extracts the check and the real server from a request, validating them as a document.
fn parse_request(fleet: &str, request: ProbeRequest) -> Result<(Check, RealServer), CallError> {
    let document = v1::Document {
        fleet: Some(v1::Fleet { name: fleet.to_owned(), ..v1::Fleet::default() }),
        pools: request.pool.into_iter().collect(),
        ..v1::Document::default()
    };
    let document =
        Document::try_from(document).map_err(|error| invalid_pool_error(error.to_string()))?;
    let pool = document.pools.first().map(|pool| (pool.checks.as_slice(), &pool.source));
    match pool {
        Some(([check], PoolSource::Listed(listed))) if let [real_server] = listed.as_slice() => {
            Ok((check.clone(), *real_server))
        }
        _ => Err(invalid_pool_error("expected one health check and one real server".to_owned())),
    }
}

fn invalid_pool_error(reason: String) -> CallError {
    CallError::Field { field: "pool", reason }
}
