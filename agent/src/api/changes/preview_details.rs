//! Reads what the preview of some changes needs from the directors besides their status: listening sockets, open
//! connections, missing schedulers, and the tracked items of failover sets that they may not hold yet.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use futures_util::future::join_all;
use lvsmesh_core::change::preview::{LiveDirectors, NeededDetails, OpenConnections, Usage};
use lvsmesh_core::doctor::modules::{IPVS, Presence};
use lvsmesh_core::failover::director_ranking::Programs;
use lvsmesh_core::model::{Member, Protocol, SetName, Vip};
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::modules;
use lvsmesh_kernel::socket_listing::listening;
use lvsmesh_proto::internal::v1::{self as wire, PreviewDetailsRequest, PreviewDetailsResponse};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::fleet::handle::FleetHandle;

/// Adds the `needed` details to `directors`. Those of a director that is slow stay unknown.
pub(crate) async fn collect(
    fleet: &FleetHandle,
    state: &State,
    needed: &NeededDetails,
    directors: &mut LiveDirectors,
) {
    let mut queries = Vec::new();
    for member in directors.interfaces.keys().filter_map(|id| state.member(*id)) {
        let is_holder = directors.holders.values().any(|id| *id == member.id);
        let request = PreviewDetailsRequest {
            listeners: needed.listeners && is_holder,
            connections: needed.connections && is_holder,
            tracked_sets: needed.tracked_sets.iter().map(ToString::to_string).collect(),
            schedulers: needed.schedulers.iter().map(ToString::to_string).collect(),
        };
        if request != PreviewDetailsRequest::default() {
            queries.push(async move { Some((member.id, query(fleet, member, request).await?)) });
        }
    }
    for (id, response) in join_all(queries).await.into_iter().flatten() {
        let PreviewDetailsResponse {
            tcp_listeners,
            udp_listeners,
            connections,
            tracked,
            missing_schedulers,
        } = response;
        for (set, failure) in tracked {
            let result = if failure.is_empty() {
                Programs::Pass
            } else {
                Programs::Fail(NodeFault::unclassified(failure))
            };
            directors.tracked.insert((SetName::new(&set), id), result);
        }
        let mut usage = Usage {
            missing_schedulers: missing_schedulers.into_iter().collect(),
            ..Usage::default()
        };
        for (protocol, sockets) in [(Protocol::Tcp, tcp_listeners), (Protocol::Udp, udp_listeners)]
        {
            let listeners = sockets.iter().filter_map(|it| Some((protocol, it.parse().ok()?)));
            usage.listeners.extend(listeners);
        }
        for (service, wire::OpenConnections { active, inactive }) in connections {
            usage.connections.insert(service, OpenConnections { active, inactive });
        }
        directors.usage.insert(id, usage);
    }
}

async fn query(
    fleet: &FleetHandle,
    member: &Member,
    request: PreviewDetailsRequest,
) -> Option<PreviewDetailsResponse> {
    let response = async {
        if member.id == fleet.identity.id {
            return Some(read(fleet, request).await);
        }
        Some(fleet.channels.peer_client(member).preview_details(request).await.ok()?.into_inner())
    };
    timeout(fleet.timeouts.answer, response).await.ok()?
}

/// Returns this machine's details. What cannot be read is left out.
pub(crate) async fn read(
    fleet: &FleetHandle,
    request: PreviewDetailsRequest,
) -> PreviewDetailsResponse {
    let mut response = PreviewDetailsResponse::default();
    for set in request.tracked_sets {
        let failure = match fleet.local.tracked_result(&SetName::new(&set)) {
            Programs::Pass => String::new(),
            Programs::Fail(fault) => fault.sentence,
            Programs::Unknown => continue,
        };
        response.tracked.insert(set, failure);
    }
    if request.listeners {
        let state = fleet.applied_state();
        let vips: BTreeSet<IpAddr> = state.document().held().flat_map(Vip::served).collect();
        let list = move |is_tcp| {
            let is_for_vip = |address: IpAddr| address.is_unspecified() || vips.contains(&address);
            let sockets = listening(is_tcp).into_iter().flatten();
            let for_vips = sockets.filter(|it| is_for_vip(it.ip().to_canonical()));
            for_vips.map(|it| it.to_string()).collect()
        };
        let lists = spawn_blocking(move || (list(true), list(false))).await;
        (response.tcp_listeners, response.udp_listeners) = lists.unwrap_or_default();
    }
    if !request.schedulers.is_empty() {
        let missing = spawn_blocking(move || missing_schedulers(request.schedulers)).await;
        response.missing_schedulers = missing.unwrap_or_default();
    }
    if request.connections {
        response.connections = count_connections().await.unwrap_or_default();
    }
    response
}

/// A kernel without IPVS lacks no scheduler in particular, and is reported elsewhere.
fn missing_schedulers(mut schedulers: Vec<String>) -> Vec<String> {
    let module = |scheduler: &String| format!("{IPVS}_{scheduler}");
    let presences = modules::presence(
        schedulers.iter().map(module).chain([IPVS.to_owned()]).collect::<BTreeSet<_>>(),
    );
    let is_missing = |module: &str| presences.get(module) == Some(&Presence::Missing);
    schedulers.retain(|it| is_missing(&module(it)) && !is_missing(IPVS));
    schedulers
}

async fn count_connections() -> Option<HashMap<String, wire::OpenConnections>> {
    let listing = Ipvs::open().await.ok()?.list().await.ok()?;
    let mut by_service: HashMap<String, wire::OpenConnections> = HashMap::new();
    for ((service, _), counters) in listing.counters {
        let sum = by_service.entry(service.to_string()).or_default();
        sum.active += u64::from(counters.active);
        sum.inactive += u64::from(counters.inactive);
    }
    Some(by_service)
}
