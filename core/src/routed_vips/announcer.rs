//! Decides how one director announces one routed VIP group.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::forwarding::GroupTable;
use super::hash_order::OrderRank;
use crate::command::{Announcement, Drain};
use crate::model::{Unserved, text};
use crate::time::Mono;

/// The inputs to an announcement decision.
#[derive(Clone, Copy, Debug)]
pub struct Inputs<'a> {
    /// The group's state in this director's kernel.
    pub table: &'a GroupTable,
    /// Whether this director is in `routed.directors`.
    pub included: bool,
    /// The group's `routed.unserved` setting.
    pub unserved: Unserved,
    /// The group's `routed.warm_up` setting.
    pub warm_up: Duration,
    /// A local problem that demotes this director's route from ready to spare, if there is one.
    pub demotion_reason: Option<&'a str>,
    /// Set, with details, if this director cannot reach real servers that other directors reach.
    pub cut_off: Option<&'a str>,
    /// Whether all real servers of one of the group's pools fail this director's own checks.
    pub pool_failed: bool,
    /// A startup condition that is not met yet. It delays becoming ready, but does not demote a ready route.
    pub pending: Option<&'a str>,
    /// Whether this director's order of real servers was just confirmed to match the other directors'.
    pub in_order: bool,
    /// The drain of this director, if it is drained.
    pub drain: Option<&'a Drain>,
    /// Whether another director is known to export a ready route.
    pub relieved: bool,
    /// Whether no packet has arrived recently while the route was not ready.
    pub idle: bool,
}

/// How a director announces a routed VIP group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub announcement: Announcement,
    /// The addresses to announce. Empty if the route is withdrawn.
    pub addresses: BTreeSet<IpAddr>,
    /// The reason why the route is not ready. Empty if it is ready.
    pub reason: String,
    /// Whether only the comparison of the real server order keeps the route from being ready.
    pub awaits_order: bool,
}

/// The state machine that decides one group's announcement.
#[derive(Clone, Debug, Default)]
pub struct Announcer {
    order_rank: OrderRank,
    is_warmed_up: bool,
    /// VIPs withdrawn because this director could reach none of a pool's real servers while another director was ready.
    /// They stay withdrawn until its IPVS table serves them, even after a loss of quorum, when all spare routes get
    /// traffic.
    isolated_addresses: BTreeSet<IpAddr>,
    forwarding_since: Option<Mono>,
    /// Whether this director is drained and the router has moved its traffic to another route.
    is_drain_complete: bool,
}

impl Announcer {
    /// Creates an announcer for a group that is still ready from before the agent's restart.
    #[must_use]
    pub fn resumed() -> Self {
        Self { order_rank: OrderRank::Ready, is_warmed_up: true, ..Self::default() }
    }

    /// Returns the [`OrderRank`] of this director's real server order, as of the last decision.
    #[must_use]
    pub const fn rank(&self) -> OrderRank {
        self.order_rank
    }

    /// Updates the state from `inputs` and returns the announcement to make.
    pub fn step(&mut self, now: Mono, inputs: &Inputs<'_>) -> Decision {
        if inputs.table.forwarded.is_empty() {
            *self = Self::default();
        } else {
            self.is_warmed_up |=
                now.since(*self.forwarding_since.get_or_insert(now)) >= inputs.warm_up;
        }
        let GroupTable { forwarded, served, unused, .. } = inputs.table;
        if inputs.pool_failed && inputs.cut_off.is_some() && inputs.relieved {
            self.isolated_addresses.extend(forwarded);
        }
        self.isolated_addresses
            .retain(|it| !served.contains(it) && (inputs.pool_failed || !unused.contains(it)));
        self.is_drain_complete =
            inputs.drain.is_some() && inputs.relieved && (self.is_drain_complete || inputs.idle);
        let decision = self.decide_announcement(inputs);
        self.order_rank = match decision.announcement {
            Announcement::Ready => OrderRank::Ready,
            Announcement::Spare | Announcement::Withdrawn => {
                self.order_rank.min(OrderRank::WasReady)
            }
        };
        decision
    }

    fn decide_announcement(&self, inputs: &Inputs<'_>) -> Decision {
        let withdrawn =
            |reason: &str| Decision { reason: reason.to_owned(), ..Decision::default() };
        let GroupTable { forwarded, served, fault, .. } = inputs.table;
        let addresses = match inputs.unserved {
            Unserved::Announce => forwarded - &self.isolated_addresses,
            Unserved::Withdraw => forwarded & served,
        };
        if !inputs.included {
            return withdrawn("it is not in `routed.directors`");
        } else if let Some(drain) = inputs.drain.filter(|_| self.is_drain_complete) {
            return withdrawn(&drain.to_string());
        } else if forwarded.is_empty() {
            return withdrawn(fault.as_deref().unwrap_or("it has no IPVS table for the group"));
        } else if addresses.is_empty() && !self.isolated_addresses.is_empty() {
            return withdrawn(inputs.cut_off.unwrap_or("no real server passes its health checks"));
        } else if addresses.is_empty() {
            return withdrawn("no real server is available, and `routed.unserved` is `withdraw`");
        }
        let was_ready = self.order_rank == OrderRank::Ready;
        let draining = inputs.drain.map(|drain| match inputs.relieved {
            true => format!("{drain}; it withdraws once the router sends it no more packets"),
            false => format!("{drain}; no other director is known to export a ready route"),
        });
        let demotion_reason =
            inputs.demotion_reason.or(inputs.cut_off).or(inputs.pending.filter(|_| !was_ready));
        let warming_up = || format!("it is warming up for {}", text::duration(inputs.warm_up));
        let reason = draining
            .or_else(|| fault.clone())
            .or_else(|| demotion_reason.map(str::to_owned))
            .or_else(|| (!self.is_warmed_up).then(warming_up));
        let awaits_order = reason.is_none() && !was_ready && !inputs.in_order;
        let order = "it is checking that its IPVS hash scheduler agrees with the other directors";
        let reason = reason.or_else(|| awaits_order.then(|| order.to_owned()));
        let announcement = if reason.is_some() { Announcement::Spare } else { Announcement::Ready };
        Decision { announcement, addresses, reason: reason.unwrap_or_default(), awaits_order }
    }
}
