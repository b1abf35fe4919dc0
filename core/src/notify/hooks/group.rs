//! When the notify scripts of one VIP group run.
//!
//! A script runs once for each state that it is for. One with `ensure` is also retried and repeated while this machine
//! is master.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use super::Part;
use crate::time::Mono;

/// After a failure. It doubles up to the `ensure` interval.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// So many consecutive failures count as a failing tracked item.
const FALL: u32 = 3;
/// For this long. A standby cannot test the script, so this limits the handovers during a provider's outage.
const PENALTY: Duration = Duration::from_secs(300);

/// When one script runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// On entering one of these states.
    States(Vec<Part>),
    /// While master, at this interval.
    Ensure(Duration),
}

/// The input of a step.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// As [`Claim::state`](super::Claim::state) gives it.
    pub state: Option<(Part, u64)>,
    /// This machine has the lease.
    pub leased: bool,
    /// The group's scripts by name.
    pub scripts: &'a BTreeMap<String, Trigger>,
    /// How long the scripts of one state may delay those of the next.
    pub wait: Duration,
}

/// The output of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start a run with that number. [`GroupScripts::finished`] must follow, unless it is killed.
    Start(u64, String, Part),
    /// Kill that run.
    Kill(u64),
}

/// What is known about one script.
#[derive(Clone, Debug, Default)]
pub struct ScriptState {
    /// Why its last run in the current state failed.
    pub failure: Option<String>,
    /// It has succeeded in the current state.
    pub succeeded: bool,
    /// Why it counts as a failing tracked item, and until when.
    pub penalty: Option<(String, Mono)>,
    ensure: Option<Duration>,
    started: bool,
    /// The run under way, and when it began.
    running: Option<(u64, Mono)>,
    failures: u32,
    /// When the pause before the next run began; `None`: there is no pause.
    paused: Option<Mono>,
}

impl ScriptState {
    /// Forgets everything but the penalty. Only an `ensure` script is killed.
    fn reset(&mut self) -> Option<Action> {
        let kill = self.ensure.and(self.running).map(|(run, _)| Action::Kill(run));
        *self = Self { penalty: self.penalty.take(), ensure: self.ensure, ..Self::default() };
        kill
    }

    /// Without a lease a success is not repeated: the halves of a split pair would fight for the address.
    fn repeats_at(&self, leased: bool) -> Option<Mono> {
        let interval = self.ensure.filter(|_| self.started && self.running.is_none())?;
        let pause = match self.failures {
            0 => leased.then_some(interval)?,
            failures => interval.min(FIRST_RETRY * (1 << (failures - 1).min(16))),
        };
        Some(self.paused.map_or(Mono(0), |since| since.after(pause)))
    }
}

/// The state machine of one VIP group.
#[derive(Clone, Debug, Default)]
pub struct GroupScripts {
    notified: Option<(Part, u64)>,
    /// The addresses were released after the last MASTER.
    interrupted: bool,
    leased: bool,
    waits_until: Option<Mono>,
    runs: u64,
    scripts: BTreeMap<String, ScriptState>,
}

impl GroupScripts {
    /// To be called when the observation changes, after [`Self::finished`], and at the [`Self::deadline`].
    pub fn step(&mut self, now: Mono, seen: Observation<'_>) -> Vec<Action> {
        let mut actions = self.configure(seen.scripts);
        let is_master = |state: Option<(Part, u64)>| matches!(state, Some((Part::Master, _)));
        self.interrupted |=
            is_master(self.notified) && seen.state.is_some() && !is_master(seen.state);
        let changed = seen.state != self.notified || self.interrupted;
        let regained = !std::mem::replace(&mut self.leased, seen.leased) && seen.leased;
        for script in self.scripts.values_mut().filter(|it| it.ensure.is_some()) {
            script.penalty.take_if(|(_, until)| *until <= now);
            script.paused.take_if(|_| regained);
            if changed {
                actions.extend(script.reset());
            }
        }
        let busy =
            self.scripts.values().filter_map(|it| Some(it.running?.1.after(seen.wait))).max();
        self.waits_until = busy.filter(|until| changed && now < *until);
        let Some((part, _)) = seen.state.filter(|_| self.waits_until.is_none()) else {
            return actions;
        };
        if changed {
            (self.notified, self.interrupted) = (seen.state, false);
            actions.extend(self.scripts.values_mut().filter_map(ScriptState::reset));
        }
        for ((name, script), trigger) in self.scripts.iter_mut().zip(seen.scripts.values()) {
            let applies = match trigger {
                Trigger::States(states) => states.contains(&part),
                Trigger::Ensure(_) => part == Part::Master,
            };
            if applies
                && (!script.started || script.repeats_at(seen.leased).is_some_and(|at| at <= now))
            {
                self.runs += 1;
                (script.started, script.running, script.paused) =
                    (true, Some((self.runs, now)), Some(now));
                actions.push(Action::Start(self.runs, name.clone(), part));
            }
        }
        actions
    }

    fn configure(&mut self, scripts: &BTreeMap<String, Trigger>) -> Vec<Action> {
        let removed = self.scripts.extract_if(.., |name, _| !scripts.contains_key(name));
        let kills = removed.filter_map(|(_, mut script)| script.reset()).collect();
        for (name, trigger) in scripts {
            let script = self.scripts.entry(name.clone()).or_default();
            match trigger {
                Trigger::States(_) => (script.ensure, script.penalty) = (None, None),
                Trigger::Ensure(interval) => script.ensure = Some(*interval),
            }
        }
        kills
    }

    /// Takes the result of a run. That of an earlier state changes nothing.
    pub fn finished(&mut self, now: Mono, run: u64, result: Result<(), String>) {
        let mut all = self.scripts.values_mut();
        let Some(script) = all.find(|it| it.running.is_some_and(|(own, _)| own == run)) else {
            return;
        };
        (script.running, script.failure) = (None, result.err());
        let Some(why) = &script.failure else {
            (script.succeeded, script.failures, script.penalty) = (true, 0, None);
            return;
        };
        (script.failures, script.paused) = (script.failures.saturating_add(1), Some(now));
        if script.failures >= FALL {
            script.penalty = Some((why.clone(), now.after(PENALTY)));
        }
    }

    /// When to step next.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        let of = |it: &ScriptState| {
            [it.repeats_at(self.leased), it.penalty.as_ref().map(|(_, until)| *until)]
        };
        self.scripts.values().flat_map(of).chain([self.waits_until]).flatten().min()
    }

    /// Each script by name.
    #[must_use]
    pub const fn scripts(&self) -> &BTreeMap<String, ScriptState> {
        &self.scripts
    }

    /// Whether the group was deleted, and its scripts have ended.
    #[must_use]
    pub fn is_over(&self) -> bool {
        matches!(self.notified, Some((Part::Deleted, _)))
            && self.scripts.values().all(|it| it.running.is_none())
    }
}
