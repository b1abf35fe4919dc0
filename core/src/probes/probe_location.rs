//! Decides where a probe runs: on the director, on the real server's own agent, or on both.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::model::{By, Check, Member, Pool, Through};
use crate::state::State;

/// A real server's agent that probes its own machine on a director's behalf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Delegate {
    /// The agent's gRPC address.
    pub at: SocketAddr,
    /// Whether no director also probes the machine. If so, an unresponsive agent counts as a failed health check.
    pub alone: bool,
}

/// A probe that a pool requires for each of its real servers.
#[derive(Debug)]
pub(super) struct ProbeRequest<'a> {
    /// The health check that requires the probe.
    check: &'a Check,
    /// `None` selects the real server's own port.
    pub(super) port: Option<u16>,
    /// The check without its port and probe location, so that pools can share the probe.
    pub(super) settings: Arc<Check>,
    pub(super) run_by: By,
}

/// Returns the probes that `pool` requires, in the order of its checks, with intervals multiplied by `interval_factor`.
pub(super) fn probe_requests(pool: &Pool, interval_factor: u32) -> Vec<ProbeRequest<'_>> {
    let requests = pool.checks.iter().flat_map(|check| {
        let interval = check.interval.saturating_mul(interval_factor);
        let settings =
            Check { port: None, only: Vec::new(), by: By::default(), interval, ..check.clone() };
        let new_request = move |run_by, through| {
            let mut settings = Check { through, ..settings.clone() };
            if run_by != By::Director {
                // A probe of the local machine is not routed, so it needs no source address or fwmark.
                (settings.source, settings.fwmark) = (None, None);
            }
            let settings = Arc::new(settings);
            ProbeRequest { check, port: check.port, settings, run_by }
        };
        match check.by {
            By::Director => vec![new_request(By::Director, check.through)],
            By::Agent => vec![new_request(By::Agent, Through::Address)],
            By::Both => vec![
                new_request(By::Director, check.through),
                new_request(By::Both, Through::Address),
            ],
        }
    });
    requests.collect()
}

impl ProbeRequest<'_> {
    /// Whether this probe applies to `real_server`, whose agent, if any, is at `agent`.
    pub(super) fn applies_to(&self, real_server: SocketAddr, agent: Option<SocketAddr>) -> bool {
        self.check.is_for(real_server) && (self.run_by != By::Both || agent.is_some())
    }

    /// Returns the agent that runs this probe, or `None` if the local machine runs it.
    pub(super) fn delegate_agent(&self, agent: Option<SocketAddr>) -> Option<Delegate> {
        let alone = self.run_by == By::Agent;
        agent.filter(|_| self.run_by != By::Director).map(|at| Delegate { at, alone })
    }
}

/// Returns the gRPC address of each real server's agent, keyed by the machine's IP addresses.
pub(crate) fn agent_addresses(state: &State) -> BTreeMap<IpAddr, SocketAddr> {
    let mut agents = BTreeMap::new();
    for member in state.members().filter(|member| member.is_real_server()) {
        let Member { addresses, grpc, .. } = member;
        for address in addresses {
            agents.entry(*address).or_insert(*grpc);
        }
    }
    agents
}
