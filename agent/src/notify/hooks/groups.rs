//! Runs the `notify.script` entries of VIP groups, as each group's [`GroupScripts`] decides.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::notify::hooks::{Action, GroupScripts, NotifyState, Observation, Trigger};
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::inputs::Inputs;
use super::{FAREWELL, Hooks};
use crate::config::{Config, NotifyScript};
use crate::scripts::Runner;

/// The subject of this module's entries in `NotifyResults::failing`.
const SUBJECT: &str = "";

#[derive(Default)]
struct Group {
    machine: GroupScripts,
    priority: u8,
    runs: BTreeMap<u64, AbortHandle>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    /// The agent is starting, or hands over before it stops.
    Quiet,
    Stopped,
}

struct Driver {
    hooks: Hooks,
    inputs: Inputs,
    groups: BTreeMap<String, Group>,
    /// Each returns its group, number and result.
    runs: JoinSet<(String, u64, Result<(), String>)>,
}

/// Runs until `shutdown` is cancelled. Once `stopping` is set, scripts get only `STOP_TIMEOUT`, as under keepalived.
pub(super) async fn run(
    hooks: Hooks,
    stopping: watch::Receiver<bool>,
    shutdown: CancellationToken,
) {
    let mut driver = Driver {
        inputs: Inputs::new(&hooks),
        hooks,
        groups: BTreeMap::new(),
        runs: JoinSet::new(),
    };
    shutdown.run_until_cancelled(driver.follow(stopping)).await;
    driver.inputs.released().await;
    driver.runs.abort_all();
    driver.step(Phase::Stopped);
    let _timed_out =
        timeout(FAREWELL, async { while driver.runs.join_next().await.is_some() {} }).await;
}

impl Driver {
    async fn follow(&mut self, mut stopping: watch::Receiver<bool>) {
        drop(self.inputs.config.wait_for(|config| !config.notify_scripts.is_empty()).await);
        self.step(Phase::Quiet);
        self.inputs.started().await;
        loop {
            let phase = if *stopping.borrow() { Phase::Quiet } else { Phase::Running };
            self.step(phase);
            let due = self.groups.values().filter_map(|group| group.machine.deadline()).min();
            tokio::select! {
                () = self.inputs.changed() => {}
                Ok(()) = stopping.changed() => {}
                () = sleep(due.map_or(Duration::MAX, |at| at.remaining(raw_now()))) => {}
                Some(ended) = self.runs.join_next() => {
                    if let Ok((name, run, result)) = ended
                        && let Some(group) = self.groups.get_mut(&name)
                    {
                        group.runs.remove(&run);
                        group.machine.finished(raw_now(), run, result);
                    }
                }
            }
        }
    }

    fn step(&mut self, phase: Phase) {
        let config = Arc::clone(&self.inputs.config.borrow());
        let present: BTreeMap<String, u8> = self.hooks.read(|state| {
            state.document().held().map(|vip| (vip.name.clone(), vip.vrrp.priority)).collect()
        });
        for (name, priority) in &present {
            self.groups.entry(name.clone()).or_default().priority = *priority;
        }
        let mut triggers = triggers(&config);
        for (name, group) in &mut self.groups {
            let (claim, fit) = self.inputs.claim(name);
            let state = match phase {
                Phase::Quiet => None,
                _ if !present.contains_key(name) => {
                    (!self.inputs.has_routes(name)).then_some((NotifyState::Deleted, 0))
                }
                Phase::Running => claim.state(fit),
                Phase::Stopped => Some((NotifyState::Stop, 0)),
            };
            let seen = Observation {
                state,
                leased: self.inputs.is_leased(),
                scripts: &triggers.remove(name.as_str()).unwrap_or_default(),
                wait: if phase == Phase::Stopped { Duration::ZERO } else { config.notify_wait },
            };
            for action in group.machine.step(raw_now(), seen) {
                match action {
                    Action::Kill(run) => {
                        group.runs.remove(&run).iter().for_each(AbortHandle::abort);
                    }
                    Action::Start(run, script, part) => {
                        let (name, result) =
                            (name.clone(), call(self.hooks.clone(), script, part, group.priority));
                        group
                            .runs
                            .insert(run, self.runs.spawn(async move { (name, run, result.await) }));
                    }
                }
            }
        }
        self.groups.retain(|_, group| !group.machine.is_over());
        self.publish(&config);
    }

    fn publish(&self, config: &Config) {
        let mut penalties = BTreeMap::new();
        self.hooks.results.send_modify(|results| {
            results.failing.retain(|(_, subject), _| subject != SUBJECT);
            (results.unconfirmed, results.failed_repeat) = (BTreeMap::new(), None);
            for (name, script) in &config.notify_scripts {
                let Some(group) = script.vip() else { continue };
                let state = self.groups.get(group).and_then(|it| it.machine.scripts().get(name));
                let (key, state) =
                    (format!("notify.script.{name}"), state.cloned().unwrap_or_default());
                results.failing.extend(
                    state.failure.clone().map(|why| ((key.clone(), SUBJECT.to_owned()), why)),
                );
                penalties.extend(state.penalty.map(|(why, _)| (key.clone(), why)));
                match (script.ensure, state.succeeded) {
                    (None, _) => {}
                    (Some(_), true) => {
                        results.failed_repeat = state.failure.or(results.failed_repeat.take());
                    }
                    (Some(_), false) => {
                        let why =
                            state.failure.unwrap_or_else(|| format!("{key} has not succeeded yet"));
                        results.unconfirmed.insert(group.to_owned(), why);
                    }
                }
            }
        });
        self.hooks.tracked.send_if_modified(|tracked| tracked.set_failing_scripts(penalties));
    }
}

/// By VIP group and script.
fn triggers(config: &Config) -> BTreeMap<&str, BTreeMap<String, Trigger>> {
    let trigger = |script: &NotifyScript| match script.ensure {
        Some(ensure) => Trigger::Ensure(ensure.interval),
        None => Trigger::States(
            NotifyState::ALL
                .into_iter()
                .filter(|it| script.on.iter().any(|on| on == it.name()))
                .collect(),
        ),
    };
    let mut all: BTreeMap<&str, BTreeMap<String, Trigger>> = BTreeMap::new();
    for (name, script) in &config.notify_scripts {
        if let Some(group) = script.vip() {
            all.entry(group).or_default().insert(name.clone(), trigger(script));
        }
    }
    all
}

async fn call(hooks: Hooks, script: String, part: NotifyState, priority: u8) -> Result<(), String> {
    let config = Arc::clone(&hooks.config.borrow());
    let ensure = config.notify_scripts.get(&script).and_then(|it| it.ensure);
    let limit = ensure.map_or(Duration::MAX, |it| it.timeout);
    let (runner, priority) =
        (Runner::in_run_dir(&config.run_dir), hooks.priority().unwrap_or(priority));
    let result = match timeout(limit, runner.run_notify_script(&script, part.name(), priority))
        .await
    {
        Ok(Some(result)) => result,
        // The script is repeated until it succeeds, which clears this.
        Ok(None) if ensure.is_some() => Err("the script runner stopped before it ended".to_owned()),
        // Nothing would clear a failure before the next state change.
        Ok(None) => return Ok(()),
        Err(_) => Err(format!("timed out after {limit:?}")),
    };
    hooks.account(&format!("notify.script.{script}"), part.name(), result)
}
