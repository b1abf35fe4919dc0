//! The chain between the document and the weight that a real server has in the directors' tables, link by link.
//!
//! *In*: what [`serving`](super::eligibility) and [`sorry_pools`] found and decided. *Out*: the same in words, with what to do. Nothing is decided here:
//! a real server gets new connections exactly if no link holds them back.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::eligibility::{Assessment, Obstacle, Remedy};
use super::explain::{listened, stranded};
use super::ipvs_table::virtual_services;
use super::lookup_cache::Lookup;
use super::sorry_pools::{self, Tier};
use super::weights::Weights;
use crate::command::{Drain, FULL_WEIGHT_TENTHS, Override, SourceStatus, Verdict};
use crate::events::{Event, Kind};
use crate::health::Unhealthy;
use crate::model::{By, Check, NodeId, NodeName, Pool, PoolSource, Service, text};
use crate::plan::{RealServerSide, ServiceKey, Table};
use crate::state::State;

/// One of the pools behind a service: its own, which comes first, or one that stands in for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolChains {
    /// The pool's name.
    pub pool: String,
    /// It gets the service's new connections.
    pub serves: bool,
    /// Why it does not; or, if it stands in for another, why it does. May be empty.
    pub reason: String,
    /// All of it, in its order.
    pub real_servers: Vec<Chain>,
}

/// Why a real server has the weight that it has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// Where it answers.
    pub address: SocketAddr,
    /// The node that it is; `None`: unmanaged.
    pub node: Option<NodeName>,
    /// As the tables are to have it; `None`: they are not to have it.
    pub weight: Option<u32>,
    /// From the document to the table.
    pub links: Vec<Link>,
}

/// One thing that new connections depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Which: `weight`, `drain`, `override`, `check`, `agent`, `pool` or `vip`.
    pub name: &'static str,
    /// It keeps new connections away.
    pub holds_back: bool,
    /// What was found, in one line.
    pub what: String,
    /// What to do about it; may be empty.
    pub remedy: String,
}

impl Link {
    fn fine(name: &'static str, what: impl Into<String>) -> Self {
        Self { name, holds_back: false, what: what.into(), remedy: String::new() }
    }

    fn holds(name: &'static str, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { name, holds_back: true, what: what.into(), remedy: remedy.into() }
    }
}

/// For each pool behind that service each real server's chain; `None`: the document has no such service.
#[must_use]
pub fn chains(state: &State, service: &str) -> Option<Vec<PoolChains>> {
    let mut lookup = Lookup::new(state);
    let (index, service) = find(state, service)?;
    let (vip, pool) = lookup.names.parts(index, service)?;
    let pools: Vec<&Pool> = lookup.names.tiers(pool).collect();
    let mut found: Vec<(PoolChains, BTreeMap<SocketAddr, Chain>)> = Vec::new();
    for address in service.served(vip) {
        let tiers = sorry_pools::assess(&mut lookup, service, pool, address);
        let best = tiers.iter().position(|tier| tier.serves).unwrap_or_default();
        for (place, tier) in tiers.iter().enumerate() {
            let reason = match place.cmp(&best) {
                std::cmp::Ordering::Less => tier.shortage(),
                std::cmp::Ordering::Equal if place == 0 => String::new(),
                std::cmp::Ordering::Equal => tiers[0].shortage(),
                std::cmp::Ordering::Greater => format!("pool {} is active", tiers[best].pool.name),
            };
            if found.len() == place {
                let (pool, serves) = (tier.pool.name.clone(), tier.serves);
                let listed =
                    PoolChains { pool, serves, reason: reason.clone(), real_servers: vec![] };
                found.push((listed, BTreeMap::new()));
            }
            let (listed, known) = &mut found[place];
            if tier.serves && !listed.serves {
                (listed.serves, listed.reason) = (true, reason.clone());
            }
            let weights = Weights::of(state, service, tier);
            for assessment in &tier.assessments {
                let chain = chain(state, tier, &weights, &reason, assessment);
                // What is wrong with one address counts for all.
                let worse = known
                    .get(&chain.address)
                    .is_none_or(|known| known.weight.is_some() && chain.weight.is_none());
                if worse {
                    known.insert(chain.address, chain);
                }
            }
        }
    }
    let finished = pools.into_iter().zip(found).map(|(pool, (mut listed, mut known))| {
        let all = state.real_servers(pool).iter().map(|real| {
            known.remove(&real.socket_addr()).unwrap_or_else(|| {
                let at = real.socket_addr();
                let links = vec![
                    weight(state, pool, real.weight, at),
                    Link::holds("vip", stranded(at), ""),
                ];
                Chain { address: at, node: None, weight: None, links }
            })
        });
        listed.real_servers = all.collect();
        listed
    });
    Some(finished.collect())
}

/// What a director's table is to have of that service: the part of its plan that [`place`](super::place()) makes of it.
#[must_use]
pub fn wanted(state: &State, service: &str, director: NodeId, holding: bool) -> Table {
    let mut lookup = Lookup::new(state);
    let parts = find(state, service).and_then(|(index, service)| {
        let (vip, pool) = lookup.names.parts(index, service)?;
        Some((service, vip, pool, state.member(director)?))
    });
    let Some((service, vip, pool, member)) = parts else { return Table::new() };
    let own = match member.is_real_server() {
        true => lookup.side(member).clone(),
        false => RealServerSide::default(),
    };
    virtual_services(&mut lookup, service, vip, pool, holding, &own).into_iter().collect()
}

/// As [`ServiceView::listens`](super::ServiceView); nothing if there is no such service.
#[must_use]
pub fn listens(state: &State, service: &str) -> Vec<ServiceKey> {
    let found = find(state, service)
        .and_then(|(_, service)| Some((service, state.document().vip(&service.vip)?)));
    found.map_or_else(Vec::new, |(service, vip)| listened(service, vip))
}

/// Whose each entry of a director's table is: the service's name.
#[must_use]
pub fn named(state: &State) -> BTreeMap<ServiceKey, &str> {
    let document = state.document();
    let vips: BTreeMap<&str, _> =
        document.vips.iter().map(|vip| (vip.name.as_str(), vip)).collect();
    let of =
        |service: &'_ Service| vips.get(service.vip.as_str()).map(|vip| listened(service, vip));
    let services = document.services.iter();
    let keys = services.filter_map(|service| Some((service.name.as_str(), of(service)?)));
    keys.flat_map(|(name, keys)| keys.into_iter().map(move |key| (key, name))).collect()
}

fn find<'a>(state: &'a State, name: &str) -> Option<(usize, &'a Service)> {
    state.document().services.iter().enumerate().find(|(_, service)| service.name == name)
}

fn chain(
    state: &State,
    tier: &Tier<'_>,
    weights: &Weights<'_>,
    reason: &str,
    assessment: &Assessment<'_>,
) -> Chain {
    let Assessment { real_server, node, serving, kept, grounds, .. } = assessment;
    let at = real_server.socket_addr();
    let drain = match grounds.drain {
        Some((place, drain)) => {
            let remedy = format!("undrain it with `lvsctl undrain {place}`");
            Link::holds("drain", drained(drain, place.service.as_deref()), remedy)
        }
        None => Link::fine("drain", "not drained"),
    };
    let pool = match tier.serves {
        true => Link::fine("pool", format!("{} serves", tier.pool.name)),
        false => Link::holds("pool", format!("{} does not serve: {reason}", tier.pool.name), ""),
    };
    let verdict = grounds.said.map(|said| said.verdict);
    let weight = match verdict {
        Some(Verdict::Weight(_)) => {
            Link::fine("weight", weight(state, tier.pool, grounds.listed, at).what)
        }
        Some(Verdict::Up | Verdict::Down) | None => weight(state, tier.pool, grounds.listed, at),
    };
    let said = grounds.said.zip(state.overridden_at(real_server));
    let mut links = vec![weight, drain];
    links.extend(said.map(|(said, place)| overridden(said, &place.to_string())));
    links.push(check(state, tier, grounds.fault, *kept, verdict, (at, node.is_some())));
    links.push(agent(state, grounds.obstacle.as_ref(), node.map(|node| &node.name)));
    links.push(pool);
    Chain {
        address: at,
        node: node.map(|node| node.name.clone()),
        weight: serving.then(|| weights.weight(real_server)),
        links,
    }
}

/// `drained by operator/ann at 2026-03-01T12:00:00Z: new kernel`.
fn drained(drain: &Drain, service: Option<&str>) -> String {
    let Drain { author, unix_ms, message, for_reboot: _ } = drain;
    let alone = service.map_or_else(String::new, |service| format!(" only for service {service}"));
    let why = if message.is_empty() { String::new() } else { format!(": {message}") };
    format!("drained{alone} by {author} at {}{why}", text::time(*unix_ms))
}

/// What an operator says in place of document and check.
fn overridden(said: &Override, place: &str) -> Link {
    match said.verdict {
        Verdict::Weight(0) | Verdict::Down => {
            let remedy = format!("clear it with `lvsctl override {place} --clear`");
            Link::holds("override", said.to_string(), remedy)
        }
        Verdict::Weight(_) | Verdict::Up => Link::fine("override", said.to_string()),
    }
}

/// Where the weight comes from.
fn weight(state: &State, pool: &Pool, weight: u32, at: SocketAddr) -> Link {
    let (by, remedy) = match &pool.source {
        _ if state.dynamic_weights().get(&pool.name, at) == Some(weight) => (
            "from the exit status of its health check".to_owned(),
            format!("override it with `lvsctl override {at} --weight N`"),
        ),
        PoolSource::Listed(_) => (
            "from the document".to_owned(),
            format!("change it with `lvsctl realserver set {at} --weight N`"),
        ),
        PoolSource::Discovery(_) => {
            let old = match state.discovered(&pool.name).map(|found| &found.status) {
                Some(SourceStatus::Stale(why) | SourceStatus::Lost(why)) => {
                    format!(", which is stale: {why}")
                }
                Some(SourceStatus::Synced) | None => String::new(),
            };
            (
                format!("from the discovery source of pool {}{old}", pool.name),
                "change it in the discovery source. A real server removed there stays until its connections have ended"
                    .to_owned(),
            )
        }
    };
    let slow = match (pool.slow_start, state.slow_start_tenths(&pool.name, at)) {
        (None, _) => String::new(),
        (Some(_), None) => format!("; multiplied by {FULL_WEIGHT_TENTHS} in IPVS for slow start"),
        (Some(_), Some(tenths)) => {
            format!("; slow start: currently at {tenths}/{FULL_WEIGHT_TENTHS} of this weight")
        }
    };
    match weight {
        0 => Link::holds("weight", format!("0, {by}"), remedy),
        weight => Link::fine("weight", format!("{weight}, {by}{slow}")),
    }
}

/// `, since 2026-03-01T12:00:00Z`, if the events that are remembered have its beginning.
fn since(state: &State, is_meant: impl Fn(&Event) -> bool) -> String {
    let mut events = state.events().all().rev();
    let began = events.find(|event| event.kind == Kind::RealServerDown && is_meant(event));
    let began = began.filter(|event| event.unix_ms > 0);
    began.map_or_else(String::new, |event| format!(", since {}", text::time(event.unix_ms)))
}

/// Who checks, if it is not the directors alone: `tcp by its agent`.
fn asked(check: &Check, managed: bool) -> String {
    let by = match check.by {
        By::Agent if managed => " by its agent",
        By::Both if managed => " by a director and its agent",
        By::Director | By::Agent | By::Both => "",
    };
    format!("{}{by}", check.kind.name())
}

/// What the pool's check says. `kept`: it would be out but for `min_healthy`. `verdict`: an operator's, which may count in its place. `managed`: there is an agent on
/// its machine.
fn check(
    state: &State,
    tier: &Tier<'_>,
    fault: Option<&Unhealthy>,
    kept: bool,
    verdict: Option<Verdict>,
    (at, managed): (SocketAddr, bool),
) -> Link {
    let kinds: Vec<String> = tier
        .pool
        .checks
        .iter()
        .filter(|check| check.is_for(at))
        .map(|check| asked(check, managed))
        .collect();
    if kinds.is_empty() {
        let scope = if tier.pool.checks.is_empty() { "" } else { " for this real server" };
        return Link::fine("check", format!("pool {} has none{scope}", tier.pool.name));
    }
    let kind = kinds.join(", ");
    let began = || {
        let address = at.to_string();
        since(state, |event| event.pool == tier.pool.name && event.real_server == address)
    };
    let since = if fault.is_some() { began() } else { String::new() };
    match fault {
        None => Link::fine("check", format!("{kind}: passing")),
        Some(fault) if matches!(verdict, Some(Verdict::Up | Verdict::Down)) => {
            Link::fine("check", format!("{kind}: {fault}{since}; overridden by an operator"))
        }
        Some(fault) if kept && tier.serves => {
            let least = tier.pool.min_healthy;
            Link::fine("check", format!("{kind}: {fault}{since}; kept by min_healthy {least}"))
        }
        Some(fault @ Unhealthy::Unprobed) => Link::holds(
            "check",
            format!("{kind}: {fault}"),
            "wait for the first result of the health check",
        ),
        Some(fault) => {
            let on_agent = matches!(fault, Unhealthy::FailedOnAgent(_));
            let whom = if on_agent { "its agent" } else { "the directors" };
            let remedy = format!(
                "check why {at} does not respond to {whom}; if the health check is wrong, run `lvsctl override {at} --up`"
            );
            Link::holds("check", format!("{kind}: {fault}{since}"), remedy)
        }
    }
}

/// Whether its machine is set up.
fn agent(state: &State, obstacle: Option<&Obstacle>, node: Option<&NodeName>) -> Link {
    let is_adopted = |node: &str| {
        let report = state.member_by_name(node).and_then(|member| state.readiness(member.id));
        report.is_some_and(|report| report.is_adopted())
    };
    let Some(Obstacle { what, cure }) = obstacle else {
        return match node {
            Some(node) if is_adopted(node) => Link::fine(
                "agent",
                format!(
                    "{node} has not reported readiness yet, and keeps the traffic that it had before it joined"
                ),
            ),
            Some(node) => Link::fine("agent", format!("{node} is ready")),
            None => Link::fine("agent", "no agent on this machine; its VIP setup is not verified"),
        };
    };
    let examine = node.map(|node| format!("diagnose it with `lvsctl doctor {node}`"));
    let remedy = match (cure, examine) {
        (Remedy::Document, _) | (_, None) => String::new(),
        (Remedy::Machine, Some(examine)) => examine,
        (Remedy::Time, Some(examine)) => format!("wait a moment; otherwise {examine}"),
    };
    let of_node = |event: &Event| event.pool.is_empty() && Some(&event.node) == node;
    let since = if *cure == Remedy::Machine { since(state, of_node) } else { String::new() };
    Link::holds("agent", format!("{what}{since}"), remedy)
}
