//! `lvsctl drain` and `undrain`: real servers get no new connection, whatever weight they have.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::command::{Command, Drain, Place};
use lvsmesh_core::document::refused_by_dh;
use lvsmesh_core::kernel_planner;
use lvsmesh_core::model::RealServer;
use lvsmesh_core::model::{Connections, Scheduler};
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::{Request, Response};

use super::apply::check_message;
use super::explain_weights;
use crate::fleet::call_error::CallError;
use crate::fleet::cluster_version;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;

pub(super) async fn drain(
    fleet: &FleetHandle,
    request: Request<v1::DrainRequest>,
) -> Result<v1::DrainResponse, CallError> {
    let unverified = request.get_ref().unverified_author.clone();
    let context = CallContext::from_call(&request, &unverified, true);
    let message = request.into_inner();
    check_message(&message.message)?;
    fleet
        .call_steering(
            &context,
            || drain_here(fleet, &message, &context),
            async |channels, address| {
                channels
                    .control_client(address)
                    .drain(context.request(message.clone()))
                    .await
                    .map(Response::into_inner)
            },
        )
        .await
}

async fn drain_here(
    fleet: &FleetHandle,
    request: &v1::DrainRequest,
    context: &CallContext,
) -> Result<v1::DrainResponse, CallError> {
    let author = context.author.as_str();
    let state = fleet.serving.state();
    let mut places = asked(&state, request)?;
    let for_reboot = request.for_reboot;
    let meant = meant(&state, &places, request)?;
    let mut answer = v1::DrainResponse {
        warnings: Vec::new(),
        real_servers: meant.iter().map(ToString::to_string).collect(),
        services: kernel_planner::listens(&state, &request.service)
            .iter()
            .map(Into::into)
            .collect(),
    };
    let nothing_drained = request.undo && !state.allows(Feature::Drains);
    if nothing_drained || for_reboot && nothing_to_do(&state, &places, &meant, request.undo) {
        if let Some(node) = &context.only {
            places = own(&state, node, places, false, author).unwrap_or_default();
        }
        if request.undo && !places.is_empty() {
            answer.warnings.extend(
                fleet.steer_unchanged(context, act(request), Command::Rebooted { places }).await?,
            );
        }
        return Ok(answer);
    }
    if let Some(node) = &context.only {
        // Of others' drains one for a reboot changes none, as the log sees to.
        let undo = request.undo && !for_reboot;
        places = own(&state, node, places, undo, author)?;
    }
    let need = cluster_version::command("drain", Feature::Drains);
    answer.warnings.extend(fleet.require(context, &need).await?);
    let drain = (!request.undo).then(|| Drain {
        author: author.to_owned(),
        unix_ms: unix_ms(),
        message: request.message.clone(),
        for_reboot,
    });
    let command = match request.undo && for_reboot {
        true => Command::Rebooted { places },
        false => Command::Drain { places, drain },
    };
    if !request.undo {
        answer.warnings.extend(harm(&state, &request.service, &meant));
    }
    answer.warnings.extend(fleet.steer(context, act(request), command).await?);
    tracing::info!(
        what = request.what,
        service = request.service,
        undo = request.undo,
        author,
        "drain"
    );
    Ok(answer)
}

/// What draining these real servers does to clients, of that service or of all. `state` is from before.
fn harm(state: &State, only: &str, drained: &BTreeSet<SocketAddr>) -> Vec<String> {
    let ipvs = &state.document().fleet.ipvs;
    let hashed_alone = ipvs.connections == Connections::Keep && ipvs.sync.is_none();
    let mut lines = Vec::new();
    for view in
        kernel_planner::explain(state).iter().filter(|view| only.is_empty() || view.name == only)
    {
        let ready = view.real_servers.iter().filter(|it| it.is_ready());
        let (leaving, staying): (Vec<_>, Vec<_>) =
            ready.partition(|it| drained.contains(&it.address));
        let name = &view.name;
        if leaving.is_empty() {
            continue;
        } else if staying.is_empty() {
            let then = if view.sorry.is_empty() { "are refused" } else { "go to its sorry pool" };
            lines.push(format!("service {name} has no other real server: new clients {then}"));
        } else if view.scheduler == Scheduler::Dh.name() {
            lines.push(refused_by_dh(name));
        }
        if hashed_alone && view.scheduler == Scheduler::Mh.name() {
            lines.push(format!("without `fleet.ipvs.sync`, a failover drops the open connections of service {name} to a drained real server"));
        }
    }
    lines
}

/// The command that does it, for the history.
fn act(request: &v1::DrainRequest) -> String {
    let v1::DrainRequest { what, undo, message, service, .. } = request;
    let mut act = format!("{} {what}", if *undo { "undrain" } else { "drain" });
    if !service.is_empty() {
        act += &format!(" --service {service}");
    }
    if !undo && !message.is_empty() {
        act += &format!(": {message}");
    }
    act
}

/// Whether a machine that goes down is in no pool, or one that is back has drained nothing.
fn nothing_to_do(
    state: &State,
    places: &[Place],
    meant: &BTreeSet<SocketAddr>,
    undo: bool,
) -> bool {
    match undo {
        true => !state.drains().any(|(place, drain)| drain.for_reboot && places.contains(place)),
        false => meant.is_empty(),
    }
}

/// What a request is about.
fn asked(state: &State, request: &v1::DrainRequest) -> Result<Vec<Place>, CallError> {
    let v1::DrainRequest { what, for_reboot, service, .. } = request;
    let places = places(state, what)?;
    if service.is_empty() {
        return Ok(places);
    }
    if *for_reboot {
        let reason = "a machine that reboots is drained for all services".to_owned();
        return Err(CallError::Field { field: "service", reason });
    }
    if state.document().services.iter().all(|known| known.name != *service) {
        return Err(explain_weights::no_service(state, service));
    }
    let alone = |place| Place { service: Some(service.clone()), ..place };
    Ok(places.into_iter().map(alone).collect())
}

/// What `NODE`, `ADDRESS` or `ADDRESS:PORT` stands for.
pub(super) fn places(state: &State, what: &str) -> Result<Vec<Place>, CallError> {
    if let Ok(at) = what.parse::<SocketAddr>() {
        return Ok(vec![Place::at(at)]);
    }
    if let Ok(address) = what.parse::<IpAddr>() {
        return Ok(vec![Place::all_ports(address)]);
    }
    let member = state
        .member_by_name(what)
        .ok_or_else(|| CallError::UnknownNode { name: what.to_owned() })?;
    Ok(member.addresses.iter().copied().map(Place::all_ports).collect())
}

/// What of these places a machine may change that asks for itself: its own addresses, unless somebody else has drained them. To drain those again would
/// only hide who it was.
fn own(
    state: &State,
    node: &str,
    places: Vec<Place>,
    undo: bool,
    author: &str,
) -> Result<Vec<Place>, CallError> {
    let addresses = state.member_by_name(node).map_or(&[][..], |member| &member.addresses);
    if let Some(place) = places.iter().find(|place| !addresses.contains(&place.address)) {
        return Err(CallError::NotOwn { node: node.to_owned(), what: place.to_string() });
    }
    let others = |place: &Place| {
        state.drains().find(|(drained, drain)| {
            let touched = *drained == place || (undo && place.covers(drained));
            touched && drain.author != author
        })
    };
    match places.iter().find_map(others) {
        Some((place, drain)) if undo => {
            Err(CallError::DrainedByOthers { what: place.to_string(), drain: drain.to_string() })
        }
        Some(_) | None => Ok(places.into_iter().filter(|place| others(place).is_none()).collect()),
    }
}

/// The real servers that are to be drained, or taken back.
fn meant(
    state: &State,
    places: &[Place],
    request: &v1::DrainRequest,
) -> Result<BTreeSet<SocketAddr>, CallError> {
    let v1::DrainRequest { what, undo, for_reboot, service, .. } = request;
    if !undo {
        let meant = match service.as_str() {
            "" => there(state, places, |_| true),
            service => behind(state, places, service),
        };
        return match meant.is_empty() && !for_reboot {
            true if service.is_empty() => Err(CallError::UnknownRealServer { what: what.clone() }),
            true => Err(CallError::NotThere {
                what: format!("service `{service}` has no real server {what}"),
                hint: format!("`lvsctl explain {service}` lists them"),
            }),
            false => Ok(meant),
        };
    }
    let ends = |place: &Place, drain: &Drain| match for_reboot {
        true => drain.for_reboot && places.contains(place),
        false => places.iter().any(|own| own.covers(place)),
    };
    let counts = |place: &Place| {
        service.is_empty() || place.service.as_ref().is_none_or(|other| other == service)
    };
    let drains = |real: &RealServer| {
        let real = *real;
        state.drains().filter(move |(place, _)| place.has(&real) && counts(place))
    };
    let back = there(state, places, |real| {
        drains(real).next().is_some() && drains(real).all(|(place, drain)| ends(place, drain))
    });
    // What was said of more than these places is not taken back for them.
    let stays = |real: &RealServer| {
        drains(real).find(|(place, drain)| !ends(place, drain)).map(|(place, _)| place.clone())
    };
    let pools = state.document().pools.iter().flat_map(|pool| state.real_servers(pool));
    let mut here = pools.filter(|real| places.iter().any(|place| place.has(real)));
    match here.find_map(stays) {
        Some(place) if back.is_empty() && !for_reboot => Err(CallError::NotThere {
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
        Some(_) | None => Ok(back),
    }
}

/// The real servers at these places that are behind that service.
fn behind(state: &State, places: &[Place], service: &str) -> BTreeSet<SocketAddr> {
    let pools = kernel_planner::chains(state, service).unwrap_or_default();
    let all: BTreeSet<SocketAddr> =
        pools.iter().flat_map(|pool| &pool.real_servers).map(|chain| chain.address).collect();
    there(state, places, |real| all.contains(&real.socket_addr()))
}

/// The real servers at these places, of any pool, that also are as asked.
pub(super) fn there(
    state: &State,
    places: &[Place],
    also: impl Fn(&RealServer) -> bool,
) -> BTreeSet<SocketAddr> {
    let pools = state.document().pools.iter();
    let there = |real: &&RealServer| places.iter().any(|place| place.has(real)) && also(real);
    let all = pools.flat_map(|pool| state.real_servers(pool)).filter(there);
    all.map(RealServer::socket_addr).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::TestFleet;

    fn drain(author: &str, for_reboot: bool) -> Drain {
        Drain { author: author.into(), unix_ms: 1, message: "old disk".into(), for_reboot }
    }

    fn asked(what: &str, undo: bool, for_reboot: bool) -> v1::DrainRequest {
        v1::DrainRequest { what: what.into(), undo, for_reboot, ..v1::DrainRequest::default() }
    }

    /// How many real servers a request means.
    fn count(state: &State, request: &v1::DrainRequest) -> Result<usize, String> {
        let places = super::asked(state, request).map_err(|error| error.to_string())?;
        meant(state, &places, request).map(|meant| meant.len()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_node_stands_for_its_addresses() {
        let mut fleet = TestFleet::new();
        let member = fleet.state.member_by_name("web-1").unwrap().clone();
        let place = Place::all_ports(member.addresses[0]);
        let same = std::slice::from_ref(&place);
        assert_eq!(places(&fleet.state, "web-1").unwrap(), same);
        assert_eq!(places(&fleet.state, &member.addresses[0].to_string()).unwrap(), same);
        let one = places(&fleet.state, "192.0.2.9:80").unwrap();
        assert_eq!(one[0].port, Some(80));
        let unknown = places(&fleet.state, "web-9").unwrap_err();
        assert_eq!(unknown.to_string(), "node `web-9` not found");

        let count = |state: &State, what, undo| count(state, &asked(what, undo, false));
        assert_eq!(count(&fleet.state, "web-1", false), Ok(1));
        let unknown = count(&fleet.state, "192.0.2.9:80", false).unwrap_err();
        assert_eq!(unknown, "real server 192.0.2.9:80 is not in any pool");
        assert_eq!(count(&fleet.state, "web-1", true), Ok(0), "it is not drained");
        let drain = Some(drain("ann", false));
        fleet.run(Command::Drain { places: vec![place], drain });
        assert_eq!(count(&fleet.state, "web-1", true), Ok(1));
        let port = count(&fleet.state, "192.168.3.3:80", true).unwrap_err();
        assert_eq!(
            port,
            "192.168.3.3:80 is not drained individually; the drain applies to every real server at its IP address"
        );
    }

    #[test]
    fn a_drain_may_be_for_one_service_and_is_taken_back_for_it_or_with_all() {
        let mut fleet = TestFleet::new();
        let ask = |service: &str, undo| {
            let service = service.to_owned();
            v1::DrainRequest { service, message: "trial".into(), ..asked("web-1", undo, false) }
        };
        assert_eq!(act(&ask("web", false)), "drain web-1 --service web: trial");
        assert_eq!(act(&ask("web", true)), "undrain web-1 --service web");
        assert_eq!(count(&fleet.state, &ask("web", false)), Ok(1));
        assert_eq!(count(&fleet.state, &ask("wbe", false)), Err("service `wbe` not found".into()));
        let elsewhere = v1::DrainRequest { what: "lvs-1".into(), ..ask("web", false) };
        let refused = "service `web` has no real server lvs-1".to_owned();
        assert_eq!(count(&fleet.state, &elsewhere), Err(refused));
        let reboot = v1::DrainRequest { for_reboot: true, ..ask("web", false) };
        assert!(count(&fleet.state, &reboot).unwrap_err().starts_with("service: "));

        let alone = super::asked(&fleet.state, &ask("web", false)).unwrap();
        let all = places(&fleet.state, "web-1").unwrap();
        let all_but = "web-1 is drained for all services, not only for service web".to_owned();
        #[rustfmt::skip]
        let cases = [
            // drained              taken back for web  taken back
            (vec![],                Ok(0),              Ok(0)),
            (vec![&alone],          Ok(1),              Ok(1)),
            (vec![&all],            Err(all_but.clone()), Ok(1)),
            (vec![&alone, &all],    Err(all_but),       Ok(1)),
        ];
        for (drained, for_web, whole) in cases {
            fleet.run(Command::Drain { places: all.clone(), drain: None });
            for places in &drained {
                let drain = Some(drain("ann", false));
                fleet.run(Command::Drain { places: (*places).clone(), drain });
            }
            assert_eq!(count(&fleet.state, &ask("web", true)), for_web, "{drained:?}");
            assert_eq!(count(&fleet.state, &ask("", true)), whole, "{drained:?}");
        }
    }

    #[test]
    fn a_reboot_is_no_matter_for_a_machine_without_real_servers_and_undoes_no_others_drain() {
        let mut fleet = TestFleet::new();
        assert_eq!(count(&fleet.state, &asked("lvs-1", false, true)), Ok(0));
        let idle = |state: &State, undo| {
            let (request, places) = (asked("web-1", undo, true), places(state, "web-1").unwrap());
            nothing_to_do(state, &places, &meant(state, &places, &request).unwrap(), undo)
        };
        assert!(!idle(&fleet.state, false));
        assert!(idle(&fleet.state, true), "nothing was drained");
        let places = places(&fleet.state, "web-1").unwrap();
        for (author, for_reboot) in [("operator/ann", false), ("local/web-1", true)] {
            let places = places.clone();
            fleet.run(Command::Drain { places: places.clone(), drain: None });
            fleet.run(Command::Drain { places, drain: Some(drain(author, for_reboot)) });
            assert_eq!(idle(&fleet.state, true), !for_reboot, "{author}");
            let back = usize::from(for_reboot);
            assert_eq!(count(&fleet.state, &asked("web-1", true, true)), Ok(back), "{author}");
        }
    }

    #[test]
    fn a_machine_drains_itself_alone_and_undoes_what_it_did() {
        let mut fleet = TestFleet::new();
        let ask = |state: &State, what: &str, undo| {
            own(state, "web-1", places(state, what).unwrap(), undo, "local/web-1")
                .map(|places| places.len())
                .map_err(|error| error.to_string())
        };
        assert_eq!(ask(&fleet.state, "web-1", false), Ok(1));
        let refused = ask(&fleet.state, "lvs-2", false).unwrap_err();
        assert_eq!(
            refused,
            "node `web-1` may change only its own real servers, and 192.168.3.102 is not one of them"
        );
        for (author, undone) in [("local/web-1", true), ("operator/ann", false)] {
            let places = places(&fleet.state, "web-1").unwrap();
            fleet.run(Command::Drain { places, drain: Some(drain(author, false)) });
            assert_eq!(ask(&fleet.state, "web-1", true).is_ok(), undone, "{author}");
        }
        assert_eq!(ask(&fleet.state, "web-1", false), Ok(0), "it stays ann's");
        assert_eq!(
            ask(&fleet.state, "192.168.3.3", true).unwrap_err(),
            "192.168.3.3 was drained by operator/ann: old disk"
        );
    }
}
