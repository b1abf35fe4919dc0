//! Notify hooks: runs `notify.command` and `notify.script`, and writes `notify.fifo`, when a VIP group, service or real
//! server changes state. [`lvsmesh_core::notify::hooks`] decides the next call.
//!
//! The calls of one subscriber are sequential, except that `groups.rs` runs each VIP group's scripts independently.

mod fifo;
mod groups;
mod inputs;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::kernel_target;
use lvsmesh_core::notify::hooks::{
    NotifiedGroups, NotifiedQuorums, NotifiedRealServers, NotifyState,
};
use lvsmesh_core::notify::{notices_at_stop, start_as_down};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::config::{Config, NotifyScript};
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::notify_results::NotifyResults;
use crate::health::track::results::TrackedResults;
use crate::reconcile::{NodeReport, routing};
use crate::scripts::Runner;
use crate::scripts::program::{KillOnDrop, build_command};
use fifo::Fifo;
use inputs::{Inputs, MutedServices};

const COMMAND_TIMEOUT: Duration = Duration::from_mins(1);
/// Total time allowed for all `STOP` and `DOWN` calls when the agent stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Handles to the agent state that notify hooks read and update.
#[derive(Clone, Debug)]
pub(crate) struct Hooks {
    pub(crate) fleet: FleetHandle,
    pub(crate) config: watch::Receiver<Arc<Config>>,
    pub(crate) script_results: watch::Sender<NotifyResults>,
    pub(crate) node_report: watch::Receiver<NodeReport>,
    pub(crate) tracked_items: watch::Sender<TrackedResults>,
    pub(crate) routing_progress: watch::Sender<routing::Progress>,
}

/// A destination for notify calls, and the state changes that it receives in addition to those of VIP groups.
#[derive(Clone, Debug)]
pub(crate) struct Subscriber {
    /// Where the notifications are delivered.
    pub way: Sink,
    /// Whether to notify when a service's pool loses or regains its quorum.
    pub pools: bool,
    /// Whether to notify when a real server changes state.
    pub real_servers: bool,
}

/// How notify calls are delivered.
#[derive(Clone, Debug)]
pub(crate) enum Sink {
    /// Runs this command, with the notification's arguments appended. Disabled if empty.
    Command(Vec<String>),
    /// Writes lines to the named pipe at this path. Disabled if the path is empty.
    Fifo(PathBuf),
    /// Runs the matching scripts through the script runner. The flag is set when the agent is stopping. Scripts then
    /// receive only `STOP` and the calls of `notify.down_at_stop`, as with keepalived.
    Scripts(BTreeMap<String, NotifyScript>, watch::Receiver<bool>),
}

impl Subscriber {
    /// Returns one subscriber for VIP group scripts and one for all other scripts, so that a slow real server script
    /// cannot delay a failover script.
    #[must_use]
    pub(crate) fn of_scripts(
        scripts: &BTreeMap<String, NotifyScript>,
        stopping: &watch::Receiver<bool>,
    ) -> [Self; 2] {
        let (group_scripts, other_scripts) =
            scripts.clone().into_iter().partition(|(_, it)| it.vip().is_some());
        [(group_scripts, false), (other_scripts, true)].map(|(scripts, is_for_servers)| Self {
            way: Sink::Scripts(scripts, stopping.clone()),
            pools: is_for_servers,
            real_servers: is_for_servers,
        })
    }

    /// Updates the subscriber from `config`. Returns whether a command, FIFO or script is enabled.
    fn configure(&mut self, config: &Config) -> bool {
        match &mut self.way {
            Sink::Command(command) => {
                (self.pools, self.real_servers) = (config.notify_pools, config.notify_real_servers);
                command.clone_from(&config.notify);
                !command.is_empty()
            }
            Sink::Fifo(path) => {
                *path = config.notify_fifo.clone().unwrap_or_default();
                config.notify_fifo.is_some()
            }
            Sink::Scripts(scripts, stopping) => {
                scripts.clone_from(&config.notify_scripts);
                scripts.retain(|_, script| script.vip().is_none());
                !scripts.is_empty() && !*stopping.borrow()
            }
        }
    }
}

/// Notifies `subscriber` of state changes until `shutdown` is cancelled. Then sends `STOP`, and `DOWN` for the services
/// in `notify.down_at_stop`.
pub(crate) async fn run(subscriber: Subscriber, hooks: Hooks, shutdown: CancellationToken) {
    if let Subscriber { way: Sink::Scripts(_, stopping), pools: false, .. } = subscriber {
        return groups::run(hooks, stopping, shutdown).await;
    }
    let (mut groups, mut inputs) = (NotifiedGroups::default(), Inputs::new(&hooks));
    let mut notifier = Notifier { subscriber, hooks, fifo: None };
    let mut real_servers = NotifiedRealServers::default();
    let changes = notifier.dispatch_changes(&mut inputs, &mut groups, &mut real_servers);
    shutdown.run_until_cancelled(changes).await;
    inputs.wait_for_routes_removed().await;
    let (vips, deadline) =
        (notifier.hooks.holdable_vip_groups(), Instant::now() + SHUTDOWN_TIMEOUT);
    while let Some(notice) = groups.next(&vips, |_| NotifyState::Stop) {
        if !inputs.is_held_by_other(&notice.group) {
            notifier.notify(&notice.arguments(), deadline).await;
        }
    }
    notifier.notify_down_at_stop(real_servers, &inputs.muted_services(&vips), deadline).await;
}

struct Notifier {
    subscriber: Subscriber,
    hooks: Hooks,
    /// The configured path, and the pipe if it could be opened.
    fifo: Option<(PathBuf, Option<Fifo>)>,
}

impl Notifier {
    async fn dispatch_changes(
        &mut self,
        inputs: &mut Inputs,
        groups: &mut NotifiedGroups,
        real_servers: &mut NotifiedRealServers,
    ) {
        let mut quorums = NotifiedQuorums::default();
        // Pending real server notifications. Discarded when the state changes.
        let mut backlog = None;
        self.apply_current_config();
        inputs.wait_for_initial_eligibility().await;
        let down_at_stop = self.hooks.config.borrow().notify_down_at_stop.clone();
        self.hooks.read_director_state(|state| start_as_down(state, &down_at_stop, real_servers));
        loop {
            while !self.apply_current_config() {
                if inputs.config.changed().await.is_err() {
                    return;
                }
            }
            backlog.take_if(|_| inputs.state.borrow_and_update().has_changed());
            let deadline = Instant::now() + COMMAND_TIMEOUT;
            let vips = self.hooks.holdable_vip_groups();
            let muted = inputs.muted_services(&vips);
            if let Some(notice) = groups.next_for_claims(&vips, |vip| {
                inputs.claim_and_eligibility(&vip.name, &vip.failover_set)
            }) {
                if !inputs.is_held_by_other(&notice.group) {
                    self.notify(&notice.arguments(), deadline).await;
                }
            } else if self.subscriber.pools
                && !muted.is_incomplete
                && let Some(quorum) = quorums.next_except(
                    self.hooks.read_director_state(kernel_target::quorums),
                    &muted.keys,
                )
            {
                self.notify(&quorum.arguments(), deadline).await;
            } else if self.subscriber.real_servers
                && !muted.is_incomplete
                && let Some(change) = backlog
                    .get_or_insert_with(|| {
                        let current =
                            self.hooks.read_director_state(kernel_target::real_server_availability);
                        real_servers.pending_changes(current).into_iter()
                    })
                    .find(|change| !muted.keys.contains(&change.service))
            {
                self.notify(&change.arguments(), deadline).await;
                real_servers.mark_notified(&change);
            } else {
                inputs.wait_for_change().await;
                backlog = None;
            }
        }
    }

    /// Applies the current configuration, which may have been reloaded. Returns whether the subscriber is enabled.
    fn apply_current_config(&mut self) -> bool {
        let is_enabled = self.subscriber.configure(&self.hooks.config.borrow());
        if let Sink::Fifo(path) = &self.subscriber.way
            && self.fifo.as_ref().is_none_or(|(current_path, _)| current_path != path)
        {
            let log_error = |error: &std::io::Error| {
                tracing::error!(path = %path.display(), %error, "cannot use notify.fifo; nothing is written to it");
            };
            self.fifo =
                is_enabled.then(|| (path.clone(), Fifo::open(path).inspect_err(log_error).ok()));
        }
        is_enabled
    }

    /// Reports the services in `notify.down_at_stop` and their real servers as down. The scripts run concurrently, so
    /// that a slow one cannot keep another from starting before `deadline`.
    async fn notify_down_at_stop(
        &mut self,
        notified: NotifiedRealServers,
        muted: &MutedServices,
        deadline: Instant,
    ) {
        let mut services = self.hooks.config.borrow().notify_down_at_stop.clone();
        services.retain(|name| !muted.keys.iter().any(|key| key.keepalived_name() == *name));
        let notices =
            self.hooks.read_director_state(|state| notices_at_stop(state, &services, notified));
        let mut calls: Vec<Vec<String>> = Vec::new();
        if self.subscriber.pools {
            calls.extend(notices.services.into_iter().map(Vec::from));
        }
        if self.subscriber.real_servers {
            calls.extend(notices.real_servers.into_iter().map(Vec::from));
        }
        let mut scripts = Vec::new();
        for arguments in calls {
            if Instant::now() >= deadline {
                break;
            }
            scripts.extend(self.start_call(&arguments, deadline).await);
        }
        drop(timeout_at(deadline, join_all(scripts)).await);
    }

    /// Makes one notify call, and waits up to `notify.wait` for its scripts.
    async fn notify(&mut self, arguments: &[String], deadline: Instant) {
        let scripts = self.start_call(arguments, deadline).await;
        let wait = self.hooks.config.borrow().notify_wait;
        // A script that outlasts the wait keeps running, and its result is still recorded.
        drop(timeout(wait, join_all(scripts)).await);
    }

    /// Makes one notify call with keepalived's arguments, and returns the scripts that it started. `notify.command` is
    /// awaited, and killed at `deadline`.
    async fn start_call(&mut self, arguments: &[String], deadline: Instant) -> Vec<JoinHandle<()>> {
        let config = Arc::clone(&self.hooks.config.borrow());
        let mut arguments = arguments.to_vec();
        if let [kind, group, _, priority] = arguments.as_mut_slice()
            && kind == "INSTANCE"
        {
            let set = self.hooks.read_director_state(|state| {
                state.document().vip(group).map_or_default(|vip| vip.failover_set.clone())
            });
            *group = config.instance(group).to_owned();
            if let Some(effective_priority) = self.hooks.effective_priority(&set) {
                *priority = effective_priority.to_string();
            }
        }
        match (&self.subscriber.way, &mut self.fifo) {
            (Sink::Command(command), _) if !command.is_empty() => {
                let result = run_command(command, &arguments, deadline).await;
                record_result(&self.hooks, "notify.command", &arguments, result);
            }
            (Sink::Fifo(_), Some((_, Some(fifo)))) => fifo.write(&arguments),
            (Sink::Scripts(scripts, _), _) => {
                let runs = scripts.iter().filter_map(|(name, script)| {
                    let state = arguments.strip_prefix(script.subject.as_slice())?.first()?.clone();
                    let (hooks, name, arguments) =
                        (self.hooks.clone(), name.clone(), arguments.clone());
                    let runner = Runner::in_run_dir(&config.run_dir);
                    script.on.contains(&state).then_some(async move {
                        if let Some(result) = runner.run_notify_script(&name, &state, 0).await {
                            let key = format!("notify.script.{name}");
                            record_result(&hooks, &key, &arguments, result);
                        }
                    })
                });
                return runs.map(tokio::spawn).collect();
            }
            (Sink::Command(_) | Sink::Fifo(_), _) => {}
        }
        Vec::new()
    }
}

/// Records a notify script's result. A failure for a VIP group is cleared by a success for that group. A failure for a
/// service or real server is cleared by a success for any service or any real server, respectively.
fn record_result(hooks: &Hooks, script: &str, arguments: &[String], result: Result<(), String>) {
    let result = hooks.log_script_result(script, &arguments.join(" "), result);
    let subject = if arguments[0] == "INSTANCE" { &arguments[1] } else { &arguments[0] };
    let key = (script.to_owned(), subject.clone());
    hooks.script_results.send_modify(|results| match result {
        Err(error) if !arguments.iter().any(|argument| argument == NotifyState::Deleted.name()) => {
            drop(results.current_failures.insert(key, error));
        }
        Ok(()) | Err(_) => drop(results.current_failures.remove(&key)),
    });
}

async fn run_command(
    command: &[String],
    arguments: &[String],
    deadline: Instant,
) -> Result<(), String> {
    let mut running = KillOnDrop::start(&mut build_command(command, arguments))
        .map_err(|error| error.to_string())?;
    let status =
        timeout_at(deadline, running.0.wait()).await.map_err(|_| "timed out and was killed")?;
    let status = status.map_err(|error| error.to_string())?;
    if status.success() { Ok(()) } else { Err(status.to_string()) }
}
