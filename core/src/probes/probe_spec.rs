//! Derives the probes of one real server from its pool's health checks.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::forwarding_paths::{self, ForwardingPath};
use super::probe_location::{self, Delegate, ProbeRequest};
use crate::model::{Check, CheckKind, Pool, RealServer, Service, Through, Vip};
use crate::state::State;

/// A probe's target and settings. Pools with an identical query share one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The real server's address and the probed port.
    pub target: SocketAddr,
    /// The path for a probe through the VIP. `None` probes the real server's own address.
    pub way: Option<ForwardingPath>,
    /// The agent that runs the probe instead of the local machine.
    pub agent: Option<Delegate>,
    /// The check's settings. The port is in `target`.
    pub settings: Arc<Check>,
}

/// Orders by the fields. Unlike `==`, `Arc`'s own `cmp` would compare shared settings with themselves, at the end of
/// every search for a query.
impl Ord for Query {
    fn cmp(&self, other: &Self) -> Ordering {
        let Self { target, way, agent, settings } = self;
        let by_settings = || match Arc::ptr_eq(settings, &other.settings) {
            true => Ordering::Equal,
            false => settings.cmp(&other.settings),
        };
        (target, way, agent).cmp(&(&other.target, &other.way, &other.agent)).then_with(by_settings)
    }
}

impl PartialOrd for Query {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Returns the distinct probes that the leader sends to a real server, or `None` if the pool has no such server.
#[must_use]
pub fn queries(state: &State, pool: &str, real_server: SocketAddr) -> Option<Vec<Query>> {
    let pool = state.document().pool(pool)?;
    let server = *state.real_servers(pool).iter().find(|it| it.socket_addr() == real_server)?;
    Some(PoolQueries::new(state, pool, &probe_location::agent_addresses(state)).of(&server))
}

/// Derives the probes of a pool's real servers.
pub(crate) struct PoolQueries<'a> {
    requests: Vec<ProbeRequest<'a>>,
    services: Vec<(&'a Service, &'a Vip)>,
    agents: &'a BTreeMap<IpAddr, SocketAddr>,
}

impl<'a> PoolQueries<'a> {
    pub(crate) fn new(
        state: &'a State,
        pool: &'a Pool,
        agents: &'a BTreeMap<IpAddr, SocketAddr>,
    ) -> Self {
        Self {
            requests: probe_location::probe_requests(pool, 1),
            services: forwarding_paths::services_using_pool(state.declared_document(), pool),
            agents,
        }
    }

    /// Returns the distinct probes of `server`.
    pub(crate) fn of(&self, server: &RealServer) -> Vec<Query> {
        let paths = forwarding_paths::paths_to_real_server(&self.services, server);
        let agent = self.agents.get(&server.address).copied();
        let mut seen = BTreeSet::new();
        let queries = build_queries(&self.requests, &paths, server.socket_addr(), agent);
        queries.filter(|it| seen.insert(it.clone())).collect()
    }
}

/// Returns all probes of a real server, given its forwarding paths and its agent.
pub(super) fn build_queries<'a>(
    requests: &'a [ProbeRequest<'_>],
    paths: &'a [Option<ForwardingPath>],
    real_server: SocketAddr,
    agent: Option<SocketAddr>,
) -> impl Iterator<Item = Query> + 'a {
    requests.iter().filter(move |it| it.applies_to(real_server, agent)).flat_map(move |request| {
        let (settings, agent) = (&request.settings, request.delegate_agent(agent));
        let port = request.port.unwrap_or(real_server.port());
        let target =
            SocketAddr::new(real_server.ip(), if settings.kind.has_port() { port } else { 0 });
        let paths = match settings.through {
            Through::Address => &[None][..],
            Through::Vip => paths,
        };
        paths.iter().map(move |&way| Query { target, way, agent, settings: Arc::clone(settings) })
    })
}

/// Whether a probe of `check` passes when it times out without a response.
#[must_use]
pub fn passes_on_timeout(check: &Check) -> bool {
    check.kind == CheckKind::Udp && check.exchange.as_ref().is_none_or(|it| it.reply.is_none())
}
