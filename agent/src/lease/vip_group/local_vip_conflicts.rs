//! Other programs that have a VIP on a machine of the fleet: a keepalived, for example, that lvsmesh is about to replace.
//!
//! Its adverts have the machine's own address as their source, like those of the agent. So agents mark theirs
//! ([`Received::marked`](lvsmesh_kernel::raw::Received)). The agent on the same machine hears neither its adverts nor an answer to a question, and finds it by
//! the VIP on the interface.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::doctor::network::lodged;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::{Advert, PRIORITY_GOODBYE};

use super::state::Group;

/// Interfaces of this machine by name, with their addresses.
pub(crate) type LocalAddresses = BTreeSet<(String, IpAddr)>;

impl Group {
    /// Checks whether another program has one of the VIPs on the group's interface.
    pub(crate) fn look_at_home(&mut self, home: &LocalAddresses) {
        self.lodged = self.conflict(home);
    }

    /// Whether [`Self::look_at_home`] would change anything.
    pub(crate) fn has_new_conflict_state(&self, home: &LocalAddresses) -> bool {
        self.lodged != self.conflict(home)
    }

    fn conflict(&self, home: &LocalAddresses) -> Option<IpAddr> {
        let on_interface = self.segment.as_ref().is_ok_and(|segment| segment.responder.is_none());
        if on_interface && !self.is_attached() && (self.is_checking() || self.armed.is_some()) {
            // The address may be left from this group's predecessor.
            return self.lodged;
        }
        let ours = self.is_attached() && on_interface;
        let has = |vip: &&IpAddr| home.contains(&(self.vip.interface.clone(), **vip));
        self.vip.addresses.iter().find(has).copied().filter(|_| !ours)
    }

    /// The warning that another program on this machine has one of the VIPs.
    pub(super) fn describe_lodger(&self) -> Option<String> {
        let (vip, group, interface) = (self.lodged?, &self.vip.name, &self.vip.interface);
        let then = if self.is_attached() {
            "stop that program: it cannot receive the agent's VRRP adverts because both run on the same machine"
        } else {
            "this node will not take over this group's VIPs until that address is removed"
        };
        Some(format!("vips/{group}: {}; {then}", lodged(vip, interface)))
    }

    /// Whether an advert from a member's address is an agent's although it has no mark, because that agent is older than the mark. Such an agent advertises
    /// only while it holds, with the group's priority.
    pub(super) fn is_an_older_agents(
        &mut self,
        now: Mono,
        source: IpAddr,
        advert: &Advert,
    ) -> bool {
        self.coexist.doubt();
        if advert.priority == PRIORITY_GOODBYE {
            return self.coexist.foreign(now).is_none_or(|foreign| foreign.source != source);
        }
        // The last adverts of the previous holder may be read late.
        let interval = self.vip.vrrp.advert_interval;
        let this_one_holds = self.held_since.is_some_and(|since| now > since.after(interval));
        advert.priority == self.vip.vrrp.priority && !this_one_holds
    }
}
