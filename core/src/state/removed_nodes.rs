//! Real servers whose agents have left the fleet.
//!
//! A leaving agent removes the VIP from `lo`, so packets forwarded to it would be lost. Such a real server gets no
//! traffic until its machine rejoins or its address has been removed from every pool. If it is listed again after that,
//! it is treated as a real server without an agent.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::model::Member;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RemovedAddresses(pub(super) BTreeSet<IpAddr>);

impl RemovedAddresses {
    /// Records the addresses of a removed member, if it was a real server.
    pub(super) fn insert(&mut self, member: &Member) {
        if member.is_real_server() {
            self.0.extend(member.addresses.iter().copied());
        }
    }

    /// Drops addresses that are no longer in any pool or that belong to a member.
    pub(super) fn prune<'a>(
        &mut self,
        pool_addresses: impl Iterator<Item = IpAddr>,
        member_addresses: impl Iterator<Item = &'a IpAddr>,
    ) {
        if self.0.is_empty() {
            return;
        }
        let mut kept: BTreeSet<IpAddr> = pool_addresses.filter(|at| self.0.contains(at)).collect();
        for address in member_addresses {
            kept.remove(address);
        }
        self.0 = kept;
    }
}
