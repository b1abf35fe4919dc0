//! The state of a group as the engine and its caller see it.

use std::net::IpAddr;

use super::Group;
use super::claim::{Awaiting, Claim};
use crate::failover::Rival;
use crate::model::Vip;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::Effect;
use crate::vip_engine::holder_signs::HolderSign;
use crate::vip_engine::input::AddressClaim;
use crate::vrrp::Master;
use crate::vrrp::foreign_master_coexistence::State as LeasedState;
use crate::vrrp::no_quorum_fallback::State as UnleasedState;
use crate::vrrp::{Coexist, Fallback};

/// The states of the [engine's diagram](crate::vip_engine).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// The group is not claimed, and no claim is being attempted.
    Standby,
    /// The addresses are being probed before a claim, with or without a lease.
    Probing,
    /// This node has the lease, but another host has the addresses.
    Yielding,
    HoldingWithLease,
    HoldingWithoutLease,
    /// The group is still claimed, but silent until it is known that no other host has taken over.
    Verifying,
}

/// The parts of a group's state whose changes are published at once. The others can wait for a periodic update.
#[derive(PartialEq, Eq)]
struct Summary {
    state: GroupState,
    is_claimed: bool,
    is_fully_claimed: bool,
    master: Master,
    leased_state: LeasedState,
    claim_number: u64,
    rival: Option<Rival>,
    foreign_master: Option<(IpAddr, u8)>,
    are_adverts_rejected: bool,
    has_unrelated_router: bool,
    may_multicast: bool,
    is_missing_adverts: bool,
    awaits_first_advert: bool,
    is_learning: bool,
    last_address_claim: Option<AddressClaim>,
    conflicting_address: Option<IpAddr>,
    added_address_count: usize,
    local_conflict: Option<IpAddr>,
    stranger_count: usize,
}

impl Group {
    #[must_use]
    pub fn state(&self) -> GroupState {
        match (&self.claim, self.coexist.state()) {
            (Claim::Silent(_), _) => GroupState::Verifying,
            (Claim::Starting { .. } | Claim::Serving(_), LeasedState::NoLease) => {
                GroupState::HoldingWithoutLease
            }
            (Claim::Starting { .. } | Claim::Serving(_), _) => GroupState::HoldingWithLease,
            (Claim::Released, LeasedState::Yielding) => GroupState::Yielding,
            (Claim::Released, LeasedState::Checking | LeasedState::Contesting) => {
                GroupState::Probing
            }
            (Claim::Released, LeasedState::NoLease | LeasedState::Active) => {
                match self.fallback.state() {
                    UnleasedState::Probing { .. } => GroupState::Probing,
                    UnleasedState::Idle | UnleasedState::Master { .. } => GroupState::Standby,
                }
            }
        }
    }

    #[must_use]
    pub const fn vip(&self) -> &Vip {
        &self.vip
    }

    #[must_use]
    pub const fn coexist(&self) -> &Coexist {
        &self.coexist
    }

    #[must_use]
    pub const fn fallback(&self) -> &Fallback {
        &self.fallback
    }

    /// Whether the caller has been told to claim the group, and not yet to release it.
    #[must_use]
    pub const fn is_claimed(&self) -> bool {
        !matches!(self.claim, Claim::Released | Claim::Starting { is_renewal: false, .. })
    }

    /// Whether the group is claimed, and its last address has been added. Routes, scripts and status wait for that.
    #[must_use]
    pub const fn is_fully_claimed(&self) -> bool {
        self.is_claimed() && !self.is_partial
    }

    /// Whether the group is claimed, and not all its addresses have been added yet.
    #[must_use]
    pub const fn is_partly_claimed(&self) -> bool {
        self.is_claimed() && self.is_partial
    }

    /// Whether the group is claimed and not silent.
    pub(in crate::vip_engine) const fn is_serving(&self) -> bool {
        matches!(self.claim, Claim::Serving(_) | Claim::Starting { is_renewal: true, .. })
    }

    /// Whether a claim follows within moments, unless a probe under the lease is answered.
    #[must_use]
    pub fn is_about_to_claim(&self) -> bool {
        self.coexist.state() == LeasedState::Checking
            || matches!(self.claim, Claim::Starting { .. })
    }

    pub(in crate::vip_engine) const fn last_holder_sign(&self) -> Option<HolderSign> {
        self.routers.last_sign
    }

    #[must_use]
    pub fn is_held_without_lease(&self) -> bool {
        self.fallback.is_master() || self.fallback.is_reclaiming()
    }

    /// Whether a takeover has yet to happen although there is no quorum, and depends on an arbiter's reply.
    #[must_use]
    pub fn needs_arbiter_to_take_over(&self, now: Mono) -> bool {
        !self.is_claimed() && self.fallback.awaits_arbiter(now)
    }

    /// Returns the most recent claim by another host that affected the whole group.
    #[must_use]
    pub const fn last_address_claim(&self) -> Option<AddressClaim> {
        self.addresses.last_claim
    }

    /// Returns a VIP that another program on this machine has on the group's interface.
    #[must_use]
    pub fn local_conflict(&self) -> Option<IpAddr> {
        self.addresses.local.first().copied()
    }

    /// Runs `action`, updates the fence, and emits [`Effect::StatusChanged`] if it has changed what is reported.
    pub(in crate::vip_engine) fn change(
        &mut self,
        context: &mut Context<'_>,
        action: impl FnOnce(&mut Self, &mut Context<'_>),
    ) {
        let (before, was_occupied) = (self.summary(context.now), self.coexist.is_occupied());
        action(self, context);
        self.update_fence(context);
        // An occupied group is probed again five times a second, but its reported state stays the same.
        let is_recheck = was_occupied && self.coexist.state() == LeasedState::Checking;
        if !is_recheck && self.summary(context.now) != before {
            context.out.push(Effect::StatusChanged);
        }
    }

    /// Whether the claim and the two state machines agree. Within a step, one may follow the other late.
    pub(in crate::vip_engine) fn is_consistent(&self) -> bool {
        let (leased, is_master) = (self.coexist.state(), self.fallback.is_master());
        let has_lease = self.leased_since.is_some();
        let agrees_with_claim = match self.claim {
            // A group without a link cannot follow a decision to claim.
            Claim::Released => self.link.is_none() || (leased != LeasedState::Active && !is_master),
            Claim::Starting { .. } | Claim::Serving(_) => matches!(
                (leased, is_master),
                (LeasedState::Active, false) | (LeasedState::NoLease, true)
            ),
            Claim::Silent(Awaiting::LeasedClaim) => has_lease && leased != LeasedState::Active,
            Claim::Silent(Awaiting::Poll { .. }) => is_master && !has_lease,
            Claim::Silent(Awaiting::Reclaim) => self.fallback.is_reclaiming() && !has_lease,
            Claim::Silent(Awaiting::Successor) => !is_master && !self.is_in_default_set(),
        };
        // A named set has no lease, and uses that state machine only to contest.
        agrees_with_claim
            && match self.is_in_default_set() {
                true => has_lease || leased == LeasedState::NoLease,
                false => !has_lease && leased != LeasedState::Active,
            }
    }

    fn summary(&self, now: Mono) -> Summary {
        Summary {
            state: self.state(),
            is_claimed: self.is_claimed(),
            is_fully_claimed: self.is_fully_claimed(),
            master: self.master(),
            leased_state: self.coexist.state(),
            claim_number: self.claim_number(),
            rival: self.rival(now),
            foreign_master: self.foreign_master(now).map(|master| (master.source, master.priority)),
            are_adverts_rejected: self.advert_rejection(now).is_some(),
            has_unrelated_router: self.unrelated_router(now).is_some(),
            may_multicast: self.may_multicast(),
            is_missing_adverts: self.is_missing_adverts(now),
            awaits_first_advert: self.awaits_first_advert(),
            is_learning: self.is_learning(),
            last_address_claim: self.addresses.last_claim,
            conflicting_address: self.conflicting_address().map(|(address, _)| address),
            added_address_count: self.count_added_addresses(),
            local_conflict: self.local_conflict(),
            stranger_count: self.strangers(now).count(),
        }
    }
}
