//! The kernel state, the packets and the warnings of one VIP group. It performs the engine's effects, and decides
//! nothing.

mod addresses;
mod context;
mod events;
mod removals;
mod send;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::Vip;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::vip_engine::{GroupEffect, GroupId};
use lvsmesh_kernel::vip_netlink_socket::PreparedAddress;

pub(super) use self::context::GroupContext;
pub(super) use self::removals::PendingRemovals;
use super::advert_mismatch::Mismatches;
use super::advert_socket::AdvertKey;
use super::egress_filter::FilterRegistration;
use super::interface::{Interface, ResolveError};
use super::segment::{SegmentKey, segment_key};

#[derive(Debug)]
pub(super) struct VipGroup {
    pub(super) id: GroupId,
    pub(super) vip: Vip,
    /// The group's interface, or a one-line reason why it cannot be used on this node.
    pub(super) interface: Result<Interface, NodeFault>,
    /// A copy of the engine's state, which a removed group's priority-0 advert still needs.
    may_multicast: bool,
    /// The addresses that this agent has added, and not yet removed, by interface index.
    added_addresses: BTreeMap<(u32, IpAddr), PreparedAddress>,
    /// The addresses that their latest refresh removed and added again, to change their labels.
    relabelled: BTreeSet<IpAddr>,
    /// Kept while the group is claimed or fenced, or its addresses could not be removed.
    filter_registration: Option<FilterRegistration>,
    /// The last error of each operation that is currently failing.
    errors: BTreeMap<Operation, String>,
    advert_mismatches: Mismatches,
    logged_foreign_masters: BTreeSet<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    AddAddress(IpAddr),
    Advertise,
    /// Announcements and replies.
    SendFrame,
}

/// An effect was not performed, for lack of time or permission. The engine repeats it in the next step.
#[derive(Debug)]
struct Withheld;

impl VipGroup {
    pub(super) fn new(id: GroupId, vip: Vip, interface: Result<Interface, NodeFault>) -> Self {
        Self {
            id,
            vip,
            interface,
            may_multicast: false,
            added_addresses: BTreeMap::new(),
            relabelled: BTreeSet::new(),
            filter_registration: None,
            errors: BTreeMap::new(),
            advert_mismatches: Mismatches::default(),
            logged_foreign_masters: BTreeSet::new(),
        }
    }

    /// Changes the configuration or the interface. Addresses that are still wanted stay on the interface.
    pub(super) fn reconfigure(
        &mut self,
        vip: Vip,
        interface: Result<Interface, NodeFault>,
        context: &mut GroupContext<'_>,
    ) {
        if (vip.advert_interface(), vip.vrrp.vrid)
            != (self.vip.advert_interface(), self.vip.vrrp.vrid)
        {
            (self.advert_mismatches, self.logged_foreign_masters) = Default::default();
        }
        (self.vip, self.interface) = (vip, interface);
        self.errors.clear();
        self.remove_unwanted_addresses(context);
    }

    /// Whether the interface has changed since the group was set up.
    pub(super) fn is_outdated(&self, resolved: &Result<Interface, ResolveError>) -> bool {
        match (&self.interface, resolved) {
            (_, Err(ResolveError::LookupFailed(_))) => false,
            (Ok(current), Ok(resolved)) => current != resolved,
            // Retry an unusable group even if its interface resolves, because its sockets may have failed to open.
            (Err(_), Ok(_)) | (Ok(_), Err(_)) => true,
            (Err(previous_fault), Err(ResolveError::Unusable(fault))) => previous_fault != fault,
        }
    }

    pub(super) fn ifindex(&self) -> Option<u32> {
        self.interface.as_ref().ok().map(|interface| interface.index)
    }

    pub(super) fn segment_key(&self) -> Option<SegmentKey> {
        self.interface.as_ref().ok().map(|interface| segment_key(&self.vip, interface))
    }

    pub(super) fn advert_key(&self) -> Option<AdvertKey> {
        self.interface.as_ref().ok()?.advert_key()
    }

    /// Returns the indexes of the interfaces on which the group needs the egress filter.
    pub(super) fn filtered_ifindexes(&self) -> impl Iterator<Item = u32> + use<> {
        let for_adverts = self.interface.as_ref().ok().and_then(Interface::filtered_advert_index);
        self.ifindex().into_iter().chain(for_adverts)
    }

    pub(super) fn perform(&mut self, effect: GroupEffect, context: &mut GroupContext<'_>) {
        if let Some(group) = context.engine.group(self.id) {
            self.may_multicast = group.may_multicast();
        }
        let mut outcome = Ok(());
        match effect {
            GroupEffect::Claim => self.claim(context),
            GroupEffect::UpdateAdvertiser => {
                self.errors.remove(&Operation::Advertise);
                self.claim(context);
            }
            GroupEffect::Release => self.release(context),
            GroupEffect::Mute => self.mute(context),
            GroupEffect::UpdateAdvertDestinations => self.register_priority_zero_adverts(context),
            GroupEffect::UpdateFence => self.update_fence(context),
            GroupEffect::AddAddress(address) => outcome = self.add_address(address, context),
            GroupEffect::RenewAddress(address) => outcome = self.renew_address(address, context),
            GroupEffect::RemoveAddress(address) => {
                self.remove_addresses(|_, added| added == address, context);
            }
            GroupEffect::Announce(address) => outcome = self.announce(address, context),
            GroupEffect::Advertise(ref advert, kind) => self.advertise(advert, kind, context),
            GroupEffect::Probe(address) => self.probe(address, None, context),
            GroupEffect::ProbeArbiters => self.probe_arbiters(context),
            GroupEffect::Report(event) => return self.report(event, context),
        }
        if outcome.is_err() {
            context.withheld.push((self.id, effect));
        }
    }

    /// Counts a failed operation, and logs it unless it repeats the previous failure.
    fn record_error(&mut self, operation: Operation, message: String, context: &GroupContext<'_>) {
        context.counters.emission_errors.add();
        if !self.errors.contains_key(&operation) {
            tracing::error!(vip = %self.vip.name, interface = %self.vip.interface, error = %message, "cannot claim or announce a VIP, or answer ARP or NDP requests for it");
        }
        self.errors.insert(operation, message);
    }
}
