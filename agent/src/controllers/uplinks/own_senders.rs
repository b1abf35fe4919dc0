//! Finds the other addresses that this director's packets may have on a segment, so that nobody takes it for another
//! host.

use lvsmesh_core::failover::internal::{SenderId, is_virtual_mac};
use lvsmesh_kernel::internal::machine_macs;

use crate::fleet::evidence::Evidence;
use crate::lease::{LeaseCommand, LeaseHandle};

/// Passes the machine's MAC addresses to the lease thread and to the fitness reports.
pub(super) fn publish(lease: &LeaseHandle, evidence: &Evidence) {
    let mut macs = match machine_macs() {
        Ok(macs) => macs,
        Err(error) => return tracing::debug!(%error, "cannot list this machine's MAC addresses"),
    };
    macs.retain(|mac| !is_virtual_mac(*mac));
    let senders: Vec<SenderId> = macs.iter().copied().map(SenderId::of_mac).collect();
    if evidence.own_senders.send_replace(senders.clone()) != senders {
        lease.inputs.send_command(LeaseCommand::OwnMacs(macs.into_iter().collect()));
    }
}
