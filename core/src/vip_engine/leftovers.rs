//! Decides what a starting agent does about VIPs that its previous run has left on an interface (ADR 0006).
//!
//! Only that run's egress filter keeps the kernel from answering for them. So the agent must not use the interface,
//! which replaces the filter, before they are gone.

use std::net::IpAddr;
use std::time::Duration;

use super::many_addresses::{FENCED_LIFETIME, LONG_FENCED_LIFETIME};
use crate::time::Mono;

/// The kernel removes an expired address up to a second late. Another second is the margin.
const EXPIRY_DELAY: Duration = Duration::from_secs(2);

/// A host address (/32 or /128) on an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostAddress {
    pub address: IpAddr,
    /// The remaining lifetime. That of a permanent address is over a century.
    pub lifetime: Duration,
    /// Whether it has lvsmesh's protocol mark, which Linux stores from 5.18 on.
    pub is_marked: bool,
}

/// What must happen before the agent uses an interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cleanup {
    pub remove: Vec<IpAddr>,
    /// An address that may be another program's. The interface stays unused until it has expired.
    pub wait_for: Option<IpAddr>,
}

/// What an agent knows about its previous run.
#[derive(Clone, Copy, Debug)]
pub struct PreviousRun {
    was_holding: bool,
    started_at: Mono,
    /// The lifetime that the previous run has probably given its addresses.
    lifetime: Duration,
}

impl PreviousRun {
    /// `was_holding` is from the promise record, and `false` without one. The agent has started at `now`.
    #[must_use]
    pub fn new(now: Mono, was_holding: bool) -> Self {
        Self { was_holding, started_at: now, lifetime: FENCED_LIFETIME }
    }

    /// Records the lifetime that a holder gives the addresses of the current groups. If that exceeds the usual one,
    /// the previous run may have had more addresses, and so have used the longest.
    pub fn expect_lifetime(&mut self, lifetime: Duration) {
        if lifetime > FENCED_LIFETIME {
            self.lifetime = LONG_FENCED_LIFETIME;
        }
    }

    /// Whether [`Self::cleanup`] is still needed.
    #[must_use]
    pub fn may_have_left_vips(self, now: Mono) -> bool {
        now < self.started_at.after(self.longest_wait())
    }

    /// Returns the time after the agent's start within which the previous run's addresses expire.
    #[must_use]
    pub fn longest_wait(self) -> Duration {
        self.lifetime + EXPIRY_DELAY
    }

    /// Whether the promise record must still say that this node holds VIPs.
    #[must_use]
    pub fn counts_as_holding(self, now: Mono) -> bool {
        self.was_holding && self.may_have_left_vips(now)
    }

    /// Plans the cleanup of an interface that has the addresses `found`, and is to be used for `vips`.
    #[must_use]
    pub fn cleanup(self, found: &[HostAddress], vips: &[IpAddr]) -> Cleanup {
        let is_own =
            |it: &&HostAddress| it.is_marked || (self.was_holding && vips.contains(&it.address));
        let may_be_own = |it: &&HostAddress| {
            it.lifetime <= FENCED_LIFETIME
                || (it.lifetime <= self.lifetime && vips.contains(&it.address))
        };
        let expiring = found.iter().filter(|it| it.lifetime <= LONG_FENCED_LIFETIME);
        Cleanup {
            remove: expiring.clone().filter(is_own).map(|it| it.address).collect(),
            wait_for: expiring.filter(may_be_own).find(|it| !is_own(it)).map(|it| it.address),
        }
    }
}
