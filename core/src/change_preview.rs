//! What a change will do to a kernel, worked out beforehand with the rules that do it later.
//!
//! *In*: the replicated state, a command that is not in the log yet, and what a node's kernel has. *Out*: that node's operations. There are two lots of them. Some
//! follow at once; the others once real servers have set up their sides and their agents have said so, because directors send no traffic before that.

mod simulation;

use std::collections::BTreeMap;
use std::net::SocketAddr;

pub use simulation::{Simulation, simulate};

use crate::command::{Command, Outcome, Readiness, Rejection};
use crate::kernel_planner::place;
use crate::model::{Member, NodeId, Protocol};
use crate::plan::{
    Action, Counters, NodePlan, Observed, Op, Owned, Plan, ServiceKey, Table, TableAction, diff,
};
use crate::state::State;

/// How the fleet's state goes on.
#[derive(Clone, Debug)]
pub struct Ahead {
    /// Once the command is applied.
    pub next: State,
    /// Once every agent has set up its side as well. One that cannot do so now is not expected to.
    pub settled: State,
}

impl Ahead {
    /// After that command; without one, as things are now.
    ///
    /// # Errors
    ///
    /// If the command would be refused.
    pub fn of(state: &State, command: Option<Command>) -> Result<Self, Rejection> {
        let mut next = state.clone();
        if let Some(command) = command
            && let Outcome::Rejected(rejection) = next.apply(next.applied() + 1, command)
        {
            return Err(rejection);
        }
        let able = |member: &&Member| {
            let report = next.readiness(member.id);
            member.is_real_server() && report.is_some_and(|report| report.fault.is_none())
        };
        let able = next.members().filter(able).map(|member| member.id);
        let reports = able.map(|node| {
            let digest = place(&next, node, false).real_server.digest();
            Readiness { node, digest, fault: None, items: None }
        });
        let reports: Vec<Readiness> = reports.collect();
        let mut settled = next.clone();
        settled.apply(settled.applied() + 1, Command::Reports(reports));
        Ok(Self { next, settled })
    }

    /// What a node's kernel should look like, first and in the end. `holding`: as now, which the command is not expected to change.
    #[must_use]
    pub fn plans(&self, node: NodeId, holding: bool) -> [NodePlan; 2] {
        [&self.next, &self.settled].map(|state| place(state, node, holding))
    }
}

/// What will happen to a kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreseen {
    /// What follows at once, and what is wanted and not done.
    pub first: Plan,
    /// What follows once agents have set up their sides.
    pub then: Vec<Op>,
}

/// Lists a node's operations for its two plans.
#[must_use]
pub fn foresee(observed: &Observed, owned: &Owned, [next, settled]: &[NodePlan; 2]) -> Foreseen {
    let first = diff(observed, next, owned);
    let table = observed.table.as_ref().map(|table| {
        let foreign = table.iter().filter(|(key, _)| first.foreign.contains(key));
        let foreign = foreign.map(|(key, service)| (*key, service.clone()));
        foreign.chain(next.table.clone()).collect::<Table>()
    });
    let between = Observed { table, ..observed.clone() };
    // Reports change nothing but the tables of directors.
    let mut then = diff(&between, settled, &first.settled).ops;
    then.retain(|op| op.action.is_about_table());
    Foreseen { first, then }
}

/// Connections that an operation cuts, of those that the kernel counts.
#[must_use]
pub fn cut(action: &Action, counted: &BTreeMap<(ServiceKey, SocketAddr), Counters>) -> u64 {
    let live = |key: &ServiceKey, counters: &Counters| {
        let tcp = matches!(key, ServiceKey::Address { protocol: Protocol::Tcp, .. });
        // Without a handshake there is no end either, and the kernel takes every connection for inactive.
        u64::from(counters.active) + if tcp { 0 } else { u64::from(counters.inactive) }
    };
    match action {
        Action::Table(TableAction::RemoveDestination(key, at)) => {
            counted.get(&(*key, *at)).map_or(0, |counters| live(key, counters))
        }
        Action::Table(TableAction::RemoveService(key)) => {
            let its = counted.iter().filter(|((service, _), _)| service == key);
            its.map(|(_, counters)| live(key, counters)).sum()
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
        | Action::Marks(_) => 0,
    }
}
