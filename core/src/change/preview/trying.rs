//! Tries a change before it is committed: selects the probes that test it, and judges their results.
//!
//! [`TryPlan`] depends only on the state and the change, so every director derives the same probes. The leader gives
//! each director an [`Assignment`], and combines their [`TryResults`] into [`Findings`] for the preview.
//!
//! Trying is not a trial: that word means a committed change that awaits confirmation, or a VIP group that the fleet
//! only watches.

mod assignments;
mod findings;
mod new_addresses;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;

pub use assignments::Assignment;
pub(super) use findings::PathFinding;
pub use findings::{Findings, TryResults};

use super::direct_routing::{NewServer, NewServers, new_servers, source_changes};
use crate::model::text::summarize;
use crate::model::{
    Check, CheckKind, Document, Forwarding, HeaderValue, Member, Pool, Through, VipRoute, VipRule,
};
use crate::model::{PoolIndex, VipIndex};
use crate::packet::syn::Syn;
use crate::probes::{ForwardingPath, PoolQueries, Query, agent_addresses};
use crate::state::State;
use crate::verdict::data_path::listeners;
use crate::vip_engine::address_prober::NewAddresses;

/// Maximum number of distinct health check probes for one change.
const MAX_QUERIES: usize = 512;

/// Number of real servers that are sampled from a pool whose probes exceed that limit.
const SAMPLE_LEN: usize = 32;

/// Maximum number of direct-routing servers that are probed for one change, each counted once for each VIP.
const MAX_DIRECT_SERVERS: usize = 64;

/// Maximum number of serving servers that get the same probe as the new ones.
const MAX_CONTROLS: usize = 3;

/// The probes that test a change before its commit. It has no kernel operations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TryPlan {
    pools: Vec<PoolPlan>,
    paths: Vec<PathPlan>,
    addresses: Vec<NewAddresses>,
    /// Whether no real server is tried, because some may be reachable only after the change.
    pub awaits_routes: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PoolPlan {
    name: String,
    /// The real servers that get a probe which they do not get now.
    servers: Vec<ServerPlan>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ServerPlan {
    address: SocketAddr,
    /// Empty if none of the new probes can be tried, or the server is not in the sample.
    queries: Vec<Query>,
    /// Whether the server is healthy if these probes pass.
    is_decisive: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PathPlan {
    new: NewServers,
    /// The new servers that are probed.
    sample: Vec<NewServer>,
    /// Servers that get the address's traffic now, by direct routing.
    controls: Vec<IpAddr>,
}

/// The health check probes of one real server.
#[derive(Clone, Copy, Debug)]
pub struct ServerProbes<'a> {
    pub pool: &'a str,
    pub real_server: SocketAddr,
    pub queries: &'a [Query],
}

impl PathPlan {
    const fn to_vip(&self, server: IpAddr) -> Syn {
        Syn { server, to: self.new.address }
    }

    const fn to_own_address(&self, server: IpAddr) -> Syn {
        Syn { server, to: SocketAddr::new(server, self.new.address.port()) }
    }

    fn syns(&self) -> impl Iterator<Item = Syn> {
        let new = self.sample.iter().map(|it| it.address.ip());
        let controls = self.controls.iter().map(|it| self.to_vip(*it));
        controls.chain(new.flat_map(|it| [self.to_vip(it), self.to_own_address(it)]))
    }
}

impl TryPlan {
    /// Selects the probes for the change from `old` to `new`.
    #[must_use]
    pub fn new(old: &State, new: &State) -> Self {
        let addresses = new_addresses::select(old, new);
        let old_routes = holder_routes(old.document());
        if holder_routes(new.document()).difference(&old_routes).any(|it| it.may_be_needed(new)) {
            return Self { addresses, awaits_routes: true, ..Self::default() };
        }
        let mut pools = pool_plans(old, new);
        sample_pools(&mut pools, new.document());
        Self { pools, paths: path_plans(old, new), addresses, awaits_routes: false }
    }

    /// Returns the health check probes that belong to `assignment`.
    pub fn checks<'a>(
        &'a self,
        assignment: &'a Assignment,
    ) -> impl Iterator<Item = ServerProbes<'a>> {
        self.pools.iter().filter(|it| assignment.pools.contains(&it.name)).flat_map(|pool| {
            pool.tried_servers().map(|server| ServerProbes {
                pool: &pool.name,
                real_server: server.address,
                queries: &server.queries,
            })
        })
    }

    /// Returns the data path probes that belong to `assignment`.
    #[must_use]
    pub fn syns(&self, assignment: &Assignment) -> BTreeSet<Syn> {
        let paths = self.paths.iter().filter(|it| assignment.services.contains(&it.new.service));
        paths.flat_map(PathPlan::syns).collect()
    }

    /// Returns the new VIPs that belong to `assignment`. `director` does not probe those of a failover set that it may
    /// not hold, because its interface of that name may be on another network. `new` is the state after the change.
    #[must_use]
    pub fn addresses(
        &self,
        assignment: &Assignment,
        new: &State,
        director: &Member,
    ) -> Vec<NewAddresses> {
        if !assignment.has_addresses {
            return Vec::new();
        }
        let mut sets = new.document().failover_sets();
        sets.retain(|set| new.document().may_hold(set, director));
        let mut groups = self.addresses.clone();
        for NewAddresses { group, .. } in &mut groups {
            group.probe &= sets.contains(&group.failover_set);
        }
        groups
    }

    /// Describes for the audit log where the probes go, and which files they read. The document itself is not stored.
    #[must_use]
    pub fn audit_description(&self) -> String {
        let queries = || self.pools.iter().flat_map(|it| &it.servers).flat_map(|it| &it.queries);
        let sent = queries().filter(|it| it.settings.kind != CheckKind::File).map(|it| it.target);
        let direct = self.paths.iter().flat_map(|it| &it.sample).map(|it| it.address);
        let targets: BTreeSet<SocketAddr> = sent.chain(direct).collect();
        let pages = queries().filter_map(|it| it.settings.page.as_ref());
        let secrets = pages.flat_map(|it| &it.headers).filter_map(|it| match &it.value {
            HeaderValue::File(file) => Some(file),
            HeaderValue::Text(_) => None,
        });
        let files = queries().filter_map(|it| it.settings.file.as_ref());
        let files: BTreeSet<&String> = secrets.chain(files).collect();

        let mut parts = Vec::new();
        if !targets.is_empty() {
            parts.push(format!("probes {}", summarize(targets.iter())));
        }
        if !self.addresses.is_empty() {
            let vips = self.addresses.iter().flat_map(|it| &it.addresses);
            parts.push(format!("checks the new VIPs {}", summarize(vips)));
        }
        if !files.is_empty() {
            parts.push(format!("reads {}", summarize(files.iter())));
        }
        format!("plan --try ({})", parts.join("; "))
    }
}

impl PoolPlan {
    fn tried_servers(&self) -> impl Iterator<Item = &ServerPlan> {
        self.servers.iter().filter(|it| !it.queries.is_empty())
    }

    fn query_count(&self) -> usize {
        self.servers.iter().map(|it| it.queries.len()).sum()
    }
}

/// A route or rule that a director has only while it holds a VIP group.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum HolderRoute<'a> {
    Route(&'a VipRoute),
    Rule(&'a VipRule),
    /// The subnet of a VIP with a prefix, and its interface.
    Subnet(IpNet, &'a str),
}

impl HolderRoute<'_> {
    /// Whether a director may need this route or rule to reach one of the real servers.
    fn may_be_needed(&self, state: &State) -> bool {
        let has_real_server = |network: &IpNet| {
            let mut servers = state.document().pools.iter().flat_map(|it| state.real_servers(it));
            servers.any(|it| network.contains(&it.address))
        };
        let has_director = |network: &IpNet| {
            let directors = state.members().filter(|it| it.is_director());
            directors.flat_map(|it| &it.addresses).any(|it| network.contains(it))
        };
        match self {
            Self::Route(route) => has_real_server(&route.to),
            Self::Rule(_) => true,
            Self::Subnet(network, _) => has_real_server(network) && !has_director(network),
        }
    }
}

fn holder_routes(document: &Document) -> BTreeSet<HolderRoute<'_>> {
    let mut all = BTreeSet::new();
    for vip in &document.vips {
        all.extend(vip.routes.iter().map(HolderRoute::Route));
        all.extend(vip.rules.iter().map(HolderRoute::Rule));
        let nets = vip.prefixes.iter().filter_map(|(address, len)| IpNet::new(*address, *len).ok());
        let subnets = nets.filter(|it| it.prefix_len() < it.max_prefix_len());
        all.extend(subnets.map(|it| HolderRoute::Subnet(it.trunc(), &vip.interface)));
    }
    all
}

/// Returns the pools in which a real server gets a new probe.
fn pool_plans(old: &State, new: &State) -> Vec<PoolPlan> {
    let old_pools = PoolIndex::new(old.document());
    let agents = agent_addresses(new);
    let added_vips = &new.document().all_vips() - &old.document().all_vips();
    let uses_vip = |pool: &Pool| pool.checks.iter().any(|it| it.through == Through::Vip);
    let configured_paths = match new.document().pools.iter().any(uses_vip) {
        true => configured_paths(old, &agents),
        false => BTreeSet::new(),
    };
    let can_try = |query: &Query| {
        let server = query.target.ip();
        let waits_for_agent =
            |path| agents.contains_key(&server) && !configured_paths.contains(&(server, path));
        query.agent.is_none()
            && query.settings.kind != CheckKind::Command
            && !query.way.is_some_and(waits_for_agent)
            && !added_vips.contains(&server)
    };

    let mut plans = Vec::new();
    for pool in new.document().pools.iter().filter(|it| !it.checks.is_empty()) {
        let previous = old_pools.get(&pool.name);
        if previous.is_some_and(|old| source_changes(old, pool) || (old == pool && !uses_vip(pool)))
        {
            continue;
        }
        let mut current: BTreeMap<SocketAddr, BTreeSet<Query>> = BTreeMap::new();
        if let Some(previous) = previous {
            let queries = PoolQueries::new(old, previous, &agents);
            let servers = old.real_servers(previous).iter();
            current.extend(servers.map(|it| (it.socket_addr(), without_schedule(queries.of(it)))));
        }
        let queries = PoolQueries::new(new, pool, &agents);
        let mut servers = Vec::new();
        for server in new.real_servers(pool) {
            let address = server.socket_addr();
            let is_current =
                |query: &Query| current.get(&address).is_some_and(|it| it.contains(query));
            let (kept, mut added): (Vec<_>, Vec<_>) =
                without_schedule(queries.of(server)).into_iter().partition(is_current);
            if added.is_empty() {
                continue;
            }
            let may_fail_kept_check =
                !kept.is_empty() && old.health_fault(&pool.name, address).is_some();
            let is_decisive = added.iter().all(can_try) && !may_fail_kept_check;
            added.retain(can_try);
            servers.push(ServerPlan { address, queries: added, is_decisive });
        }
        if !servers.is_empty() {
            plans.push(PoolPlan { name: pool.name.clone(), servers });
        }
    }
    plans
}

/// Makes probes equal that differ only in when they are sent, and in how many results count.
fn without_schedule(queries: Vec<Query>) -> BTreeSet<Query> {
    let reset = |query: Query| {
        let Check { interval, retries, delay_before_retry, rise, .. } =
            Check::new(query.settings.kind);
        let settings =
            Check { interval, retries, delay_before_retry, rise, ..Check::clone(&query.settings) };
        Query { settings: Arc::new(settings), ..query }
    };
    queries.into_iter().map(reset).collect()
}

/// Returns the paths for which the real servers' agents have set up their machines.
fn configured_paths(
    state: &State,
    agents: &BTreeMap<IpAddr, SocketAddr>,
) -> BTreeSet<(IpAddr, ForwardingPath)> {
    let document = state.document();
    let (groups, pools) = (VipIndex::new(document), PoolIndex::new(document));
    let mut paths = BTreeSet::new();
    for service in &document.services {
        let Some(group) = groups.get(&service.vip) else { continue };
        let servers = pools.tiers(service).flat_map(|it| state.real_servers(it));
        for server in servers.filter(|it| agents.contains_key(&it.address)) {
            let forwarding = service.forwarding_to(server);
            for vip in service.served(group) {
                paths.insert((server.address, ForwardingPath { vip, forwarding }));
            }
        }
    }
    paths
}

/// Limits the probes to [`MAX_QUERIES`]. Only a whole pool can show that its service would go down, so the pools of
/// services come first, and among them the small ones.
fn sample_pools(pools: &mut [PoolPlan], document: &Document) {
    let index = PoolIndex::new(document);
    let used: BTreeSet<&String> =
        document.services.iter().flat_map(|it| index.tiers(it)).map(|it| &it.name).collect();
    pools.sort_by_cached_key(|it| (!used.contains(&it.name), it.query_count()));
    let mut selected: BTreeSet<Query> = BTreeSet::new();
    for pool in pools {
        let all: BTreeSet<&Query> = pool.servers.iter().flat_map(|it| &it.queries).collect();
        let step = match fits(&selected, all.into_iter()) {
            true => 1,
            false => pool.tried_servers().count().div_ceil(SAMPLE_LEN),
        };
        for (position, server) in
            pool.servers.iter_mut().filter(|it| !it.queries.is_empty()).enumerate()
        {
            if position.is_multiple_of(step) && fits(&selected, server.queries.iter()) {
                selected.extend(server.queries.iter().cloned());
            } else {
                server.queries = Vec::new();
            }
        }
    }
}

fn fits<'a>(selected: &BTreeSet<Query>, more: impl Iterator<Item = &'a Query>) -> bool {
    selected.len() + more.filter(|it| !selected.contains(it)).count() <= MAX_QUERIES
}

fn path_plans(old: &State, new: &State) -> Vec<PathPlan> {
    let mut all = new_servers(old, new);
    if all.is_empty() {
        return Vec::new();
    }
    let mut serving: BTreeMap<SocketAddr, Vec<IpAddr>> = BTreeMap::new();
    for listener in listeners(old) {
        let Some(port) = listener.port() else { continue };
        let direct = listener.servers.iter().filter(|it| it.forwarding == Forwarding::Dr);
        let controls = direct.map(|it| it.address.ip()).take(MAX_CONTROLS);
        serving.insert(SocketAddr::new(listener.vip, port), controls.collect());
    }
    all.sort_by_key(|it| (!it.had_service, it.servers.len()));
    let mut remaining = MAX_DIRECT_SERVERS;
    let plan = |new: NewServers| {
        let step = new.servers.len().div_ceil(remaining.max(1));
        let sample: Vec<NewServer> =
            new.servers.iter().step_by(step).take(remaining).cloned().collect();
        remaining -= sample.len();
        let controls =
            serving.remove(&new.address).filter(|_| !sample.is_empty()).unwrap_or_default();
        PathPlan { new, sample, controls }
    };
    all.into_iter().map(plan).collect()
}
