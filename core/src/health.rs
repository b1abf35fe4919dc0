//! State machine of one health check.
//!
//! The input is probe results. The output is the real server's health and the deadline of the next probe. The schedule
//! matches keepalived's: one probe per `interval`, and retries `delay_before_retry` apart after a failure. The server
//! is down when the first probe and all `retries` have failed. It is then probed once per `interval`, and is up after
//! `rise` consecutive successes. A server that was never probed counts as up, so a starting director does not empty its
//! pools.
//!
//! A [`Check`] covers one real server in one pool. [`ProbeScheduler`](crate::probes::ProbeScheduler) owns all
//! checks.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::model;
use crate::time::Mono;

/// The reason why a real server is down. Displays as one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unhealthy {
    /// The server is new, and waits for the first result of its health checks: see [`model::NewServers`].
    Unprobed,
    /// A health check from a director fails.
    Failed(String),
    /// A health check by the real server's own agent fails, or that agent does not answer.
    FailedOnAgent(String),
}

impl Unhealthy {
    /// Returns the error message of the failing health check.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        match self {
            Self::Unprobed => None,
            Self::Failed(failure) | Self::FailedOnAgent(failure) => Some(failure),
        }
    }

    /// Returns the reason as a self-contained message.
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

/// Returns the maximum time that the leader needs to detect an unresponsive real server.
#[must_use]
pub(crate) fn max_detection_time(check: &model::Check) -> Duration {
    let model::Check { interval, delay_before_retry, timeout, retries, .. } = check;
    let total_timeout = timeout.saturating_mul(retries.saturating_add(1));
    interval
        .saturating_add(delay_before_retry.saturating_mul(*retries))
        .saturating_add(total_timeout)
}

/// The real servers that fail one director's own health checks, by pool name.
pub type LocalFailures = BTreeMap<String, BTreeMap<SocketAddr, Unhealthy>>;

/// The state of a real server according to one health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// No probe has been conclusive yet, so the replicated health state applies.
    Unknown,
    Up,
    Down,
}

/// The state of one health check of one real server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    settings: Arc<model::Check>,
    health: Health,
    /// The reason why the server is down. Taken from the replicated state until a local probe fails.
    fault: String,
    is_fault_inherited: bool,
    /// A new failure reason that may replace `fault`, and the number of consecutive probes that reported it.
    candidate_fault: Option<(String, u32)>,
    /// Consecutive failed probes while the server is not yet down.
    consecutive_failures: u32,
    /// Consecutive successful probes while the server is down.
    consecutive_successes: u32,
    /// `None` while a probe is in flight.
    next_probe_at: Option<Mono>,
    /// The latest probe's result, and when it arrived.
    last_result: Option<(Mono, Result<(), String>)>,
}

impl Check {
    /// Creates a check whose first probe is due at `first_probe_at`. If the replicated state already has the server
    /// down, `known_fault` is the reason and the check starts as down.
    #[must_use]
    pub fn new(
        settings: Arc<model::Check>,
        known_fault: Option<&str>,
        first_probe_at: Mono,
    ) -> Self {
        Self {
            settings,
            health: if known_fault.is_some() { Health::Down } else { Health::Unknown },
            fault: known_fault.unwrap_or_default().to_owned(),
            is_fault_inherited: known_fault.is_some(),
            candidate_fault: None,
            consecutive_failures: 0,
            consecutive_successes: 0,
            next_probe_at: Some(first_probe_at),
            last_result: None,
        }
    }

    #[must_use]
    pub fn health(&self) -> Health {
        self.health
    }

    /// Returns the failure reason, including the count of failed probes, if the server is down.
    #[must_use]
    pub fn fault(&self) -> Option<&str> {
        (self.health == Health::Down).then_some(&self.fault)
    }

    /// Returns the failure reason if a local probe found it, and `None` if it came from the replicated state.
    pub(crate) fn locally_observed_fault(&self) -> Option<&str> {
        self.fault().filter(|_| !self.is_fault_inherited)
    }

    /// Returns when the next probe is due, or `None` while a probe is in flight.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.next_probe_at
    }

    /// Returns the latest probe's result, and when it arrived. It may differ from the health while retries remain.
    #[must_use]
    pub const fn last_result(&self) -> Option<&(Mono, Result<(), String>)> {
        self.last_result.as_ref()
    }

    pub(crate) fn reschedule(&mut self, due: Mono) {
        self.next_probe_at = Some(due);
    }

    /// Lets the next failure mark the server down.
    pub(crate) fn spend_retries(&mut self) {
        self.consecutive_failures = self.settings.retries;
    }

    /// Marks a probe as in flight. Exactly one [`Check::record`] or [`Check::postpone`] must follow.
    pub fn start(&mut self) {
        self.next_probe_at = None;
    }

    /// Reschedules a started probe that could not be sent, after the retry delay. The server's health is unchanged.
    pub fn postpone(&mut self, now: Mono) {
        self.next_probe_at =
            Some(now.after(self.settings.delay_before_retry.min(self.settings.interval)));
    }

    /// Records a probe result received at `now`. `Err` holds a short failure reason.
    ///
    /// A result that arrives early, from a probe sent for another pool, counts only if it confirms the current state.
    /// Identical checks thus synchronize, and one brief outage does not count once per pool.
    pub fn record(&mut self, result: Result<(), String>, now: Mono) {
        let confirms_state = result.is_ok() != (self.health == Health::Down);
        if self.next_probe_at.is_some() && !confirms_state {
            return;
        }
        match &result {
            Ok(()) => self.record_success(now),
            Err(failure) => self.record_failure(failure, now),
        }
        self.last_result = Some((now, result));
    }

    fn record_success(&mut self, now: Mono) {
        self.consecutive_failures = 0;
        self.candidate_fault = None;
        self.next_probe_at = Some(now.after(self.settings.interval));
        if self.health == Health::Down {
            self.consecutive_successes += 1;
            if self.consecutive_successes < self.settings.rise {
                return;
            }
            self.consecutive_successes = 0;
        }
        self.health = Health::Up;
    }

    fn record_failure(&mut self, failure: &str, now: Mono) {
        if self.health == Health::Down {
            self.consecutive_successes = 0;
            self.next_probe_at = Some(now.after(self.settings.interval));
            self.update_fault(failure);
        } else if self.consecutive_failures < self.settings.retries {
            self.consecutive_failures += 1;
            self.next_probe_at = Some(now.after(self.settings.delay_before_retry));
        } else {
            self.fault = format_fault(failure, self.consecutive_failures + 1);
            (self.consecutive_failures, self.is_fault_inherited) = (0, false);
            self.health = Health::Down;
            self.next_probe_at = Some(now.after(self.settings.interval));
        }
    }

    /// Replaces the failure reason after a new one repeats for as many probes as it takes to go down. The delay limits
    /// writes to the Raft log. A reason from the replicated state is replaced immediately.
    fn update_fault(&mut self, failure: &str) {
        let inherited = std::mem::take(&mut self.is_fault_inherited);
        if self.fault.starts_with(failure) {
            self.candidate_fault = None;
            return;
        }
        let previous = self.candidate_fault.take().filter(|(reason, _)| reason == failure);
        let probes = previous.map_or(0, |(_, probes)| probes) + 1;
        if inherited || probes > self.settings.retries.max(1) {
            self.fault = format_fault(failure, probes);
        } else {
            self.candidate_fault = Some((failure.to_owned(), probes));
        }
    }
}

fn format_fault(failure: &str, probes: u32) -> String {
    let times = if probes == 1 { "1 probe".to_owned() } else { format!("{probes} probes") };
    format!("{failure} ({times} in a row)")
}
