//! Tells this machine's programs when it takes or gives up a VIP group, and if they want to hear it, when a service's pool loses or regains its quorum and when
//! a real server goes down or comes up: by running `notify.command`, as keepalived runs its `notify` scripts, and by lines in `notify.fifo`.
//!
//! *In*: the claims, the applied state, and the reconciler's last report.
//! *Out*: one run or line after the other, in the order of events.
//! [`lvsmesh_core::notify::hooks`] says what comes next.

mod fifo;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::kernel_planner;
use lvsmesh_core::model::{Member, Vip};
use lvsmesh_core::notify::hooks::{
    Claim, NotifiedGroups, NotifiedQuorums, NotifiedRealServers, Part, Quorum, Standing,
};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::config::NotifyScript;
use crate::fleet::handle::FleetHandle;
use crate::health::track::results::Tracked;
use crate::reconcile::NodeReport;
use crate::scripts::program::{Running, prepare};
use crate::scripts::{Request, Runner};
use fifo::Fifo;

/// A command that runs longer is killed, so that the next news is not held up for good.
const LIMIT: Duration = Duration::from_secs(60);
/// An agent that has just started has this long to find out whether it could hold.
const START: Duration = Duration::from_secs(3);
/// All of them together when the agent stops.
const FAREWELL: Duration = Duration::from_secs(2);

/// What notify hooks are called about.
#[derive(Clone, Debug)]
pub struct Hooks {
    pub(crate) fleet: FleetHandle,
    pub(crate) config: Arc<Config>,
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
    /// It reads lines from the named pipe there.
    Fifo(PathBuf),
    /// The script runner starts those of these scripts that are for the news. Once the flag is set the agent is stopping, and as under
    /// keepalived they hear nothing but `STOP`.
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
}

/// A [`Sink`] that is ready for use.
enum OpenSink {
    Command(Vec<String>),
    Fifo(Fifo),
    Scripts(BTreeMap<String, NotifyScript>),
}

/// Runs until `shutdown` is cancelled, and says `STOP` then.
pub async fn run(subscriber: Subscriber, hooks: Hooks, shutdown: CancellationToken) {
    let mut told = NotifiedGroups::default();
    let teller = match &subscriber.way {
        Sink::Command(command) if command.is_empty() => None,
        Sink::Command(command) => Some(OpenSink::Command(command.clone())),
        Sink::Scripts(scripts, _) => {
            (!scripts.is_empty()).then(|| OpenSink::Scripts(scripts.clone()))
        }
        Sink::Fifo(path) => match Fifo::open(path) {
            Ok(fifo) => Some(OpenSink::Fifo(fifo)),
            Err(error) => {
                let path = path.display();
                tracing::error!(%path, %error, "cannot use notify.fifo; nothing is written to it");
                None
            }
        },
    };
    let Some(mut teller) = teller else {
        shutdown.cancelled().await;
        return;
    };
    shutdown.run_until_cancelled(follow(&mut teller, &subscriber, &hooks, &mut told)).await;
    let end = Instant::now() + FAREWELL;
    let vips = vips(&hooks.fleet);
    while let Some(notice) = told.next(&vips, |_| Part::Stop) {
        teller.tell(&hooks, &notice.arguments(), end).await;
    }
}

async fn follow(
    teller: &mut OpenSink,
    subscriber: &Subscriber,
    hooks: &Hooks,
    told: &mut NotifiedGroups,
) {
    let mut told_quorums = NotifiedQuorums::default();
    // What is left to tell of real servers, the next one last, until the state changes.
    let (mut told_standings, mut standings) = (NotifiedRealServers::default(), None);
    let (mut routed, mut outlook) = (hooks.routed.subscribe(), hooks.fleet.lease.outlook.clone());
    let (mut state, mut report) = (hooks.fleet.serving.subscribe(), hooks.report.clone());
    let mut tracked = hooks.tracked.subscribe();
    // Until the kernel was looked at, a node that could hold looks like one that could not.
    drop(timeout(START, report.wait_for(|report| report.ineligible.is_none())).await);
    loop {
        if matches!(&subscriber.way, Sink::Scripts(_, stopping) if *stopping.borrow()) {
            return std::future::pending().await;
        }
        let claims = outlook.borrow_and_update().claims.clone();
        let installed = routed.borrow_and_update().clone();
        let passes = tracked.borrow_and_update().fault().is_none();
        let fit = report.borrow_and_update().ineligible.is_none() && passes;
        let down = report.borrow().unclaimable.clone();
        let claim = |vip: &Vip| match claims.get(&vip.name).copied() {
            // A group without carrier stays claimed while the holder has others.
            Some(Claim::Held(_)) if down.contains_key(&vip.name) => (Claim::Released, false),
            Some(claim) if matches!(claim, Claim::Held(_)) == installed.contains(&vip.name) => {
                (claim, fit && !down.contains_key(&vip.name))
            }
            Some(_) | None => (Claim::Pending, fit),
        };
        // One that changed during a run.
        if state.has_changed().unwrap_or(false) {
            standings = None;
        }
        state.mark_unchanged();
        if let Some(notice) = told.next_for_claims(&vips(&hooks.fleet), claim) {
            teller.tell(hooks, &notice.arguments(), Instant::now() + LIMIT).await;
            continue;
        }
        if subscriber.pools
            && let Some(quorum) = told_quorums.next(&quorums(&hooks.fleet))
        {
            teller.tell(hooks, &quorum.arguments(), Instant::now() + LIMIT).await;
            continue;
        }
        if subscriber.real_servers {
            let rest = standings.get_or_insert_with(|| {
                let mut news = told_standings.news(real_servers(&hooks.fleet));
                news.reverse();
                news
            });
            if let Some(standing) = rest.pop() {
                teller.tell(hooks, &standing.arguments(), Instant::now() + LIMIT).await;
                told_standings.told(&standing);
                continue;
            }
        }
        let changed = tokio::select! {
            changed = routed.changed() => changed,
            changed = outlook.changed() => changed,
            changed = state.changed() => changed,
            changed = report.changed() => changed,
            changed = tracked.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
        standings = None;
    }
}

/// The groups that this machine may hold.
fn vips(fleet: &FleetHandle) -> Vec<Vip> {
    let state = fleet.serving.state();
    let director = state.member(fleet.identity.id).is_some_and(Member::is_director);
    if director { state.document().held().cloned().collect() } else { Vec::new() }
}

/// The services that this machine may forward.
fn quorums(fleet: &FleetHandle) -> Vec<Quorum> {
    let state = fleet.serving.state();
    let director = state.member(fleet.identity.id).is_some_and(Member::is_director);
    if director { kernel_planner::quorums(&state) } else { Vec::new() }
}

/// The real servers that this machine may forward to.
fn real_servers(fleet: &FleetHandle) -> Vec<Standing> {
    let state = fleet.serving.state();
    let director = state.member(fleet.identity.id).is_some_and(Member::is_director);
    if director { kernel_planner::standings(&state) } else { Vec::new() }
}

impl OpenSink {
    /// Tells one thing, in keepalived's words, until `end` at the latest.
    async fn tell(&mut self, hooks: &Hooks, words: &[String], end: Instant) {
        let config = &hooks.config;
        let mut told = words.to_vec();
        if let [kind, group, _, priority] = told.as_mut_slice()
            && kind == "INSTANCE"
        {
            *group = config.instance(group).to_owned();
            if let Some(own) = hooks.tracked.borrow().score(config.track.priority).effective() {
                *priority = own.to_string();
            }
        }
        match self {
            Self::Command(command) => call(command, &told, end).await,
            Self::Fifo(fifo) => fifo.write(&told),
            Self::Scripts(scripts) => {
                let priority = told.last().and_then(|word| word.parse().ok()).unwrap_or_default();
                let runner = Runner::below(&config.run_dir);
                let runs = scripts.iter().filter_map(|(name, script)| {
                    let state = words.strip_prefix(script.subject.as_slice())?.first()?;
                    let request =
                        Request::Notify { name: name.clone(), state: state.clone(), priority };
                    script.on.contains(state).then(|| start(&runner, name, request, end))
                });
                join_all(runs).await;
            }
        }
    }
}

/// Has a script run, and waits for it until `end` at the latest.
async fn start(runner: &Runner, script: &str, request: Request, end: Instant) {
    match timeout_at(end, runner.run(&request)).await {
        Ok(Ok(ended)) if ended.code == Some(0) => tracing::info!(script, "notify script succeeded"),
        Ok(Ok(ended)) => tracing::error!(script, error = ended.report, "a notify script failed"),
        Ok(Err(error)) => tracing::error!(script, %error, "cannot run a notify script"),
        Err(_) => tracing::warn!(script, "a notify script is still running; not waiting for it"),
    }
}

/// Runs the command until `end` at the latest.
async fn call(command: &[String], arguments: &[String], end: Instant) {
    let line = arguments.join(" ");
    match outcome(command, arguments, end).await {
        Ok(Some(status)) if status.success() => tracing::info!(line, "notify.command succeeded"),
        Ok(Some(status)) => tracing::error!(line, %status, "notify.command failed"),
        Ok(None) => tracing::error!(line, "notify.command timed out and was killed"),
        Err(error) => tracing::error!(line, %error, "cannot run notify.command"),
    }
}

/// `None`: it was killed.
async fn outcome(
    command: &[String],
    arguments: &[String],
    end: Instant,
) -> std::io::Result<Option<ExitStatus>> {
    let mut running = Running::start(&mut prepare(command, arguments))?;
    timeout_at(end, running.0.wait()).await.ok().transpose()
}

// Names of earlier releases.
#[doc(hidden)]
pub use {Sink as Way, Subscriber as Ear};
