//! How a director's fitness shows in its adverts, and when it takes a VIP without an election.

use std::collections::BTreeMap;

use crate::director_ranking::{Fitness, Programs};
use crate::vrrp::no_quorum_fallback::{Stance, Takeover};

/// A director's faults as one number that fits into a VRRP priority. 0 is healthy, and more is worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Penalty(u8);

impl Penalty {
    pub(super) const NONE: Self = Self(0);
    /// Weights alone.
    pub(super) const LEAST: Self = Self(1);
    const MOST: u8 = 23;

    /// In the order of the ranking. `deaf`: an interface with a silent gateway receives nothing at all.
    pub(super) fn of(fitness: &Fitness, deaf: bool) -> Self {
        let failing = u8::from(matches!(fitness.programs, Programs::Fail(_)));
        let network = if deaf { 2 } else { u8::from(!fitness.serves_all_groups()) };
        Self(
            12 * failing
                + 4 * network
                + 2 * u8::from(fitness.drained)
                + u8::from(fitness.score.lowered.is_some()),
        )
    }

    /// The highest priority of an unfit director, in a group with that `vrrp.priority`.
    #[must_use]
    pub fn ceiling(configured: u8) -> u8 {
        Self::MOST.min(configured / 2)
    }

    /// The priority to advertise; `None` for a healthy director.
    #[must_use]
    pub fn priority(self, configured: u8) -> Option<u8> {
        let scaled = u16::from(Self::MOST + 1 - self.0) * u16::from(Self::ceiling(configured));
        (self != Self::NONE)
            .then(|| u8::try_from(scaled.div_ceil(Self::MOST.into())).unwrap_or(1).max(1))
    }
}

/// What the [`Controller`](super::Controller) tells the lease thread. With the default, only the lease moves VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Posture {
    /// Lowers the priority in adverts.
    pub penalty: Penalty,
    /// This node takes no lease, because a better director serves or is about to.
    pub defers: bool,
    /// Holders with a greater penalty than this are preempted.
    pub(super) preempts: Option<Penalty>,
    /// By VIP group.
    pub(super) takeover: BTreeMap<String, Takeover>,
    /// As in the view.
    pub(super) preemptive: bool,
}

impl Posture {
    /// Whether the priority is lowered.
    #[must_use]
    pub fn is_lowered(&self) -> bool {
        self.penalty != Penalty::NONE
    }

    /// For a group with that `vrrp.priority`. `arbitrated`: it has explicit `arbiters`.
    #[must_use]
    pub fn stance(&self, group: &str, configured: u8, arbitrated: bool, voters: usize) -> Stance {
        Stance {
            // A deaf holder may keep advertising only if its standby can preempt it.
            gateway_optional: self.preemptive && !arbitrated,
            pair: voters == 2,
            addressless: false,
            preempts_below: self
                .preempts
                .map_or(0, |own| own.priority(configured).unwrap_or(configured)),
            takeover: self.takeover.get(group).copied().unwrap_or_default(),
        }
    }
}
