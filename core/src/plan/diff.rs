//! Compares what a kernel has with what it should have: the operations that make the one into the other.

pub(crate) mod addresses_and_sysctls;
pub(crate) mod firewall_marks;
pub(crate) mod forwarding;
pub(crate) mod ipvs_settings;
pub(crate) mod ipvs_table;
pub(crate) mod operation_order;
pub(crate) mod return_routes;
#[cfg(test)]
mod tests;
pub(crate) mod tunnels;

pub use addresses_and_sysctls::{address_fault, arp_fault, director_fault, real_server_fault};
pub use operation_order::{Failed, Plan, batches, blocks};

use super::desired_kernel_state::NodePlan;
use super::firewall_marks::Marks;
use super::forwarding::{Ours, Paths};
use super::ipvs_settings::WantedGlobals;
use super::ipvs_table::{Extent, Table};
use super::observed_kernel_state::{Observed, Owned};

/// Lists the operations that turn `observed` into what `plan` wants, touching only what is planned or ours.
///
/// What is already right is adopted: it enters the record and no operation names it. What is in the kernel and neither planned nor ours
/// is left alone. Equal states give no operations.
#[must_use]
pub fn diff(observed: &Observed, plan: &NodePlan, owned: &Owned) -> Plan {
    diff_within(&Extent::All, observed, plan, owned)
}

/// The same, of the table only the services in `extent`: the others are known to be as planned and to be recorded if they are ours, so nothing
/// is done about them and nothing said, [`Plan::foreign`] included.
#[must_use]
pub fn diff_within(extent: &Extent, observed: &Observed, plan: &NodePlan, owned: &Owned) -> Plan {
    let source = format!("revision {}", plan.revision);
    let (table, services) = (observed.table.as_ref(), &owned.services);
    operation_order::assemble(
        ipvs_table::diff(extent, table, &plan.table, services, &source),
        addresses_and_sysctls::diff(observed, &plan.real_server, &plan.director, owned, &source),
        ipvs_settings::diff(observed.globals.as_ref(), &plan.director.globals, owned, &source),
        paths(observed, &plan.real_server.paths, &owned.paths, &source),
        firewall_marks::diff(&observed.marks, &plan.director.marks, owned.marks, &source),
    )
}

/// Lists the operations that undo everything of ours, for a node that leaves the fleet. Sysctls get their value back, unless somebody
/// has changed it since.
///
/// Unlike [`diff`] it also removes marked addresses from interfaces other than `lo`: nobody holds a lease on a node that has left.
#[must_use]
pub fn teardown(observed: &Observed, owned: &Owned) -> Plan {
    let source = "a removed node";
    let (table, services) = (observed.table.as_ref(), &owned.services);
    operation_order::assemble(
        ipvs_table::diff(&Extent::All, table, &Table::new(), services, source),
        addresses_and_sysctls::teardown(observed, owned, source),
        ipvs_settings::diff(observed.globals.as_ref(), &WantedGlobals::default(), owned, source),
        paths(observed, &Paths::default(), &owned.paths, source),
        firewall_marks::diff(&observed.marks, &Marks::new(), owned.marks, source),
    )
}

/// Lists what puts the paths in place and takes away those of ours that are not wanted any more.
#[doc(hidden)]
pub fn paths(
    observed: &Observed,
    wanted: &Paths,
    ours: &Ours,
    source: &str,
) -> forwarding::PathDiff {
    let mut out = forwarding::PathDiff::default();
    tunnels::ports(&mut out, &observed.paths, wanted, ours, source);
    tunnels::devices(&mut out, observed, wanted, ours, source);
    return_routes::diff(&mut out, observed, wanted, ours, source);
    out
}
