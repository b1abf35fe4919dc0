//! `lvsctl override`: forces a real server's weight or health, regardless of the document and health checks.

use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::command::{Command, Override, Place, Verdict};
use lvsmesh_core::document::limits::WEIGHT;
use lvsmesh_core::model::{RealServer, text};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::{Request, Response};

use super::drain::{matching_real_servers, resolve_listed_target};
use super::last_server::Outages;
use super::pool_limits::PoolSelection;
use crate::api::changes::apply::validate_message_len;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;

/// Maximum duration of an override. Longer-lasting settings belong in the document.
const MAX_OVERRIDE_LIFETIME: Duration = Duration::from_hours(366 * 24);

pub(crate) async fn set_override(
    fleet: &FleetHandle,
    request: Request<v1::SetOverrideRequest>,
) -> Result<v1::SetOverrideResponse, CallError> {
    let unverified = request.get_ref().unverified_author.clone();
    let context = CallContext::for_idempotent_call_by(&request, &unverified);
    let message = request.into_inner();
    let verdict = parse_verdict(&message)?;
    let execute = || execute_override(fleet, &message, verdict, &context);
    let call = fleet.call_leader_or_holder(&context, execute, async |channels, address| {
        let request = context.request(message.clone());
        channels.control_client(address).set_override(request).await.map(Response::into_inner)
    });
    call.await
}

async fn execute_override(
    fleet: &FleetHandle,
    request: &v1::SetOverrideRequest,
    verdict: Option<Verdict>,
    context: &CallContext,
) -> Result<v1::SetOverrideResponse, CallError> {
    let state = fleet.serving.state();
    let what = &request.what;
    let selection =
        PoolSelection { what, pool: &request.pool, allow_unknown: request.allow_unknown };
    let places = selection.limit(&state, context, resolve_listed_target(&state, what)?)?;
    let is_affected = |pool: &str, real_server: &RealServer| {
        verdict.is_some() || is_cleared(&state, &places, pool, real_server)
    };
    let selected = matching_real_servers(&state, &places, is_affected);
    if selected.is_empty() && verdict.is_some() && !request.allow_unknown {
        return Err(CallError::UnknownRealServer { what: what.clone() });
    }
    let has_target_address = |place: &Place| places.iter().any(|it| it.address == place.address);
    if verdict.is_none() && !state.overrides().any(|(place, _)| has_target_address(place)) {
        let command = Command::Override { places, value: None };
        let local_warning =
            fleet.submit_noop_undo(context, audit_description(request, None), command).await?;
        let warnings = local_warning.into_iter().collect();
        return Ok(v1::SetOverrideResponse { warnings, ..Default::default() });
    }
    let now = unix_ms();
    let end_ms = (request.lifetime_ms > 0).then(|| now.saturating_add(request.lifetime_ms));
    let new_override = verdict.map(|verdict| Override {
        verdict,
        author: context.author.clone(),
        unix_ms: now,
        message: request.message.clone(),
        end_ms,
    });
    let description = audit_description(request, verdict);
    let mut real_servers: Vec<String> = selected.iter().map(SocketAddr::to_string).collect();
    if real_servers.is_empty() {
        // An override can outlast its real server.
        let cleared =
            state.overrides().filter(|(place, _)| places.iter().any(|it| it.covers(place)));
        real_servers.extend(cleared.map(|(place, _)| place.real_server()));
    }
    let remaining_warning = match verdict {
        None => wider_override_warning(&state, &places),
        Some(_) => prevailing_override_warning(&state, &places),
    };
    let command = Command::Override { places, value: new_override };
    let outages = Outages::predict(fleet, context, &command, request.refuse_outage).await;
    if outages.is_refused {
        let refused_outages = outages.lines;
        return Ok(v1::SetOverrideResponse { refused_outages, ..Default::default() });
    }
    let local_warning = fleet.submit_drain_or_override(context, description, command).await?;
    tracing::info!(what, ?verdict, author = context.author, "override");
    Ok(v1::SetOverrideResponse {
        real_servers,
        end_unix_ms: end_ms.unwrap_or_default(),
        warnings: outages.lines.into_iter().chain(remaining_warning).chain(local_warning).collect(),
        refused_outages: Vec::new(),
    })
}

/// Whether clearing `targets` removes the override that applies to `real_server`.
fn is_cleared(state: &State, targets: &[Place], pool: &str, real_server: &RealServer) -> bool {
    let place = state.overridden_at(pool, real_server);
    place.is_some_and(|place| targets.iter().any(|target| target.covers(place)))
}

/// Returns a warning if `targets` names one port of an address that is overridden on all ports.
fn wider_override_warning(state: &State, targets: &[Place]) -> Option<String> {
    let is_wider = |place: &Place| targets.iter().any(|it| place != it && place.covers(it));
    let (place, _) = state.overrides().find(|(place, _)| is_wider(place))?;
    Some(format!(
        "the override of {place} still applies; clear it with `lvsctl override {place} --clear`"
    ))
}

/// Returns a warning if an override for all pools takes precedence over a new one for a single pool.
fn prevailing_override_warning(state: &State, targets: &[Place]) -> Option<String> {
    let overlaps = |place: &Place, target: &Place| {
        place.address == target.address && place.port.zip(target.port).is_none_or(|(a, b)| a == b)
    };
    let (place, prevailing) = state.overrides().find(|(place, _)| {
        place.pool.is_none() && targets.iter().any(|it| it.pool.is_some() && overlaps(place, it))
    })?;
    Some(format!("an override of {place} for all pools takes precedence: {prevailing}"))
}

/// Validates the request and returns the weight or health state to force, or `None` to clear the override.
fn parse_verdict(request: &v1::SetOverrideRequest) -> Result<Option<Verdict>, CallError> {
    validate_message_len(&request.message)?;
    let invalid = |field, reason| Err(CallError::Field { field, reason });
    let max_lifetime = MAX_OVERRIDE_LIFETIME.as_millis();
    if u128::from(request.lifetime_ms) > max_lifetime {
        let given = text::duration(Duration::from_millis(request.lifetime_ms));
        let limit = text::duration(MAX_OVERRIDE_LIFETIME);
        return invalid("lifetime_ms", format!("{given} exceeds the limit of {limit}"));
    }
    match (request.weight, request.up) {
        (Some(_), Some(_)) => {
            invalid("weight", "specify either a weight or up/down, not both".to_owned())
        }
        (Some(weight), None) if !WEIGHT.contains(&weight.into()) => {
            invalid("weight", format!("{weight} exceeds the limit of {}", WEIGHT.end()))
        }
        (Some(weight), None) => Ok(Some(Verdict::Weight(weight))),
        (None, Some(true)) => Ok(Some(Verdict::Up)),
        (None, Some(false)) => Ok(Some(Verdict::Down)),
        (None, None) => Ok(None),
    }
}

/// Formats the request as an `lvsctl` command for the audit log.
fn audit_description(request: &v1::SetOverrideRequest, verdict: Option<Verdict>) -> String {
    let mut description = format!("override {}", request.what);
    description += &match verdict {
        Some(Verdict::Weight(weight)) => format!(" --weight {weight}"),
        Some(Verdict::Up) => " --up".to_owned(),
        Some(Verdict::Down) => " --down".to_owned(),
        None => " --clear".to_owned(),
    };
    if verdict.is_some() && request.lifetime_ms > 0 {
        let lifetime = Duration::from_millis(request.lifetime_ms);
        description += &format!(" --for {}", text::duration(lifetime));
    }
    if !request.message.is_empty() {
        description += &format!(": {}", request.message);
    }
    description
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{TestFleet, ip};

    #[test]
    fn clearing_one_port_does_not_claim_to_clear_the_whole_address() {
        let mut fleet = TestFleet::new();
        let real_server = RealServer::new(ip(3), 80, 3);
        let (address, port) = ([Place::all_ports(ip(3))], [Place::at(real_server.socket_addr())]);
        let (author, message) = (String::new(), String::new());
        let said =
            Some(Override { verdict: Verdict::Down, author, unix_ms: 1, message, end_ms: None });
        fleet.apply_command(Command::Override { places: address.to_vec(), value: said });
        assert!(is_cleared(&fleet.state, &address, "web", &real_server));
        assert_eq!(wider_override_warning(&fleet.state, &address), None);
        assert!(!is_cleared(&fleet.state, &port, "web", &real_server));
        let warning = wider_override_warning(&fleet.state, &port).unwrap();
        assert!(warning.ends_with("`lvsctl override 192.168.3.3 --clear`"), "{warning}");
    }

    #[test]
    fn override_request_is_validated_and_formatted_for_audit_log() {
        let describe = |weight, up, lifetime_ms| {
            let (what, message) = ("rs-1".to_owned(), "trial".to_owned());
            let request =
                v1::SetOverrideRequest { what, weight, up, lifetime_ms, message, ..<_>::default() };
            parse_verdict(&request)
                .map(|verdict| audit_description(&request, verdict))
                .map_err(|error| error.to_string())
        };
        let year = 366 * 24 * 3_600_000;
        #[rustfmt::skip]
        let cases = [
            (describe(Some(5), None, 7_200_000),     Ok("override rs-1 --weight 5 --for 2h: trial")),
            (describe(None, Some(true), 0),          Ok("override rs-1 --up: trial")),
            (describe(None, Some(false), year),      Ok("override rs-1 --down --for 8784h: trial")),
            (describe(None, None, 0),                Ok("override rs-1 --clear: trial")),
            (describe(None, Some(true), year + 1),   Err("lifetime_ms: 31622400001ms exceeds the limit of 8784h")),
            (describe(Some(1 << 31), None, 0),       Err("weight: 2147483648 exceeds the limit of 2147483647")),
            (describe(Some(1), Some(true), 0),       Err("weight: specify either a weight or up/down, not both")),
        ];
        for (actual, expected) in cases {
            assert_eq!(actual, expected.map(str::to_owned).map_err(str::to_owned));
        }
    }
}
