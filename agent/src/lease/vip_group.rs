//! One VIP group, as the lease thread manages it.
//!
//! Each file below needs only those above it:
//!
//! | file | what |
//! |---|---|
//! | `send_context.rs` | sockets, clock and lease, and whether anything may be emitted now |
//! | `no_quorum_policy.rs`, `state.rs` | what this node may do without a quorum; what is kept of a group |
//! | `send.rs` | adverts, announcements and answers of a claimed group |
//! | `claim_and_release.rs` | adding and removing the VIPs |
//! | `vrrp_coexistence.rs` | with a lease, beside foreign masters |
//! | `address_conflicts.rs` | single addresses that other hosts use |
//! | `hold_without_quorum.rs` | without a lease |
//! | `local_vip_conflicts.rs`, `receive.rs`, `warnings.rs` | other programs on this machine; what is heard; what an operator is told |

mod address_conflicts;
mod claim_and_release;
mod hold_without_quorum;
mod local_vip_conflicts;
mod no_quorum_policy;
mod receive;
mod send;
mod send_context;
mod state;
mod vrrp_coexistence;
mod warnings;

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::vrrp::foreign_master_coexistence::Input;
use lvsmesh_core::vrrp::no_quorum_fallback::{Input as FallbackInput, Policy};

pub(super) use local_vip_conflicts::LocalAddresses;
pub(super) use no_quorum_policy::NodeTerms;
pub(super) use send_context::Resources;
pub(super) use state::Group;

impl Group {
    /// Does what is due by now. Returns whether the group's state has changed.
    pub(super) fn wake(&mut self, tools: &mut Resources<'_>) -> bool {
        let now = tools.clock.now();
        let (before, occupied) = (self.coexist.state(), self.coexist.is_occupied());
        if self.coexist.deadline().is_some_and(|deadline| deadline <= now) {
            let effect = self.coexist.step(now, Input::Timer);
            self.perform(effect, tools);
        }
        let held = self.fallback.state();
        self.step_fallback(FallbackInput::Timer, tools);
        self.recheck_conflicts(tools);
        self.emit(tools);
        // An occupied group is probed again five times a second, and stays reported as occupied.
        let rechecks = occupied && self.is_checking();
        (self.coexist.state() != before && !rechecks) || self.fallback.state() != held
    }

    /// The lease was not renewed in time, and nobody else can have one yet. Returns whether the group is held without a lease from now on.
    pub(super) fn expired(
        &mut self,
        members: &BTreeSet<IpAddr>,
        tools: &mut Resources<'_>,
    ) -> bool {
        if !self.is_attached() || self.fallback.terms().policy == Policy::Strict {
            return false;
        }
        // This thread may have been stopped for a while, and another node may hold by now. Then its adverts are there to be read.
        let began = tools.clock.now();
        self.listen(members, tools);
        if !self.is_attached() || self.fallback.last_sign() >= began {
            return false;
        }
        let _ = self.coexist.step(tools.clock.now(), Input::Lost);
        self.held_since = None;
        self.step_fallback(FallbackInput::Expired, tools);
        self.fallback.is_master()
    }

    /// Takes the place of `old`, which is dropped afterwards. Addresses that both have stay on the interface.
    pub(super) fn succeed(&mut self, old: &mut Self, tools: &mut Resources<'_>) {
        self.take_over_fallback(old, tools);
        // While the old group is claimed, an address on the interface may be its own.
        self.lodged = old.lodged.filter(|_| !old.is_attached());
        (self.held_since, self.other_masters) = (old.held_since, old.other_masters);
        let router = |group: &Self| {
            let over_ipv6 = group.vip.is_ipv6_only();
            (group.vip.interface.clone(), group.vip.vrrp.vrid, over_ipv6)
        };
        if old.segment.is_ok() && router(old) == router(self) {
            self.coexist.succeed(&old.coexist);
            let known = |address: &IpAddr| old.vip.addresses.contains(address);
            if !old.is_attached() && !self.vip.addresses.iter().all(known) {
                // The present holder's adverts do not show who has the new addresses.
                self.coexist.doubt();
            }
            self.conflicts = std::mem::take(&mut old.conflicts);
            self.kin = std::mem::take(&mut old.kin);
            self.logged = std::mem::take(&mut old.logged);
            self.oddities = std::mem::take(&mut old.oddities);
        }
        if !old.is_attached() {
            // This group now has to remove what the old one could not.
            self.armed = tools.gates.succeed(self.armed.take(), old.armed.take());
            return;
        }
        if self.coexist.stands_back() {
            tracing::warn!(vip = %self.vip.name, "releasing the VIPs so that an external VRRP backup can take over");
            old.lost(true, tools);
            return;
        }
        if let (Ok(before), Ok(after)) = (&mut old.segment, &self.segment) {
            self.armed = tools.gates.succeed(self.armed.take(), old.armed.take());
            let kept: BTreeSet<_> = after.held().collect();
            let gone: Vec<_> = before.held().filter(|held| !kept.contains(held)).collect();
            for address in &mut before.addresses {
                if gone.iter().any(|gone| {
                    gone.ifindex == address.ifindex() && gone.address == address.address()
                }) {
                    tools.remove(address);
                }
            }
            if let Some(guard) = tools.guard {
                guard.drop(gone);
                guard.quiet(&old.vip.name);
            }
            old.schedule = None;
        }
        old.detach(tools);
    }
}
