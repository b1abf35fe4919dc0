//! Builds the parts, joins them, and takes them down in reverse.
//!
//! *In*: `agent.toml` and the data directory. *Out*: a running agent, until SIGTERM or SIGINT; SIGHUP has it read again what it can. Starting and stopping change nothing in the
//! kernel, except what a lease that is given up takes with it.

mod auto_join;
mod error;
mod optional_listener;
mod preflight;
mod reload;
mod systemd;
mod tasks;
mod unit_socket;
mod web_ui;
mod wiring;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_core::model::{Member, Role};
use lvsmesh_kernel::Linux;
use sd_notify::NotifyState;
use tokio::signal::unix::Signal;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

pub use auto_join::join_if_configured;
pub use error::AppError;
use error::system;
use preflight::{make_run_dir, warn_without_ipvs};
use reload::Reloader;
use systemd::{Signals, notify, watchdog};
use tasks::{Spawner, TaskExit, why_ended};
pub use unit_socket::UnitRequest;
use wiring::Wiring;

use crate::api::Api;
use crate::config::Config;
use crate::controllers::vip_handover;
use crate::controllers::vip_handover::Handover;
use crate::crash_guard::{self, Guard};
use crate::discovery::warnings::SourceWarnings;
use crate::external_clients::delivery_failures::DeliveryFailures;
use crate::fleet::clone_detection::CloneDetector;
use crate::fleet::failback_handle::FailbackHandle;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::Leader;
use crate::fleet::local_service_health::Observer;
use crate::fleet::removal_detection::{self, MembershipState};
use crate::fleet::served_state::ServedState;
use crate::fleet::status_report_store::StatusReports;
use crate::fleet::timeouts::Timeouts;
use crate::health::AllowedPrograms;
use crate::health::track::results::Tracked;
use crate::lease::{self, Demotion, LeaseCommand, LeaseThreadConfig};
use crate::metrics::endpoint::Endpoint;
use crate::node::identity::Identity;
use crate::node::listening_sockets::Listeners;
use crate::pki::key_store::KeyStore;
use crate::pki::lease_keyring::LeaseKeyring;
use crate::raft::applied_index::AppliedIndex;
use crate::raft::transport::Origin;
use crate::raft::{self, RaftConfig, RaftError};
use crate::reconcile::NodeReport;
use crate::scripts::Runner;
use crate::setup::bootstrap::{self, BootstrapError};
use crate::setup::rejoin;
use crate::status::local_node::LocalNode;
use crate::telemetry::Telemetry;
use crate::tls::credentials::Credentials;
use crate::transport::channels::Channels;
use crate::transport::dial::Connector;

/// A guard of an earlier agent has this long to finish.
const OLD_GUARD: Duration = Duration::from_secs(5);
/// A leader that stops has this long to hand over, and one of two voters as long to give up its vote.
const HANDOVER: Duration = Duration::from_secs(4);
/// A pair retries both for this long, as slow disks need. With [`STOP`], it fits the unit's `TimeoutStopSec`.
const HANDOVER_RETRIES: Duration = Duration::from_secs(15);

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
    Runner::below(&config.run_dir).agent_started().await;
    let mut parts =
        Parts::start(&config, Arc::new(identity), credentials.clone(), keys, telemetry).await?;
    let fleet = &parts.handover.fleet;
    tracing::info!(
        node = config.name,
        fleet = fleet.identity.fleet,
        id = %fleet.identity.id,
        grpc = %config.listen.grpc,
        revision = fleet.raft.state.borrow().state.revision(),
        "ready"
    );
    let reloader = Reloader {
        path: path.to_owned(),
        config: parts.config.clone(),
        programs: Arc::clone(&parts.programs),
        observer: parts.handover.observer.clone(),
        credentials,
        log: telemetry.log(),
        said: None,
    };
    parts.take_requests(&config, reloader, hangups);
    notify(&[NotifyState::Ready]);
    parts.run_until(stop.asked()).await
}

/// Everything that runs.
struct Parts {
    config: watch::Sender<Arc<Config>>,
    programs: Arc<AllowedPrograms>,
    handover: Handover,
    /// Set before the handover, and `shutdown` after it.
    stopping: watch::Sender<bool>,
    shutdown: CancellationToken,
    /// Tasks that end when `shutdown` is cancelled; none of them ends before.
    tasks: JoinSet<TaskExit>,
    raft: JoinHandle<Result<(), RaftError>>,
    lease: JoinHandle<()>,
    guard: Option<Guard>,
}

impl Parts {
    async fn start(
        config: &Config,
        identity: Arc<Identity>,
        credentials: Option<Credentials>,
        keys: Option<KeyStore>,
        telemetry: &Telemetry,
    ) -> Result<Self, AppError> {
        // Ports first: another program may have them, and then nothing has to be undone.
        let api = Api::bind(config.listen.grpc).await?;
        let page = Endpoint::bind(config.listen.metrics).await;
        let front = match config.listen.page {
            Some(address) => Some(crate::ui::UiListener::bind(address).await),
            None => None,
        };
        let sessions = web_ui::sessions(config, &identity.fleet, credentials.is_some())?;
        let kernel = Linux::open()?;
        if config.roles.contains(&Role::Director) {
            warn_without_ipvs().await;
        }
        make_run_dir(&config.run_dir)?;
        let api = api.with_local_socket(&config.run_dir);
        let applied = AppliedIndex::open(&config.run_dir, &identity.fleet, identity.id)
            .map_err(system("open the applied index file"))?;
        let guard = start_guard(config).await?;

        let connector = Connector::new(credentials.clone());
        let (inputs, receiver) =
            lease::queue().map_err(system("create the lease thread's queue"))?;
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
            raft::spawn(&RaftConfig { log, priority: 0 }, applied, tell_lease, outbox)?;
        let channels =
            Channels::new(connector.with_authenticator(raft.authenticator(identity.epoch)));
        let timeouts = Timeouts::from(&config.beat.timing);
        let membership = MembershipState::new(raft.clone());
        // Before the lease thread starts: from then on this node campaigns.
        let state = raft.state.borrow().state.clone();
        credentials.iter().for_each(|credentials| credentials.know_members(state.join_tokens()));
        let place = config.advertise.grpc;
        let copy = removal_detection::precheck(
            &channels,
            &identity,
            incarnation,
            &state,
            place,
            timeouts.answer,
        );
        if let Some(non_member) = copy.await {
            membership.cast_out(&non_member);
        }
        let member = state.member(identity.id).cloned();
        let lease_keyring = LeaseKeyring::of(Arc::clone(&identity), &config.data_dir);
        let lease_keys = lease_keyring.arranged(state.lease_keys());
        lease_keyring.told(&lease_keys);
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
        let demotion = Demotion::register().map_err(system("register signal handlers"))?;
        let (lease, lease_thread) = lease::spawn(lease_config, receiver, raft.clone())?;

        let serving = ServedState::new(raft.clone(), lease.tenure.clone());
        let (report, report_seen) = watch::channel(NodeReport::default());
        let reloaded = watch::Sender::new(Arc::new(config.clone()));
        let local = Arc::new(LocalNode {
            identity: Arc::clone(&identity),
            incarnation,
            config: Arc::new(config.clone()),
            reloaded: reloaded.subscribe(),
            differences: differences(config, member.as_ref()),
            raft: raft.clone(),
            serving: serving.clone(),
            lease: lease.clone(),
            observer: Observer::new(&lease, report_seen.clone()),
            report: report_seen,
            clones: CloneDetector::default(),
            listeners: Listeners::default(),
            failback: FailbackHandle::default(),
            survival: watch::Sender::default(),
            tracked: watch::Sender::new(Tracked::initial(&config.track)),
            opinion: Arc::default(),
            remarks: SourceWarnings::default(),
            undelivered: DeliveryFailures::default(),
            unpublished: DeliveryFailures::default(),
            credentials,
            keys,
            lease_keyring,
            ui_origin: sessions
                .as_ref()
                .map(|sessions| sessions.origin.clone())
                .unwrap_or_default(),
        });
        let fleet = FleetHandle {
            leader: Leader::new(raft.clone(), channels.clone(), timeouts, membership.clone()),
            identity,
            incarnation,
            raft,
            serving,
            lease,
            channels,
            timeouts,
            membership,
            admission: Arc::default(),
            local: local.clone(),
            reports: StatusReports::default(),
        };

        let wiring = Wiring::new(fleet, local, sessions, telemetry);
        let mut parts = Self {
            config: reloaded,
            programs: Arc::clone(&wiring.handles.programs),
            handover: wiring.handles.handover.clone(),
            stopping: watch::Sender::new(false),
            shutdown: wiring.handles.shutdown.clone(),
            tasks: JoinSet::new(),
            raft: raft_thread,
            lease: lease_thread,
            guard,
        };
        let spawn = &mut Spawner(&mut parts.tasks);
        let (fleet, stop) = (&wiring.handles.fleet, || parts.shutdown.clone());
        let counters = Arc::clone(&fleet.lease.counters);
        let priority = demotion.run(fleet.lease.favoured.clone(), Arc::clone(&counters), stop());
        spawn.part("lease thread priority", priority);
        spawn.part("systemd watchdog", watchdog(move || counters.turns.get(), stop()));
        spawn.part("Raft transport", transport.run(fleet.raft.clone(), stop()));
        if let Some(guard) = parts.guard.clone() {
            spawn.part("guard supervisor", tend(guard, stop()));
        }
        let links = wiring.reconciler(spawn, kernel, report, parts.guard.clone());
        wiring.health_checks(spawn, links);
        wiring.integrations(spawn, &parts.stopping.subscribe());
        wiring.pki(spawn);
        wiring.controllers(spawn, telemetry);
        wiring.servers(spawn, api, page, front, telemetry);
        Ok(parts)
    }

    /// Starts the task that serves SIGHUP and each [`UnitRequest`].
    fn take_requests(&mut self, config: &Config, reloader: Reloader, hangups: Signal) {
        let shared = (Arc::new(Mutex::new(reloader)), self.handover.clone(), self.stopping.clone());
        let (reloads, shutdown) =
            (reload::run(Arc::clone(&shared.0), hangups), self.shutdown.clone());
        let requests = unit_socket::serve(&config.run_dir, move |request| {
            let (reloader, handover, stopping) = shared.clone();
            async move {
                match request {
                    UnitRequest::Reload => reloader.lock().await.reload().await?,
                    UnitRequest::HandOver => {
                        stopping.send_replace(true);
                        handover.fleet.raft.stop_campaigning();
                        vip_handover::before_stop(&handover, Instant::now() + HANDOVER).await;
                    }
                }
                Ok(())
            }
        });
        Spawner(&mut self.tasks).part("configuration reload", async move {
            shutdown.run_until_cancelled(async { tokio::join!(reloads, requests) }).await;
        });
    }

    /// Waits for `asked`, or for a part to fail, and takes everything down in reverse.
    async fn run_until(
        mut self,
        asked: impl Future<Output = &'static str>,
    ) -> Result<(), AppError> {
        let fleet = &self.handover.fleet;
        // Each thread owns the only sender of its channel.
        let outcome = tokio::select! {
            biased;
            signal = asked => {
                tracing::info!(signal, "stopping");
                Ok(())
            }
            () = closed(fleet.lease.tenure.clone()) => Err(AppError::Ended { part: "the lease thread" }),
            () = closed(fleet.raft.state.clone()) => Err(AppError::Ended { part: "the raft thread" }),
            ended = self.tasks.join_next() => Err(why_ended(ended)),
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
        let fleet = &self.handover.fleet;
        fleet.raft.stop_campaigning();
        let hand_over = async {
            loop {
                vip_handover::before_stop(&self.handover, Instant::now() + HANDOVER).await;
                if !fleet.resign(Instant::now() + HANDOVER).await {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        if timeout(HANDOVER_RETRIES, hand_over).await.is_err() {
            tracing::error!(
                "timed out giving up this node's vote; the other voter may have no quorum"
            );
        }
        fleet.lease.inputs.send_command(LeaseCommand::Stop);
        let let_go = join("the lease thread", self.lease).await.is_some();
        self.shutdown.cancel();
        let drained = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(STOP, drained).await.is_err() {
            tracing::warn!("some tasks did not stop in time");
            self.tasks.shutdown().await;
        }
        fleet.raft.shutdown();
        let outcome = join("the raft thread", self.raft).await;
        // Only after a clean end of the lease thread: otherwise the guard has to remove what that thread may have left.
        if let Some(guard) = self.guard.filter(|_| let_go) {
            // It waits for the process to exit.
            drop(tokio::task::spawn_blocking(move || guard.shut_down()).await);
        }
        outcome.unwrap_or(Ok(())).map_err(AppError::from)
    }
}

/// Returns when the channel's sender is dropped.
async fn closed<T>(mut channel: watch::Receiver<T>) {
    while channel.changed().await.is_ok() {}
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
            tracing::warn!(part, "a thread did not stop in time");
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
    let waited =
        tokio::task::spawn_blocking(move || crash_guard::wait_for_previous_guard(&old, OLD_GUARD))
            .await;
    waited
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(system("wait for the previous agent's guard process"))?;
    let program = std::env::current_exe().map_err(system("locate the agent's executable"))?;
    let guard = Guard::start(program, run_dir).map_err(system("start the guard process"))?;
    Ok(Some(guard))
}

/// Replaces a guard that died.
async fn tend(guard: Guard, shutdown: CancellationToken) {
    let mut interval = tokio::time::interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            _ = interval.tick() => {
                if let Err(error) = guard.restart_if_dead() {
                    tracing::error!(%error, "cannot start the guard process: VIPs will not be cleaned up if this agent crashes");
                }
            }
        }
    }
}

/// A number that tells this run of the agent from every other.
fn draw_incarnation() -> Result<u64, AppError> {
    let drawn =
        getrandom::u64().map_err(|error| system("generate a random number")(error.into()))?;
    // 0 stands for "does not say".
    Ok(drawn.max(1))
}

/// What was changed in `agent.toml` since the node was admitted has no effect until it joins again, and is easy to overlook.
fn differences(config: &Config, member: Option<&Member>) -> Arc<[String]> {
    let lines = member.map(|member| bootstrap::differences(config, member)).unwrap_or_default();
    for difference in &lines {
        tracing::warn!(difference, "agent.toml differs from this node's registration in the fleet");
    }
    lines.into()
}
