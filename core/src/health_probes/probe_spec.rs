//! The probes that a pool's health checks make of one real server.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use super::forwarding_paths::{self, ForwardingPath};
use super::probe_location::{self, Delegate, ProbeRequest};
use crate::model::{Check, Through};
use crate::state::State;

/// What is asked, and whom. One probe answers it for every pool that wants to know.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Query {
    /// The real server, and the port that is asked.
    pub target: SocketAddr,
    /// By which way the probe goes to a VIP that the real server has; `None`: it goes to the real server's own address.
    pub way: Option<ForwardingPath>,
    /// Who probes in place of this machine.
    pub agent: Option<Delegate>,
    /// How; the port is the target's.
    pub settings: Arc<Check>,
}

/// The probes that the leader makes of a real server, each once; `None` if the pool has no such real server.
#[must_use]
pub fn queries(state: &State, pool: &str, real_server: SocketAddr) -> Option<Vec<Query>> {
    let pool = state.document().pool(pool)?;
    let listed = *state.real_servers(pool).iter().find(|it| it.socket_addr() == real_server)?;
    let ways = forwarding_paths::of(&forwarding_paths::services(state.document(), pool), &listed);
    let agent = probe_location::agents(state).get(&real_server.ip()).copied();
    let requests = probe_location::wishes(pool, 1);
    let mut seen = BTreeSet::new();
    Some(all(&requests, &ways, real_server, agent).filter(|it| seen.insert(it.clone())).collect())
}

/// All probes of a real server that is reached by these ways, and has that agent.
pub(super) fn all<'a>(
    requests: &'a [ProbeRequest<'_>],
    ways: &'a [Option<ForwardingPath>],
    real_server: SocketAddr,
    agent: Option<SocketAddr>,
) -> impl Iterator<Item = Query> + 'a {
    requests.iter().filter(move |it| it.applies(real_server, agent)).flat_map(move |request| {
        let (settings, agent) = (&request.settings, request.delegate(agent));
        let port = request.port.unwrap_or(real_server.port());
        let target =
            SocketAddr::new(real_server.ip(), if settings.kind.has_port() { port } else { 0 });
        let ways = match settings.through {
            Through::Address => &[None][..],
            Through::Vip => ways,
        };
        ways.iter().map(move |&way| Query { target, way, agent, settings: Arc::clone(settings) })
    })
}
