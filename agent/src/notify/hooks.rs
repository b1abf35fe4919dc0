//! Calls `notify.command` and `notify.script`, and writes `notify.fifo`, when a VIP group, a service or a real server
//! changes its state. [`lvsmesh_core::notify::hooks`] decides what comes next.
//!
//! The calls of one subscriber are sequential, except that `groups.rs` runs each VIP group's scripts independently.

mod fifo;
mod groups;
mod inputs;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::kernel_planner;
use lvsmesh_core::notify::hooks::{
    NotifiedGroups, NotifiedQuorums, NotifiedRealServers, NotifyState,
};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::config::{Config, NotifyScript};
use crate::fleet::handle::FleetHandle;
use crate::fleet::notify_results::NotifyResults;
use crate::health::track::results::Tracked;
use crate::reconcile::NodeReport;
use crate::scripts::Runner;
use crate::scripts::program::{KillOnDrop, build_command};
use fifo::Fifo;
use inputs::Inputs;

/// `notify.command` is killed after this time.
const LIMIT: Duration = Duration::from_secs(60);
/// For all calls together when the agent stops.
const FAREWELL: Duration = Duration::from_secs(2);

/// What notify hooks are called about.
#[derive(Clone, Debug)]
pub struct Hooks {
    pub(crate) fleet: FleetHandle,
    pub(crate) config: watch::Receiver<Arc<Config>>,
    pub(crate) results: watch::Sender<NotifyResults>,
    pub(crate) report: watch::Receiver<NodeReport>,
    pub(crate) tracked: watch::Sender<Tracked>,
    /// The claimed VIP groups whose routes are installed.
    pub(crate) routed: watch::Sender<BTreeSet<String>>,
}

/// Who hears what, and how.
#[derive(Clone, Debug)]
pub struct Subscriber {
    /// How.
    pub way: Sink,
    /// Whether also of services whose pools lose or regain their quorum.
    pub pools: bool,
    /// Whether also of real servers.
    pub real_servers: bool,
}

/// The way to a program.
#[derive(Clone, Debug)]
pub enum Sink {
    /// It is run, with these first arguments; an empty list: nothing is.
    Command(Vec<String>),
    /// It reads lines from the named pipe there; an empty path: there is none.
    Fifo(PathBuf),
    /// The script runner starts those of these scripts that are for the news. Once the flag is set the agent is stopping, and as under
    /// keepalived they hear nothing but `STOP_TIMEOUT`.
    Scripts(BTreeMap<String, NotifyScript>, watch::Receiver<bool>),
}

impl Subscriber {
    /// For the scripts of VIP groups, and for the others: a slow script of a real server must not hold up a failover's.
    #[must_use]
    pub fn of_scripts(
        scripts: &BTreeMap<String, NotifyScript>,
        stopping: &watch::Receiver<bool>,
    ) -> [Self; 2] {
        let (vips, others) = scripts.clone().into_iter().partition(|(_, it)| it.vip().is_some());
        [(vips, false), (others, true)].map(|(scripts, servers)| Self {
            way: Sink::Scripts(scripts, stopping.clone()),
            pools: servers,
            real_servers: servers,
        })
    }

    /// Takes its settings from that configuration. Returns whether there is anything to call.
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

/// Runs until `shutdown` is cancelled, and sends `STOP_TIMEOUT` then.
pub async fn run(subscriber: Subscriber, hooks: Hooks, shutdown: CancellationToken) {
    if let Subscriber { way: Sink::Scripts(_, stopping), pools: false, .. } = subscriber {
        return groups::run(hooks, stopping, shutdown).await;
    }
    let (mut groups, mut inputs) = (NotifiedGroups::default(), Inputs::new(&hooks));
    let mut caller = Caller { subscriber, hooks, fifo: None };
    shutdown.run_until_cancelled(caller.follow(&mut inputs, &mut groups)).await;
    inputs.released().await;
    let (vips, end) = (caller.hooks.vips(), Instant::now() + FAREWELL);
    while let Some(notice) = groups.next(&vips, |_| NotifyState::Stop) {
        caller.call(&notice.arguments(), end).await;
    }
}

struct Caller {
    subscriber: Subscriber,
    hooks: Hooks,
    /// The configured path, and the pipe if it could be opened.
    fifo: Option<(PathBuf, Option<Fifo>)>,
}

impl Caller {
    async fn follow(&mut self, inputs: &mut Inputs, groups: &mut NotifiedGroups) {
        let (mut quorums, mut real_servers) =
            (NotifiedQuorums::default(), NotifiedRealServers::default());
        // The calls that are left for real servers, until the state changes.
        let mut backlog = None;
        self.configure();
        inputs.started().await;
        loop {
            while !self.configure() {
                if inputs.config.changed().await.is_err() {
                    return;
                }
            }
            backlog.take_if(|_| inputs.state.borrow_and_update().has_changed());
            let end = Instant::now() + LIMIT;
            if let Some(notice) =
                groups.next_for_claims(&self.hooks.vips(), |vip| inputs.claim(&vip.name))
            {
                self.call(&notice.arguments(), end).await;
            } else if self.subscriber.pools
                && let Some(quorum) = quorums.next(&self.hooks.read(kernel_planner::quorums))
            {
                self.call(&quorum.arguments(), end).await;
            } else if self.subscriber.real_servers
                && let Some(standing) = backlog
                    .get_or_insert_with(|| {
                        real_servers
                            .pending_changes(
                                self.hooks.read(kernel_planner::real_server_availability),
                            )
                            .into_iter()
                    })
                    .next()
            {
                self.call(&standing.arguments(), end).await;
                real_servers.mark_notified(&standing);
            } else {
                inputs.changed().await;
                backlog = None;
            }
        }
    }

    /// Follows a reload. Returns whether there is anything to call.
    fn configure(&mut self) -> bool {
        let active = self.subscriber.configure(&self.hooks.config.borrow());
        if let Sink::Fifo(path) = &self.subscriber.way
            && self.fifo.as_ref().is_none_or(|(known, _)| known != path)
        {
            let failed = |error: &std::io::Error| {
                tracing::error!(path = %path.display(), %error, "cannot use notify.fifo; nothing is written to it");
            };
            self.fifo = active.then(|| (path.clone(), Fifo::open(path).inspect_err(failed).ok()));
        }
        active
    }

    /// Makes one call with keepalived's arguments. `notify.command` is killed at `end`.
    async fn call(&mut self, words: &[String], end: Instant) {
        let config = Arc::clone(&self.hooks.config.borrow());
        let mut words = words.to_vec();
        if let [kind, group, _, priority] = words.as_mut_slice()
            && kind == "INSTANCE"
        {
            *group = config.instance(group).to_owned();
            if let Some(own) = self.hooks.priority() {
                *priority = own.to_string();
            }
        }
        match (&self.subscriber.way, &mut self.fifo) {
            (Sink::Command(command), _) if !command.is_empty() => {
                record(&self.hooks, "notify.command", &words, execute(command, &words, end).await);
            }
            (Sink::Fifo(_), Some((_, Some(fifo)))) => fifo.write(&words),
            (Sink::Scripts(scripts, _), _) => {
                let runs = scripts.iter().filter_map(|(name, script)| {
                    let state = words.strip_prefix(script.subject.as_slice())?.first()?.clone();
                    let (hooks, name, words) = (self.hooks.clone(), name.clone(), words.clone());
                    let runner = Runner::in_run_dir(&config.run_dir);
                    script.on.contains(&state).then_some(async move {
                        if let Some(result) = runner.run_notify_script(&name, &state, 0).await {
                            record(&hooks, &format!("notify.script.{name}"), &words, result);
                        }
                    })
                });
                // A slower script keeps running, and its result still counts.
                drop(timeout(config.notify_wait, join_all(runs.map(tokio::spawn))).await);
            }
            (Sink::Command(_) | Sink::Fifo(_), _) => {}
        }
    }
}

/// A failure stays until the script next succeeds for the same VIP group, or for any service or real server.
fn record(hooks: &Hooks, script: &str, words: &[String], result: Result<(), String>) {
    let result = hooks.account(script, &words.join(" "), result);
    let subject = if words[0] == "INSTANCE" { &words[1] } else { &words[0] };
    let key = (script.to_owned(), subject.clone());
    hooks.results.send_modify(|results| match result {
        Err(why) if !words.iter().any(|word| word == NotifyState::Deleted.name()) => {
            drop(results.failing.insert(key, why));
        }
        Ok(()) | Err(_) => drop(results.failing.remove(&key)),
    });
}

async fn execute(command: &[String], arguments: &[String], end: Instant) -> Result<(), String> {
    let mut running = KillOnDrop::start(&mut build_command(command, arguments))
        .map_err(|error| error.to_string())?;
    let status = timeout_at(end, running.0.wait()).await.map_err(|_| "timed out and was killed")?;
    let status = status.map_err(|error| error.to_string())?;
    if status.success() { Ok(()) } else { Err(status.to_string()) }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {Sink as Way, Subscriber as Ear};
