//! When to probe a real server, and what its answers mean.
//!
//! *In*: results of probes. *Out*: when the next probe is due, and what is known. The schedule is keepalived's: a probe each `interval`; after
//! a failure further tries `delay_before_retry` apart; down when the first and all `retries` have failed; then a probe each `interval`
//! again, and up when `rise` in a row have succeeded. Never probed means up: a director that starts empties no pool.
//!
//! A [`Check`] is one check of one real server for one pool. [`Rounds`](crate::health_probes::ProbeScheduler) has all of them.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::model;
use crate::time::Mono;

/// Why a real server is down. It displays as one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unhealthy {
    /// It is new, its pool has `new_servers: down`, and its health checks have no result yet.
    Unprobed,
    /// A health check from a director fails.
    Failed(String),
    /// A health check by the real server's own agent fails, or that agent does not answer.
    FailedOnAgent(String),
}

impl Unhealthy {
    /// What the failing health check reported.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        match self {
            Self::Unprobed => None,
            Self::Failed(failure) | Self::FailedOnAgent(failure) => Some(failure),
        }
    }

    /// As a line that stands alone.
    pub(crate) fn reason(&self) -> String {
        match self.failure() {
            None => format!("new: {self}"),
            Some(failure) => format!("health check failed: {failure}"),
        }
    }
}

impl fmt::Display for Unhealthy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.failure().unwrap_or("no check has passed yet"))
    }
}

impl<T: Into<String>> From<T> for Unhealthy {
    fn from(failure: T) -> Self {
        Self::Failed(failure.into())
    }
}

/// After that time at the latest a leader knows that a real server does not answer.
#[must_use]
pub fn bound(check: &model::Check) -> Duration {
    let model::Check { interval, delay_before_retry, timeout, retries, .. } = check;
    let tries = timeout.saturating_mul(retries.saturating_add(1));
    interval.saturating_add(delay_before_retry.saturating_mul(*retries)).saturating_add(tries)
}

/// By pool, the real servers that fail one director's own health checks.
pub type LocalFailures = BTreeMap<String, BTreeMap<SocketAddr, Unhealthy>>;

/// What is known about a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// No probe has ended yet, or none that decides; what the fleet knows stands.
    Unknown,
    /// The last decision was up.
    Up,
    /// The last decision was down.
    Down,
}

/// One check of one real server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    settings: Arc<model::Check>,
    health: Health,
    /// Why it is down; as the fleet has it until a probe of our own has failed.
    fault: String,
    inherited: bool,
    /// Another reason for which probes have failed lately while it is down, and how many in a row.
    other: Option<(String, u32)>,
    /// Probes that have failed in a row, while that could still lead to a decision.
    failures: u32,
    /// Probes that have succeeded in a row since it went down.
    successes: u32,
    /// `None` while a probe is under way.
    due: Option<Mono>,
}

impl Check {
    /// Checks that begin with a probe at `first`. `known`: why the fleet holds it for down already, so that only its return is news.
    #[must_use]
    pub fn new(settings: Arc<model::Check>, known: Option<&str>, first: Mono) -> Self {
        Self {
            settings,
            health: if known.is_some() { Health::Down } else { Health::Unknown },
            fault: known.unwrap_or_default().to_owned(),
            inherited: known.is_some(),
            other: None,
            failures: 0,
            successes: 0,
            due: Some(first),
        }
    }

    /// What is known.
    #[must_use]
    pub fn health(&self) -> Health {
        self.health
    }

    /// Why it is down, if it is, and how many probes failed for that when it was found.
    #[must_use]
    pub fn fault(&self) -> Option<&str> {
        (self.health == Health::Down).then_some(&self.fault)
    }

    /// The same, unless it is only inherited: no probe of this check has failed.
    pub(crate) fn own_fault(&self) -> Option<&str> {
        self.fault().filter(|_| !self.inherited)
    }

    /// When the next probe is due; `None` while one is under way.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.due
    }

    /// Moves the next probe.
    pub(crate) fn wait_until(&mut self, due: Mono) {
        self.due = Some(due);
    }

    /// Notes that a probe has been started; exactly one [`Check::record`] or [`Check::postpone`] follows.
    pub fn start(&mut self) {
        self.due = None;
    }

    /// Notes that a probe which was started could not be made, at `now`: that says nothing about the real server. It is tried again after as long as after a
    /// failure.
    pub fn postpone(&mut self, now: Mono) {
        self.due = Some(now.after(self.settings.delay_before_retry.min(self.settings.interval)));
    }

    /// Takes a probe's result, which came at `now`: `Err` says why it failed, in a few words.
    ///
    /// One that was made for another pool before this check's own was due counts only if it confirms what is known. So checks that ask the same fall into
    /// step, and a hiccup that several pools ask about is not taken for several.
    pub fn record(&mut self, result: Result<(), String>, now: Mono) {
        let confirms = result.is_ok() != (self.health == Health::Down);
        if self.due.is_some() && !confirms {
            return;
        }
        match result {
            Ok(()) => self.succeeded(now),
            Err(failure) => self.failed(&failure, now),
        }
    }

    fn succeeded(&mut self, now: Mono) {
        self.failures = 0;
        self.other = None;
        self.due = Some(now.after(self.settings.interval));
        if self.health == Health::Down {
            self.successes += 1;
            if self.successes < self.settings.rise {
                return;
            }
            self.successes = 0;
        }
        self.health = Health::Up;
    }

    fn failed(&mut self, failure: &str, now: Mono) {
        if self.health == Health::Down {
            self.successes = 0;
            self.due = Some(now.after(self.settings.interval));
            self.explain(failure);
        } else if self.failures < self.settings.retries {
            self.failures += 1;
            self.due = Some(now.after(self.settings.delay_before_retry));
        } else {
            self.fault = told(failure, self.failures + 1);
            (self.failures, self.inherited) = (0, false);
            self.health = Health::Down;
            self.due = Some(now.after(self.settings.interval));
        }
    }

    /// Takes another reason for being down once as many probes in a row gave it as it takes to go down: each new one is told to the whole fleet. One that
    /// another leader found is replaced at once.
    fn explain(&mut self, failure: &str) {
        let inherited = std::mem::take(&mut self.inherited);
        if self.fault.starts_with(failure) {
            self.other = None;
            return;
        }
        let before = self.other.take().filter(|(reason, _)| reason == failure);
        let probes = before.map_or(0, |(_, probes)| probes) + 1;
        if inherited || probes > self.settings.retries.max(1) {
            self.fault = told(failure, probes);
        } else {
            self.other = Some((failure.to_owned(), probes));
        }
    }
}

fn told(failure: &str, probes: u32) -> String {
    let times = if probes == 1 { "1 probe".to_owned() } else { format!("{probes} probes") };
    format!("{failure} ({times} in a row)")
}

// Paths of earlier releases.
#[doc(hidden)]
pub use crate::released_paths::{ITS_AGENT, UNPROBED};
