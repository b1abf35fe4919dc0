//! Previews a change: what clients will notice, and its kernel operations, from the planner that later applies it.
//!
//! The inputs are the replicated state, a command that is not yet in the log, and a node's observed kernel state. The
//! resulting operations have two phases. The first runs immediately. The second runs after the real servers report
//! readiness, because directors send them no traffic before that.
//!
//! This is what `lvsctl plan` shows. The module [`plan`](crate::kernel_diff) only compares kernel states.

mod addresses;
mod client_effects;
mod direct_routing;
mod keys;
mod notify_scripts;
mod services;
mod simulation;
mod standbys;
mod successions;
#[cfg(test)]
mod tests;
mod trying;
mod usage;

pub use simulation::{SimulatedSet, simulate_failures};
use std::collections::BTreeMap;
use std::net::SocketAddr;

pub use client_effects::{Impact, LiveDirectors, client_effects, tried_client_effects};
pub use keys::key_impact;
pub use services::services_left_without_servers;
pub use simulation::{Simulation, simulate};
pub use standbys::{lost_standby_warnings, no_standby_notes};
pub(crate) use successions::{Succession, successions};
pub use trying::{Assignment, Findings, ServerProbes, TryPlan, TryResults};

pub use crate::packet::syn::Syn;
pub use usage::{NeededDetails, OpenConnections, Usage};

use crate::command::{Command, Outcome, Readiness, Rejection};
use crate::kernel_diff::{
    Action, Counters, NodePlan, Observed, Op, Owned, Plan, ServiceKey, Table, TableAction, diff,
};
use crate::kernel_target::plan_node;
use crate::model::{Member, NodeId, Protocol};
use crate::state::State;

/// The replicated state as it would be after a command.
#[derive(Clone, Debug)]
pub struct ProjectedState {
    /// The state immediately after the command.
    pub next: State,
    /// The state after the real servers have also reported readiness. Real servers with a fault or no report are
    /// assumed to stay unready.
    pub settled: State,
}

impl ProjectedState {
    /// Projects the state after `command`, or from the current state if `command` is `None`.
    ///
    /// # Errors
    ///
    /// Returns the rejection if the state machine would reject the command.
    pub fn new(state: &State, command: Option<Command>) -> Result<Self, Rejection> {
        let mut next = state.clone();
        if let Some(command) = command
            && let Outcome::Rejected(rejection) = next.apply(next.applied() + 1, command)
        {
            return Err(rejection);
        }
        let fault_free = |member: &&Member| {
            let report = next.readiness(member.id);
            member.is_real_server() && report.is_some_and(|report| report.fault.is_none())
        };
        let fault_free = next.members().filter(fault_free).map(|member| member.id);
        let reports = fault_free.map(|node| {
            let digest = plan_node(&next, node, false).real_server.digest();
            Readiness { node, digest, fault: None, items: None }
        });
        let reports: Vec<Readiness> = reports.collect();
        let mut settled = next.clone();
        settled.apply(settled.applied() + 1, Command::Reports(reports));
        Ok(Self { next, settled })
    }

    /// Returns the node's desired kernel state right after the command, and after the real servers report readiness.
    /// `is_holder` is its current role, which the command is assumed not to change.
    #[must_use]
    pub fn plans(&self, node: NodeId, is_holder: bool) -> [NodePlan; 2] {
        [&self.next, &self.settled].map(|state| plan_node(state, node, is_holder))
    }
}

/// The operations that a change will cause on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePreview {
    /// The operations that run immediately, and any withheld changes.
    pub first: Plan,
    /// The operations that run after the real servers report readiness.
    pub then: Vec<Op>,
}

/// Lists a node's kernel operations for a change: those that run at once, and those after readiness is reported.
#[must_use]
pub fn preview_ops(
    observed: &Observed,
    owned: &Owned,
    [next, settled]: &[NodePlan; 2],
) -> NodePreview {
    let first = diff(observed, next, owned);
    let table = observed.table.as_ref().map(|table| {
        let foreign = table.iter().filter(|(key, _)| first.foreign.contains(key));
        let foreign = foreign.map(|(key, service)| (*key, service.clone()));
        foreign.chain(next.table.clone()).collect::<Table>()
    });
    let after_first_phase = Observed { table, ..observed.clone() };
    // Readiness reports change only the directors' IPVS tables.
    let mut then = diff(&after_first_phase, settled, &first.settled).ops;
    then.retain(|op| op.action.is_about_table());
    NodePreview { first, then }
}

/// Returns the number of connections that `action` would drop, according to the kernel's counters.
#[must_use]
pub fn dropped_connections(
    action: &Action,
    counters_by_destination: &BTreeMap<(ServiceKey, SocketAddr), Counters>,
) -> u64 {
    let live_connections = |key: &ServiceKey, counters: &Counters| {
        let is_tcp = matches!(key, ServiceKey::Address { protocol: Protocol::Tcp, .. });
        // Protocols without a handshake have no close either, and the kernel counts all their connections as inactive.
        u64::from(counters.active) + if is_tcp { 0 } else { u64::from(counters.inactive) }
    };
    match action {
        Action::Table(TableAction::RemoveDestination(key, address)) => counters_by_destination
            .get(&(*key, *address))
            .map_or(0, |counters| live_connections(key, counters)),
        Action::Table(TableAction::RemoveService(key)) => {
            let service_counters =
                counters_by_destination.iter().filter(|((service, _), _)| service == key);
            service_counters.map(|(_, counters)| live_connections(key, counters)).sum()
        }
        Action::Table(
            TableAction::AddService(..)
            | TableAction::SetService(..)
            | TableAction::AddDestination(..)
            | TableAction::SetDestination(..),
        )
        | Action::Globals(_)
        | Action::Host(_)
        | Action::Path(_)
        | Action::Marks(_)
        | Action::Conntrack(_) => 0,
    }
}
