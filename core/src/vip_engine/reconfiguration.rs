//! The rules by which a holder keeps or interrupts its claim when a group's configuration changes. The engine acts on
//! them, and `lvsctl plan` predicts from them.

use crate::model::Vip;
use crate::vip_engine::hand_back_requests::yields_to_foreign_router;

/// Why a holder stops answering for a changed group, although it keeps the group's failover set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// It gives a VRRP backup outside the fleet the time to take over.
    HandBack,
    /// It probes the addresses, as for a first claim.
    Probing,
    /// It listens for another master's adverts, because the group cannot be probed.
    Listening,
}

/// Whether what was observed about the other routers of `old` also holds for `new`.
pub(super) fn is_same_virtual_router(old: &Vip, new: &Vip) -> bool {
    old.interface == new.interface
        && old.advert_interface() == new.advert_interface()
        && old.vrrp.vrid == new.vrrp.vrid
        && old.is_ipv6_only() == new.is_ipv6_only()
}

/// Returns how a holder that serves `old` is interrupted by the change to `new`, if it is.
pub(crate) fn interruption(old: &Vip, new: &Vip) -> Option<Interruption> {
    if yields_to_foreign_router(old, new) {
        return Some(Interruption::HandBack);
    }
    // Only a claim under the lease rests on observations of the virtual router.
    let is_leased = old.failover_set.is_default() && new.failover_set.is_default();
    if !is_leased || is_same_virtual_router(old, new) {
        return None;
    }
    Some(if new.probed().is_empty() { Interruption::Listening } else { Interruption::Probing })
}
