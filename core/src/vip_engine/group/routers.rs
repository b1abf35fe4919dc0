//! What a group's adverts have shown of other routers on the segment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::Group;
use crate::failover::Rival;
use crate::model::Peers;
use crate::time::Mono;
use crate::vip_engine::holder_signs::HolderSign;
use crate::vrrp::foreign_master_coexistence::Foreign;
use crate::vrrp::no_quorum_fallback::Policy;

#[derive(Debug)]
pub(super) struct Routers {
    /// End of the initial listening period. Before it, missing adverts do not prove that no other node advertises.
    listening_until: Mono,
    /// When an advert of this virtual router was last received or sent.
    pub(super) last_advert_at: Option<Mono>,
    /// When the group was opened, or its interface last came up.
    pub(super) up_since: Mono,
    /// When another member last advertised, with its priority and address. Cleared by a priority-0 advert.
    pub(super) last_member_advert: Option<(Mono, (u8, IpAddr))>,
    /// The last advert of a known director, of any priority.
    pub(super) last_sign: Option<HolderSign>,
    /// Source addresses of members' adverts that the configuration does not list.
    pub(super) learned_member_sources: BTreeSet<IpAddr>,
    /// Since when an agent has advertised from each address that no director reports.
    pub(super) unreported_sources: BTreeMap<IpAddr, Mono>,
    pub(super) unrelated: Option<UnrelatedRouter>,
    pub(super) other_masters: OtherMasters,
    /// Why the foreign master cannot accept this group's adverts, according to its last advert.
    pub(super) rejection: Option<String>,
}

/// A router with the group's VRID but none of its addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnrelatedRouter {
    pub source: IpAddr,
    pub priority: u8,
    pub(super) last_advert_at: Mono,
}

impl UnrelatedRouter {
    pub const DESCRIPTION: &str = "it shares the VRID but none of the addresses, and is ignored";
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OtherMasters {
    /// How many times another master has started advertising.
    count: u64,
    last_advert_at: Option<Mono>,
}

impl Routers {
    pub(super) fn new(now: Mono, advert_interval: Duration) -> Self {
        Self {
            listening_until: now.after(advert_interval * 6 / 5),
            last_advert_at: None,
            up_since: now,
            last_member_advert: None,
            last_sign: None,
            learned_member_sources: BTreeSet::new(),
            unreported_sources: BTreeMap::new(),
            unrelated: None,
            other_masters: OtherMasters::default(),
            rejection: None,
        }
    }
}

impl Group {
    /// Whether a router that last advertised at `advert_at` still counts as active.
    pub(super) fn is_advert_recent(&self, now: Mono, advert_at: Mono) -> bool {
        now.since(advert_at) <= self.advert_timeout()
    }

    pub(super) fn advert_timeout(&self) -> Duration {
        (self.vip.vrrp.advert_interval * 3).max(Duration::from_secs(3))
    }

    /// Records another master. Each new split brain makes a holder repeat its announcements and MASTER notification.
    pub(in crate::vip_engine) fn record_other_master(&mut self, now: Mono) {
        let OtherMasters { count, last_advert_at } = self.routers.other_masters;
        let is_new = last_advert_at.is_none_or(|last| !self.is_advert_recent(now, last));
        self.routers.other_masters =
            OtherMasters { count: count + u64::from(is_new), last_advert_at: Some(now) };
        if is_new {
            self.reassert(now);
        }
    }

    /// Returns a number that changes whenever another node may have been master.
    #[must_use]
    pub const fn claim_number(&self) -> u64 {
        self.routers.other_masters.count
    }

    /// Returns the active master from outside the fleet, if there is one.
    #[must_use]
    pub fn foreign_master(&self, now: Mono) -> Option<Foreign> {
        self.coexist.foreign(now).filter(|master| !master.member)
    }

    /// Returns why the active foreign master cannot accept this group's adverts, if its own adverts prove that.
    #[must_use]
    pub fn advert_rejection(&self, now: Mono) -> Option<&str> {
        self.foreign_master(now).and(self.routers.rejection.as_deref())
    }

    /// Whether adverts from `source` have had the agents' mark, although no director reports that address.
    #[must_use]
    pub fn is_unreported_agent(&self, source: IpAddr) -> bool {
        self.routers.unreported_sources.contains_key(&source)
    }

    /// Compares this node with another member that advertises below the group's configured priority, if there is one.
    #[must_use]
    pub fn rival(&self, now: Mono) -> Option<Rival> {
        let member = self.coexist.foreign(now).filter(|master| master.member)?;
        Some(Rival::classify(member.priority, self.vip.vrrp.priority, self.coexist.outranked(now)))
    }

    #[must_use]
    pub fn unrelated_router(&self, now: Mono) -> Option<UnrelatedRouter> {
        self.routers.unrelated.filter(|router| self.is_advert_recent(now, router.last_advert_at))
    }

    /// Whether adverts from another member have arrived recently.
    #[must_use]
    pub fn hears_member(&self, now: Mono) -> bool {
        self.routers.last_member_advert.is_some_and(|(at, _)| self.is_advert_recent(now, at))
    }

    /// Whether the holder's multicast adverts are expected on this interface, but none has arrived recently.
    #[must_use]
    pub fn is_missing_adverts(&self, now: Mono) -> bool {
        let expected_since =
            self.routers.up_since.max(self.routers.last_advert_at.unwrap_or_default());
        self.expects_adverts() && !self.is_advert_recent(now, expected_since)
    }

    /// Whether adverts are expected, but none has shown yet that this node reaches the network.
    #[must_use]
    pub fn awaits_first_advert(&self) -> bool {
        self.expects_adverts()
            && self.routers.last_advert_at.is_none_or(|at| at < self.routers.up_since)
    }

    fn expects_adverts(&self) -> bool {
        // `rp_filter` drops packets that arrive on an interface without an address.
        self.link.is_some_and(|link| link.is_numbered)
            && !self.is_down
            && self.vip.vrrp.peers == Peers::Multicast
            && self.vrid_owner().is_none()
    }

    /// Returns until when there is a [rival](Self::rival), unless it advertises again.
    pub(in crate::vip_engine) fn rival_until(&self) -> Option<Mono> {
        self.coexist.member_expiry()
    }

    /// Returns until when it is too early to rule out that another member holds the VIPs without a lease.
    pub(in crate::vip_engine) fn listens_for_rivals_until(&self) -> Option<Mono> {
        (self.fallback.config().policy != Policy::Strict).then_some(self.routers.listening_until)
    }
}
