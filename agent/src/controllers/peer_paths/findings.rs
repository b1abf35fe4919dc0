//! Describes the faults of the paths between voters.

use std::net::IpAddr;

use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::fleet::peer_paths::PathFault;
use lvsmesh_core::model::Member;

pub(super) fn describe(peer: &Member, fault: PathFault, spare: IpAddr) -> Finding {
    let (name, registered) = (&peer.name, peer.grpc.ip());
    let ports = format!("TCP {} and UDP {}", peer.grpc.port(), peer.lease.port());
    match fault {
        PathFault::RegisteredIsDown => Finding::warning(
            Check::Path,
            format!(
                "{name} does not answer at {registered}, so the spare path to {spare} is in use"
            ),
            format!("repair the network of {registered}, and check that it passes {ports}"),
        ),
        PathFault::SpareHasStopped => Finding::warning(
            Check::Path,
            format!("the spare path to {name} at {spare} has stopped working"),
            format!("repair the network of {spare}, and check that it passes {ports}"),
        ),
        PathFault::SpareHasNeverWorked => Finding::note(
            Check::Path,
            format!(
                "the spare path to {name} at {spare} has never worked, so their link depends on the network of \
                 {registered}"
            ),
            format!("allow {ports} between the voters on the network of {spare} too"),
        ),
    }
}
