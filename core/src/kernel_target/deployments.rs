//! Decides whether real servers can take over traffic in a deployment: after a drain, or from those that they replace.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::eligibility::{Assessment, assess_real_servers};
use super::local_discovery::services_using;
use super::lookup_cache::LookupCache;
use super::sorry_pools::assess_tiers;
use crate::command::{Command, Discovered, Place, Verdict};
use crate::discovery::merge_discovery_result;
use crate::model::{Pool, RealServer};
use crate::state::State;

/// Returns the healthy servers among `retiring` that a service still needs, because too few of the `listed` ones can
/// serve yet. `unhealthy` is the source's report, and `has_passed` tells whether a server has passed its health checks.
#[must_use]
pub fn servers_still_needed(
    state: &State,
    pool: &str,
    listed: &[RealServer],
    retiring: &[RealServer],
    unhealthy: &BTreeSet<SocketAddr>,
    has_passed: impl Fn(SocketAddr) -> bool,
) -> BTreeSet<SocketAddr> {
    let both = merge_discovery_result(pool, Ok([retiring, listed].concat()), None);
    let mut next = state.clone();
    next.apply_locally(0, Command::Discovered(Discovered { unhealthy: unhealthy.clone(), ..both }));
    let (document, mut lookup) = (next.document(), LookupCache::new(&next));
    let mut needed = BTreeSet::new();
    let Some(pool) = document.pool(pool) else { return needed };
    let retiring: BTreeSet<SocketAddr> = retiring.iter().map(RealServer::socket_addr).collect();
    let can_serve = |it: &&Assessment<'_>| {
        it.is_up()
            && (!depends_on_checks(&next, pool, &it.real_server)
                || has_passed(it.real_server.socket_addr()))
    };
    let weight = |it: &Assessment<'_>| u64::from(it.real_server.weight);
    for service in services_using(document, &pool.name) {
        for vip in document.vip(&service.vip).into_iter().flat_map(|group| service.served(group)) {
            let (old, new): (Vec<_>, Vec<_>) = assess_real_servers(&mut lookup, service, pool, vip)
                .into_iter()
                .filter(is_meant_to_serve)
                .partition(|it| retiring.contains(&it.real_server.socket_addr()));
            // Waiting cannot provide more than the listed weight.
            let required = next.required_weight(pool).min(new.iter().map(weight).sum());
            if new.iter().filter(can_serve).map(weight).sum::<u64>() < required {
                // Without a check, nothing tells whether a removed server still runs. It only bridges a setup.
                let awaits_setup = new
                    .iter()
                    .any(|it| it.inputs.obstacle.is_some() && it.inputs.health_failure.is_none());
                let is_trusted =
                    |it: &&Assessment<'_>| it.is_up() && (awaits_setup || !pool.checks.is_empty());
                needed.extend(old.iter().filter(is_trusted).map(|it| it.real_server.socket_addr()));
            }
        }
    }
    needed
}

/// Whether neither its weight nor an operator keeps new connections away from a server.
fn is_meant_to_serve(server: &Assessment<'_>) -> bool {
    let inputs = &server.inputs;
    inputs.drain.is_none()
        && match inputs.active_override.map(|it| it.verdict) {
            Some(Verdict::Down) => false,
            Some(Verdict::Weight(weight)) => weight > 0,
            Some(Verdict::Up) | None => inputs.listed_weight > 0,
        }
}

fn depends_on_checks(state: &State, pool: &Pool, server: &RealServer) -> bool {
    pool.checks.iter().any(|check| check.is_for(server.socket_addr()))
        && state.overridden(&pool.name, server).is_none_or(|it| it.verdict != Verdict::Up)
}

/// How some real servers fare once they are undrained.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UndrainOutlook {
    /// The servers that should get new connections but are down or not set up, each with the reason.
    pub faults: BTreeMap<SocketAddr, String>,
    /// The servers that get none because of a weight, an override or their pool, each with the reason.
    pub idle: BTreeMap<SocketAddr, String>,
    /// The servers that are up according to their last health checks, with the names of their pools.
    pub checked: BTreeSet<(String, SocketAddr)>,
    /// The servers that count as up without a health check.
    pub unchecked: BTreeSet<SocketAddr>,
}

impl UndrainOutlook {
    /// Assesses the real servers at `places`, in a `state` in which their drains have ended.
    #[must_use]
    pub fn new(state: &State, places: &[Place]) -> Self {
        let mut outlook = Self::default();
        let (document, mut lookup) = (state.document(), LookupCache::new(state));
        let is_selected = |pool: &Pool, server: &RealServer, service: Option<&String>| {
            places.iter().any(|it| {
                it.has_in(&pool.name, server)
                    && (it.service.is_none() || it.service.as_ref() == service)
            })
        };
        let mut used_pools = BTreeSet::new();
        for (index, service) in document.services.iter().enumerate() {
            let Some((group, pool)) = lookup.document_index.vip_and_pool(index, service) else {
                continue;
            };
            for tier in
                service.served(group).flat_map(|vip| assess_tiers(&mut lookup, service, pool, vip))
            {
                used_pools.insert(&tier.pool.name);
                for server in &tier.assessments {
                    if is_selected(tier.pool, &server.real_server, Some(&service.name)) {
                        outlook.add(state, tier.pool, server);
                    }
                }
            }
        }
        for pool in document.pools.iter().filter(|it| !used_pools.contains(&it.name)) {
            for server in state.real_servers(pool).iter().filter(|it| is_selected(pool, it, None)) {
                if let Some(fault) = state.fault(&pool.name, server.socket_addr()) {
                    outlook.idle.entry(server.socket_addr()).or_insert_with(|| fault.reason());
                }
            }
        }
        outlook
    }

    fn add(&mut self, state: &State, pool: &Pool, server: &Assessment<'_>) {
        let address = server.real_server.socket_addr();
        let reason_or = |default: &str| server.reason.clone().unwrap_or_else(|| default.to_owned());
        if !is_meant_to_serve(server) {
            self.idle.insert(address, reason_or("its weight is 0"));
            return;
        }
        if !server.is_up() || server.suspicion.is_some() {
            self.faults.insert(address, reason_or("its health check fails"));
            return;
        }
        if !server.serving || server.real_server.weight == 0 {
            self.idle.insert(address, reason_or(&format!("pool {} is not in use", pool.name)));
        }
        if depends_on_checks(state, pool, &server.real_server) {
            self.checked.insert((pool.name.clone(), address));
        } else {
            self.unchecked.insert(address);
        }
    }
}
