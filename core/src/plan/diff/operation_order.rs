//! Which operation must precede which.
//!
//! 1. Sysctls up: a VIP on `lo` without them answers ARP for the whole segment. Then tunnels' ends and ways back: a real server that gets
//!    packets must be able to take and to answer them.
//! 2. The table: services added and changed, real servers added and changed, real servers drained and removed, services removed; each for
//!    the whole table at once, because the operations of one kind do not depend on one another and can be on their way together. In the middle
//!    the marks: a packet with a mark that no service takes is refused by the machine itself. Before the addresses, because a machine that forwards for a VIP that is also on its `lo` sends packets round in circles.
//! 3. The synchronisation daemon: the one of the other role is stopped before one is started, because the kernel refuses it while a table
//!    has real servers of another family than their service, and because never both run.
//! 4. Addresses added, then addresses removed.
//! 5. Ways back and tunnels' ends taken away; sysctls given back, when no VIP needs them any more.

use std::collections::{BTreeMap, BTreeSet};

use super::addresses_and_sysctls::HostDiff;
use super::firewall_marks::MarksDiff;
use super::forwarding::PathDiff;
use super::ipvs_settings::GlobalsDiff;
use super::ipvs_table::TableDiff;
use crate::plan::action::{Action, GlobalsAction, HostAction, Op, PathAction, TableAction};
use crate::plan::addresses_and_sysctls::{LOOPBACK, guards_arp};
use crate::plan::ipvs_table::{Destination, ServiceKey};
use crate::plan::observed_kernel_state::Owned;

/// Everything that one round has to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// In the order in which they may be performed.
    pub ops: Vec<Op>,
    /// What must be in the owner record before the first operation (adoptions included): everything that is ours now or will be
    /// on the way. A crash at any point leaves nothing of ours outside the record.
    pub record: Owned,
    /// What the owner record should be once every operation has succeeded. If one failed, `record` stands until the next round.
    pub settled: Owned,
    /// What the plan wants and no operation does, each with the reason, in one line; an address waiting for an unreadable sysctl, say.
    pub withheld: Vec<String>,
    /// Services in the kernel that are neither planned nor ours; left alone.
    pub foreign: BTreeSet<ServiceKey>,
}

/// Puts the operations of all parts into one order.
#[must_use]
#[doc(hidden)]
pub fn assemble(
    table: TableDiff,
    host: HostDiff,
    globals: GlobalsDiff,
    paths: PathDiff,
    marks: MarksDiff,
) -> Plan {
    let stages = [
        host.raises,
        paths.prepare,
        globals.timeouts,
        table.services,
        table.additions,
        marks.ops,
        table.reductions,
        table.removals,
        globals.stops,
        globals.starts,
        host.additions,
        host.removals,
        paths.clear,
        host.restores,
    ];
    Plan {
        ops: stages.into_iter().flatten().collect(),
        record: Owned {
            services: table.record,
            addresses: host.record_addresses,
            sysctls: host.record_sysctls,
            timeouts: globals.record_timeouts,
            daemons: globals.record_daemons,
            paths: paths.record,
            marks: marks.record,
        },
        settled: Owned {
            services: table.settled,
            addresses: host.settled_addresses,
            sysctls: host.settled_sysctls,
            timeouts: globals.settled_timeouts,
            daemons: globals.settled_daemons,
            paths: paths.settled,
            marks: marks.settled,
        },
        withheld: [host.withheld, globals.withheld, paths.withheld, marks.withheld].concat(),
        foreign: table.foreign,
    }
}

/// Cuts a plan's operations into runs of which no operation [`blocks`] another: those of one run can be on their way to the kernel together,
/// and each run waits for the one before it.
pub fn batches(ops: &[Op]) -> impl Iterator<Item = &[Op]> {
    ops.chunk_by(|one, other| stage(&one.action) == stage(&other.action))
}

/// What an action is a step of; no action [`blocks`] another of its own stage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Sysctls,
    Timeouts,
    StopDaemons,
    StartDaemons,
    Services,
    Additions,
    Marks,
    Reductions,
    Removals,
    AddAddresses,
    RemoveAddresses,
    Ports,
    TunnelRemovals,
    TunnelAdditions,
    Rules,
    RouteRemovals,
    RouteAdditions,
}

const fn stage(action: &Action) -> Stage {
    match action {
        Action::Table(action) => match action {
            TableAction::AddService(..) | TableAction::SetService(..) => Stage::Services,
            TableAction::SetDestination(_, _, Destination { weight: 0, .. }) => Stage::Reductions,
            TableAction::AddDestination(..) | TableAction::SetDestination(..) => Stage::Additions,
            TableAction::RemoveDestination(..) => Stage::Reductions,
            TableAction::RemoveService(_) => Stage::Removals,
        },
        Action::Globals(action) => match action {
            GlobalsAction::SetTimeout { .. } => Stage::Timeouts,
            GlobalsAction::StopDaemon(_) => Stage::StopDaemons,
            GlobalsAction::StartDaemon(_) => Stage::StartDaemons,
        },
        Action::Host(action) => match action {
            HostAction::SetSysctl { .. } => Stage::Sysctls,
            HostAction::AddAddress { .. } => Stage::AddAddresses,
            HostAction::RemoveAddress { .. } => Stage::RemoveAddresses,
        },
        Action::Path(action) => match action {
            PathAction::AddPort(_) | PathAction::RemovePort(_) => Stage::Ports,
            PathAction::RemoveTunnel(_) => Stage::TunnelRemovals,
            PathAction::AddTunnel(_) | PathAction::RaiseTunnel(_) => Stage::TunnelAdditions,
            PathAction::AddRule(_) | PathAction::RemoveRule(_) => Stage::Rules,
            PathAction::RemoveRoute(_) => Stage::RouteRemovals,
            PathAction::AddRoute(_) => Stage::RouteAdditions,
        },
        Action::Marks(_) => Stage::Marks,
    }
}

/// What has failed so far, to be asked about what comes next; the answer does not take longer the more services there are.
#[derive(Debug, Default)]
pub struct Failed<'a> {
    /// What blocks nothing but the same service's own.
    of_service: BTreeMap<ServiceKey, Vec<&'a Action>>,
    others: Vec<&'a Action>,
}

impl<'a> Failed<'a> {
    /// Takes note of an action that failed, or was not done because of one that had.
    pub fn note(&mut self, action: &'a Action) {
        match service_of(action) {
            Some(key) => self.of_service.entry(*key).or_default().push(action),
            None => self.others.push(action),
        }
    }

    /// The first of those that [`blocks`] this one.
    #[must_use]
    pub fn cause(&self, next: &Action) -> Option<&'a Action> {
        let own = service_of(next).and_then(|key| self.of_service.get(key));
        let own = own.into_iter().flatten();
        own.chain(&self.others).copied().find(|failed| blocks(failed, next))
    }
}

/// The service that an action is about, if all that it can block, and be blocked by, is about the same one. A removal is not such a one:
/// it blocks an address.
fn service_of(action: &Action) -> Option<&ServiceKey> {
    let removes = matches!(action, Action::Table(TableAction::RemoveService(_)));
    action.service().filter(|_| !removes)
}

/// Whether `next` must not be performed in this round because `failed`, which came before it, has failed.
///
/// ```
/// # use lvsmesh_core::plan::{Action, HostAction, Sysctl, blocks};
/// let name = Sysctl("net/ipv4/conf/all/arp_ignore".into());
/// let sysctl = Action::from(HostAction::SetSysctl { name, value: 1 });
/// let address = "192.0.2.1".parse().unwrap();
/// let address = Action::from(HostAction::AddAddress { interface: "lo".into(), address });
/// assert!(blocks(&sysctl, &address));
/// assert!(!blocks(&address, &sysctl));
/// ```
#[must_use]
pub fn blocks(failed: &Action, next: &Action) -> bool {
    match failed {
        Action::Table(failed) => match failed {
            TableAction::AddService(service, _) => real_server_of(next) == Some(service),
            // A drain that failed replaces nothing.
            TableAction::SetDestination(_, _, Destination { weight: 0, .. }) => false,
            // Old real servers stay until their replacements stand.
            TableAction::AddDestination(service, ..) | TableAction::SetDestination(service, ..) => {
                takes_away(next) && real_server_of(next) == Some(service)
            }
            // Forwarding for a VIP on one's own `lo` is a loop.
            TableAction::RemoveService(ServiceKey::Address { address: served, .. }) => {
                matches!(next, Action::Host(HostAction::AddAddress { address, .. }) if address == served)
            }
            TableAction::RemoveService(ServiceKey::Mark { .. })
            | TableAction::SetService(..)
            | TableAction::RemoveDestination(..) => false,
        },
        Action::Globals(failed) => match failed {
            // Both never run.
            GlobalsAction::StopDaemon(_) => {
                matches!(next, Action::Globals(GlobalsAction::StartDaemon(_)))
            }
            GlobalsAction::SetTimeout { .. } | GlobalsAction::StartDaemon(_) => false,
        },
        Action::Host(failed) => match failed {
            // A VIP on `lo` without the sysctls answers ARP.
            HostAction::SetSysctl { name, .. } => {
                guards_arp(name)
                    && matches!(next, Action::Host(HostAction::AddAddress { interface, .. }) if interface == LOOPBACK)
            }
            HostAction::RemoveAddress { interface, .. } => {
                interface == LOOPBACK
                    && matches!(next, Action::Host(HostAction::SetSysctl { name, .. }) if guards_arp(name))
            }
            HostAction::AddAddress { .. } => false,
        },
        Action::Path(failed) => match (failed, next) {
            // Nothing can be done to a device that is not there, and none be made where an old one stands.
            (PathAction::AddTunnel(tunnel), Action::Host(next)) => {
                is_about_link(next, &tunnel.name())
            }
            (PathAction::RemoveTunnel(name), Action::Path(PathAction::AddTunnel(tunnel))) => {
                tunnel.name() == *name
            }
            // A table has one default route.
            (PathAction::RemoveRoute(route), Action::Path(PathAction::AddRoute(other))) => {
                other.table == route.table
            }
            _ => false,
        },
        Action::Marks(_) => false,
    }
}

/// Whether the action needs that device.
fn is_about_link(action: &HostAction, link: &str) -> bool {
    match action {
        HostAction::AddAddress { interface, .. } | HostAction::RemoveAddress { interface, .. } => {
            interface == link
        }
        HostAction::SetSysctl { name, .. } => name.0.split('/').nth(3) == Some(link),
    }
}

/// The service of the real server that an action is about, if it is about one.
const fn real_server_of(action: &Action) -> Option<&ServiceKey> {
    match action {
        Action::Table(
            TableAction::AddDestination(key, ..)
            | TableAction::SetDestination(key, ..)
            | TableAction::RemoveDestination(key, _),
        ) => Some(key),
        Action::Table(_)
        | Action::Globals(_)
        | Action::Host(_)
        | Action::Path(_)
        | Action::Marks(_) => None,
    }
}

/// Whether the action takes traffic from a real server.
const fn takes_away(action: &Action) -> bool {
    matches!(
        action,
        Action::Table(
            TableAction::RemoveDestination(..)
                | TableAction::SetDestination(_, _, Destination { weight: 0, .. })
        )
    )
}
