//! What a group acts with. [`Resources::may_emit`] is the one place that decides whether a packet may be sent.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::lease::Lease;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback::Fallback;
use lvsmesh_kernel::vip_netlink_socket::PreparedAddress;
use tokio::sync::watch;

use crate::crash_guard::Guard;
use crate::lease::address_renewal::Addresses;
use crate::lease::clock::Clock;
use crate::lease::counters::Counters;
use crate::lease::egress_filter::{Armed, Gates};
use crate::lease::status::LeaseStatus;

/// What a group needs to act.
pub(crate) struct Resources<'a> {
    pub(crate) lease: &'a Lease,
    pub(crate) clock: &'a Clock,
    pub(crate) routes: &'a mut Addresses,
    pub(crate) gates: &'a mut Gates,
    pub(crate) counters: &'a Counters,
    pub(crate) guard: Option<&'a Guard>,
    pub(crate) outlook: &'a watch::Sender<LeaseStatus>,
    /// When the last announcement went out on an interface.
    pub(crate) announced: &'a mut BTreeMap<u32, Mono>,
}

impl Resources<'_> {
    /// Whether a packet may be sent now. Reads the clock, and checks the lease or what replaces it without a quorum. Also moves the gate's deadline to the same moment.
    pub(super) fn may_emit(&self, fallback: &Fallback, armed: Option<&Armed>) -> bool {
        let until = self.until(fallback);
        match (until, armed) {
            (Some(until), Some(armed)) => self.gates.open(armed, until),
            (Some(_), None) => {}
            (None, _) => self.counters.withheld.add(),
        }
        until.is_some()
    }

    /// Until when packets may be sent if nothing changes; `None`: none may.
    pub(super) fn until(&self, fallback: &Fallback) -> Option<Mono> {
        /// The gate's deadline without a lease. The thread moves it at least every half lease.
        const UNLEASED: Duration = Duration::from_secs(2);
        if self.clock.was_suspended() {
            // The next round of the loop releases everything.
            return None;
        }
        let now = self.clock.now();
        if self.lease.may_emit(now) {
            return self.lease.lease_until();
        }
        fallback.may_emit(now).then(|| now.after(UNLEASED))
    }

    /// Removes an address from its interface, which is always allowed. Publishes that first, so that the reconciler does not take it for a change by someone
    /// else. Returns whether the address is gone.
    pub(super) fn remove(&mut self, address: &mut PreparedAddress) -> bool {
        let vip = address.address();
        self.outlook.send_if_modified(|outlook| outlook.attached.remove(&vip));
        match self.routes.release(address) {
            Ok(()) => true,
            Err(error) => {
                // It expires soon.
                tracing::error!(%vip, %error, "cannot remove a VIP");
                false
            }
        }
    }
}
