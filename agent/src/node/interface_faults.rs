//! Faults of a VIP group's interface that several subsystems find.

use std::fmt::Display;

use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;

pub(crate) fn missing_interface(group: &str, interface: &str) -> NodeFault {
    node_fault!(
        InterfaceMissing(group, interface),
        "vips/{group}: this machine has no interface {interface}"
    )
}

/// Returns the fault of an interface on which a socket cannot be opened.
pub(crate) fn unusable_interface(group: &str, interface: &str, error: impl Display) -> NodeFault {
    node_fault!(
        InterfaceUnusable(group, interface, error),
        "vips/{group}: {interface} cannot be used: {error}"
    )
}
