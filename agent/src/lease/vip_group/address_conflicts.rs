//! Leaves single addresses of a group to hosts that use them, and takes them back when they are free.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::vrrp::foreign_master_coexistence::State;

use super::send_context::Resources;
use super::state::Group;

const RECHECK: Duration = Duration::from_millis(200);

impl Group {
    /// Another machine has claimed `address`. Returns whether that concerns the whole group.
    pub(super) fn note_claim(&mut self, address: IpAddr, tools: &mut Resources<'_>) -> bool {
        let known = self.conflicts.contains(address);
        // A holder with a lease defends the addresses that it has.
        let defends = self.coexist.state() == State::Active && !known;
        if defends
            || !self.vip.advertised().contains(&address)
            || self.conflicts.claimed(address, self.vip.advertised())
        {
            return true;
        }
        if !known
            && self.is_attached()
            && let Ok(segment) = &mut self.segment
            && segment.responder.is_none()
        {
            for prepared in segment.addresses.iter_mut().filter(|it| it.address() == address) {
                tools.remove(prepared);
            }
        }
        false
    }

    pub(super) fn recheck_conflicts(&mut self, tools: &Resources<'_>) {
        let now = tools.clock.now();
        if self.recheck_due().is_none_or(|due| now < due) {
            return;
        }
        self.recheck_at = now.after(RECHECK);
        if self.conflicts.probed() {
            self.reassert(now);
        }
        let Ok(segment) = &self.segment else { return };
        for address in self.conflicts.suspects() {
            let _sent = segment.ask(address);
        }
    }

    /// Why this claimed group lacks one of its addresses.
    pub(super) fn unserved_address(&self) -> Option<String> {
        let used = self.conflicts.suspects().find(|address| self.conflicts.contains(*address));
        used.map(|address| format!("another host answers ARP or NDP for {address}"))
            .or_else(|| self.refused.clone())
    }
}
