//! Maps a director's fitness to its advert priority, and to rules for taking over VIPs without an election.

use std::collections::{BTreeMap, BTreeSet};

use crate::failover::director_ranking::{Fitness, Programs};
use crate::vrrp::no_quorum_fallback::{Takeover, TakeoverPolicy};

/// A director's faults as one number that fits into a VRRP priority. 0 is healthy, and higher is worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Penalty(u8);

impl Penalty {
    pub(super) const NONE: Self = Self(0);
    /// The smallest penalty, for a director whose only fault is that tracked items' weights lower its priority.
    pub(super) const MIN_NONZERO: Self = Self(1);
    const MAX: u8 = 23;
    /// The penalty for a failing tracked item, which outweighs all other faults together.
    const FAILING_ITEM: u8 = 12;

    /// Encodes the faults in the order of the ranking criteria. `receives_nothing` is whether an interface whose
    /// gateway does not answer also receives no frames.
    pub(super) fn from_fitness(fitness: &Fitness, receives_nothing: bool) -> Self {
        let failing = u8::from(matches!(fitness.programs, Programs::Fail(_)));
        let network = if receives_nothing { 2 } else { u8::from(!fitness.serves_all_groups()) };
        Self(
            Self::FAILING_ITEM * failing
                + 4 * network
                + 2 * u8::from(fitness.drained)
                + u8::from(fitness.score.lowered.is_some()),
        )
    }

    /// Returns the highest advert priority of a faulty director, in a group whose `vrrp.priority` is `configured`.
    #[must_use]
    pub fn ceiling(configured: u8) -> u8 {
        Self::MAX.min(configured / 2)
    }

    /// Returns the lowered priority to advertise, or `None` for a healthy director.
    #[must_use]
    pub fn priority(self, configured: u8) -> Option<u8> {
        let scaled = u16::from(Self::MAX + 1 - self.0) * u16::from(Self::ceiling(configured));
        (self != Self::NONE)
            .then(|| u8::try_from(scaled.div_ceil(Self::MAX.into())).unwrap_or(1).max(1))
    }
}

/// The advert priority and takeover rules that the [`Controller`](super::Controller) sets for the lease thread. With
/// the default, only the lease moves VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Posture {
    /// The penalty that lowers this node's advert priority.
    pub penalty: Penalty,
    /// Whether this node declines the lease, because a better director serves or is about to.
    pub defers: bool,
    /// Holders with a greater penalty than this are preempted.
    pub(super) preempts: Option<Penalty>,
    /// The takeover rule of each VIP group.
    pub(super) takeover: BTreeMap<String, Takeover>,
    /// Whether a controller has decided this posture. Before its first step, it cannot lower the priority.
    pub(super) is_decided: bool,
    /// In a named failover set: how many standbys take over before this one.
    pub(crate) standby_position: Option<u8>,
    /// In a named failover set: whether the holder stays although its arbiters do not answer.
    pub(super) keeps_without_arbiter: bool,
    /// In a named failover set: the VIP groups whose arbiters answer none of the directors.
    pub(super) dead_arbiters: BTreeSet<String>,
}

impl Posture {
    /// Returns whether the advert priority is lowered.
    #[must_use]
    pub fn is_lowered(&self) -> bool {
        self.penalty != Penalty::NONE
    }

    /// Returns the takeover policy for `group`, whose `vrrp.priority` is `configured`. `has_arbiters` is whether the
    /// group has explicit `arbiters`.
    #[must_use]
    pub(crate) fn takeover_policy(
        &self,
        group: &str,
        configured: u8,
        has_arbiters: bool,
        voter_count: usize,
    ) -> TakeoverPolicy {
        TakeoverPolicy {
            // A holder that receives nothing may keep advertising only if its standby can preempt it.
            gateway_optional: self.is_decided
                && (!has_arbiters || self.dead_arbiters.contains(group)),
            keeps_without_arbiter: self.keeps_without_arbiter,
            pair: voter_count == 2,
            addressless: false,
            has_failing_item: self.penalty.0 >= Penalty::FAILING_ITEM,
            preempts_below: self
                .preempts
                .map_or(0, |own| own.priority(configured).unwrap_or(configured)),
            takeover: self.takeover.get(group).copied().unwrap_or_default(),
            standby_position: self.standby_position,
        }
    }
}
