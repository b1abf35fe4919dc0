//! Keeps a new group from disturbing an unrelated master that already uses its VRID.
//!
//! keepalived 2.3.3 and later yields to any higher priority with its VRID, even if the advert lists other addresses.
//! So a group listens before its first multicast advert. Until then, and for as long as such a master is active, it
//! advertises only to the other directors. With a virtual MAC, which that master may use too, it is not claimed.

use std::time::Duration;

use super::Group;
use super::routers::UnrelatedRouter;
use crate::model::{Peers, Vip};
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::GroupEffect;

/// VRRP's default, which an unrelated master is likely to use.
const DEFAULT_ADVERT_INTERVAL: Duration = Duration::from_secs(1);
/// Silence after which an unrelated master has left the VRID. Until then, its backup may take over or it may restart.
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_mins(1);

/// Whether the group may use its VRID on the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VridUse {
    Listening {
        until: Mono,
    },
    /// An unrelated master was there first.
    Taken,
    /// No unrelated master was there first. One that appears later only causes a warning.
    Established,
}

impl VridUse {
    pub(super) fn new(vip: &Vip, now: Mono) -> Self {
        if vip.vrrp.peers == Peers::Multicast || vip.vrrp.virtual_mac {
            Self::Listening {
                until: now.after(vip.vrrp.advert_interval.max(DEFAULT_ADVERT_INTERVAL) * 6 / 5),
            }
        } else {
            Self::Established
        }
    }
}

impl Group {
    /// Whether a group that is configured for multicast adverts may send them.
    #[must_use]
    pub fn may_multicast(&self) -> bool {
        self.vrid_use == VridUse::Established
    }

    /// Returns the unrelated master that had the group's VRID first.
    #[must_use]
    pub fn vrid_owner(&self) -> Option<UnrelatedRouter> {
        self.routers.unrelated.filter(|_| self.vrid_use == VridUse::Taken)
    }

    pub(super) fn is_virtual_mac_unavailable(&self) -> bool {
        self.vip.vrrp.virtual_mac && !self.may_multicast()
    }

    pub(super) fn record_unrelated_advert(&mut self, router: UnrelatedRouter) {
        self.routers.unrelated = Some(router);
        if matches!(self.vrid_use, VridUse::Listening { .. }) {
            self.vrid_use = VridUse::Taken;
        }
    }

    /// Starts to use the VRID, because it is free or this virtual router's multicast adverts are already there.
    pub(super) fn establish_vrid(&mut self, context: &mut Context<'_>) {
        if std::mem::replace(&mut self.vrid_use, VridUse::Established) != VridUse::Established
            && self.is_claimed()
        {
            context.emit(GroupEffect::UpdateAdvertDestinations);
            self.advertise_now(context.now);
        }
    }

    /// Returns when the VRID counts as free.
    pub(super) fn vrid_deadline(&self) -> Option<Mono> {
        match self.vrid_use {
            VridUse::Listening { until } => Some(until),
            VridUse::Taken => self.routers.unrelated.map(|router| {
                router.last_advert_at.after(self.advert_timeout().max(NEIGHBOUR_TIMEOUT))
            }),
            VridUse::Established => None,
        }
    }
}
