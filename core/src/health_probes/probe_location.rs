//! Who probes a real server: the director that wants to know, the agent on the real server's machine, or both.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::model::{By, Check, Member, Pool, Through};
use crate::state::State;

/// The agent of a real server, which is asked to probe its own machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Delegate {
    /// Where it takes calls.
    pub at: SocketAddr,
    /// Nobody else probes: if the machine is dead, only the silence of its agent says so.
    pub alone: bool,
}

/// One of the things that a pool wants to know of each real server.
#[derive(Debug)]
pub(super) struct ProbeRequest<'a> {
    /// The pool's check that it comes from.
    check: &'a Check,
    /// `None`: the real server's own.
    pub(super) port: Option<u16>,
    /// Without what other pools need not share: the port, and who probes.
    pub(super) settings: Arc<Check>,
    pub(super) by: By,
}

/// What a pool wants to know, in the order of its checks.
pub(super) fn wishes(pool: &Pool, rounds: u32) -> Vec<ProbeRequest<'_>> {
    let wishes = pool.checks.iter().flat_map(|check| {
        let interval = check.interval.saturating_mul(rounds);
        let settings =
            Check { port: None, only: Vec::new(), by: By::default(), interval, ..check.clone() };
        let wish = move |by, through| {
            let mut settings = Check { through, ..settings.clone() };
            if by != By::Director {
                // What the machine sends to itself goes nowhere.
                (settings.source, settings.fwmark) = (None, None);
            }
            let settings = Arc::new(settings);
            ProbeRequest { check, port: check.port, settings, by }
        };
        match check.by {
            By::Director => vec![wish(By::Director, check.through)],
            By::Agent => vec![wish(By::Agent, Through::Address)],
            By::Both => vec![wish(By::Director, check.through), wish(By::Both, Through::Address)],
        }
    });
    wishes.collect()
}

impl ProbeRequest<'_> {
    /// Whether it makes sense for a real server with that agent.
    pub(super) fn applies(&self, real_server: SocketAddr, agent: Option<SocketAddr>) -> bool {
        self.check.is_for(real_server) && (self.by != By::Both || agent.is_some())
    }

    /// Who probes a real server with that agent; `None`: this machine.
    pub(super) fn delegate(&self, agent: Option<SocketAddr>) -> Option<Delegate> {
        let alone = self.by == By::Agent;
        agent.filter(|_| self.by != By::Director).map(|at| Delegate { at, alone })
    }
}

/// Where the agents of real servers take calls, by the addresses of their machines.
pub(super) fn agents(state: &State) -> BTreeMap<IpAddr, SocketAddr> {
    let mut agents = BTreeMap::new();
    for member in state.members().filter(|member| member.is_real_server()) {
        let Member { addresses, grpc, .. } = member;
        for address in addresses {
            agents.entry(*address).or_insert(*grpc);
        }
    }
    agents
}
