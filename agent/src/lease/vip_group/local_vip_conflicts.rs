//! Detects other programs that have a VIP on a fleet member, such as a keepalived that lvsmesh is about to replace (ADR
//! 0007).
//!
//! Such a program's adverts have the same source address as the agent's, so agents mark their own
//! ([`Received::marked`](lvsmesh_kernel::raw::Received)). The agent on the same machine receives neither its adverts
//! nor replies to probes, and detects it by the VIP on the interface.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::doctor::network::vip_conflict_message;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::{Advert, PRIORITY_GOODBYE};

use super::state::Group;

/// This machine's addresses, as (interface name, address) pairs.
pub(crate) type LocalAddresses = BTreeSet<(String, IpAddr)>;

impl Group {
    /// Records whether another program has one of the VIPs on the group's interface.
    pub(crate) fn update_local_conflict(&mut self, local: &LocalAddresses) {
        self.local_conflict_address = self.find_local_conflict(local);
    }

    /// Whether `local` shows that another program has added or removed one of the VIPs since the last update.
    pub(crate) fn has_local_conflict_changed(&self, local: &LocalAddresses) -> bool {
        self.local_conflict_address != self.find_local_conflict(local)
    }

    fn find_local_conflict(&self, local: &LocalAddresses) -> Option<IpAddr> {
        let is_address_mode =
            self.segment.as_ref().is_ok_and(|segment| segment.responder.is_none());
        if is_address_mode
            && !self.is_claimed()
            && (self.is_probing_with_lease() || self.filter_registration.is_some())
        {
            // The address may be left over from the group that this one replaced.
            return self.local_conflict_address;
        }
        let added_by_agent = self.is_claimed() && is_address_mode;
        let is_configured = |vip: &&IpAddr| local.contains(&(self.vip.interface.clone(), **vip));
        self.vip.addresses.iter().find(is_configured).copied().filter(|_| !added_by_agent)
    }

    /// Returns a warning if another program on this machine has one of the VIPs.
    pub(super) fn local_conflict_warning(&self) -> Option<String> {
        let (vip, group, interface) =
            (self.local_conflict_address?, &self.vip.name, &self.vip.interface);
        let advice = if self.is_claimed() {
            "stop that program: it cannot receive the agent's VRRP adverts because both run on the same machine"
        } else {
            "this node will not take over this group's VIPs until that address is removed"
        };
        Some(format!("vips/{group}: {}; {advice}", vip_conflict_message(vip, interface)))
    }

    /// Whether an advert from a member's address that lacks the agents' ECN mark may come from an older agent, which
    /// does not set that mark. Such an agent advertises only while it holds, and with the group's priority.
    pub(super) fn is_from_older_agent(
        &mut self,
        now: Mono,
        source: IpAddr,
        advert: &Advert,
    ) -> bool {
        self.vrrp_coexistence.require_probes();
        if advert.priority == PRIORITY_GOODBYE {
            return self
                .vrrp_coexistence
                .foreign(now)
                .is_none_or(|foreign| foreign.source != source);
        }
        // Allow one interval, because the previous holder's last adverts may be read late.
        let interval = self.vip.vrrp.advert_interval;
        let is_established_holder =
            self.leased_since.is_some_and(|since| now > since.after(interval));
        advert.priority == self.vip.vrrp.priority && !is_established_holder
    }
}
