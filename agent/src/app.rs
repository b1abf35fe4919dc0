//! Builds the parts, joins them, and takes them down in reverse.
//!
//! *In*: `agent.toml` and the data directory. *Out*: a running agent, until SIGTERM or SIGINT; SIGHUP has it read again what it can. Starting and stopping change nothing in the
//! kernel, except what a lease that is given up takes with it.

mod error;
mod front;
mod host;
mod renewal;
mod spawner;
mod systemd;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_core::model::{Member, Role};
use lvsmesh_kernel::Linux;
use sd_notify::NotifyState;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

pub use error::AppError;
use error::system;
use host::{make_run_dir, open_files, warn_without_ipvs};
use renewal::Renewal;
use spawner::{Ended, Spawner, why_ended};
use systemd::{Signals, notify, watchdog};

use crate::api::{self, Api};
use crate::config::Config;
use crate::duties::{
    certificate, discovery, failback, handover, health, lease_key, lookout, membership, merge,
    notices, notifications, order, overrides, publishing, ranking, report, rotation, slow_start,
    standing, takeover, trial, uplinks,
};
use crate::fleet::belonging::{self, Belonging, Inquiry};
use crate::fleet::context::{Context, FailbackHandle};
use crate::fleet::leader::Leader;
use crate::fleet::observer::Observer;
use crate::fleet::pace::Pace;
use crate::fleet::portrait::Portrait;
use crate::fleet::pushed::Pushed;
use crate::fleet::remarks::Remarks;
use crate::fleet::roster::Roster;
use crate::fleet::serving::Serving;
use crate::fleet::tries::Tries;
use crate::fleet::undelivered::Undelivered;
use crate::guard::{self, Guard};
use crate::lease::{self, Demotion, LeaseThreadConfig, Order};
use crate::metrics::page::Page;
use crate::metrics::{self, Sources, Traffic};
use crate::node::identity::Identity;
use crate::node::keys::Keys;
use crate::node::lease_ring::LeaseRing;
use crate::node::listeners::Listeners;
use crate::node::owned::OwnerRecord;
use crate::node::tracked::Tracked;
use crate::raft::transport::{Origin, Transport};
use crate::raft::{self, Applied, RaftConfig, RaftError};
use crate::reconcile::seen::{self, Seen};
use crate::reconcile::{self, NodeReport, Reconciler};
use crate::setup::bootstrap::{self, BootstrapError};
use crate::setup::rejoin;
use crate::telemetry::Telemetry;
use crate::wire::channels::Channels;
use crate::wire::dial::Connector;
use crate::wire::tls::Credentials;

/// A guard of an earlier agent has this long to finish.
const OLD_GUARD: Duration = Duration::from_secs(5);
/// A leader that stops has this long to hand over, and one of two voters as long to give up its vote.
const HANDOVER: Duration = Duration::from_secs(4);
/// What was asked to stop has this long, before it is left to the end of the process.
const STOP: Duration = Duration::from_secs(3);

/// Runs the agent until it is asked to stop. `path` is where the configuration comes from.
///
/// # Errors
///
/// If it cannot start, or a part of it failed without which the rest would do harm.
pub async fn run(
    config: Config,
    path: &Path,
    insecure: bool,
    telemetry: &Telemetry,
) -> Result<(), AppError> {
    let identity = rejoin::identity(&config, insecure).await?;
    let credentials = bootstrap::credentials(&config, insecure)?;
    let keys = bootstrap::keys(&config, insecure)?;
    if let Some(credentials) = &credentials {
        credentials.check_fleet(&identity.fleet).map_err(BootstrapError::from)?;
    }
    let (hangups, mut stop) = Signals::register()?.split();
    let mut parts =
        Parts::start(&config, Arc::new(identity), credentials.clone(), keys, telemetry).await?;
    let context = parts.context.clone();
    tracing::info!(
        node = config.name,
        fleet = context.identity.fleet,
        id = %context.identity.id,
        grpc = %config.listen.grpc,
        revision = context.raft.state.borrow().state.revision(),
        "ready"
    );
    let log = telemetry.log();
    let renewal = Renewal { path: path.to_owned(), config, credentials, log, said: None };
    let renewal = renewal.run(hangups, parts.shutdown.subscribe());
    Spawner(&mut parts.tasks).part("the renewal of certificates", renewal);
    notify(&[NotifyState::Ready]);
    parts.run_until(stop.asked()).await
}

/// Everything that runs.
struct Parts {
    context: Context,
    /// Set before the handover, and `shutdown` after it.
    stopping: watch::Sender<bool>,
    shutdown: watch::Sender<bool>,
    /// Tasks that end when `shutdown` turns true; none of them ends before.
    tasks: JoinSet<Ended>,
    raft: JoinHandle<Result<(), RaftError>>,
    lease: JoinHandle<()>,
    guard: Option<Guard>,
}

impl Parts {
    async fn start(
        config: &Config,
        identity: Arc<Identity>,
        credentials: Option<Credentials>,
        keys: Option<Keys>,
        telemetry: &Telemetry,
    ) -> Result<Self, AppError> {
        // Ports first: another program may have them, and then nothing has to be undone.
        let api = Api::bind(config.listen.grpc).await?;
        let page = Page::bind(config.listen.metrics).await?;
        let front = match config.listen.page {
            Some(address) => Some(api::page::Page::bind(address).await?),
            None => None,
        };
        let door = front::door(config, &identity.fleet, credentials.is_some())?;
        let kernel = Linux::open()?;
        if config.roles.contains(&Role::Director) {
            warn_without_ipvs().await;
        }
        make_run_dir(&config.run_dir)?;
        let api = api.and_locally(&config.run_dir);
        let seen = Seen::open(&config.run_dir, &identity.fleet, identity.id)
            .map_err(system("open the record of applied entries"))?;
        let guard = start_guard(config).await?;

        let connector = Connector::new(credentials.clone());
        let (inputs, receiver) = lease::queue().map_err(system("make the lease thread's queue"))?;
        let incarnation = draw_incarnation()?;
        let origin = Origin {
            own: identity.id,
            fleet: identity.fleet.clone(),
            incarnation,
            epoch: identity.epoch,
            address: config.advertise.grpc,
        };
        let (outbox, transport) = raft::transport::transport(origin, connector.clone());
        let log = bootstrap::log_path(&config.data_dir);
        let to_lease = inputs.clone();
        let tell_lease = Box::new(move |input| to_lease.send(input));
        let (raft, raft_thread) =
            raft::spawn(&RaftConfig { log, priority: 0 }, tell_lease, outbox)?;
        let channels = Channels::new(connector);
        let pace = Pace::from(&config.beat.timing);
        let belonging = Belonging::new(raft.clone());
        // Before the lease thread starts: from then on this node campaigns.
        let state = raft.state.borrow().state.clone();
        credentials.iter().for_each(|credentials| credentials.know_members(state.doors()));
        let place = config.advertise.grpc;
        let copy =
            belonging::precheck(&channels, &identity, incarnation, &state, place, pace.answer);
        if let Some(outcast) = copy.await {
            belonging.cast_out(&outcast);
        }
        let member = state.member(identity.id).cloned();
        let lease_ring = LeaseRing::of(Arc::clone(&identity), &config.data_dir);
        let lease_keys = lease_ring.arranged(state.lease_keys());
        lease_ring.told(&lease_keys);
        let lease_config = LeaseThreadConfig {
            own: identity.id,
            fleet: identity.fleet.clone(),
            term: raft.status.borrow().term,
            listen: config.listen.lease,
            keys: lease_keys,
            timing: config.beat.timing,
            run_dir: config.run_dir.clone(),
            voted_before: raft.voted_before,
            realtime: config.beat.realtime,
            gate: config.beat.gate,
            guard: guard.clone(),
            inputs,
        };
        let demotion = Demotion::register().map_err(system("listen for signals"))?;
        let (lease, lease_thread) = lease::spawn(lease_config, receiver, raft.clone())?;

        let (shutdown, stop) = watch::channel(false);
        let (report, report_seen) = watch::channel(NodeReport::default());
        let serving = Serving::new(raft.clone(), lease.tenure.clone());
        let sources = Sources {
            served: serving.subscribe(),
            observer: Observer::new(&lease, report_seen.clone()),
            survival: watch::Sender::default(),
            raft: raft.clone(),
            lease: lease.clone(),
            report: report_seen.clone(),
            belonging: belonging.clone(),
            credentials: credentials.clone(),
            traffic: Traffic::new(config.telemetry.real_servers),
            exemplars: telemetry.exemplars(),
            undelivered: Undelivered::default(),
            unpublished: Undelivered::default(),
            node: config.name.clone(),
        };
        let told = sources.clone();
        let portrait = Portrait::new(telemetry.recent(), move || {
            let sources = told.clone();
            async move { metrics::page::text(&sources).await }
        });
        let context = Context {
            admission: Arc::default(),
            serving,
            resignations: watch::Sender::default(),
            leader: Leader::new(raft.clone(), channels.clone(), pace, belonging.clone()),
            incarnation,
            roster: Roster::default(),
            belonging,
            failback: FailbackHandle::default(),
            remarks: Remarks::default(),
            opinion: Arc::default(),
            tracked: watch::Sender::new(Tracked::new(config.track.items.keys())),
            observer: sources.observer.clone(),
            survival: sources.survival.clone(),
            listeners: Listeners::default(),
            pushed: Pushed::default(),
            pace,
            identity,
            raft,
            lease,
            report: report_seen,
            channels,
            owned: OwnerRecord::below(&config.data_dir).or_below(&config.run_dir),
            config: Arc::new(config.clone()),
            differences: differences(config, member.as_ref()),
            credentials: credentials.clone(),
            keys,
            lease_ring,
            certificate_lifetime: config.certificate_lifetime,
            tries: Tries::default(),
            undelivered: sources.undelivered.clone(),
            memory: telemetry.memory(),
            unpublished: sources.unpublished.clone(),
            door,
            portrait,
            shutdown: stop,
        };
        let mut tasks = JoinSet::new();
        let priority = demotion.run(
            context.lease.favoured.clone(),
            Arc::clone(&context.lease.counters),
            shutdown.subscribe(),
        );
        Spawner(&mut tasks).part("the lease thread's priority", priority);
        if let Some(meter) = telemetry.meter() {
            metrics::export(&meter, &sources);
            let counting = sources.clone().keep_counting(shutdown.subscribe());
            Spawner(&mut tasks).part("IPVS's counters", counting);
        }
        let mut parts = Self {
            context,
            stopping: watch::Sender::new(false),
            shutdown,
            tasks,
            raft: raft_thread,
            lease: lease_thread,
            guard,
        };
        if let Some(front) = front {
            let shown = parts.context.door.as_ref().and_then(|door| door.shown.clone());
            let serving = front.serve(parts.context.clone(), shown);
            Spawner(&mut parts.tasks).part("the page", serving);
        }
        parts.start_tasks(api, page, sources, credentials, transport, kernel, report, seen);
        let stop = || parts.shutdown.subscribe();
        let serving = parts.context.serving.clone();
        let slow_starts = slow_start::run(serving.clone(), stop());
        let means = health::Means {
            own: parts.context.identity.id,
            files: open_files(),
            programs: Arc::new(health::Allowed::with_scripts(config)),
            channels: parts.context.channels.clone(),
        };
        let shown = parts.context.opinion.clone();
        let opinions = health::opinion::run(serving.clone(), means.clone(), shown, stop());
        let probes = health::run(serving, means, parts.context.observer.checks.clone(), stop());
        let script = notices::Ear {
            way: notices::Way::Command(config.notify.clone()),
            pools: config.notify_pools,
            real_servers: config.notify_real_servers,
        };
        let notices = notices::run(script, parts.context.clone(), stop());
        let fifo = config.notify_fifo.clone().map(|path| {
            let way = notices::Way::Fifo(path);
            let ear = notices::Ear { way, pools: true, real_servers: true };
            notices::run(ear, parts.context.clone(), stop())
        });
        let scripts = notices::Ear::of_scripts(&config.notify_scripts, &parts.stopping.subscribe())
            .map(|ear| notices::run(ear, parts.context.clone(), stop()));
        let takeovers = takeover::run(parts.context.clone(), telemetry.tracer(), stop());
        let mut spawn = Spawner(&mut parts.tasks);
        if let Some(fifo) = fifo {
            spawn.part("the notify FIFO", fifo);
        }
        spawn.apart("the probes", async { ((), ()) = tokio::join!(probes, opinions) });
        spawn.part("the slow starts", slow_starts);
        spawn.part("the notices", notices);
        for scripts in scripts {
            spawn.part("the notify scripts", scripts);
        }
        spawn.part("the traces of failovers", takeovers);
        Ok(parts)
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "each is one part, made by the caller, that becomes a task"
    )]
    fn start_tasks(
        &mut self,
        api: Api,
        page: Page,
        sources: Sources,
        credentials: Option<Credentials>,
        transport: Transport,
        kernel: Linux,
        report: watch::Sender<NodeReport>,
        seen: Seen,
    ) {
        let context = self.context.clone();
        let stop = || self.shutdown.subscribe();
        let (links, links_seen) = watch::channel(reconcile::Links::default());
        let (news, news_seen) = mpsc::channel(reconcile::NEWS);
        let (unordered, out_of_order) = mpsc::channel(1);
        let (onward, handed_on) = watch::channel(Applied::default());
        let (faults, routing_faults) = watch::channel(reconcile::routing::Faults::default());
        let routing = reconcile::routing::Routing {
            interfaces: context.config.interfaces.clone(),
            applied: handed_on.clone(),
            outlook: context.lease.outlook.clone(),
            links: links_seen.clone(),
            guard: self.guard.clone(),
            faults,
        };
        let tracking = health::track::run(context.clone(), links_seen.clone(), stop());
        let reconciler = Reconciler {
            routing: routing_faults,
            own: context.identity.id,
            interfaces: context.config.interfaces.clone(),
            kernel,
            record: context.owned.clone(),
            applied: handed_on,
            links: links_seen,
            news: news_seen,
            out_of_order,
            lease: context.lease.clone(),
            guard: self.guard.clone(),
            report,
        };
        let raft = context.raft.clone();
        let mut spawn = Spawner(&mut self.tasks);
        spawn.part("the transport", transport.run(raft.clone(), stop()));
        let older = seen::run(seen, context.serving.subscribe(), onward, stop());
        spawn.part("the merge of local changes", merge::run(context.clone(), stop()));
        spawn.part("the record of applied entries", older);
        spawn.part("the kernel monitor", reconcile::monitor(links, news, stop()));
        spawn.fallible("the reconciler", reconcile::run(reconciler, stop()));
        let standing = standing::run(
            context.identity.id,
            context.config.interfaces.clone(),
            raft.clone(),
            context.report.clone(),
            context.lease.clone(),
            stop(),
        );
        spawn.part("the standing", standing);
        spawn.part("the discovery", discovery::run(context.clone(), stop()));
        spawn.part("the voter changes", membership::run(context.clone(), stop()));
        let inquiry = Inquiry {
            identity: Arc::clone(&context.identity),
            incarnation: context.incarnation,
            raft: context.raft.clone(),
            channels: context.channels.clone(),
            patience: context.pace.answer,
            belonging: context.belonging.clone(),
        };
        spawn.part("the membership check", belonging::run(inquiry, stop()));
        let node = context.identity.name.clone();
        spawn.part("the overrides", overrides::run(context.serving.clone(), node.clone(), stop()));
        spawn.part(
            "the trial",
            trial::run(context.raft.clone(), context.observer.clone(), node, stop()),
        );
        spawn.part("the report", report::run(context.clone(), stop()));
        spawn.part("the lookout", lookout::run(context.clone(), stop()));
        spawn.part("the notifications", notifications::run(context.clone(), stop()));
        spawn.part("the publishing", publishing::run(context.clone(), stop()));
        spawn.part("the failback", failback::run(context.clone(), stop()));
        spawn.part(
            "the readiness for a failure",
            crate::duties::survival::run(context.clone(), stop()),
        );
        spawn.part("the ranking", ranking::run(context.clone(), stop()));
        if context.config.roles.contains(&Role::Director) {
            spawn.part("the routes of VIP groups", routing.run(stop()));
            // Listing routes and addresses blocks.
            spawn.apart("the uplinks", uplinks::run(context.clone(), stop()));
        }
        spawn.part("the tracked programs", tracking);
        spawn.part("the order of real servers", order::run(context.clone(), unordered, stop()));
        spawn.part("the certificate", certificate::run(context.clone(), stop()));
        spawn.part("the lease keys", lease_key::run(context.clone(), stop()));
        spawn.part("the replacement of keys", rotation::run(context.clone(), stop()));
        let pages = metrics::page::router(sources.clone()).merge(metrics::targets::router(raft));
        spawn.part("the metrics page", page.serve(sources, stop()));
        let turns = Arc::clone(&context.lease.counters);
        spawn.part("the watchdog", watchdog(move || turns.turns.get(), stop()));
        if let Some(guard) = self.guard.clone() {
            spawn.part("the guard's supervisor", tend(guard, stop()));
        }
        let api = async move { api.serve(context, credentials.as_ref(), pages).await };
        spawn.fallible("the gRPC server", api);
    }

    /// Waits for `asked`, or for a part to fail, and takes everything down in reverse.
    async fn run_until(
        mut self,
        asked: impl Future<Output = &'static str>,
    ) -> Result<(), AppError> {
        let mut threads = tokio::time::interval(Duration::from_millis(500));
        tokio::pin!(asked);
        let outcome = loop {
            tokio::select! {
                biased;
                signal = &mut asked => {
                    tracing::info!(signal, "stopping");
                    break Ok(());
                }
                ended = self.tasks.join_next() => break Err(why_ended(ended)),
                _ = threads.tick() => {
                    if self.raft.is_finished() || self.lease.is_finished() {
                        let part = if self.lease.is_finished() { "the lease thread" } else { "the raft thread" };
                        break Err(AppError::Ended { part });
                    }
                }
            }
        };
        notify(&[NotifyState::Stopping]);
        let thread = self.stop().await;
        // The raft thread's own error says more than that it ended.
        match outcome {
            Err(AppError::Ended { .. }) => thread.and(outcome),
            outcome => outcome.and(thread),
        }
    }

    /// Hands the lease over while the successor can still be reached, then stops the lease thread, the tasks, the raft thread and the guard.
    async fn stop(mut self) -> Result<(), AppError> {
        self.stopping.send_replace(true);
        handover::before_stop(&self.context, Instant::now() + HANDOVER).await;
        self.context.resign(Instant::now() + HANDOVER).await;
        self.context.lease.inputs.order(Order::Stop);
        let let_go = join("the lease thread", self.lease).await.is_some();
        self.shutdown.send_replace(true);
        let drained = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(STOP, drained).await.is_err() {
            tracing::warn!("not every task ended in time");
            self.tasks.shutdown().await;
        }
        self.context.raft.shutdown();
        let outcome = join("the raft thread", self.raft).await;
        // Only after a clean end of the lease thread: otherwise the guard has to remove what that thread may have left.
        if let Some(guard) = self.guard.filter(|_| let_go) {
            // It waits for the process to exit.
            drop(tokio::task::spawn_blocking(move || guard.done()).await);
        }
        outcome.unwrap_or(Ok(())).map_err(AppError::from)
    }
}

/// Waits for a thread, without blocking the runtime that others still need; `None` if it does not end in time or panicked.
async fn join<T: Send + 'static>(part: &'static str, thread: JoinHandle<T>) -> Option<T> {
    let joined = timeout(STOP, tokio::task::spawn_blocking(move || thread.join())).await;
    match joined {
        Ok(Ok(Ok(value))) => Some(value),
        Ok(Ok(Err(_)) | Err(_)) => {
            tracing::error!(part, "a thread panicked");
            None
        }
        Err(_) => {
            tracing::warn!(part, "a thread did not end in time");
            None
        }
    }
}

/// The guard of an earlier agent on this machine may still be cleaning up after it; two at once would undo each other's work.
async fn start_guard(config: &Config) -> Result<Option<Guard>, AppError> {
    if !config.roles.contains(&Role::Director) {
        return Ok(None);
    }
    let run_dir = config.run_dir.clone();
    let old = run_dir.clone();
    let waited = tokio::task::spawn_blocking(move || guard::wait_for_old(&old, OLD_GUARD)).await;
    waited
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(system("wait for the guard of an earlier agent"))?;
    let program = std::env::current_exe().map_err(system("find this program's file"))?;
    let guard = Guard::start(program, run_dir).map_err(system("start the guard"))?;
    Ok(Some(guard))
}

/// Replaces a guard that died.
async fn tend(guard: Guard, mut shutdown: watch::Receiver<bool>) {
    let mut interval = tokio::time::interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            biased;
            _ = shutdown.wait_for(|stop| *stop) => return,
            _ = interval.tick() => {
                if let Err(error) = guard.tend() {
                    tracing::error!(%error, "there is no guard: nothing cleans up if this agent dies");
                }
            }
        }
    }
}

/// A number that tells this run of the agent from every other.
fn draw_incarnation() -> Result<u64, AppError> {
    let drawn = getrandom::u64().map_err(|error| system("draw a random number")(error.into()))?;
    // 0 stands for "does not say".
    Ok(drawn.max(1))
}

/// What was changed in `agent.toml` since the node was admitted has no effect until it joins again, and is easy to overlook.
fn differences(config: &Config, member: Option<&Member>) -> Arc<[String]> {
    let lines = member.map(|member| bootstrap::differences(config, member)).unwrap_or_default();
    for difference in &lines {
        tracing::warn!(difference, "agent.toml and the fleet disagree");
    }
    lines.into()
}
