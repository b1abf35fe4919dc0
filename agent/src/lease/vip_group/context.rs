//! The resources that VIP groups share, and the check that permits an emission.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::{Engine, Group, GroupEffect, GroupId};
use lvsmesh_core::vrrp::Advert;
use lvsmesh_kernel::egress_filter::ClockReading;
use tokio::sync::watch;

use super::{PendingRemovals, VipGroup};
use crate::crash_guard::Guard;
use crate::lease::address_renewal::AddressManager;
use crate::lease::advert_socket::{AdvertKey, AdvertSocket};
use crate::lease::clock::Clock;
use crate::lease::counters::Counters;
use crate::lease::egress_filter::FilterManager;
use crate::lease::segment::{Segment, SegmentKey};
use crate::lease::status::LeaseStatus;
use crate::lease::work_budget::WorkBudget;

/// The parts of the lease thread that a group borrows in order to send packets and change kernel state.
pub(in crate::lease) struct GroupContext<'a> {
    pub(in crate::lease) engine: &'a Engine,
    pub(in crate::lease) clock: &'a Clock,
    pub(in crate::lease) segments: &'a BTreeMap<SegmentKey, Segment>,
    pub(in crate::lease) advert_sockets: &'a BTreeMap<AdvertKey, AdvertSocket>,
    pub(in crate::lease) address_manager: &'a mut AddressManager,
    pub(in crate::lease) egress_filter: &'a mut FilterManager,
    pub(in crate::lease) removals: &'a mut PendingRemovals,
    pub(in crate::lease) budget: &'a mut WorkBudget,
    /// The current step's effects that go back to the engine.
    pub(in crate::lease) withheld: &'a mut Vec<(GroupId, GroupEffect)>,
    pub(in crate::lease) counters: &'a Counters,
    pub(in crate::lease) guard: Option<&'a Guard>,
    pub(in crate::lease) status_tx: &'a watch::Sender<LeaseStatus>,
    /// The IP addresses of each other director.
    pub(in crate::lease) directors: &'a [BTreeSet<IpAddr>],
    /// The arbiters that have been probed for the current step's effects. All groups receive the reply.
    pub(in crate::lease) probed_arbiters: &'a mut BTreeSet<(SegmentKey, IpAddr)>,
    /// Set to have the interfaces polled without waiting for the periodic check.
    pub(in crate::lease) is_interface_poll_due: &'a mut bool,
}

impl VipGroup {
    pub(super) fn segment<'a>(&self, context: &GroupContext<'a>) -> Option<&'a Segment> {
        context.segments.get(&self.segment_key()?)
    }

    pub(super) fn is_claimed(&self, context: &GroupContext<'_>) -> bool {
        context.engine.group(self.id).is_some_and(Group::is_claimed)
    }

    /// Returns the virtual router's advert, if this group is claimed and is the one that sends it.
    pub(super) fn holder_advert(&self, context: &GroupContext<'_>) -> Option<Advert> {
        let group = context.engine.group(self.id)?;
        (group.is_claimed() && group.is_advertiser()).then(|| group.advert())
    }

    /// Whether a packet that claims an address may be sent now. Reads the clock and asks the engine (ADR 0002 rule 4).
    pub(super) fn may_emit(&self, context: &GroupContext<'_>) -> bool {
        self.is_permitted(|now| context.engine.may_emit_until(self.id, now), context)
    }

    /// Whether the lease is valid now, for a packet that precedes a claim.
    pub(super) fn has_valid_lease(&self, context: &GroupContext<'_>) -> bool {
        self.is_permitted(|now| context.engine.leased_until(now), context)
    }

    fn is_permitted(
        &self,
        permitted_until: impl Fn(Mono) -> Option<Mono>,
        context: &GroupContext<'_>,
    ) -> bool {
        let Some(until) = context.clock.now_unless_suspended().and_then(permitted_until) else {
            context.counters.withheld.add();
            return false;
        };
        if let Some(registration) = &self.filter_registration {
            context.egress_filter.set_deadline(registration, until, ClockReading::now());
        }
        true
    }

    /// Sets the egress filter's deadline to the end of the permission to emit that the group has at `now`.
    pub(in crate::lease) fn extend_filter_deadline(
        &self,
        (now, clocks): (Mono, ClockReading),
        context: &GroupContext<'_>,
    ) {
        if let Some(registration) = &self.filter_registration
            && let Some(until) = context.engine.may_emit_until(self.id, now)
        {
            context.egress_filter.set_deadline(registration, until, clocks);
        }
    }
}
