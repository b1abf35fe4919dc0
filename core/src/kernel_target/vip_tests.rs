//! Decides which discovered real servers wait until they accept a connection at the VIP.
//!
//! With direct routing, a server can pass its health check before it has the VIP, and would drop its clients' packets.
//! A firewall may drop the test too, so a failure counts only while a serving real server passes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::local_discovery::services_using;
use crate::command::Discovered;
use crate::model::{Forwarding, Pool, RealServer};
use crate::packet::syn::Syn;
use crate::state::State;
use crate::version::Feature;

pub const AWAITS_VIP_REASON: &str = "new: it waits until it accepts a connection at the VIP";

/// Maximum number of serving real servers that are tested at one VIP.
const MAX_CONTROLS: usize = 3;
/// Number of consecutive rounds without an answer from a serving real server, after which no server waits any longer.
const MAX_INCONCLUSIVE_ROUNDS: u32 = 5;

/// The SYNs to send before a discovery result is proposed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VipTests {
    /// The new and the waiting real servers.
    pub candidates: BTreeMap<SocketAddr, Syn>,
    /// The same tests of serving real servers.
    pub controls: BTreeSet<Syn>,
    already_waiting: BTreeSet<SocketAddr>,
}

impl VipTests {
    /// Selects the tests for the result `next`.
    #[must_use]
    pub fn new(state: &State, next: &Discovered) -> Self {
        let known = state.document().pool(&next.pool).zip(state.discovered(&next.pool));
        let Some((pool, last)) = known.filter(|_| state.allows(Feature::VIP_TESTS)) else {
            return Self::default();
        };
        let established = &last.listed() - &last.awaiting_vip;
        let mut new = &next.listed() - &established;
        if new.is_empty() {
            return Self::default();
        }
        // An agent's readiness report decides for its machine.
        let managed = addresses_with_agent(state);
        new.retain(|it| last.awaiting_vip.contains(it) || !managed.contains(&it.ip()));

        let test = |server: &RealServer| Some((server.socket_addr(), syn(state, pool, server)?));
        let candidates = next.real_servers.iter().filter(|it| new.contains(&it.socket_addr()));
        let mut candidates: BTreeMap<SocketAddr, Syn> = candidates.filter_map(test).collect();
        let serving = last.real_servers.iter().filter(|it| {
            established.contains(&it.socket_addr())
                && state.fault(&pool.name, it.socket_addr()).is_none()
                && state.weight_after_overrides(&pool.name, it, None) > 0
        });
        let mut controls = BTreeSet::new();
        for vip in BTreeSet::from_iter(candidates.values().map(|syn| syn.to)) {
            let syns = serving.clone().filter_map(|server| syn(state, pool, server));
            controls.extend(syns.filter(|syn| syn.to == vip).take(MAX_CONTROLS));
        }
        candidates.retain(|_, syn| controls.iter().any(|control| control.to == syn.to));
        Self { candidates, controls, already_waiting: last.awaiting_vip.clone() }
    }

    /// Returns the real servers that wait, given the `accepted` SYNs. Updates the number of `inconclusive_rounds`.
    pub fn waiting(
        &self,
        accepted: &BTreeSet<Syn>,
        inconclusive_rounds: &mut u32,
    ) -> BTreeSet<SocketAddr> {
        let testable: BTreeSet<SocketAddr> =
            self.controls.intersection(accepted).map(|control| control.to).collect();
        let failed = self.candidates.iter().filter(|(_, syn)| !accepted.contains(syn));
        let is_conclusive = failed.clone().all(|(_, syn)| testable.contains(&syn.to));
        *inconclusive_rounds =
            if is_conclusive { 0 } else { inconclusive_rounds.saturating_add(1) };
        let keeps_waiting = *inconclusive_rounds < MAX_INCONCLUSIVE_ROUNDS;
        let waiting = failed.filter(|(server, syn)| {
            testable.contains(&syn.to) || (keeps_waiting && self.already_waiting.contains(server))
        });
        waiting.map(|(server, _)| *server).collect()
    }
}

/// Returns the addresses of the reachable real server nodes. An unreachable one may have left its address to another.
fn addresses_with_agent(state: &State) -> BTreeSet<IpAddr> {
    let silent = &state.events().reported_state().silent;
    let nodes = state.members().filter(|it| it.is_real_server() && !silent.contains(&it.id));
    nodes.flat_map(|member| &member.addresses).copied().collect()
}

/// Returns the test of `server` at the first TCP service that reaches it by direct routing.
fn syn(state: &State, pool: &Pool, server: &RealServer) -> Option<Syn> {
    let document = state.document();
    let mut services = services_using(document, &pool.name)
        .filter(|it| it.probe)
        .filter(|it| it.is_tcp() && it.port() != 0 && it.forwarding_to(server) == Forwarding::Dr);
    services.find_map(|service| {
        let mut vips = service.served(document.vip(&service.vip)?);
        let vip = vips.find(|vip| vip.is_ipv4() == server.address.is_ipv4())?;
        Some(Syn { server: server.address, to: SocketAddr::new(vip, service.port()) })
    })
}
