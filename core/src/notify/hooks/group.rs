//! Decides when the notify scripts of one VIP group run.
//!
//! A script runs once on entering each state that it is configured for. A script with `ensure` is also retried and
//! repeated while this node is master.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use super::NotifyState;
use crate::time::Mono;

/// Delay before a failed notify script is retried. Doubles with each failure, up to the script's `ensure` interval.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Number of consecutive failures after which a script counts as a failing tracked item.
const FAILURE_THRESHOLD: u32 = 3;
/// How long a script counts as a failing tracked item. A standby cannot test the script, so this limits failovers
/// during a provider's outage.
const PENALTY_DURATION: Duration = Duration::from_mins(5);

/// The condition under which a notify script runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// Runs on entering one of these states.
    States(Vec<NotifyState>),
    /// Runs at this interval while the node is master.
    Ensure(Duration),
}

/// The state and script settings of one VIP group, as input to [`GroupScripts::step`].
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// The group's state and claim number, from [`Claim::state`](super::Claim::state).
    pub state: Option<(NotifyState, u64)>,
    /// Whether this node has the lease or, for a group in a named failover set, hears a majority of the voters.
    pub leased: bool,
    /// The group's scripts by name.
    pub scripts: &'a BTreeMap<String, Trigger>,
    /// Maximum time to wait for the previous state's scripts to end before the next state's scripts start.
    pub wait: Duration,
}

/// A script start or kill that [`GroupScripts::step`] requests from its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start a script, given the run ID, script name and state. Call [`GroupScripts::finished`] when it ends, unless it
    /// is killed.
    Start(u64, String, NotifyState),
    /// Kill the run with this ID.
    Kill(u64),
}

/// Run state and results of one notify script.
#[derive(Clone, Debug, Default)]
pub struct ScriptState {
    /// The error of the script's last run in the current state, if it failed.
    pub failure: Option<String>,
    /// Whether the script has succeeded in the current state.
    pub succeeded: bool,
    /// Set while the script counts as a failing tracked item: the reason and the expiry time.
    pub penalty: Option<(String, Mono)>,
    ensure_interval: Option<Duration>,
    has_started: bool,
    /// ID and start time of the current run.
    current_run: Option<(u64, Mono)>,
    consecutive_failures: u32,
    /// Start of the delay before the next run, or `None` to run without delay.
    delayed_since: Option<Mono>,
}

impl ScriptState {
    /// Clears the state except `penalty`. Returns a kill action if the script is running and has an `ensure_interval`.
    fn reset(&mut self) -> Option<Action> {
        let kill = self.ensure_interval.and(self.current_run).map(|(run, _)| Action::Kill(run));
        *self = Self {
            penalty: self.penalty.take(),
            ensure_interval: self.ensure_interval,
            ..Self::default()
        };
        kill
    }

    /// Returns when a script with an `ensure_interval` runs next. Without a lease it is not rerun after a success,
    /// because both directors of a partitioned pair would compete for the address.
    fn next_run_at(&self, leased: bool) -> Option<Mono> {
        let interval =
            self.ensure_interval.filter(|_| self.has_started && self.current_run.is_none())?;
        let delay = match self.consecutive_failures {
            0 => leased.then_some(interval)?,
            failures => interval.min(INITIAL_RETRY_DELAY * (1 << (failures - 1).min(16))),
        };
        Some(self.delayed_since.map_or(Mono(0), |since| since.after(delay)))
    }
}

/// State machine that schedules the notify scripts of one VIP group.
#[derive(Clone, Debug, Default)]
pub struct GroupScripts {
    notified_state: Option<(NotifyState, u64)>,
    /// Whether the addresses were released after the last MASTER notification.
    released_since_master: bool,
    has_lease: bool,
    previous_scripts_deadline: Option<Mono>,
    last_run_id: u64,
    scripts: BTreeMap<String, ScriptState>,
}

impl GroupScripts {
    /// Returns the scripts to start or kill. Call when the observation changes, after [`Self::finished`], and at
    /// [`Self::deadline`].
    pub fn step(&mut self, now: Mono, observation: Observation<'_>) -> Vec<Action> {
        let mut actions = self.sync_configured_scripts(observation.scripts);
        let is_master =
            |state: Option<(NotifyState, u64)>| matches!(state, Some((NotifyState::Master, _)));
        self.released_since_master |= is_master(self.notified_state)
            && observation.state.is_some()
            && !is_master(observation.state);
        let changed = observation.state != self.notified_state || self.released_since_master;
        let lease_regained =
            !std::mem::replace(&mut self.has_lease, observation.leased) && observation.leased;
        for script in self.scripts.values_mut().filter(|it| it.ensure_interval.is_some()) {
            script.penalty.take_if(|(_, until)| *until <= now);
            script.delayed_since.take_if(|_| lease_regained);
            if changed {
                actions.extend(script.reset());
            }
        }
        let runs = self.scripts.values().filter_map(|it| it.current_run);
        let busy_until = runs.map(|(_, started_at)| started_at.after(observation.wait)).max();
        self.previous_scripts_deadline = busy_until.filter(|until| changed && now < *until);
        let Some((part, _)) =
            observation.state.filter(|_| self.previous_scripts_deadline.is_none())
        else {
            return actions;
        };
        if changed {
            (self.notified_state, self.released_since_master) = (observation.state, false);
            actions.extend(self.scripts.values_mut().filter_map(ScriptState::reset));
        }
        for ((name, script), trigger) in self.scripts.iter_mut().zip(observation.scripts.values()) {
            let applies = match trigger {
                Trigger::States(states) => states.contains(&part),
                Trigger::Ensure(_) => part == NotifyState::Master,
            };
            if applies
                && (!script.has_started
                    || script.next_run_at(observation.leased).is_some_and(|at| at <= now))
            {
                self.last_run_id += 1;
                (script.has_started, script.current_run, script.delayed_since) =
                    (true, Some((self.last_run_id, now)), Some(now));
                actions.push(Action::Start(self.last_run_id, name.clone(), part));
            }
        }
        actions
    }

    fn sync_configured_scripts(&mut self, scripts: &BTreeMap<String, Trigger>) -> Vec<Action> {
        let removed = self.scripts.extract_if(.., |name, _| !scripts.contains_key(name));
        let kills = removed.filter_map(|(_, mut script)| script.reset()).collect();
        for (name, trigger) in scripts {
            let script = self.scripts.entry(name.clone()).or_default();
            match trigger {
                Trigger::States(_) => (script.ensure_interval, script.penalty) = (None, None),
                Trigger::Ensure(interval) => script.ensure_interval = Some(*interval),
            }
        }
        kills
    }

    /// Records the result of a run. Ignores a run that was started for an earlier state.
    pub fn finished(&mut self, now: Mono, run: u64, result: Result<(), String>) {
        let mut scripts = self.scripts.values_mut();
        let Some(script) =
            scripts.find(|it| it.current_run.is_some_and(|(running_id, _)| running_id == run))
        else {
            return;
        };
        (script.current_run, script.failure) = (None, result.err());
        let Some(error) = &script.failure else {
            (script.succeeded, script.consecutive_failures, script.penalty) = (true, 0, None);
            return;
        };
        (script.consecutive_failures, script.delayed_since) =
            (script.consecutive_failures.saturating_add(1), Some(now));
        if script.consecutive_failures >= FAILURE_THRESHOLD {
            script.penalty = Some((error.clone(), now.after(PENALTY_DURATION)));
        }
    }

    /// Returns when [`Self::step`] must be called next.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        let deadlines = |it: &ScriptState| {
            [it.next_run_at(self.has_lease), it.penalty.as_ref().map(|(_, until)| *until)]
        };
        let of_scripts = self.scripts.values().flat_map(deadlines).flatten();
        of_scripts.chain(self.previous_scripts_deadline).min()
    }

    /// Returns the state of each script by name.
    #[must_use]
    pub const fn scripts(&self) -> &BTreeMap<String, ScriptState> {
        &self.scripts
    }

    /// Returns whether the group was deleted and all its scripts have ended.
    #[must_use]
    pub fn is_over(&self) -> bool {
        matches!(self.notified_state, Some((NotifyState::Deleted, _)))
            && self.scripts.values().all(|it| it.current_run.is_none())
    }
}
