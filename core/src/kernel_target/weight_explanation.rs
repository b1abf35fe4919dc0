//! Explains step by step how a real server's IPVS weight follows from the document.
//!
//! This module turns the decisions of [`eligibility`](super::eligibility) and [`sorry_pools`] into text with remedies,
//! and decides nothing itself. A real server gets new connections if and only if no step blocks them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::eligibility::{Assessment, Obstacle, Remedy};
use super::explain::{family_mismatch_reason, service_keys};
use super::holdings::{GroupRoles, Holdings};
use super::ipvs_table::virtual_services;
use super::lookup_cache::LookupCache;
use super::sorry_pools::{self, Tier};
use super::suspects::Suspicion;
use super::weights::WeightScaler;
use crate::command::{Drain, FULL_WEIGHT_TENTHS, Override, Place, SourceStatus, Verdict};
use crate::discovery::unlisted_reason;
use crate::events::{Event, Kind};
use crate::health::Unhealthy;
use crate::kernel_diff::{ServiceKey, Table};
use crate::model::{By, Check, NodeId, NodeName, Pool, PoolSource, RealServer, Service, text};
use crate::state::State;

/// Weight explanations for one pool of a service: the primary pool or a sorry pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolExplanation {
    pub pool: String,
    /// Whether the pool gets the service's new connections.
    pub serves: bool,
    /// Why the pool is inactive or, for an active sorry pool, why it is active. May be empty.
    pub reason: String,
    /// One explanation per real server, in pool order.
    pub real_servers: Vec<WeightExplanation>,
}

/// Explains the IPVS weight of one real server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WeightExplanation {
    pub address: SocketAddr,
    /// The real server's node, or `None` if the real server is unmanaged.
    pub node: Option<NodeName>,
    /// The desired IPVS weight, or `None` if the real server should not be in the table.
    pub weight: Option<u32>,
    /// The steps that determine the weight, in order from the document to the IPVS table.
    pub links: Vec<ExplanationStep>,
}

/// One condition that a real server must meet to get new connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExplanationStep {
    /// The condition that is examined: `weight`, `drain`, `override`, `check`, `agent`, `pool` or `vip`.
    pub name: &'static str,
    /// Whether this step blocks new connections.
    pub holds_back: bool,
    /// One-line description of the finding.
    pub what: String,
    /// Advice for the operator. May be empty.
    pub remedy: String,
}

impl ExplanationStep {
    fn passing(name: &'static str, description: impl Into<String>) -> Self {
        Self { name, holds_back: false, what: description.into(), remedy: String::new() }
    }

    fn blocking(
        name: &'static str,
        description: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { name, holds_back: true, what: description.into(), remedy: remedy.into() }
    }
}

/// Explains the weight of each real server in each pool of a service, primary pool first. Returns `None` if the service
/// does not exist.
#[must_use]
pub fn explain_weights(state: &State, service: &str) -> Option<Vec<PoolExplanation>> {
    let mut lookup = LookupCache::new(state);
    let (index, service) = find_service(state, service)?;
    let (vip, pool) = lookup.document_index.vip_and_pool(index, service)?;
    let pools: Vec<&Pool> = lookup.document_index.pool_and_sorry_pools(pool).collect();
    let mut explanations: Vec<(PoolExplanation, BTreeMap<SocketAddr, WeightExplanation>)> =
        Vec::new();
    for address in service.served(vip) {
        let tiers = sorry_pools::assess_tiers(&mut lookup, service, pool, address);
        let scalers = WeightScaler::for_tiers(state, service, &tiers);
        let active_index = tiers.iter().position(|tier| tier.is_active).unwrap_or_default();
        for (position, tier) in tiers.iter().enumerate() {
            let reason = match position.cmp(&active_index) {
                std::cmp::Ordering::Less => tier.quorum_shortage_message(),
                std::cmp::Ordering::Equal if position == 0 => String::new(),
                std::cmp::Ordering::Equal => tiers[0].quorum_shortage_message(),
                std::cmp::Ordering::Greater => {
                    format!("pool {} is active", tiers[active_index].pool.name)
                }
            };
            if explanations.len() == position {
                let (pool, serves) = (tier.pool.name.clone(), tier.is_active);
                let pool_explanation =
                    PoolExplanation { pool, serves, reason: reason.clone(), real_servers: vec![] };
                explanations.push((pool_explanation, BTreeMap::new()));
            }
            let (pool_explanation, by_address) = &mut explanations[position];
            if tier.is_active && !pool_explanation.serves {
                (pool_explanation.serves, pool_explanation.reason) = (true, reason.clone());
            }
            let weights = &scalers[position];
            for assessment in &tier.assessments {
                let explanation = explain_real_server(state, tier, weights, &reason, assessment);
                // A real server that is excluded for one address is reported as excluded.
                let should_replace =
                    by_address.get(&explanation.address).is_none_or(|by_address| {
                        by_address.weight.is_some() && explanation.weight.is_none()
                    });
                if should_replace {
                    by_address.insert(explanation.address, explanation);
                }
            }
        }
    }
    let mut finished = Vec::new();
    for (pool, (mut pool_explanation, mut by_address)) in pools.into_iter().zip(explanations) {
        for real_server in state.real_servers(pool) {
            let assessed = by_address.remove(&real_server.socket_addr());
            let explanation = assessed.unwrap_or_else(|| explain_unused(state, pool, real_server));
            pool_explanation.real_servers.push(explanation);
        }
        finished.push(pool_explanation);
    }
    Some(finished)
}

/// Explains a real server that no address of the service can use.
fn explain_unused(state: &State, pool: &Pool, real_server: &RealServer) -> WeightExplanation {
    let address = real_server.socket_addr();
    let obstacle = match unlisted_reason(state, pool, address) {
        Some(reason) => ExplanationStep::blocking("drain", reason, ""),
        None => ExplanationStep::blocking("vip", family_mismatch_reason(address), ""),
    };
    let links = vec![explain_weight_source(state, pool, real_server.weight, address), obstacle];
    WeightExplanation { address, node: None, weight: None, links }
}

/// Returns the desired IPVS entries of one service on `director`, as [`plan_node`](super::plan_node()) computes them.
/// `is_holder` is whether it holds the service's failover set.
#[must_use]
pub fn desired_service_table(
    state: &State,
    service: &str,
    director: NodeId,
    is_holder: bool,
) -> Table {
    let mut lookup = LookupCache::new(state);
    let parts = find_service(state, service).and_then(|(index, service)| {
        let (vip, pool) = lookup.document_index.vip_and_pool(index, service)?;
        Some((service, vip, pool, state.member(director)?))
    });
    let Some((service, vip, pool, member)) = parts else { return Table::new() };
    let real_server_config = lookup.real_server_config(member).clone();
    let roles =
        GroupRoles::new(state, director, &Holdings::all_or_nothing(state.document(), is_holder));
    virtual_services(&mut lookup, service, vip, pool, &roles, &real_server_config)
        .into_iter()
        .collect()
}

/// Returns the IPVS keys of the named service, like [`ServiceView::listens`](super::ServiceView). Empty if the service
/// does not exist.
#[must_use]
pub fn service_keys_by_name(state: &State, service: &str) -> Vec<ServiceKey> {
    let found = find_service(state, service)
        .and_then(|(_, service)| Some((service, state.document().vip(&service.vip)?)));
    found.map_or_default(|(service, vip)| service_keys(service, vip))
}

/// Maps each IPVS key to the name of its service.
#[must_use]
pub fn service_names_by_key(state: &State) -> BTreeMap<ServiceKey, &str> {
    let document = state.document();
    let vips: BTreeMap<&str, _> =
        document.vips.iter().map(|vip| (vip.name.as_str(), vip)).collect();
    let keys_of =
        |service: &'_ Service| vips.get(service.vip.as_str()).map(|vip| service_keys(service, vip));
    let services = document.services.iter();
    let keys = services.filter_map(|service| Some((service.name.as_str(), keys_of(service)?)));
    keys.flat_map(|(name, keys)| keys.into_iter().map(move |key| (key, name))).collect()
}

fn find_service<'a>(state: &'a State, name: &str) -> Option<(usize, &'a Service)> {
    state.document().services.iter().enumerate().find(|(_, service)| service.name == name)
}

fn explain_real_server(
    state: &State,
    tier: &Tier<'_>,
    weights: &WeightScaler<'_>,
    reason: &str,
    assessment: &Assessment<'_>,
) -> WeightExplanation {
    let Assessment { real_server, node, serving, inputs, .. } = assessment;
    let socket_addr = real_server.socket_addr();
    let drain = match inputs.drain {
        Some((place, drain)) => {
            let remedy = format!("undrain it with `lvsctl undrain {place}`");
            let others = state.drains_of(&tier.pool.name, real_server, place.service.as_deref());
            let others = others.filter(|other| *other != (place, drain));
            let descriptions: Vec<String> =
                [(place, drain)].into_iter().chain(others).map(describe_drain).collect();
            ExplanationStep::blocking("drain", descriptions.join("; "), remedy)
        }
        None => match unlisted_reason(state, tier.pool, socket_addr) {
            Some(reason) if state.removal(&tier.pool.name, socket_addr).is_some() => {
                ExplanationStep::blocking("drain", reason, "")
            }
            Some(_) | None => ExplanationStep::passing("drain", "not drained"),
        },
    };
    let name = &tier.pool.name;
    let pool = match tier.is_active {
        true => ExplanationStep::passing("pool", format!("{name} serves")),
        false => ExplanationStep::blocking("pool", format!("{name} does not serve: {reason}"), ""),
    };
    let mut weight = explain_weight_source(state, tier.pool, inputs.listed_weight, socket_addr);
    if inputs.active_override.is_some_and(|it| matches!(it.verdict, Verdict::Weight(_))) {
        weight = ExplanationStep::passing("weight", weight.what);
    }
    let mut links = vec![weight, drain];
    if let Some((active_override, place)) =
        inputs.active_override.zip(state.overridden_at(&tier.pool.name, real_server))
    {
        links.push(explain_override(active_override, &place.to_string()));
    }
    links.push(match assessment.suspicion {
        Some(suspicion) => explain_suspicion(suspicion),
        None => explain_health_checks(state, tier, assessment),
    });
    links.push(match assessment.reporting_node.filter(|_| inputs.obstacle.is_none()) {
        Some(reporter) => ExplanationStep::passing(
            "agent",
            format!(
                "{} has reported this address and sets itself up; traffic does not wait for that",
                reporter.name
            ),
        ),
        None => explain_machine_setup(state, inputs.obstacle.as_ref(), node.map(|node| &node.name)),
    });
    links.push(pool);
    WeightExplanation {
        address: socket_addr,
        node: node.map(|node| node.name.clone()),
        weight: serving.then(|| weights.ipvs_weight(real_server)),
        links,
    }
}

/// Formats a drain, for example `drained by operator/ann at 2026-03-01T12:00:00Z: new kernel`.
fn describe_drain((place, drain): (&Place, &Drain)) -> String {
    let Drain { author, unix_ms, message, .. } = drain;
    let service = place.service.as_ref().map_or_default(|it| format!(" only for service {it}"));
    let scope = service + &place.pool_suffix();
    let message_suffix = if message.is_empty() { String::new() } else { format!(": {message}") };
    format!("{}{scope} by {author} at {}{message_suffix}", drain.participle(), text::time(*unix_ms))
}

fn explain_override(active_override: &Override, target: &str) -> ExplanationStep {
    match active_override.verdict {
        Verdict::Weight(0) | Verdict::Down => {
            let remedy = format!("clear it with `lvsctl override {target} --clear`");
            ExplanationStep::blocking("override", active_override.to_string(), remedy)
        }
        Verdict::Weight(_) | Verdict::Up => {
            ExplanationStep::passing("override", active_override.to_string())
        }
    }
}

fn explain_weight_source(
    state: &State,
    pool: &Pool,
    weight: u32,
    address: SocketAddr,
) -> ExplanationStep {
    let (origin, remedy) = match &pool.source {
        _ if state.removal(&pool.name, address).is_some() => (
            "because the document no longer lists it".to_owned(),
            format!("add it again with `lvsctl realserver add {address} --pool {}`", pool.name),
        ),
        _ if state.dynamic_weights().get(&pool.name, address) == Some(weight) => (
            "from the exit status of its health check".to_owned(),
            format!("override it with `lvsctl override {address} --weight N`"),
        ),
        PoolSource::Listed(_) => (
            "from the document".to_owned(),
            format!("change it with `lvsctl realserver set {address} --weight N`"),
        ),
        PoolSource::Discovery(_) => {
            let stale_suffix = match state.discovered(&pool.name).map(|discovery| &discovery.status)
            {
                Some(SourceStatus::Stale(reason) | SourceStatus::Lost(reason)) => {
                    format!(", which is stale: {reason}")
                }
                Some(SourceStatus::Synced) | None => String::new(),
            };
            (
                format!("from the discovery source of pool {}{stale_suffix}", pool.name),
                "change it in the discovery source. A real server removed there stays until its connections have ended"
                    .to_owned(),
            )
        }
    };
    let slow_start_suffix = match (pool.slow_start, state.slow_start_tenths(&pool.name, address)) {
        (None, _) => String::new(),
        (Some(_), None) => format!("; multiplied by {FULL_WEIGHT_TENTHS} in IPVS for slow start"),
        (Some(_), Some(tenths)) => {
            format!("; slow start: currently at {tenths}/{FULL_WEIGHT_TENTHS} of this weight")
        }
    };
    match weight {
        0 => ExplanationStep::blocking("weight", format!("0, {origin}"), remedy),
        weight => {
            ExplanationStep::passing("weight", format!("{weight}, {origin}{slow_start_suffix}"))
        }
    }
}

/// Formats the time of the latest matching `RealServerDown` event as `, since 2026-03-01T12:00:00Z`. Empty if no such
/// event with a time is retained.
fn down_since_suffix(state: &State, matches_event: impl Fn(&Event) -> bool) -> String {
    let mut events = state.events().all().rev();
    let down_event =
        events.find(|event| event.kind == Kind::RealServerDown && matches_event(event));
    let down_event = down_event.filter(|event| event.unix_ms > 0);
    down_event.map_or_default(|event| format!(", since {}", text::time(event.unix_ms)))
}

/// Formats a health check's kind and, unless only directors run it, where it runs: `tcp by its agent`.
fn describe_check(check: &Check, has_agent: bool) -> String {
    let runner = match check.by {
        By::Agent if has_agent => " by its agent",
        By::Both if has_agent => " by a director and its agent",
        By::Director | By::Agent | By::Both => "",
    };
    format!("{}{runner}", check.kind.name())
}

/// Explains a real server's health check result, which an operator's override may replace.
fn explain_health_checks(
    state: &State,
    tier: &Tier<'_>,
    assessment: &Assessment<'_>,
) -> ExplanationStep {
    let Assessment { real_server, node, kept_by_min_healthy, inputs, .. } = assessment;
    let socket_addr = real_server.socket_addr();
    let passing = |description: String| ExplanationStep::passing("check", description);
    let checks = tier.pool.checks.iter().filter(|check| check.is_for(socket_addr));
    let kinds: Vec<String> = checks.map(|check| describe_check(check, node.is_some())).collect();
    if kinds.is_empty() {
        let scope = if tier.pool.checks.is_empty() { "" } else { " for this real server" };
        return passing(format!("pool {} has none{scope}", tier.pool.name));
    }
    let kind = kinds.join(", ");
    let Some(fault) = inputs.health_failure else { return passing(format!("{kind}: passing")) };
    let address = socket_addr.to_string();
    let is_own_event = |event: &Event| event.pool == tier.pool.name && event.real_server == address;
    let failure = format!("{kind}: {fault}{}", down_since_suffix(state, is_own_event));
    if inputs.active_override.is_some_and(|it| matches!(it.verdict, Verdict::Up | Verdict::Down)) {
        passing(format!("{failure}; overridden by an operator"))
    } else if *kept_by_min_healthy && tier.is_active {
        passing(format!("{failure}; kept by min_healthy {}", tier.pool.min_healthy))
    } else if *fault == Unhealthy::Unprobed {
        let remedy = "wait for the first result of the health check";
        ExplanationStep::blocking("check", format!("{kind}: {fault}"), remedy)
    } else {
        let on_agent = matches!(fault, Unhealthy::FailedOnAgent(_));
        let checker = if on_agent { "its agent" } else { "the directors" };
        let remedy = format!(
            "check why {socket_addr} does not respond to {checker}; if the health check is wrong, run \
             `lvsctl override {socket_addr} --up`"
        );
        ExplanationStep::blocking("check", failure, remedy)
    }
}

fn explain_suspicion(Suspicion { cause, exemption, .. }: Suspicion<'_>) -> ExplanationStep {
    match exemption {
        Some(exemption) => ExplanationStep::passing(
            "check",
            format!("suspect: {cause}; it keeps its weight because {exemption}"),
        ),
        None => ExplanationStep::blocking(
            "check",
            format!("suspect: {cause}"),
            "it gets new connections again when its checks pass, or is down when their retries have failed",
        ),
    }
}

fn explain_machine_setup(
    state: &State,
    obstacle: Option<&Obstacle>,
    node: Option<&NodeName>,
) -> ExplanationStep {
    let is_adopted = |node: &str| {
        let report = state.member_by_name(node).and_then(|member| state.readiness(member.id));
        report.is_some_and(|report| report.is_adopted())
    };
    let Some(Obstacle { description, remedy: remedy_kind }) = obstacle else {
        let description = match node {
            Some(node) if is_adopted(node) => format!(
                "{node} has not reported readiness yet, and keeps the traffic that it had before it joined"
            ),
            Some(node) => format!("{node} is ready"),
            None => "no agent on this machine; its VIP setup is not verified".to_owned(),
        };
        return ExplanationStep::passing("agent", description);
    };
    let doctor_hint = node.map(|node| format!("diagnose it with `lvsctl doctor {node}`"));
    let remedy = match (remedy_kind, doctor_hint) {
        (Remedy::ConfigureVip, _) => {
            "join its agent, or configure the VIP on that machine".to_owned()
        }
        (Remedy::EditDocument, _) | (_, None) => String::new(),
        (Remedy::FixMachine, Some(doctor_hint)) => doctor_hint,
        (Remedy::Wait, Some(doctor_hint)) => format!("wait a moment; otherwise {doctor_hint}"),
    };
    let is_node_event = |event: &Event| event.pool.is_empty() && Some(&event.node) == node;
    let since = if *remedy_kind == Remedy::FixMachine {
        down_since_suffix(state, is_node_event)
    } else {
        String::new()
    };
    ExplanationStep::blocking("agent", format!("{description}{since}"), remedy)
}
