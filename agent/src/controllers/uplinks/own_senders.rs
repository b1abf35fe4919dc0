//! Finds the other addresses that this director's packets may have on a segment, so that nobody takes it for another
//! host.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::failover::{SenderId, is_virtual_mac};
use lvsmesh_core::model::Vip;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::machine_macs;

use crate::fleet::local::evidence::Evidence;
use crate::lease::{LeaseCommand, LeaseHandle};

/// Passes the machine's MAC addresses to the lease thread and to the fitness reports. The reports also get the
/// addresses of the groups' interfaces, any of which source NAT may put into adverts.
pub(super) fn publish(groups: &[Vip], lease: &LeaseHandle, evidence: &Evidence) {
    let mut macs = match machine_macs() {
        Ok(macs) => macs,
        Err(error) => return tracing::debug!(%error, "cannot list this machine's MAC addresses"),
    };
    macs.retain(|mac| !is_virtual_mac(*mac));
    let vips: BTreeSet<&IpAddr> = groups.iter().flat_map(|vip| &vip.addresses).collect();
    let interfaces: BTreeSet<&str> =
        groups.iter().flat_map(|vip| [vip.interface.as_str(), vip.advert_interface()]).collect();
    let addresses = interfaces.into_iter().flat_map(look_up).flat_map(|it| it.addresses);
    let sources =
        addresses.map(|it| it.addr()).filter(|it| !vips.contains(it)).map(SenderId::of_source);
    let senders: Vec<SenderId> =
        macs.iter().copied().map(SenderId::of_mac).chain(sources).collect();
    if evidence.own_senders.send_replace(senders.clone()) != senders {
        lease.inputs.send_command(LeaseCommand::OwnMacs(macs.into_iter().collect()));
    }
}
