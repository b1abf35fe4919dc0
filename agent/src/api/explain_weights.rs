//! `lvsctl explain`: why the kernels have the weights that they have.
//!
//! *In*: what [`kernel_planner::chains`] says of a service, and the IPVS tables of all directors. *Out*: both side by side, with what differs.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures_util::future::join_all;
use lvsmesh_core::document::reading::nearest;
use lvsmesh_core::kernel_planner::{self, Chain, PoolChains};
use lvsmesh_core::model::Member;
use lvsmesh_core::plan::{ServiceKey, Table};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use tonic::Request;

use crate::fleet::call_error::CallError;
use crate::fleet::drains_and_overrides::served;
use crate::fleet::fleet_service_health::facts;
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::node_status::listing;
use crate::status::ipvs_table;
use crate::status::ipvs_table::KernelReader;
use crate::status::quorum;
use crate::status::routed_vips;

/// As many names are told where none is near the one asked for.
const NAMES: usize = 10;

/// What a director's kernel has, and what it is to have.
struct Director {
    name: String,
    wanted: Table,
    /// Or why that is not known.
    found: Result<BTreeMap<(ServiceKey, SocketAddr), v1::IpvsDestination>, String>,
}

pub(super) async fn explain(
    kernel: &KernelReader,
    request: Request<v1::ExplainRequest>,
) -> Result<v1::ExplainResponse, CallError> {
    let context = CallContext::from_call(&request, "", true);
    let v1::ExplainRequest { service, real_server } = request.into_inner();
    // Refuses an unknown name without asking any node.
    chosen(&kernel.fleet.applied(), &service, &real_server)?;
    let answers = kernel.fleet.statuses().await;
    let state = served(kernel.fleet.applied(), &answers);
    let pools = chosen(&state, &service, &real_server)?;
    let holds = |member: &Member| matches!(answers.get(&member.id), Some(Ok(said)) if said.holding);
    let holder = state.members().find(|member| holds(member));
    let directors = state.members().filter(|member| member.is_director()).map(async |member| {
        let found = match answers.get(&member.id) {
            Some(Err(reason)) => Err(reason.to_string()),
            Some(Ok(_)) | None => read_table(kernel, &context, member).await,
        };
        let wanted = kernel_planner::wanted(&state, &service, member.id, holds(member));
        Director { name: member.name.clone(), wanted, found }
    });
    let directors = join_all(directors).await;
    let unheard = answers.iter().filter_map(|(id, answer)| {
        Some((state.member(*id)?.name.clone(), answer.as_ref().ok()?.unheard.clone()))
    });
    let unheard = unheard.collect();
    let holder = holder.map(|member| member.name.clone()).unwrap_or_default();
    let mut answer = answer(&state, &service, holder, &pools, &directors);
    let quorum = quorum(&kernel.fleet.raft.status.borrow(), &answers).is_some();
    if let Some(view) = kernel_planner::explain(&state).iter().find(|view| view.name == service) {
        if let Some(vip) = state.document().routed().find(|vip| vip.name == view.vip) {
            let status = routed_vips::status(&state, vip, &answers);
            (answer.holder, answer.routed) = (status.holder, status.routed);
        }
        let verdict = facts(&state, &answers, quorum).verdict(view);
        verdict.level().name().clone_into(&mut answer.verdict);
        answer.reasons = verdict.0.iter().map(Into::into).collect();
    }
    answer.pools.iter_mut().for_each(|pool| note_unheard(pool, &answer.listens, &unheard));
    Ok(answer)
}

/// The table of one director, by service and real server.
async fn read_table(
    kernel: &KernelReader,
    context: &CallContext,
    member: &Member,
) -> Result<BTreeMap<(ServiceKey, SocketAddr), v1::IpvsDestination>, String> {
    let read = kernel.fleet.at_node(
        context,
        &member.name,
        async || ipvs_table::read(kernel).await,
        async |mut control, node| {
            control.list_ipvs(context.request(v1::ListIpvsRequest { node })).await
        },
    );
    let answer = read.await.map_err(|error| error.to_string())?;
    let mut found = BTreeMap::new();
    for service in answer.services {
        // What this version cannot name is none of the fleet's.
        let Ok(key) = ServiceKey::try_from(&service) else { continue };
        for destination in service.destinations {
            let port = u16::try_from(destination.port);
            if let (Ok(address), Ok(port)) = (destination.address.parse(), port) {
                found.insert((key, SocketAddr::new(address, port)), destination);
            }
        }
    }
    Ok(found)
}

/// The chains that are asked for.
pub(super) fn chosen(
    state: &State,
    service: &str,
    real_server: &str,
) -> Result<Vec<PoolChains>, CallError> {
    let Some(mut pools) = kernel_planner::chains(state, service) else {
        return Err(no_service(state, service));
    };
    if real_server.is_empty() {
        return Ok(pools);
    }
    let names = |chain: &Chain| {
        let node = chain.node.clone().unwrap_or_default();
        [node, chain.address.ip().to_string(), chain.address.to_string()]
    };
    let is_meant = |chain: &Chain| {
        let parsed = real_server.parse() == Ok(chain.address.ip());
        parsed || real_server.parse() == Ok(chain.address) || names(chain)[0] == real_server
    };
    if !pools.iter().flat_map(|pool| &pool.real_servers).any(is_meant) {
        let all: Vec<[String; 3]> =
            pools.iter().flat_map(|pool| &pool.real_servers).map(names).collect();
        let all = all.iter().flatten().map(String::as_str).filter(|name| !name.is_empty());
        return Err(CallError::NotThere {
            what: format!("service `{service}` has no real server {real_server}"),
            hint: near(real_server, all.collect(), "its real servers:"),
        });
    }
    for pool in &mut pools {
        pool.real_servers.retain(is_meant);
    }
    pools.retain(|pool| !pool.real_servers.is_empty());
    Ok(pools)
}

/// Names the services that there are.
pub(super) fn no_service(state: &State, service: &str) -> CallError {
    let services = state.document().services.iter().map(|service| service.name.as_str());
    CallError::NotThere {
        what: format!("service `{service}` not found"),
        hint: near(service, services.collect(), "available services:"),
    }
}

/// The name that is probably meant, or what there is.
fn near(given: &str, mut names: Vec<&str>, there_are: &str) -> String {
    names.sort_unstable();
    names.dedup();
    if let Some(meant) = nearest(given, names.iter().copied()) {
        return format!("did you mean `{meant}`?");
    }
    match names.len() {
        0 => "there are none; see `lvsctl status`".to_owned(),
        1..=NAMES => format!("{there_are} {}", names.join(", ")),
        count => format!("{there_are} {} and {} more", names[..NAMES].join(", "), count - NAMES),
    }
}

fn answer(
    state: &State,
    service: &str,
    holder: String,
    pools: &[PoolChains],
    directors: &[Director],
) -> v1::ExplainResponse {
    let document = state.document();
    let found = document.services.iter().find(|other| other.name == service);
    let listens = kernel_planner::listens(state, service);
    let real_server = |chain: &Chain| v1::ExplainedRealServer {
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
            .flat_map(|director| weights(director, &listens, chain.address))
            .collect(),
    };
    let unread = directors.iter().filter_map(|director| {
        let reason = director.found.as_ref().err()?.clone();
        let director = director.name.clone();
        Some(v1::KernelWeight { director, reason, ..v1::KernelWeight::default() })
    });
    v1::ExplainResponse {
        service: service.to_owned(),
        listens: listens.iter().map(listing).collect(),
        scheduler: found.map_or_else(String::new, |it| it.scheduler.name().to_owned()),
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
        ..Default::default()
    }
}

/// Says where nothing listens on the machines of a pool's real servers. That decides nothing: packets may have a way that the agent does not see.
fn note_unheard(
    pool: &mut v1::ExplainedPool,
    listens: &[String],
    unheard: &BTreeMap<String, Vec<String>>,
) {
    for real_server in &mut pool.real_servers {
        let address = &real_server.address;
        // Where it is translated, packets arrive at its own address.
        let is_its = |sessions: &&String| {
            listens.contains(sessions)
                || sessions.split_once(' ').is_some_and(|(_, at)| at == address)
        };
        let missing = unheard.get(&real_server.node).into_iter().flatten().filter(is_its);
        let missing: Vec<&str> = missing.map(String::as_str).collect();
        let agent = real_server.links.iter_mut().find(|link| link.name == "agent");
        if let Some(agent) = agent.filter(|_| !missing.is_empty()) {
            agent.what += &format!(", but nothing listens there on {}", missing.join(", "));
        }
    }
}

/// What that director's kernel has for a real server, on each address where it has or should have it; one line if on none.
fn weights(director: &Director, listens: &[ServiceKey], at: SocketAddr) -> Vec<v1::KernelWeight> {
    let Ok(found) = &director.found else { return vec![] };
    let mut weights = Vec::new();
    for key in listens {
        let has = found.get(&(*key, at));
        let wanted = director.wanted.get(key).and_then(|service| service.destinations.get(&at));
        let weight = has.map(|has| has.weight);
        let reason = match (weight, wanted.map(|wanted| wanted.weight)) {
            (None, None) => continue,
            (Some(has), Some(wanted)) if has == wanted => String::new(),
            (_, Some(wanted)) => format!("should be {wanted}"),
            (Some(_), None) => "should be absent".to_owned(),
        };
        weights.push(v1::KernelWeight {
            director: director.name.clone(),
            listen: listing(key),
            weight,
            active: has.map_or(0, |has| has.active),
            inactive: has.map_or(0, |has| has.inactive),
            persistent: has.map_or(0, |has| has.persistent),
            reason,
        });
    }
    if weights.is_empty() {
        // Its own `lo` has the VIP while another director holds it.
        let reason = match listens.iter().any(|key| director.wanted.contains_key(key)) {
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

    fn refused(service: &str, real_server: &str) -> String {
        let error = chosen(&TestFleet::new().state, service, real_server).unwrap_err();
        format!("{error}; {}", error.hint().unwrap())
    }

    #[test]
    fn whoever_misspells_a_name_is_told_the_near_ones() {
        #[rustfmt::skip]
        let cases = [
            ("wbe",  "",                "service `wbe` not found; did you mean `web`?"),
            ("mail", "",                "service `mail` not found; available services: web"),
            ("web",  "web-2",           "service `web` has no real server web-2; did you mean `web-1`?"),
            ("web",  "192.168.3.3:81",  "service `web` has no real server 192.168.3.3:81; did you mean `192.168.3.3:80`?"),
            ("web",  "x",               "service `web` has no real server x; its real servers: 192.168.3.102, 192.168.3.102:80, 192.168.3.3, 192.168.3.3:80, lvs-2, web-1"),
        ];
        for (service, real_server, expected) in cases {
            assert_eq!(refused(service, real_server), expected);
        }
        for meant in ["web-1", "192.168.3.3", "192.168.3.3:80"] {
            let pools = chosen(&TestFleet::new().state, "web", meant).unwrap();
            assert_eq!(pools[0].real_servers.len(), 1, "{meant}");
        }
    }

    #[test]
    fn a_machine_on_which_nothing_listens_is_shown_and_not_held_back() {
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
        let (vip, own) = ("tcp 192.168.3.100:80".to_owned(), "tcp 192.168.3.3:80".to_owned());
        let unheard = vec![vip.clone(), "tcp 192.168.3.100:25".into(), own];
        let unheard = [("web-1".to_owned(), unheard)].into();
        let real_servers = vec![real_server("web-1"), real_server("web-2")];
        let mut pool = v1::ExplainedPool { real_servers, ..<_>::default() };
        note_unheard(&mut pool, &[vip], &unheard);
        let told = |at: usize| pool.real_servers[at].links.iter().map(|it| it.what.as_str());
        let missing =
            "web-1 is ready, but nothing listens there on tcp 192.168.3.100:80, tcp 192.168.3.3:80";
        assert_eq!(told(0).collect::<Vec<_>>(), ["web-1 is ready", missing]);
        assert_eq!(told(1).collect::<Vec<_>>(), ["web-1 is ready"; 2]);
        assert!(!pool.real_servers[0].links[1].holds_back);
    }

    #[test]
    fn each_director_says_what_its_kernel_has_and_what_differs() {
        let fleet = TestFleet::new();
        let key = kernel_planner::listens(&fleet.state, "web")[0];
        let at = |last| SocketAddr::new(crate::fixtures::ip(last), 80);
        let has = |weights: &[(u8, u32)]| {
            let destination = |weight| v1::IpvsDestination { weight, active: 7, ..<_>::default() };
            let has = weights.iter().map(|(last, weight)| ((key, at(*last)), destination(*weight)));
            Ok(has.collect())
        };
        let director = |name: &str, id, holding, found| Director {
            name: name.into(),
            wanted: kernel_planner::wanted(&fleet.state, "web", id, holding),
            found,
        };
        let directors = [
            director("lvs-1", LVS_1, true, has(&[(3, 1), (9, 1)])),
            director("lvs-2", LVS_2, false, has(&[])),
            director("lvs-3", LVS_1, false, Err("no answer".into())),
        ];
        let told = |last| {
            let weights = directors.iter().flat_map(|it| weights(it, &[key], at(last)));
            let told = |it: v1::KernelWeight| {
                format!("{} {:?} {} {}", it.director, it.weight, it.active, it.reason)
            };
            weights.map(told).collect::<Vec<_>>()
        };
        let standby = "lvs-2 None 0 this director is also a real server for this VIP, so it has the IPVS service only while it holds the VIP";
        assert_eq!(told(3), ["lvs-1 Some(1) 7 should be 3", standby]);
        assert_eq!(told(102), ["lvs-1 None 0 should be 3", standby]);
        assert_eq!(told(9), ["lvs-1 Some(1) 7 should be absent", standby]);

        let pools = chosen(&fleet.state, "web", "").unwrap();
        let answer = answer(&fleet.state, "web", "lvs-1".into(), &pools, &directors);
        assert_eq!(answer.listens, ["tcp 192.168.3.100:80"]);
        assert_eq!((answer.unread[0].director.as_str(), answer.unread.len()), ("lvs-3", 1));
        assert_eq!(answer.pools[0].real_servers[0].kernels.len(), 2);
    }
}
