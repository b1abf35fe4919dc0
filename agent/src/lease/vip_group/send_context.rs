//! The resources that VIP groups share. Only [`GroupContext::may_emit`] decides whether a packet may be sent.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::lease::Lease;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback::Fallback;
use lvsmesh_kernel::vip_netlink_socket::PreparedAddress;
use tokio::sync::watch;

use crate::crash_guard::Guard;
use crate::lease::address_renewal::AddressManager;
use crate::lease::clock::Clock;
use crate::lease::counters::Counters;
use crate::lease::egress_filter::{FilterManager, FilterRegistration};
use crate::lease::status::LeaseStatus;

/// The parts of the lease thread that a group borrows in order to send packets and change kernel state.
pub(crate) struct GroupContext<'a> {
    pub(crate) lease: &'a Lease,
    pub(crate) clock: &'a Clock,
    pub(crate) address_manager: &'a mut AddressManager,
    pub(crate) egress_filter: &'a mut FilterManager,
    pub(crate) counters: &'a Counters,
    pub(crate) guard: Option<&'a Guard>,
    pub(crate) status_tx: &'a watch::Sender<LeaseStatus>,
    /// When the last gratuitous ARP or neighbour advertisement was sent on each interface.
    pub(crate) last_announced_at_by_ifindex: &'a mut BTreeMap<u32, Mono>,
}

impl GroupContext<'_> {
    /// Whether a packet may be sent now. Reads the clock and checks the lease, or the no-quorum fallback (ADR 0002 rule
    /// 4). Also moves the egress filter's deadline to match.
    pub(super) fn may_emit(&self, fallback: &Fallback, armed: Option<&FilterRegistration>) -> bool {
        let until = self.may_emit_until(fallback);
        match (until, armed) {
            (Some(until), Some(armed)) => self.egress_filter.set_deadline(armed, until),
            (Some(_), None) => {}
            (None, _) => self.counters.withheld.add(),
        }
        until.is_some()
    }

    /// Returns until when packets may be sent if nothing changes, or `None` if none may be sent now.
    pub(super) fn may_emit_until(&self, fallback: &Fallback) -> Option<Mono> {
        /// The egress filter's timeout without a lease. The thread renews it at least every half lease.
        const UNLEASED_FILTER_TIMEOUT: Duration = Duration::from_secs(2);
        if self.clock.was_suspended() {
            // The next loop iteration releases all groups.
            return None;
        }
        let now = self.clock.now();
        if self.lease.may_emit(now) {
            return self.lease.lease_until();
        }
        fallback.may_emit(now).then(|| now.after(UNLEASED_FILTER_TIMEOUT))
    }

    /// Removes an address from its interface, which needs no lease. Publishes the removal first, so that the reconciler
    /// does not report it as drift. Returns whether it succeeded.
    pub(super) fn remove_address(&mut self, address: &mut PreparedAddress) -> bool {
        let vip = address.address();
        self.status_tx.send_if_modified(|status| status.attached.remove(&vip));
        match self.address_manager.release(address) {
            Ok(()) => true,
            Err(error) => {
                // The address's lifetime expires soon anyway.
                tracing::error!(%vip, %error, "cannot remove a VIP");
                false
            }
        }
    }
}
