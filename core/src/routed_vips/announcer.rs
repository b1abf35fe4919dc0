//! Decides how one director announces one routed VIP group.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::forwarding::GroupTable;
use super::hash_order::OrderRank;
use crate::command::{Announcement, Drain};
use crate::model::{Unserved, text};
use crate::time::Mono;

/// What the decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct Inputs<'a> {
    /// The group in this director's kernel.
    pub table: &'a GroupTable,
    /// This director is one of `routed.directors`.
    pub included: bool,
    /// `routed.unserved`.
    pub unserved: Unserved,
    /// `routed.warm_up`.
    pub warm_up: Duration,
    /// Why this director may serve worse than others.
    pub doubt: Option<&'a str>,
    /// Why it fails to reach real servers that other directors reach.
    pub cut_off: Option<&'a str>,
    /// All real servers of one of the group's pools fail its own checks.
    pub pool_failed: bool,
    /// What is not known yet since the agent started. It delays becoming ready, and does not end it.
    pub pending: Option<&'a str>,
    /// Its real servers were just found in the same order as the other directors'.
    pub in_order: bool,
    /// Who has drained this director.
    pub drain: Option<&'a Drain>,
    /// Another director is known to export a ready route.
    pub relieved: bool,
    /// No packet has arrived lately, with a route that was not ready.
    pub idle: bool,
}

/// What to announce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// How.
    pub announcement: Announcement,
    /// Which addresses; none if it is withdrawn.
    pub addresses: BTreeSet<IpAddr>,
    /// Why it is not ready; empty if it is.
    pub reason: String,
    /// Only the comparison of the order is missing.
    pub awaits_order: bool,
}

/// What is remembered between decisions.
#[derive(Clone, Debug, Default)]
pub struct Announcer {
    rank: OrderRank,
    warm: bool,
    /// Addresses that it could not serve when it was cut off from a pool while another director was ready. They stay withdrawn until its
    /// table serves them, also after a lost quorum, in which all spare routes get traffic.
    isolated: BTreeSet<IpAddr>,
    forwarding_since: Option<Mono>,
    /// It is drained, and the router has shown that it has another route.
    replaced: bool,
}

impl Announcer {
    /// For a group that is still ready from before the agent's restart.
    #[must_use]
    pub const fn resumed() -> Self {
        Self {
            rank: OrderRank::Ready,
            warm: true,
            isolated: BTreeSet::new(),
            forwarding_since: None,
            replaced: false,
        }
    }

    /// The rank after the last decision.
    #[must_use]
    pub const fn rank(&self) -> OrderRank {
        self.rank
    }

    /// Decides.
    pub fn step(&mut self, now: Mono, inputs: &Inputs<'_>) -> Decision {
        if inputs.table.forwarded.is_empty() {
            *self = Self::default();
        } else {
            self.warm |= now.since(*self.forwarding_since.get_or_insert(now)) >= inputs.warm_up;
        }
        let GroupTable { forwarded, served, unused, .. } = inputs.table;
        if inputs.pool_failed && inputs.cut_off.is_some() && inputs.relieved {
            self.isolated.extend(forwarded);
        }
        self.isolated
            .retain(|it| !served.contains(it) && (inputs.pool_failed || !unused.contains(it)));
        self.replaced = inputs.drain.is_some() && inputs.relieved && (self.replaced || inputs.idle);
        let decision = self.decide(inputs);
        self.rank = match decision.announcement {
            Announcement::Ready => OrderRank::Ready,
            Announcement::Spare | Announcement::Withdrawn => self.rank.min(OrderRank::WasReady),
        };
        decision
    }

    fn decide(&self, inputs: &Inputs<'_>) -> Decision {
        let withdrawn =
            |reason: &str| Decision { reason: reason.to_owned(), ..Decision::default() };
        let GroupTable { forwarded, served, fault, .. } = inputs.table;
        let addresses = match inputs.unserved {
            Unserved::Announce => forwarded - &self.isolated,
            Unserved::Withdraw => forwarded & served,
        };
        if !inputs.included {
            return withdrawn("it is not in `routed.directors`");
        } else if let Some(drain) = inputs.drain.filter(|_| self.replaced) {
            return withdrawn(&drain.to_string());
        } else if forwarded.is_empty() {
            return withdrawn(fault.as_deref().unwrap_or("it has no IPVS table for the group"));
        } else if addresses.is_empty() && !self.isolated.is_empty() {
            return withdrawn(inputs.cut_off.unwrap_or("no real server passes its health checks"));
        } else if addresses.is_empty() {
            return withdrawn("no real server is available, and `routed.unserved` is `withdraw`");
        }
        let ready = self.rank == OrderRank::Ready;
        let reason = inputs
            .drain
            .map(|drain| match inputs.relieved {
                true => format!("{drain}; it withdraws once the router sends it no more packets"),
                false => format!("{drain}; no other director is known to export a ready route"),
            })
            .or_else(|| fault.clone())
            .or_else(|| {
                inputs
                    .doubt
                    .or(inputs.cut_off)
                    .or(inputs.pending.filter(|_| !ready))
                    .map(str::to_owned)
            })
            .or_else(|| {
                (!self.warm)
                    .then(|| format!("it is warming up for {}", text::duration(inputs.warm_up)))
            });
        let awaits_order = reason.is_none() && !ready && !inputs.in_order;
        let reason = reason.or_else(|| {
            awaits_order.then(|| {
                "it is checking that its IPVS hash scheduler agrees with the other directors"
                    .to_owned()
            })
        });
        let announcement = if reason.is_some() { Announcement::Spare } else { Announcement::Ready };
        Decision { announcement, addresses, reason: reason.unwrap_or_default(), awaits_order }
    }
}
