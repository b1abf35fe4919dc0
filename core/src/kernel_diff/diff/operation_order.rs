//! The order of kernel operations and the dependencies between them.
//!
//! 1. Set sysctls, because without them a VIP on `lo` answers ARP on the whole segment. Then add tunnel endpoints and
//!    return routes, so that a real server can receive and reply before it gets traffic.
//! 2. Update the IPVS table: add and change services, add and change real servers, drain and remove real servers,
//!    remove services. Each step covers the whole table, because operations of one kind are independent and can be
//!    pipelined. Firewall marks are set between additions and removals, because the machine itself refuses a marked
//!    packet that matches no service. The table precedes addresses, because forwarding a VIP that is also on `lo` makes
//!    packets loop.
//! 3. Stop the sync daemon of the old role, then start the new daemon, so that the two never overlap. This follows the
//!    table, because the kernel refuses to start a daemon while a service has real servers of another address family.
//!    It also refuses such a server while a daemon runs, so before one is added, services are removed and daemons stop.
//!    `backup_only` is turned off only here, when the table is fit to forward.
//! 4. Add addresses, then remove addresses.
//! 5. Remove return routes and tunnel endpoints, and restore sysctls that no VIP needs any more.
//!
//! The rules for `notrack` and source NAT are written before step 1, and deleted after step 5.

use std::collections::{BTreeMap, BTreeSet};

use super::addresses_and_sysctls::HostDiff;
use super::conntrack::needs_rules;
use super::forwarding::PathDiff;
use super::ipvs_settings::GlobalsDiff;
use super::ipvs_table::TableDiff;
use super::nft_table::NftTableDiff;
use crate::kernel_diff::action::{Action, GlobalsAction, HostAction, Op, PathAction, TableAction};
use crate::kernel_diff::addresses_and_sysctls::{LOOPBACK, is_arp_sysctl};
use crate::kernel_diff::conntrack::ConntrackAction;
use crate::kernel_diff::ipvs_settings::BACKUP_ONLY;
use crate::kernel_diff::ipvs_table::{Destination, ServiceKey};
use crate::kernel_diff::observed_kernel_state::Owned;
use crate::kernel_diff::router_advertisements::{IPV6_FORWARDING_SYSCTL, is_accept_ra};

/// The operations and ownership changes of one reconcile round. They lead to a
/// [`NodePlan`](crate::kernel_diff::NodePlan).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The operations, in execution order.
    pub ops: Vec<Op>,
    /// The ownership record to persist before the first operation. It covers every object that is owned at any point in
    /// the round, including adopted ones, so a crash never leaves an owned object unrecorded.
    pub record: Owned,
    /// The ownership record to persist after all operations have succeeded. If any fails, `record` stays in effect
    /// until the next round.
    pub settled: Owned,
    /// Desired changes that have no operation, each with a one-line reason. For example, an address is withheld while a
    /// required sysctl is unreadable.
    pub withheld: Vec<String>,
    /// Like `withheld`, but for changes without which the node can still serve.
    pub warnings: Vec<String>,
    /// IPVS services in the kernel that are neither planned nor owned. They are left alone.
    pub foreign: BTreeSet<ServiceKey>,
}

/// Combines the partial diffs into one ordered plan.
#[must_use]
pub(crate) fn assemble(
    table: TableDiff,
    host: HostDiff,
    globals: GlobalsDiff,
    paths: PathDiff,
    marks: NftTableDiff,
) -> Plan {
    let (activations, raises): (Vec<Op>, Vec<Op>) =
        host.raises.into_iter().partition(|op| turns_off_backup_only(&op.action));
    let (mut early, mut late) = (Vec::new(), table.removals);
    let must_stop_first = !globals.stops.is_empty()
        && table.services.iter().chain(&table.additions).any(|op| mixes_families(&op.action));
    late.extend(globals.stops);
    if must_stop_first {
        std::mem::swap(&mut early, &mut late);
    }
    let stages = [
        raises,
        paths.prepare,
        globals.timeouts,
        early,
        table.services,
        table.additions,
        marks.ops,
        table.reductions,
        late,
        activations,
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
            conntrack: false,
            found: host.found.clone(),
        },
        settled: Owned {
            services: table.settled,
            addresses: host.settled_addresses,
            sysctls: host.settled_sysctls,
            timeouts: globals.settled_timeouts,
            daemons: globals.settled_daemons,
            paths: paths.settled,
            marks: marks.settled,
            conntrack: false,
            found: host.found.clone(),
        },
        withheld: [host.withheld, globals.withheld, paths.withheld, marks.withheld].concat(),
        warnings: Vec::new(),
        foreign: table.foreign,
    }
}

fn turns_off_backup_only(action: &Action) -> bool {
    matches!(action, Action::Host(HostAction::SetSysctl { name, value: 0 }) if name.0 == BACKUP_ONLY)
}

const fn mixes_families(action: &Action) -> bool {
    matches!(
        action,
        Action::Table(TableAction::AddDestination(service, server, _)) if service.is_ipv6() != server.is_ipv6()
    )
}

/// Splits operations into batches in which no operation [`blocks`] another. The operations of a batch can be pipelined,
/// but each batch must wait for the previous batch.
pub fn batches(ops: &[Op]) -> impl Iterator<Item = &[Op]> {
    ops.chunk_by(|previous, next| {
        execution_stage(&previous.action) == execution_stage(&next.action)
    })
}

/// The batch that an action belongs to. No action [`blocks`] another action of the same stage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Sysctls,
    Timeouts,
    StopDaemons,
    StartDaemons,
    ServiceUpdates,
    DestinationAdditions,
    Marks,
    Conntrack,
    DestinationDrainsAndRemovals,
    ServiceRemovals,
    AddAddresses,
    RemoveAddresses,
    GuePorts,
    TunnelRemovals,
    TunnelAdditions,
    Rules,
    RouteRemovals,
    RouteAdditions,
}

const fn execution_stage(action: &Action) -> Stage {
    match action {
        Action::Table(action) => match action {
            TableAction::AddService(..) | TableAction::SetService(..) => Stage::ServiceUpdates,
            TableAction::SetDestination(_, _, Destination { weight: 0, .. }) => {
                Stage::DestinationDrainsAndRemovals
            }
            TableAction::AddDestination(..) | TableAction::SetDestination(..) => {
                Stage::DestinationAdditions
            }
            TableAction::RemoveDestination(..) => Stage::DestinationDrainsAndRemovals,
            TableAction::RemoveService(_) => Stage::ServiceRemovals,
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
            PathAction::AddPort(_) | PathAction::RemovePort(_) => Stage::GuePorts,
            PathAction::RemoveTunnel(_) => Stage::TunnelRemovals,
            PathAction::AddTunnel(_) | PathAction::RaiseTunnel(_) => Stage::TunnelAdditions,
            PathAction::AddRule(_) | PathAction::RemoveRule(_) => Stage::Rules,
            PathAction::RemoveRoute(_) => Stage::RouteRemovals,
            PathAction::AddRoute(_) => Stage::RouteAdditions,
        },
        Action::Marks(_) => Stage::Marks,
        Action::Conntrack(_) => Stage::Conntrack,
    }
}

/// The actions that have failed in this reconcile round, indexed by service for fast lookup.
#[derive(Debug, Default)]
pub struct Failed<'a> {
    /// Failed actions that can block only actions on the same service.
    by_service: BTreeMap<ServiceKey, Vec<&'a Action>>,
    cross_service: Vec<&'a Action>,
}

impl<'a> Failed<'a> {
    /// Records an action that failed, or was skipped because of an earlier failure.
    pub fn record(&mut self, action: &'a Action) {
        match dependency_scope(action) {
            Some(key) => self.by_service.entry(*key).or_default().push(action),
            None => self.cross_service.push(action),
        }
    }

    /// Returns the first recorded action that [`blocks`] `next`.
    #[must_use]
    pub fn cause(&self, next: &Action) -> Option<&'a Action> {
        let same_service = dependency_scope(next).and_then(|key| self.by_service.get(key));
        let same_service = same_service.into_iter().flatten();
        same_service.chain(&self.cross_service).copied().find(|failed| blocks(failed, next))
    }
}

/// Returns the action's service if all of the action's dependencies stay within that service. Returns `None` for a
/// service removal, which can block an address addition.
fn dependency_scope(action: &Action) -> Option<&ServiceKey> {
    let is_service_removal = matches!(action, Action::Table(TableAction::RemoveService(_)));
    action.service().filter(|_| !is_service_removal)
}

/// Whether `next` must be skipped in this round because the earlier action `failed` has failed.
///
/// ```
/// # use lvsmesh_core::kernel_diff::{Action, HostAction, Sysctl, blocks};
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
            TableAction::AddService(service, _) => {
                changes_real_server(next) && next.service() == Some(service)
            }
            // A failed drain is not a replacement for another real server, so it blocks nothing.
            TableAction::SetDestination(_, _, Destination { weight: 0, .. }) => false,
            // Old real servers stay until their replacements are in the table.
            TableAction::AddDestination(service, ..) | TableAction::SetDestination(service, ..) => {
                drains_or_removes_real_server(next) && next.service() == Some(service)
            }
            // Forwarding a VIP that is also on the local `lo` makes packets loop.
            TableAction::RemoveService(ServiceKey::Address { address: served, .. }) => {
                matches!(next, Action::Host(HostAction::AddAddress { address, .. }) if address == served)
            }
            TableAction::RemoveService(ServiceKey::Mark { .. })
            | TableAction::SetService(..)
            | TableAction::RemoveDestination(..) => false,
        },
        Action::Globals(failed) => match failed {
            // The old and new daemons must not overlap.
            GlobalsAction::StopDaemon(_) => {
                matches!(next, Action::Globals(GlobalsAction::StartDaemon(_)))
            }
            GlobalsAction::SetTimeout { .. } | GlobalsAction::StartDaemon(_) => false,
        },
        Action::Host(failed) => match failed {
            // Forwarding with `accept_ra` 1 drops the routes of router advertisements.
            HostAction::SetSysctl { name, .. } if is_accept_ra(name) => {
                matches!(next, Action::Host(HostAction::SetSysctl { name, .. }) if name.0 == IPV6_FORWARDING_SYSCTL)
            }
            HostAction::SetSysctl { name, .. } if name.0 == IPV6_FORWARDING_SYSCTL => {
                matches!(next, Action::Host(HostAction::SetSysctl { name, .. }) if is_accept_ra(name))
            }
            // A VIP on `lo` without the sysctls answers ARP.
            HostAction::SetSysctl { name, .. } => {
                is_arp_sysctl(name)
                    && matches!(next, Action::Host(HostAction::AddAddress { interface, .. }) if interface == LOOPBACK)
            }
            HostAction::RemoveAddress { interface, .. } => {
                interface == LOOPBACK
                    && matches!(next, Action::Host(HostAction::SetSysctl { name, .. }) if is_arp_sysctl(name))
            }
            HostAction::AddAddress { .. } => false,
        },
        Action::Path(failed) => match (failed, next) {
            // A missing device cannot be configured, and a device cannot be created while the old one exists.
            (PathAction::AddTunnel(tunnel), Action::Host(next)) => {
                needs_interface(next, &tunnel.name())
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
        Action::Conntrack(ConntrackAction::Set(rules)) => needs_rules(next, rules),
        Action::Marks(_) | Action::Conntrack(ConntrackAction::Clear) => false,
    }
}

fn needs_interface(action: &HostAction, link: &str) -> bool {
    match action {
        HostAction::AddAddress { interface, .. } | HostAction::RemoveAddress { interface, .. } => {
            interface == link
        }
        HostAction::SetSysctl { name, .. } => name.0.split('/').nth(3) == Some(link),
    }
}

const fn changes_real_server(action: &Action) -> bool {
    matches!(
        action,
        Action::Table(
            TableAction::AddDestination(..)
                | TableAction::SetDestination(..)
                | TableAction::RemoveDestination(..)
        )
    )
}

const fn drains_or_removes_real_server(action: &Action) -> bool {
    matches!(
        action,
        Action::Table(
            TableAction::RemoveDestination(..)
                | TableAction::SetDestination(_, _, Destination { weight: 0, .. })
        )
    )
}
