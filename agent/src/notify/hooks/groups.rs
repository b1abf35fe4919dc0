//! Runs the `notify.script` entries of VIP groups, as each group's [`GroupScripts`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::failover::director_ranking::item_fault;
use lvsmesh_core::model::SetName;
use lvsmesh_core::notify::hooks::{Action, GroupScripts, NotifyState, Observation, Trigger};
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::inputs::Inputs;
use super::{Hooks, SHUTDOWN_TIMEOUT};
use crate::config::{Config, NotifyScript};
use crate::scripts::Runner;

/// Subject under which VIP group scripts are listed in `NotifyResults::current_failures`.
const GROUP_SCRIPT_SUBJECT: &str = "";

#[derive(Default)]
struct Group {
    state_machine: GroupScripts,
    vrrp_priority: u8,
    set: SetName,
    abort_handles_by_run_id: BTreeMap<u64, AbortHandle>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    /// The agent is starting, or is handing over before it stops. State changes are not reported.
    Suppressed,
    Stopped,
}

struct GroupScriptDriver {
    hooks: Hooks,
    inputs: Inputs,
    groups: BTreeMap<String, Group>,
    /// Running scripts. Each task returns its group name, run ID and result.
    running_scripts: JoinSet<(String, u64, Result<(), String>)>,
}

/// Runs VIP group scripts until `shutdown` is cancelled. With `stopping` set they get only `STOP`, as in keepalived.
pub(super) async fn run(
    hooks: Hooks,
    stopping: watch::Receiver<bool>,
    shutdown: CancellationToken,
) {
    let mut driver = GroupScriptDriver {
        inputs: Inputs::new(&hooks),
        hooks,
        groups: BTreeMap::new(),
        running_scripts: JoinSet::new(),
    };
    shutdown.run_until_cancelled(driver.drive_scripts(stopping)).await;
    driver.inputs.wait_for_routes_removed().await;
    driver.running_scripts.abort_all();
    driver.start_and_kill_scripts(Phase::Stopped);
    let _timed_out = timeout(SHUTDOWN_TIMEOUT, async {
        while driver.running_scripts.join_next().await.is_some() {}
    })
    .await;
}

impl GroupScriptDriver {
    async fn drive_scripts(&mut self, mut stopping: watch::Receiver<bool>) {
        drop(self.inputs.config.wait_for(|config| !config.notify_scripts.is_empty()).await);
        self.start_and_kill_scripts(Phase::Suppressed);
        self.inputs.wait_for_initial_eligibility().await;
        loop {
            let phase = if *stopping.borrow() { Phase::Suppressed } else { Phase::Running };
            self.start_and_kill_scripts(phase);
            let deadline =
                self.groups.values().filter_map(|group| group.state_machine.deadline()).min();
            tokio::select! {
                () = self.inputs.wait_for_change() => {}
                Ok(()) = stopping.changed() => {}
                () = sleep(deadline.map_or(Duration::MAX, |at| at.remaining(raw_now()))) => {}
                Some(ended) = self.running_scripts.join_next() => {
                    if let Ok((name, run_id, result)) = ended
                        && let Some(group) = self.groups.get_mut(&name)
                    {
                        group.abort_handles_by_run_id.remove(&run_id);
                        group.state_machine.finished(raw_now(), run_id, result);
                    }
                }
            }
        }
    }

    fn start_and_kill_scripts(&mut self, phase: Phase) {
        let config = Arc::clone(&self.inputs.config.borrow());
        let mut holdable = BTreeSet::new();
        for vip in self.hooks.holdable_vip_groups() {
            let group = self.groups.entry(vip.name.clone()).or_default();
            (group.vrrp_priority, group.set) = (vip.vrrp.priority, vip.failover_set);
            holdable.insert(vip.name);
        }
        let mut triggers = triggers_by_group(&config);
        for (name, group) in &mut self.groups {
            let (claim, is_eligible) = self.inputs.claim_and_eligibility(name, &group.set);
            let state = match phase {
                Phase::Suppressed => None,
                _ if !holdable.contains(name) => {
                    (!self.inputs.has_routes(name)).then_some((NotifyState::Deleted, 0))
                }
                Phase::Running => claim.state(is_eligible),
                Phase::Stopped => Some((NotifyState::Stop, 0)),
            };
            let mut scripts = triggers.remove(name.as_str()).unwrap_or_default();
            if self.inputs.is_held_by_other(name) {
                scripts.clear();
            }
            let observation = Observation {
                state,
                leased: self.inputs.may_repeat_ensure(&group.set),
                scripts: &scripts,
                wait: if phase == Phase::Stopped { Duration::ZERO } else { config.notify_wait },
            };
            for action in group.state_machine.step(raw_now(), observation) {
                match action {
                    Action::Kill(run_id) => {
                        if let Some(run) = group.abort_handles_by_run_id.remove(&run_id) {
                            run.abort();
                        }
                    }
                    Action::Start(run_id, script, group_state) => {
                        let priority = self.hooks.effective_priority(&group.set);
                        let priority = priority.unwrap_or(group.vrrp_priority);
                        let run = run_script(self.hooks.clone(), script, group_state, priority);
                        let name = name.clone();
                        let task =
                            self.running_scripts.spawn(async move { (name, run_id, run.await) });
                        group.abort_handles_by_run_id.insert(run_id, task);
                    }
                }
            }
        }
        self.groups.retain(|_, group| !group.state_machine.is_over());
        self.publish_results(&config);
    }

    fn publish_results(&self, config: &Config) {
        let mut penalties = BTreeMap::new();
        let has_named_sets = self.groups.values().any(|group| !group.set.is_default());
        self.hooks.script_results.send_modify(|results| {
            results.current_failures.retain(|(_, subject), _| subject != GROUP_SCRIPT_SUBJECT);
            results.awaiting_first_success.clear();
            results.rerun_errors.clear();
            for (name, script) in &config.notify_scripts {
                let Some(group) = script.vip() else { continue };
                let state =
                    self.groups.get(group).and_then(|it| it.state_machine.scripts().get(name));
                let (key, state) =
                    (format!("notify.script.{name}"), state.cloned().unwrap_or_default());
                if let Some(reason) = state.failure.clone() {
                    let subject = GROUP_SCRIPT_SUBJECT.to_owned();
                    results.current_failures.insert((key.clone(), subject), reason);
                }
                let set =
                    self.groups.get(group).filter(|_| has_named_sets).map(|it| it.set.clone());
                penalties.extend(state.penalty.map(|(reason, _)| (key.clone(), (reason, set))));
                match (script.ensure, state.succeeded) {
                    (None, _) => {}
                    (Some(_), true) => {
                        results.rerun_errors.extend(
                            state.failure.map(|error| (group.to_owned(), item_fault(&key, &error))),
                        );
                    }
                    (Some(_), false) => {
                        let reason =
                            state.failure.unwrap_or_else(|| format!("{key} has not succeeded yet"));
                        results.awaiting_first_success.insert(group.to_owned(), reason);
                    }
                }
            }
        });
        self.hooks.tracked_items.send_if_modified(|tracked| tracked.set_failing_scripts(penalties));
    }
}

/// Returns the trigger of each script, by VIP group and script name.
fn triggers_by_group(config: &Config) -> BTreeMap<&str, BTreeMap<String, Trigger>> {
    let trigger = |script: &NotifyScript| match script.ensure {
        Some(ensure) => Trigger::Ensure(ensure.interval),
        None => {
            let is_listed = |state: &NotifyState| script.on.iter().any(|on| on == state.name());
            Trigger::States(NotifyState::ALL.into_iter().filter(is_listed).collect())
        }
    };
    let mut by_group: BTreeMap<&str, BTreeMap<String, Trigger>> = BTreeMap::new();
    for (name, script) in &config.notify_scripts {
        if let Some(group) = script.vip() {
            by_group.entry(group).or_default().insert(name.clone(), trigger(script));
        }
    }
    by_group
}

async fn run_script(
    hooks: Hooks,
    script: String,
    state: NotifyState,
    priority: u8,
) -> Result<(), String> {
    let config = Arc::clone(&hooks.config.borrow());
    let ensure = config.notify_scripts.get(&script).and_then(|it| it.ensure);
    let time_limit = ensure.map_or(Duration::MAX, |it| it.timeout);
    let runner = Runner::in_run_dir(&config.run_dir);
    let run = runner.run_notify_script(&script, state.name(), priority);
    let result = match timeout(time_limit, run).await {
        Ok(Some(result)) => result,
        // An `ensure` script is retried until it succeeds, which clears this error.
        Ok(None) if ensure.is_some() => Err("the script runner stopped before it ended".to_owned()),
        // Nothing would clear a failure before the next state change.
        Ok(None) => return Ok(()),
        Err(_) => Err(format!("timed out after {time_limit:?}")),
    };
    hooks.log_script_result(&format!("notify.script.{script}"), state.name(), result)
}
