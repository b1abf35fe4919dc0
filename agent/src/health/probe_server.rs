//! Probes for the leader: this machine (`remote_probe.rs` asks), or a real server that the leader does not reach (`second_opinion.rs` asks).

use std::sync::Arc;

use lvsmesh_core::health_probes::queries;
use lvsmesh_core::model::{Check, Document, PoolSource, RealServer};
use lvsmesh_proto::internal::v1::{ProbeRequest, ProbeResponse, SecondOpinionRequest};
use lvsmesh_proto::v1;

use super::command::AllowedPrograms;
use super::connect::ProbeResult;
use super::probe::{Probe, ProbeKind, made};
use super::remote_probe::RemoteProbe;
use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;

/// Of the time that a probe may take, the agent has so many quarters: it is to say itself that it got no answer.
const QUARTERS: u32 = 3;

/// Makes the probe that another agent asks for, if it goes to this machine.
pub async fn answer(
    fleet: &FleetHandle,
    allowed: &Arc<AllowedPrograms>,
    request: ProbeRequest,
) -> Result<ProbeResponse, CallError> {
    let (check, real_server) = read(&fleet.identity.fleet, request)?;
    let state = fleet.applied_state();
    let own = state.member(fleet.identity.id).map_or(&[][..], |own| &own.addresses);
    if !own.contains(&real_server.address) {
        return Err(wrong(format!("{} is not an address of this node", real_server.address)));
    }
    let probe = Probe {
        how: ProbeKind::of(&check, allowed),
        target: real_server.socket_addr().into(),
        patience: check.timeout * QUARTERS / 4,
    };
    Ok(response(made(probe).await))
}

/// Repeats one of the leader's probes, as this node's own state describes it.
pub async fn second_opinion(
    fleet: &FleetHandle,
    allowed: &Arc<AllowedPrograms>,
    request: &SecondOpinionRequest,
) -> Result<ProbeResponse, CallError> {
    let SecondOpinionRequest { pool, real_server, position } = request;
    let state = fleet.applied_state();
    // It may have the address that the leader knows for a dead director.
    if !state.member(fleet.identity.id).is_some_and(|own| own.is_director()) {
        return Err(CallError::NotDirector { action: "give a second opinion".to_owned() });
    }
    let all = real_server.parse().ok().and_then(|at| queries(&state, pool, at));
    let query = all.and_then(|all| all.into_iter().nth(usize::try_from(*position).ok()?));
    let query = query.ok_or_else(|| CallError::Field {
        field: "real_server",
        reason: format!(
            "pool {pool} does not have the requested health check for real server {real_server}"
        ),
    })?;
    let how = match query.agent {
        Some(agent) => {
            ProbeKind::Delegate(Arc::new(RemoteProbe::new(&fleet.channels, agent, &query)))
        }
        None => ProbeKind::of(&query.settings, allowed),
    };
    let own = state.member(fleet.identity.id).map_or(&[][..], |own| &own.addresses);
    Ok(response(made(Probe::of(&query, how, &Arc::default(), own)).await))
}

fn response(found: ProbeResult) -> ProbeResponse {
    match found {
        ProbeResult::Well => ProbeResponse::default(),
        ProbeResult::Weighs(weight) => {
            ProbeResponse { weight: Some(weight), ..ProbeResponse::default() }
        }
        ProbeResult::Failed(fault) => ProbeResponse { fault, ..ProbeResponse::default() },
        ProbeResult::Unasked(unasked) => ProbeResponse { unasked, ..ProbeResponse::default() },
    }
}

/// By the rules of a document.
fn read(fleet: &str, request: ProbeRequest) -> Result<(Check, RealServer), CallError> {
    let document = v1::Document {
        fleet: Some(v1::Fleet { name: fleet.to_owned(), ..v1::Fleet::default() }),
        pools: request.pool.into_iter().collect(),
        ..v1::Document::default()
    };
    let document = Document::try_from(document).map_err(|error| wrong(error.to_string()))?;
    let pool = document.pools.first().map(|pool| (pool.checks.as_slice(), &pool.source));
    match pool {
        Some(([check], PoolSource::Listed(listed))) if let [real_server] = listed.as_slice() => {
            Ok((check.clone(), *real_server))
        }
        _ => Err(wrong("expected one health check and one real server".to_owned())),
    }
}

fn wrong(reason: String) -> CallError {
    CallError::Field { field: "pool", reason }
}
