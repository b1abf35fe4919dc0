//! One VIP group, as managed by the lease thread.
//!
//! Each file depends only on those above it:
//!
//! | file | contents |
//! |---|---|
//! | `send_context.rs` | shared resources, and the check that permits an emission |
//! | `no_quorum_policy.rs`, `state.rs` | the node's no-quorum configuration; the group's state |
//! | `send.rs` | adverts, announcements and ARP or NDP replies of a claimed group |
//! | `claim_and_release.rs` | adding and removing the VIPs |
//! | `vrrp_coexistence.rs` | holding with a lease beside foreign masters |
//! | `address_conflicts.rs` | individual addresses that other hosts use |
//! | `hold_without_quorum.rs` | holding without a lease |
//! | `local_vip_conflicts.rs` | VIPs that other programs on this machine have |
//! | `receive.rs`, `warnings.rs` | received packets; status and warnings for operators |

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
pub(super) use no_quorum_policy::NodeFallbackConfig;
pub(super) use send_context::GroupContext;
pub(super) use state::Group;

impl Group {
    /// Runs the group's timers and sends what is due. Returns whether the group's state changed.
    pub(super) fn run_timers(&mut self, context: &mut GroupContext<'_>) -> bool {
        let now = context.clock.now();
        let (coexist_before, was_occupied) =
            (self.vrrp_coexistence.state(), self.vrrp_coexistence.is_occupied());
        if self.vrrp_coexistence.deadline().is_some_and(|deadline| deadline <= now) {
            let effect = self.vrrp_coexistence.step(now, Input::Timer);
            self.perform_coexist_effect(effect, context);
        }
        let fallback_before = self.no_quorum_fallback.state();
        self.step_no_quorum_fallback(FallbackInput::Timer, context);
        self.reprobe_conflicting_addresses(context);
        self.perform_due_actions(context);
        // An occupied group is probed again five times a second, but its reported state stays the same.
        let is_recheck = was_occupied && self.is_probing_with_lease();
        (self.vrrp_coexistence.state() != coexist_before && !is_recheck)
            || self.no_quorum_fallback.state() != fallback_before
    }

    /// Tries to keep the group without a lease. Call it only if the lease expired and no other node can have one yet.
    /// Returns whether the group is kept.
    pub(super) fn try_keep_without_lease(
        &mut self,
        members: &BTreeSet<IpAddr>,
        context: &mut GroupContext<'_>,
    ) -> bool {
        if !self.is_claimed() || self.no_quorum_fallback.config().policy == Policy::Strict {
            return false;
        }
        // If this thread was stalled, another node may hold by now. Its adverts would be queued, so read them first.
        let started_at = context.clock.now();
        self.receive_packets(members, context);
        if !self.is_claimed() || self.no_quorum_fallback.holder_seen_at() >= started_at {
            return false;
        }
        let _ = self.vrrp_coexistence.step(context.clock.now(), Input::Lost);
        self.leased_since = None;
        self.step_no_quorum_fallback(FallbackInput::Expired, context);
        self.no_quorum_fallback.is_master()
    }

    /// Takes over the state of `old`, which the caller then drops. Shared addresses stay on the interface.
    pub(super) fn inherit_from(&mut self, old: &mut Self, context: &mut GroupContext<'_>) {
        self.inherit_fallback(old, context);
        // While the old group is claimed, an address on the interface may be its own rather than a conflict.
        self.local_conflict_address = old.local_conflict_address.filter(|_| !old.is_claimed());
        (self.leased_since, self.other_masters) = (old.leased_since, old.other_masters);
        let virtual_router = |group: &Self| {
            let over_ipv6 = group.vip.is_ipv6_only();
            (group.vip.interface.clone(), group.vip.vrrp.vrid, over_ipv6)
        };
        if old.segment.is_ok() && virtual_router(old) == virtual_router(self) {
            self.vrrp_coexistence.inherit_from(&old.vrrp_coexistence);
            let was_in_old_group = |address: &IpAddr| old.vip.addresses.contains(address);
            if !old.is_claimed() && !self.vip.addresses.iter().all(was_in_old_group) {
                // The current holder's adverts do not show who has the new addresses, so probe before claiming.
                self.vrrp_coexistence.require_probes();
            }
            self.address_conflicts = std::mem::take(&mut old.address_conflicts);
            self.learned_member_sources = std::mem::take(&mut old.learned_member_sources);
            self.logged_foreign_masters = std::mem::take(&mut old.logged_foreign_masters);
            self.advert_mismatches = std::mem::take(&mut old.advert_mismatches);
        }
        if !old.is_claimed() {
            // This group must now remove any addresses that the old one failed to remove.
            self.filter_registration = context.egress_filter.inherit_registration(
                self.filter_registration.take(),
                old.filter_registration.take(),
            );
            return;
        }
        if self.vrrp_coexistence.should_hand_back() {
            tracing::warn!(vip = %self.vip.name, "releasing the VIPs so that an external VRRP backup can take over");
            old.release_with_priority_zero(context);
            return;
        }
        if let (Ok(old_segment), Ok(new_segment)) = (&mut old.segment, &self.segment) {
            self.filter_registration = context.egress_filter.inherit_registration(
                self.filter_registration.take(),
                old.filter_registration.take(),
            );
            let kept_vips: BTreeSet<_> = new_segment.vips_added_to_interface().collect();
            let removed: Vec<_> = old_segment
                .vips_added_to_interface()
                .filter(|vip| !kept_vips.contains(vip))
                .collect();
            for address in &mut old_segment.addresses {
                if removed.iter().any(|removed| {
                    removed.ifindex == address.ifindex() && removed.address == address.address()
                }) {
                    context.remove_address(address);
                }
            }
            if let Some(guard) = context.guard {
                guard.unregister_vips(removed);
                guard.unregister_priority_zero_adverts(&old.vip.name);
            }
            old.send_schedule = None;
        }
        old.release_vips(context);
    }
}
