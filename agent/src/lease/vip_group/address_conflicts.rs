//! Yields individual addresses of a group to other hosts that use them, and reclaims them when they are free.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::vrrp::foreign_master_coexistence::State;

use super::send_context::GroupContext;
use super::state::Group;

const CONFLICT_RECHECK_INTERVAL: Duration = Duration::from_millis(200);

impl Group {
    /// Records that another host claims `address`. Returns whether the claim affects the whole group.
    pub(super) fn record_foreign_claim(
        &mut self,
        address: IpAddr,
        context: &mut GroupContext<'_>,
    ) -> bool {
        let is_known_conflict = self.address_conflicts.contains(address);
        // A holder with a lease defends the addresses that it already serves.
        let defends = self.vrrp_coexistence.state() == State::Active && !is_known_conflict;
        if defends
            || !self.vip.advertised().contains(&address)
            || self.address_conflicts.record_claim(address, self.vip.advertised())
        {
            return true;
        }
        if !is_known_conflict
            && self.is_claimed()
            && let Ok(segment) = &mut self.segment
            && segment.responder.is_none()
        {
            for prepared in segment.addresses.iter_mut().filter(|it| it.address() == address) {
                context.remove_address(prepared);
            }
        }
        false
    }

    pub(super) fn reprobe_conflicting_addresses(&mut self, context: &GroupContext<'_>) {
        let now = context.clock.now();
        if self.conflict_recheck_deadline().is_none_or(|due| now < due) {
            return;
        }
        self.conflict_recheck_at = now.after(CONFLICT_RECHECK_INTERVAL);
        if self.address_conflicts.record_probe_round() {
            self.reassert_claim(now);
        }
        let Ok(segment) = &self.segment else { return };
        for address in self.address_conflicts.suspects() {
            let _sent = segment.send_address_probe(address);
        }
    }

    /// Returns why one of this claimed group's addresses is not served, if that is the case.
    pub(super) fn unserved_address_reason(&self) -> Option<String> {
        let conflicting = self
            .address_conflicts
            .suspects()
            .find(|address| self.address_conflicts.contains(*address));
        conflicting
            .map(|address| format!("another host answers ARP or NDP for {address}"))
            .or_else(|| self.address_refresh_error.clone())
    }
}
