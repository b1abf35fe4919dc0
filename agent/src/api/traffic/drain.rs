//! `lvsctl drain` and `undrain`. A drained real server gets no new connections, regardless of its weight.

mod authors;
mod close;
mod undrain_outlook;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::command::{Command, Drain, Place};
use lvsmesh_core::document::dh_zero_weight_warning;
use lvsmesh_core::kernel_target;
use lvsmesh_core::kernel_target::UndrainOutlook;
use lvsmesh_core::kernel_target::copy_roles::missing_copy_reason;
use lvsmesh_core::model::{Member, RealServer, Scheduler, Service, VipIndex};
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use lvsmesh_core::vrrp::Master;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::{Request, Response};

use super::last_server::Outages;
use super::pool_limits::PoolSelection;
use crate::api::changes::apply::validate_message_len;
use crate::api::reads::explain_weights;
use crate::fleet::calls::call_error::{CallError, require_member};
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::sets::set_holders::GroupReports;
use crate::health::on_demand::OnDemandChecks;
use crate::status::found_services::drain_warning;

pub(crate) async fn drain_real_servers(
    fleet: &FleetHandle,
    checks: &OnDemandChecks,
    request: Request<v1::DrainRequest>,
) -> Result<v1::DrainResponse, CallError> {
    let unverified = request.get_ref().unverified_author.clone();
    let context = CallContext::for_idempotent_call_by(&request, &unverified);
    let message = request.into_inner();
    validate_message_len(&message.message)?;
    let execute = || execute_drain(fleet, checks, &message, &context);
    let call = fleet.call_leader_or_holder(&context, execute, async |channels, address| {
        let request = context.request(message.clone());
        channels.control_client(address).drain(request).await.map(Response::into_inner)
    });
    call.await
}

async fn execute_drain(
    fleet: &FleetHandle,
    checks: &OnDemandChecks,
    request: &v1::DrainRequest,
    context: &CallContext,
) -> Result<v1::DrainResponse, CallError> {
    let author = context.author.as_str();
    let state = fleet.serving.state();
    close::check_request(request)?;
    let mut places = parse_targets(&state, request)?;
    let for_reboot = request.for_reboot;
    if for_reboot || context.only.is_some() {
        omit_reported_addresses(&state, &request.what, &mut places);
    }
    let v1::DrainRequest { what, pool, allow_unknown, .. } = request;
    let selection = PoolSelection { what, pool, allow_unknown: *allow_unknown };
    places = selection.limit(&state, context, places)?;
    // Set if the request concerns only the caller's own drains.
    let own = (state.allows(Feature::SHARED_FLEET) && !request.all_authors).then_some(author);
    if request.undo && !for_reboot && own.is_some() {
        authors::refuse_undrain_of_others(&state, context, what, &places)?;
    }
    let selected = select_real_servers(&state, &places, request, own)?;
    let mut response = v1::DrainResponse {
        closable: true,
        checked: request.undo && request.if_healthy,
        changed: Some(begins_or_ends_drain(&state, &places, &selected, request, own)),
        director: named_director(&state, &request.what, &places),
        real_servers: selected.iter().map(ToString::to_string).collect(),
        services: affected_services(&state, &request.service, &places),
        ..v1::DrainResponse::default()
    };
    if request.close {
        return close::close_drains(fleet, context, request, places, response).await;
    }
    // `lvsctl undrain` learns from this response that the name means a director, whose undrain is then recorded.
    let means_director = response.director.is_some_and(|it| it.drained && !it.in_pool);
    if request.undo && !for_reboot && means_director && response.changed == Some(false) {
        return Ok(response);
    }
    if for_reboot && is_reboot_noop(&state, &places, &selected, request.undo) {
        if let Some(node) = &context.only {
            places = restrict_to_own_addresses(&state, node, places, DrainsByOthers::Skip, author)
                .unwrap_or_default();
        }
        if request.undo && !places.is_empty() {
            let command = Command::Rebooted { places };
            let local_warning =
                fleet.submit_noop_undo(context, audit_description(request), command).await?;
            response.warnings.extend(local_warning);
        }
        return Ok(response);
    }
    if let Some(node) = context.only.as_ref().filter(|_| own.is_some() && !for_reboot) {
        check_own_addresses(&state, node, &places)?;
    } else if let Some(node) = &context.only {
        // Ending reboot drains needs no ownership check, because the state machine leaves other drains in place.
        let drains_by_others =
            if request.undo && !for_reboot { DrainsByOthers::Reject } else { DrainsByOthers::Skip };
        places = restrict_to_own_addresses(&state, node, places, drains_by_others, author)?;
    }
    let drain = (!request.undo).then(|| Drain {
        author: author.to_owned(),
        unix_ms: unix_ms(),
        message: request.message.clone(),
        for_reboot,
        closed: !for_reboot && close::are_closed(&state, &places),
    });
    let command = match (drain, own) {
        (None, _) if for_reboot => Command::Rebooted { places: places.clone() },
        (None, Some(_)) => Command::Undrain { places: places.clone(), author: author.to_owned() },
        (drain, _) => Command::Drain { places: places.clone(), drain },
    };
    let mut outages = None;
    if request.undo {
        let mut undrained = State::clone(&state);
        undrained.apply_locally(0, command.clone());
        if !for_reboot {
            response.remaining_drains = authors::drains_by_others(&undrained, author, &places);
        }
        let mut outlook = UndrainOutlook::new(&undrained, &places);
        if request.if_healthy {
            undrain_outlook::recheck(&mut outlook, checks, context.deadline).await;
            response.warnings.extend(undrain_outlook::unchecked_warnings(&outlook));
        }
        response.faults = undrain_outlook::to_proto(outlook.faults);
        response.idle = undrain_outlook::to_proto(outlook.idle);
        if request.if_healthy && !response.faults.is_empty() {
            return Ok(v1::DrainResponse {
                changed: Some(false),
                real_servers: Vec::new(),
                ..response
            });
        }
    } else {
        let outages =
            outages.insert(Outages::predict(fleet, context, &command, request.refuse_outage).await);
        if outages.is_refused {
            let refused_outages = outages.lines.clone();
            return Ok(v1::DrainResponse { refused_outages, ..v1::DrainResponse::default() });
        }
        response.warnings.append(&mut outages.lines);
        if own.is_some() && !for_reboot {
            let others = authors::drains_by_others(&state, author, &places);
            response.warnings.extend(others.iter().map(|it| format!("{it}; that drain stays too")));
        }
        response.warnings.extend(drain_warnings(&state, &request.service, &selected));
        response.warnings.extend(foreign_master_warnings(fleet, &request.service, &selected).await);
    }
    let local_warning =
        fleet.submit_drain_or_override(context, audit_description(request), command).await?;
    response.warnings.extend(local_warning);
    tracing::info!(
        what = request.what,
        service = request.service,
        undo = request.undo,
        author,
        "drain"
    );
    Ok(response)
}

/// Returns the IPVS services whose connections a wait for the drain counts. Empty stands for all.
fn affected_services(state: &State, service: &str, places: &[Place]) -> Vec<v1::IpvsService> {
    let document = state.document();
    let uses_pool = |it: &&Service| {
        let mut tiers = document.tiers(it);
        tiers.any(|tier| places.iter().any(|place| place.pool.as_ref() == Some(&tier.name)))
    };
    let names = match service {
        "" => document.services.iter().filter(uses_pool).map(|it| it.name.as_str()).collect(),
        service => vec![service],
    };
    let keys = names.into_iter().flat_map(|name| kernel_target::service_keys_by_name(state, name));
    keys.map(|key| (&key).into()).collect()
}

/// Whether the request begins or ends a drain. Making a drain for a reboot permanent counts as a new drain. With `own`,
/// only that author's drains count.
fn begins_or_ends_drain(
    state: &State,
    places: &[Place],
    selected: &BTreeSet<SocketAddr>,
    request: &v1::DrainRequest,
    own: Option<&str>,
) -> bool {
    if request.undo {
        return state.drains().any(|drain| ends_drain(state, request, places, own, drain));
    }
    let counts = |drain: &Drain| {
        request.for_reboot
            || (!drain.for_reboot && own.is_none_or(|it| state.is_same_author(it, &drain.author)))
    };
    let is_drained =
        |target: &Place| state.drains().any(|(place, drain)| place == target && counts(drain));
    !selected.is_empty() && !places.iter().all(is_drained)
}

/// Whether an undrain of `targets` ends the `drain` of `place`.
fn ends_drain(
    state: &State,
    request: &v1::DrainRequest,
    targets: &[Place],
    own: Option<&str>,
    (place, drain): (&Place, &Drain),
) -> bool {
    if request.for_reboot {
        return drain.for_reboot && targets.contains(place);
    }
    targets.iter().any(|target| target.covers(place))
        && own.is_none_or(|author| state.may_undrain(author, drain))
}

/// Describes the director `name`, whose addresses are `places`. Returns `None` if there is no such director.
fn named_director(state: &State, name: &str, places: &[Place]) -> Option<v1::NamedDirector> {
    state.member_by_name(name).is_some_and(Member::is_director).then(|| v1::NamedDirector {
        in_pool: !matching_real_servers(state, places, |_, _| true).is_empty(),
        drained: state.routes().drains.contains_key(name),
    })
}

/// Returns a warning for each service on which the drain has no effect, because the fleet does not serve it yet.
async fn foreign_master_warnings(
    fleet: &FleetHandle,
    only_service: &str,
    drained: &BTreeSet<SocketAddr>,
) -> Vec<String> {
    let is_fleet = |master: &Master| matches!(master, Master::ThisAgent | Master::Member);
    let fleet_serves_all =
        fleet.lease.status.borrow().groups.values().all(|it| is_fleet(&it.master));
    // A witness receives no adverts. It leads while keepalived makes every director ineligible.
    let state = fleet.serving.state();
    if fleet_serves_all && fleet.serving.is_holder() && !state.has_trials() {
        return Vec::new();
    }
    let responses = fleet.query_directors().await;
    let views = [kernel_target::explain(&state), kernel_target::explain_trials(&state)].concat();
    let affected = views.iter().filter(|view| {
        (only_service.is_empty() || view.name == only_service)
            && view.real_servers.iter().any(|it| drained.contains(&it.address))
    });
    let (groups, reports) =
        (VipIndex::new(state.declared_document()), GroupReports::new(&responses));
    affected.filter_map(|view| drain_warning(&groups, view, &reports)).collect()
}

/// Returns warnings about the effect on clients of draining these real servers. An empty `only_service` covers
/// all services. `state` is from before the drain.
fn drain_warnings(
    state: &State,
    only_service: &str,
    drained: &BTreeSet<SocketAddr>,
) -> Vec<String> {
    let missing_copy = missing_copy_reason(state, state.declared_document());
    let mut warnings = Vec::new();
    let views = kernel_target::explain(state);
    for view in views.iter().filter(|view| only_service.is_empty() || view.name == only_service) {
        let ready = view.real_servers.iter().filter(|it| it.is_ready());
        let (leaving, staying): (Vec<_>, Vec<_>) =
            ready.partition(|it| drained.contains(&it.address));
        let name = &view.name;
        if leaving.is_empty() {
            continue;
        } else if staying.is_empty() && !view.sorry.is_empty() {
            warnings.push(format!(
                "service {name} has no other real server: new clients go to its sorry pool"
            ));
        } else if view.scheduler == Scheduler::Dh.name() {
            warnings.push(dh_zero_weight_warning(name));
        }
        if let Some(reason) =
            missing_copy.as_ref().filter(|_| view.scheduler == Scheduler::Mh.name())
        {
            warnings.push(format!("a failover drops the open connections of service {name} to a drained real server: {reason}"));
        }
    }
    warnings
}

/// Formats the request as an `lvsctl` command for the audit log.
fn audit_description(request: &v1::DrainRequest) -> String {
    let v1::DrainRequest { what, undo, message, service, .. } = request;
    let mut description = format!("{} {what}", if *undo { "undrain" } else { "drain" });
    if !service.is_empty() {
        description += &format!(" --service {service}");
    }
    if request.close {
        description += " --then close";
    }
    if !undo && !message.is_empty() {
        description += &format!(": {message}");
    }
    description
}

/// Whether a drain for reboot has no effect: the machine is in no pool or, with `undo`, has no such drain.
fn is_reboot_noop(
    state: &State,
    places: &[Place],
    selected: &BTreeSet<SocketAddr>,
    undo: bool,
) -> bool {
    match undo {
        true => !state.drains().any(|(place, drain)| drain.for_reboot && places.contains(place)),
        false => selected.is_empty(),
    }
}

/// Returns the addresses that the request drains, each limited to the request's service if it names one.
fn parse_targets(state: &State, request: &v1::DrainRequest) -> Result<Vec<Place>, CallError> {
    let v1::DrainRequest { what, for_reboot, service, .. } = request;
    let places = resolve_listed_target(state, what)?;
    if service.is_empty() {
        return Ok(places);
    }
    if *for_reboot {
        let reason = "a machine that reboots is drained for all services".to_owned();
        return Err(CallError::Field { field: "service", reason });
    }
    let is_known = state.declared_document().services.iter().any(|it| it.name == *service);
    if !is_known && !request.allow_unknown {
        return Err(explain_weights::unknown_service_error(state, service));
    }
    let for_service = |place| Place { service: Some(service.clone()), ..place };
    Ok(places.into_iter().map(for_service).collect())
}

/// Resolves `NODE`, `ADDRESS` or `ADDRESS:PORT` to real server addresses.
pub(crate) fn resolve_target(state: &State, target: &str) -> Result<Vec<Place>, CallError> {
    if let Ok(socket_addr) = target.parse::<SocketAddr>() {
        return Ok(vec![Place::at(socket_addr)]);
    }
    if let Ok(address) = target.parse::<IpAddr>() {
        return Ok(vec![Place::all_ports(address)]);
    }
    let member = require_member(state, target)?;
    let mut addresses = state.machine_addresses(member);
    // Another member may have come to report an address since this node's drain or override began.
    let marked = state.drains().map(|(it, _)| it).chain(state.overrides().map(|(it, _)| it));
    for address in marked.map(|place| place.address) {
        if state.reported_addresses(member.id).contains(&address) && !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses.into_iter().map(Place::all_ports).collect())
}

/// Like [`resolve_target`], but `ADDRESS:PORT` may also be the IPVS destination of a real server that has port 0.
pub(crate) fn resolve_listed_target(state: &State, target: &str) -> Result<Vec<Place>, CallError> {
    let Ok(destination) = target.parse::<SocketAddr>() else {
        return resolve_target(state, target);
    };
    let (document, exact) = (state.document(), Place::at(destination));
    let without_port = Place { port: Some(0), ..exact.clone() };
    let lists = |pool, place: &Place| state.real_servers(pool).iter().any(|it| place.has(it));
    let mut marked = state.drains().map(|(it, _)| it).chain(state.overrides().map(|(it, _)| it));
    let is_known =
        marked.any(|it| exact.covers(it)) || document.pools.iter().any(|it| lists(it, &exact));
    let services = document.services.iter().filter(|it| it.port() == destination.port());
    let is_alias =
        !is_known && services.flat_map(|it| document.tiers(it)).any(|it| lists(it, &without_port));
    Ok(vec![if is_alias { without_port } else { exact }])
}

/// If `target` is a node, keeps only the addresses with which it has joined. A machine that drains itself has no
/// authority over those that it has reported.
fn omit_reported_addresses(state: &State, target: &str, places: &mut Vec<Place>) {
    if let Some(member) = state.member_by_name(target) {
        places.retain(|place| member.addresses.contains(&place.address));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DrainsByOthers {
    /// Skip a real server that another author has drained, because draining it again would replace that author.
    Skip,
    Reject,
}

fn check_own_addresses(state: &State, node: &str, places: &[Place]) -> Result<(), CallError> {
    let addresses = state.member_by_name(node).map_or(&[][..], |member| &member.addresses);
    match places.iter().find(|place| !addresses.contains(&place.address)) {
        Some(place) => Err(CallError::NotOwn { node: node.to_owned(), what: place.to_string() }),
        None => Ok(()),
    }
}

/// Restricts a node's request to its own addresses. A node may not undo another author's drain.
fn restrict_to_own_addresses(
    state: &State,
    node: &str,
    places: Vec<Place>,
    drains_by_others: DrainsByOthers,
    author: &str,
) -> Result<Vec<Place>, CallError> {
    let rejects = drains_by_others == DrainsByOthers::Reject;
    check_own_addresses(state, node, &places)?;
    let drain_by_other = |place: &Place| {
        state.drains().find(|(drained, drain)| {
            let is_affected = *drained == place || (rejects && place.covers(drained));
            is_affected && drain.author != author
        })
    };
    match places.iter().find_map(drain_by_other) {
        Some((place, drain)) if rejects => {
            Err(CallError::DrainedByOthers { what: place.to_string(), drain: drain.to_string() })
        }
        Some(_) | None => {
            Ok(places.into_iter().filter(|place| drain_by_other(place).is_none()).collect())
        }
    }
}

/// Returns the real servers that the request drains or undrains.
fn select_real_servers(
    state: &State,
    places: &[Place],
    request: &v1::DrainRequest,
    own: Option<&str>,
) -> Result<BTreeSet<SocketAddr>, CallError> {
    let v1::DrainRequest { what, undo, for_reboot, service, .. } = request;
    if !undo {
        let selected = match service.as_str() {
            "" => matching_real_servers(state, places, |_, _| true),
            service => service_real_servers(state, places, service),
        };
        return match selected.is_empty() && !for_reboot && !request.allow_unknown {
            true if service.is_empty() => Err(CallError::UnknownRealServer { what: what.clone() }),
            true => Err(CallError::NotThere {
                what: format!("service `{service}` has no real server {what}"),
                hint: format!("`lvsctl explain {service}` lists them"),
            }),
            false => Ok(selected),
        };
    }
    let is_ended = |drain: &(&Place, &Drain)| ends_drain(state, request, places, own, *drain);
    let applies_to_service = |place: &Place| {
        service.is_empty() || place.service.as_ref().is_none_or(|other| other == service)
    };
    let drains_of = |pool: &str, real_server: &RealServer| -> Vec<(&Place, &Drain)> {
        let applies = |place: &Place| place.has_in(pool, real_server) && applies_to_service(place);
        state.drains().filter(|(place, _)| applies(place)).collect()
    };
    let undrained = matching_real_servers(state, places, |pool, real_server| {
        let drains = drains_of(pool, real_server);
        !drains.is_empty() && drains.iter().all(is_ended)
    });
    // A drain that covers more than these places is not ended. The response names those of other authors.
    let ends_own = own.filter(|_| state.drains().any(|drain| is_ended(&drain)));
    let is_obstacle = |drain: &(&Place, &Drain)| {
        !is_ended(drain) && ends_own.is_none_or(|author| state.may_undrain(author, drain.1))
    };
    let mut drains = servers_at(state, places).flat_map(|(pool, server)| drains_of(pool, server));
    match drains.find(is_obstacle).filter(|_| undrained.is_empty() && !for_reboot) {
        Some((place, drain))
            if place.pool.is_none() && places.iter().all(|it| it.pool.is_some()) =>
        {
            Err(CallError::DrainedByOthers { what: place.to_string(), drain: drain.to_string() })
        }
        Some((place, _)) => Err(CallError::NotThere {
            what: match (service.as_str(), &place.service) {
                ("", _) | (_, Some(_)) => {
                    format!(
                        "{what} is not drained individually; the drain applies to every real server at its IP address"
                    )
                }
                (service, None) => {
                    format!("{what} is drained for all services, not only for service {service}")
                }
            },
            hint: format!("undrain it with `lvsctl undrain {place}`"),
        }),
        None => Ok(undrained),
    }
}

/// Returns the real servers of `service` that match `places`.
fn service_real_servers(state: &State, places: &[Place], service: &str) -> BTreeSet<SocketAddr> {
    let pools =
        kernel_target::explain_weights(&state.as_if_trials_ended(), service).unwrap_or_default();
    let service_addresses: BTreeSet<SocketAddr> =
        pools.iter().flat_map(|pool| &pool.real_servers).map(|chain| chain.address).collect();
    matching_real_servers(state, places, |_, real_server| {
        service_addresses.contains(&real_server.socket_addr())
    })
}

/// Returns the real servers of all pools that match `places` and `predicate`.
pub(crate) fn matching_real_servers(
    state: &State,
    places: &[Place],
    predicate: impl Fn(&str, &RealServer) -> bool,
) -> BTreeSet<SocketAddr> {
    let matching = servers_at(state, places).filter(|(pool, server)| predicate(pool, server));
    matching.map(|(_, server)| server.socket_addr()).collect()
}

/// Returns the real servers that match `places`, each with the name of its pool.
fn servers_at<'a>(
    state: &'a State,
    places: &[Place],
) -> impl Iterator<Item = (&'a str, &'a RealServer)> {
    let pools = state.document().pools.iter();
    let all = pools.flat_map(|pool| state.real_servers(pool).iter().map(|it| (&*pool.name, it)));
    all.filter(|(pool, server)| places.iter().any(|place| place.has_in(pool, server)))
}

#[cfg(test)]
mod tests;
