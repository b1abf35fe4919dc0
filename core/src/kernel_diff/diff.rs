//! Compares the observed kernel state with the desired state and lists the operations that reconcile them.

pub(crate) mod addresses_and_sysctls;
mod conntrack;
pub(crate) mod firewall_marks;
pub(crate) mod forwarding;
mod ip_forwarding;
pub(crate) mod ipvs_settings;
pub(crate) mod ipvs_table;
pub(crate) mod nft_table;
pub(crate) mod operation_order;
pub(crate) mod return_routes;
#[cfg(test)]
mod tests;
pub(crate) mod tunnels;

pub use addresses_and_sysctls::{address_faults, arp_fault, director_fault, real_server_fault};
pub use operation_order::{Failed, Plan, batches, blocks};

use super::conntrack::ConntrackRules;
use super::desired_kernel_state::NodePlan;
use super::firewall_marks::Marks;
use super::forwarding::{OwnedPaths, Paths};
use super::ipvs_settings::WantedGlobals;
use super::ipvs_table::{Extent, Table};
use super::observed_kernel_state::{Observed, Owned};

/// Lists the operations that turn `observed` into the state that `plan` describes. Changes only objects that are in the
/// plan or in `owned`.
///
/// A director's objects that already match the plan are adopted: they are added to the ownership record without an
/// operation. A real server's addresses, GUE ports, rules and routes are only used. Equal states produce no operations.
#[must_use]
pub fn diff(observed: &Observed, plan: &NodePlan, owned: &Owned) -> Plan {
    diff_within(&Extent::All, observed, plan, owned)
}

/// Like [`diff`], but compares only the IPVS services in `extent`. The caller guarantees that the other services match
/// the plan and are recorded if owned. They produce no operations and are omitted from [`Plan::foreign`].
#[must_use]
pub fn diff_within(extent: &Extent, observed: &Observed, plan: &NodePlan, owned: &Owned) -> Plan {
    let source = format!("revision {}", plan.revision);
    let (table, services) = (observed.table.as_ref(), &owned.services);
    let work = operation_order::assemble(
        ipvs_table::diff(extent, table, &plan.table, services, &source),
        addresses_and_sysctls::diff(observed, &plan.real_server, &plan.director, owned, &source),
        ipvs_settings::diff(observed.globals.as_ref(), &plan.director.globals, owned, &source),
        paths(observed, &plan.real_server.paths, &owned.paths, &source),
        firewall_marks::diff(&observed.marks, &plan.director.marks, owned.marks, &source),
    );
    let rules = &plan.director.conntrack;
    conntrack::add_to_plan(work, &observed.conntrack, rules, owned.conntrack, &source)
}

/// Lists the operations that undo all of lvsmesh's changes on a node that leaves the fleet. Restores each sysctl unless
/// another program has changed it since.
///
/// Unlike [`diff`], also removes marked addresses from interfaces other than `lo`, because a node that has left cannot
/// have a lease.
#[must_use]
pub fn teardown(observed: &Observed, owned: &Owned) -> Plan {
    let source = "a removed node";
    let (table, services) = (observed.table.as_ref(), &owned.services);
    let work = operation_order::assemble(
        ipvs_table::diff(&Extent::All, table, &Table::new(), services, source),
        addresses_and_sysctls::teardown(observed, owned, source),
        ipvs_settings::diff(observed.globals.as_ref(), &WantedGlobals::default(), owned, source),
        paths(observed, &Paths::default(), &owned.paths, source),
        firewall_marks::diff(&observed.marks, &Marks::new(), owned.marks, source),
    );
    let rules = ConntrackRules::default();
    conntrack::add_to_plan(work, &observed.conntrack, &rules, owned.conntrack, source)
}

/// Lists the operations that create the desired tunnels and return routes and remove owned ones that are no longer
/// needed.
pub(crate) fn paths(
    observed: &Observed,
    desired: &Paths,
    owned: &OwnedPaths,
    source: &str,
) -> forwarding::PathDiff {
    let mut out = forwarding::PathDiff::default();
    tunnels::diff_gue_ports(&mut out, &observed.paths, desired, owned, source);
    tunnels::diff_tunnel_devices(&mut out, observed, desired, owned, source);
    return_routes::diff(&mut out, observed, desired, owned, source);
    out
}
