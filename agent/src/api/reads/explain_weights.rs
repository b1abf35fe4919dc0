//! `lvsctl explain`: explains the real servers' weights in the directors' IPVS tables.
//!
//! *In*: a service's [`kernel_target::explain_weights`], and the IPVS tables of all directors. *Out*: both side by
//! side, with their differences.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures_util::future::join_all;
use lvsmesh_core::document::reading::nearest;
use lvsmesh_core::kernel_diff::{ServiceKey, Table};
use lvsmesh_core::kernel_target::{self, PoolExplanation, WeightExplanation};
use lvsmesh_core::model::Member;
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::Reason;
use lvsmesh_proto::v1;
use tonic::Request;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::changes::drains_and_overrides::with_uncommitted_changes;
use crate::fleet::reports::fleet_service_health::verdict_facts;
use crate::fleet::reports::node_status::format_service_key;
use crate::status::ipvs_table;
use crate::status::ipvs_table::KernelReader;
use crate::status::{quorum_leader, routed_vips};

/// Maximum number of names listed in a hint when none is similar to the requested one.
const MAX_HINT_NAMES: usize = 10;

/// A director's desired and observed IPVS table.
struct DirectorTables {
    name: String,
    desired: Table,
    /// The kernel's real servers, or the error from reading them.
    observed: Result<BTreeMap<(ServiceKey, SocketAddr), v1::IpvsDestination>, String>,
}

pub(crate) async fn explain_service_weights(
    kernel: &KernelReader,
    request: Request<v1::ExplainRequest>,
) -> Result<v1::ExplainResponse, CallError> {
    let context = CallContext::for_idempotent_call(&request);
    let v1::ExplainRequest { service, real_server } = request.into_inner();
    // Reject an unknown name before querying any node.
    let applied = kernel.fleet.applied_state();
    select_weight_explanations(&applied.as_if_trials_ended(), &service, &real_server)?;
    let reports = kernel.fleet.collect_statuses().await;
    let current = with_uncommitted_changes(kernel.fleet.applied_state(), &reports);
    let is_on_trial = current.declared_document().trial_group_of_service(&service).is_some();
    let state = if is_on_trial { current.as_if_trials_ended() } else { Cow::Borrowed(&*current) };
    let pools = select_weight_explanations(&state, &service, &real_server)?;
    let document = state.document();
    let set =
        document.services.iter().find(|it| it.name == service).and_then(|it| document.set_of(it));
    let is_holder = |member: &Member| match (reports.get(&member.id), set) {
        (Some(Ok(report)), Some(set)) => !is_on_trial && report.holds(set),
        (Some(Ok(_) | Err(_)) | None, _) => false,
    };
    let has_service = |member: &&Member| {
        member.is_director()
            && (is_holder(member) || set.is_none_or(|set| document.may_hold(set, member)))
    };
    let holder = state.members().find(|member| is_holder(member));
    let directors = state.members().filter(has_service).map(async |member| {
        let observed = match reports.get(&member.id) {
            Some(Err(reason)) => Err(reason.to_string()),
            Some(Ok(_)) | None => read_table(kernel, &context, member).await,
        };
        let has_whole_table = is_on_trial || is_holder(member);
        let mut desired =
            kernel_target::desired_service_table(&state, &service, member.id, has_whole_table);
        // Such a standby has the service only while it gets the copy, which depends on its machine.
        if !has_whole_table
            && kernel_target::is_forwarded_to(&state, member)
            && observed
                .as_ref()
                .is_ok_and(|it| it.keys().all(|(key, _)| !desired.contains_key(key)))
        {
            desired.clear();
        }
        DirectorTables { name: member.name.clone(), desired, observed }
    });
    let directors = join_all(directors).await;
    let not_listening = reports.iter().filter_map(|(id, response)| {
        Some((state.member(*id)?.name.clone(), response.as_ref().ok()?.missing_listeners.clone()))
    });
    let not_listening = not_listening.collect();
    let holder = holder.map_or_default(|member| member.name.clone());
    let mut response = build_response(&state, &service, holder, &pools, &directors);
    response.trial = is_on_trial;
    let has_quorum = quorum_leader(&kernel.fleet.raft.status.borrow(), &reports).is_some();
    if let Some(view) = kernel_target::explain(&state).iter().find(|view| view.name == service) {
        if let Some(vip) = current.document().routed().find(|vip| vip.name == view.vip) {
            let services = state.document().services.iter().filter(|it| it.vip == vip.name);
            let services: Vec<_> = services.collect();
            let status = routed_vips::group_status(&state, vip, &services, &reports);
            (response.holder, response.routed) = (status.holder, status.routed);
        }
        let verdict = verdict_facts(&current, &reports, has_quorum).verdict(view);
        verdict.level().name().clone_into(&mut response.verdict);
        response.reasons = verdict.0.iter().map(Into::into).collect();
        if verdict.0.contains(&Reason::RealServersFull) {
            response.pools.iter_mut().for_each(add_connection_limits);
        }
    }
    for pool in &mut response.pools {
        annotate_missing_listeners(pool, &response.listens, &not_listening);
    }
    Ok(response)
}

/// Reads one director's IPVS table, keyed by service and real server.
async fn read_table(
    kernel: &KernelReader,
    context: &CallContext,
    member: &Member,
) -> Result<BTreeMap<(ServiceKey, SocketAddr), v1::IpvsDestination>, String> {
    let call = kernel.fleet.call_node(
        context,
        &member.name,
        async || ipvs_table::read(kernel).await,
        async |mut control, node| {
            let request = v1::ListIpvsRequest { node, count_connections: false };
            control.list_ipvs(context.request(request)).await
        },
    );
    let response = call.await.map_err(|error| error.to_string())?;
    let mut destinations = BTreeMap::new();
    for service in response.services {
        // A service that this version cannot parse is not managed by the fleet.
        let Ok(key) = ServiceKey::try_from(&service) else { continue };
        for destination in service.destinations {
            let port = u16::try_from(destination.port);
            if let (Ok(address), Ok(port)) = (destination.address.parse(), port) {
                destinations.insert((key, SocketAddr::new(address, port)), destination);
            }
        }
    }
    Ok(destinations)
}

/// Explains how each real server of `service` gets its weight, or only `real_server` if that is not empty.
pub(crate) fn select_weight_explanations(
    state: &State,
    service: &str,
    real_server: &str,
) -> Result<Vec<PoolExplanation>, CallError> {
    let Some(mut pools) = kernel_target::explain_weights(state, service) else {
        return Err(unknown_service_error(state, service));
    };
    if real_server.is_empty() {
        return Ok(pools);
    }
    let names = |chain: &WeightExplanation| {
        let node = chain.node.clone().unwrap_or_default();
        [node, chain.address.ip().to_string(), chain.address.to_string()]
    };
    let is_selected = |chain: &WeightExplanation| {
        let parsed = real_server.parse() == Ok(chain.address.ip());
        parsed || real_server.parse() == Ok(chain.address) || names(chain)[0] == real_server
    };
    if !pools.iter().flat_map(|pool| &pool.real_servers).any(is_selected) {
        let all: Vec<[String; 3]> =
            pools.iter().flat_map(|pool| &pool.real_servers).map(names).collect();
        let all = all.iter().flatten().map(String::as_str).filter(|name| !name.is_empty());
        return Err(CallError::NotThere {
            what: format!("service `{service}` has no real server {real_server}"),
            hint: name_hint(real_server, all.collect(), "its real servers:"),
        });
    }
    for pool in &mut pools {
        pool.real_servers.retain(is_selected);
    }
    pools.retain(|pool| !pool.real_servers.is_empty());
    Ok(pools)
}

/// Builds the error for an unknown service, with a hint about existing ones.
pub(crate) fn unknown_service_error(state: &State, service: &str) -> CallError {
    let services = state.declared_document().services.iter().map(|service| service.name.as_str());
    CallError::NotThere {
        what: format!("service `{service}` not found"),
        hint: name_hint(service, services.collect(), "available services:"),
    }
}

/// Returns a hint with the most similar name, or else with a list of the existing names.
fn name_hint(given: &str, mut names: Vec<&str>, list_prefix: &str) -> String {
    names.sort_unstable();
    names.dedup();
    if let Some(suggestion) = nearest(given, names.iter().copied()) {
        return format!("did you mean `{suggestion}`?");
    }
    match names.len() {
        0 => "there are none; see `lvsctl status`".to_owned(),
        1..=MAX_HINT_NAMES => format!("{list_prefix} {}", names.join(", ")),
        count => format!(
            "{list_prefix} {} and {} more",
            names[..MAX_HINT_NAMES].join(", "),
            count - MAX_HINT_NAMES
        ),
    }
}

fn build_response(
    state: &State,
    service: &str,
    holder: String,
    pools: &[PoolExplanation],
    directors: &[DirectorTables],
) -> v1::ExplainResponse {
    let document = state.document();
    let definition = document.services.iter().find(|other| other.name == service);
    let listens = kernel_target::service_keys_by_name(state, service);
    let real_server = |chain: &WeightExplanation| v1::ExplainedRealServer {
        address: chain.address.to_string(),
        node: chain.node.clone().unwrap_or_default(),
        weight: chain.weight,
        links: chain
            .links
            .iter()
            .map(|link| v1::ExplainedLink {
                name: link.name.to_owned(),
                holds_back: link.holds_back,
                what: link.what.clone(),
                remedy: link.remedy.clone(),
            })
            .collect(),
        kernels: directors
            .iter()
            .flat_map(|director| kernel_weights(director, &listens, chain.address))
            .collect(),
    };
    let unread = directors.iter().filter_map(|director| {
        let reason = director.observed.as_ref().err()?.clone();
        let director = director.name.clone();
        Some(v1::KernelWeight { director, reason, ..v1::KernelWeight::default() })
    });
    v1::ExplainResponse {
        service: service.to_owned(),
        listens: listens.iter().map(format_service_key).collect(),
        scheduler: definition.map_or_default(|it| it.scheduler.name().to_owned()),
        holder,
        pools: pools
            .iter()
            .map(|pool| v1::ExplainedPool {
                name: pool.pool.clone(),
                serves: pool.serves,
                reason: pool.reason.clone(),
                real_servers: pool.real_servers.iter().map(real_server).collect(),
            })
            .collect(),
        unread: unread.collect(),
        source_nat: definition.is_some_and(|it| it.source_nat),
        ..Default::default()
    }
}

/// Adds the factor `limit` to the real servers that would otherwise get new connections.
fn add_connection_limits(pool: &mut v1::ExplainedPool) {
    for real_server in pool.real_servers.iter_mut().filter(|it| it.weight > Some(0)) {
        real_server.links.push(v1::ExplainedLink {
            name: "limit".to_owned(),
            holds_back: true,
            what:
                "it is full; closed connections count towards `upper_threshold` until they expire"
                    .to_owned(),
            remedy: "raise its limit, or add real servers".to_owned(),
        });
    }
}

/// Annotates real servers whose machine has no listener for the service. This is informational only, because packets
/// may take a path that the agent does not see.
fn annotate_missing_listeners(
    pool: &mut v1::ExplainedPool,
    listens: &[String],
    not_listening: &BTreeMap<String, Vec<String>>,
) {
    for real_server in &mut pool.real_servers {
        // With NAT, packets arrive at the real server's own address. Port 0 stands for the service's.
        let service_port = listens.first().and_then(|it| Some(it.rsplit_once(':')?.1));
        let address = match real_server.address.strip_suffix(":0").zip(service_port) {
            Some((host, port)) => format!("{host}:{port}"),
            None => real_server.address.clone(),
        };
        let is_relevant = |endpoint: &&String| {
            listens.contains(endpoint)
                || endpoint.split_once(' ').is_some_and(|(_, at)| at == address)
        };
        let missing =
            not_listening.get(&real_server.node).into_iter().flatten().filter(is_relevant);
        let missing: Vec<&str> = missing.map(String::as_str).collect();
        let agent = real_server.links.iter_mut().find(|link| link.name == "agent");
        if let Some(agent) = agent.filter(|_| !missing.is_empty()) {
            agent.what += &format!(", but nothing listens there on {}", missing.join(", "));
        }
    }
}

/// Returns a director's kernel weight for a real server on each virtual service that has or should have it. Returns one
/// placeholder entry if there is none.
fn kernel_weights(
    director: &DirectorTables,
    listens: &[ServiceKey],
    real_server: SocketAddr,
) -> Vec<v1::KernelWeight> {
    let Ok(destinations) = &director.observed else { return vec![] };
    let mut weights = Vec::new();
    for key in listens {
        let address = key.destination(real_server);
        let observed = destinations.get(&(*key, address));
        let desired =
            director.desired.get(key).and_then(|service| service.destinations.get(&address));
        let weight = observed.map(|observed| observed.weight);
        let reason = match (weight, desired.map(|desired| desired.weight)) {
            (None, None) => continue,
            (Some(observed), Some(desired)) if observed == desired => String::new(),
            (_, Some(desired)) => format!("should be {desired}"),
            (Some(_), None) => "should be absent".to_owned(),
        };
        weights.push(v1::KernelWeight {
            director: director.name.clone(),
            listen: format_service_key(key),
            weight,
            active: observed.map_or(0, |observed| observed.active),
            inactive: observed.map_or(0, |observed| observed.inactive),
            persistent: observed.map_or(0, |observed| observed.persistent),
            reason,
        });
    }
    if weights.is_empty() {
        // If the service is not desired here, the director is also a real server, with the VIP on its own `lo`.
        let reason = match listens.iter().any(|key| director.desired.contains_key(key)) {
            true => "",
            false => {
                "this director is also a real server for this VIP, so it has the IPVS service only while it holds the VIP"
            }
        };
        weights.push(v1::KernelWeight {
            director: director.name.clone(),
            reason: reason.to_owned(),
            ..v1::KernelWeight::default()
        });
    }
    weights
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet};

    fn error_with_hint(service: &str, real_server: &str) -> String {
        let error =
            select_weight_explanations(&TestFleet::new().state, service, real_server).unwrap_err();
        format!("{error}; {}", error.hint().unwrap())
    }

    #[test]
    fn unknown_name_error_suggests_similar_names() {
        #[rustfmt::skip]
        let cases = [
            ("wbe",  "",                "service `wbe` not found; did you mean `web`?"),
            ("mail", "",                "service `mail` not found; available services: web"),
            ("web",  "web-2",           "service `web` has no real server web-2; did you mean `web-1`?"),
            ("web",  "192.168.3.3:81",  "service `web` has no real server 192.168.3.3:81; did you mean `192.168.3.3:80`?"),
            ("web",  "x",               "service `web` has no real server x; its real servers: 192.168.3.102, 192.168.3.102:80, 192.168.3.3, 192.168.3.3:80, lvs-2, web-1"),
        ];
        for (service, real_server, expected) in cases {
            assert_eq!(error_with_hint(service, real_server), expected);
        }
        for selector in ["web-1", "192.168.3.3", "192.168.3.3:80"] {
            let pools =
                select_weight_explanations(&TestFleet::new().state, "web", selector).unwrap();
            assert_eq!(pools[0].real_servers.len(), 1, "{selector}");
        }
    }

    #[test]
    fn missing_listener_is_reported_without_blocking_real_server() {
        let link = |name: &str| v1::ExplainedLink {
            name: name.into(),
            what: "web-1 is ready".into(),
            ..<_>::default()
        };
        let real_server = |node: &str| v1::ExplainedRealServer {
            address: "192.168.3.3:80".into(),
            node: node.into(),
            links: vec![link("check"), link("agent")],
            ..<_>::default()
        };
        let (vip, real_server_endpoint) =
            ("tcp 192.168.3.100:80".to_owned(), "tcp 192.168.3.3:80".to_owned());
        let not_listening = vec![vip.clone(), "tcp 192.168.3.100:25".into(), real_server_endpoint];
        let not_listening = [("web-1".to_owned(), not_listening)].into();
        let real_servers = vec![real_server("web-1"), real_server("web-2")];
        let mut pool = v1::ExplainedPool { real_servers, ..<_>::default() };
        annotate_missing_listeners(&mut pool, &[vip], &not_listening);
        let link_texts =
            |index: usize| pool.real_servers[index].links.iter().map(|it| it.what.as_str());
        let missing =
            "web-1 is ready, but nothing listens there on tcp 192.168.3.100:80, tcp 192.168.3.3:80";
        assert_eq!(link_texts(0).collect::<Vec<_>>(), ["web-1 is ready", missing]);
        assert_eq!(link_texts(1).collect::<Vec<_>>(), ["web-1 is ready"; 2]);
        assert!(!pool.real_servers[0].links[1].holds_back);
    }

    #[test]
    fn explanation_shows_where_kernel_weight_differs_from_desired_weight() {
        let fleet = TestFleet::new();
        let key = kernel_target::service_keys_by_name(&fleet.state, "web")[0];
        let server_addr = |last| SocketAddr::new(crate::fixtures::ip(last), 80);
        let table_with = |weights: &[(u8, u32)]| {
            let destination = |weight| v1::IpvsDestination { weight, active: 7, ..<_>::default() };
            let table_with = weights
                .iter()
                .map(|(last, weight)| ((key, server_addr(*last)), destination(*weight)));
            Ok(table_with.collect())
        };
        let director = |name: &str, id, holding, observed| DirectorTables {
            name: name.into(),
            desired: kernel_target::desired_service_table(&fleet.state, "web", id, holding),
            observed,
        };
        let directors = [
            director("lvs-1", LVS_1, true, table_with(&[(3, 1), (9, 1)])),
            director("lvs-2", LVS_2, false, table_with(&[])),
            director("lvs-3", LVS_1, false, Err("no answer".into())),
        ];
        let describe = |last| {
            let weights =
                directors.iter().flat_map(|it| kernel_weights(it, &[key], server_addr(last)));
            let describe = |it: v1::KernelWeight| {
                format!("{} {:?} {} {}", it.director, it.weight, it.active, it.reason)
            };
            weights.map(describe).collect::<Vec<_>>()
        };
        let standby = "lvs-2 None 0 this director is also a real server for this VIP, so it has the IPVS service only while it holds the VIP";
        assert_eq!(describe(3), ["lvs-1 Some(1) 7 should be 3", standby]);
        assert_eq!(describe(102), ["lvs-1 None 0 should be 3", standby]);
        assert_eq!(describe(9), ["lvs-1 Some(1) 7 should be absent", standby]);

        let pools = select_weight_explanations(&fleet.state, "web", "").unwrap();
        let response = build_response(&fleet.state, "web", "lvs-1".into(), &pools, &directors);
        assert_eq!(response.listens, ["tcp 192.168.3.100:80"]);
        assert_eq!((response.unread[0].director.as_str(), response.unread.len()), ("lvs-3", 1));
        assert_eq!(response.pools[0].real_servers[0].kernels.len(), 2);
    }
}
