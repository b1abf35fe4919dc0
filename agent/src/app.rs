//! Starts and connects the agent's components, and stops them in reverse order.
//!
//! The agent is configured by `agent.toml` and the data directory, and runs until SIGTERM or SIGINT. SIGHUP reloads the
//! settings that need no restart. Starting and stopping leave the kernel state unchanged, except for what releasing the
//! lease removes.

mod auto_join;
mod error;
mod first_start;
pub mod forgotten;
mod older_members;
mod optional_listener;
mod preflight;
mod reload;
mod systemd;
mod tasks;
mod unit_socket;
mod web_ui;
mod wiring;

pub use first_start::{StartError, start_agent};
pub use reload::keys_needing_restart;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_core::kernel_target::HANDOVER_TIME;
use lvsmesh_core::model::{Member, Role};
use lvsmesh_kernel::Linux;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use sd_notify::NotifyState;
use tokio::signal::unix::Signal;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

pub use auto_join::join_if_configured;
pub use error::AppError;
use error::system_error;
use optional_listener::OptionalListener;
use preflight::{create_run_dir, warn_without_ipvs};
use reload::Reloader;
use systemd::{feed_watchdog, notify_systemd, register_signals};
use tasks::{Spawner, TaskExit, task_exit_error};
pub use unit_socket::UnitRequest;
use wiring::Wiring;

use self::forgotten::Ending;
use crate::api::Api;
use crate::config::Config;
use crate::connection_copy::ConnectionCopy;
use crate::controllers::vip_handover;
use crate::controllers::vip_handover::Handover;
use crate::crash_guard::{self, Guard};
use crate::discovery::warnings::SourceWarnings;
use crate::external_clients::delivery_failures::DeliveryFailures;
use crate::fleet::calls::leader_forwarding::Leader;
use crate::fleet::calls::timeouts::Timeouts;
use crate::fleet::changes::served_state::ServedState;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::failback_handle::FailbackHandle;
use crate::fleet::local::local_service_health::{Observer, ObserverSenders};
use crate::fleet::membership::clone_detection::CloneDetector;
use crate::fleet::membership::join_tracker::JoinTracker;
use crate::fleet::membership::removal_detection::{self, MembershipState};
use crate::fleet::reports::status_report_store::StatusReports;
use crate::fleet::sets::failover_traces::FailoverTraces;
use crate::fleet::sets::set_handovers::SetHandovers;
use crate::health::AllowedPrograms;
use crate::health::track::results::TrackedResults;
use crate::lease::{self, Demotion, LeaseCommand, LeaseThreadConfig};
use crate::node::identity::Identity;
use crate::node::listening_sockets::Listeners;
use crate::pki::key_store::KeyStore;
use crate::pki::lease_keyring::LeaseKeyring;
use crate::raft::applied_index::AppliedIndex;
use crate::raft::transport::Origin;
use crate::raft::{self, RaftError};
use crate::reconcile::NodeReport;
use crate::scripts::Runner;
use crate::setup::bootstrap::{self, BootstrapError};
use crate::setup::rejoin;
use crate::status::local_node::LocalNode;
use crate::telemetry::Telemetry;
use crate::tls::credentials::Credentials;
use crate::transport::channels::Channels;
use crate::transport::dial::Connector;
use crate::transport::peer_routes::PeerRoutes;

/// Maximum wait for the previous agent's guard process to finish.
const OLD_GUARD_TIMEOUT: Duration = HANDOVER_TIME.saturating_add(Duration::from_secs(5));
/// Timeout of each of two shutdown steps: the leader's handover, and a voter's demotion in a two-voter fleet.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(4);
/// Total time for which a two-voter fleet retries the handover and the demotion, because a slow disk can delay them.
/// Together with [`STOP_TIMEOUT`], it fits the unit's `TimeoutStopSec`.
const HANDOVER_RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum wait for a task or thread to stop. After that, it is left to the process exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the agent until it receives a stop signal. `path` is the configuration file.
///
/// # Errors
///
/// If the agent cannot start, or an essential component fails.
pub async fn run(
    config: Config,
    path: &Path,
    insecure: bool,
    telemetry: &Telemetry,
) -> Result<Ending, AppError> {
    let identity = rejoin::load_identity_or_rejoin(&config, insecure).await?;
    let credentials = bootstrap::credentials(&config, insecure)?;
    let keys = bootstrap::keys(&config, insecure)?;
    if let Some(credentials) = &credentials {
        credentials.check_fleet(&identity.fleet).map_err(BootstrapError::from)?;
    }
    lvsmesh_kernel::share_address_list().map_err(system_error("subscribe to address changes"))?;
    let (hangups, mut stop_signals) = register_signals()?;
    Runner::in_run_dir(&config.run_dir).report_agent_started().await;
    let senders = ObserverSenders::default();
    let mut agent =
        Agent::start(&config, Arc::new(identity), credentials.clone(), keys, &senders, telemetry)
            .await?;
    let fleet = &agent.handover.fleet;
    tracing::info!(
        node = config.name,
        fleet = fleet.identity.fleet,
        id = %fleet.identity.id,
        grpc = %config.listen.grpc,
        revision = fleet.raft.state.borrow().state.revision(),
        "ready"
    );
    let reloader = Reloader {
        config_path: path.to_owned(),
        config: agent.config.clone(),
        allowed_programs: Arc::clone(&agent.allowed_programs),
        config_warning: senders.faults.config_warning.clone(),
        notify_results: senders.notify_results.clone(),
        credentials,
        log_filter: telemetry.log_filter.clone(),
        last_certificate_warning: None,
    };
    agent.spawn_systemd_request_handler(&config, reloader, hangups);
    notify_systemd(&[NotifyState::Ready]);
    let Some(rejoin) = agent.run_until(stop_signals.recv()).await? else { return Ok(Ending::Exit) };
    tokio::select! {
        _ = stop_signals.recv() => Ok(Ending::Exit),
        () = feed_watchdog(|| raw_now().0, CancellationToken::new()) => Ok(Ending::Exit),
        joined = rejoin.run(&config) => Ok(joined.map(|()| Ending::Restart)?),
    }
}

/// The agent's running threads and tasks.
struct Agent {
    config: watch::Sender<Arc<Config>>,
    allowed_programs: Arc<AllowedPrograms>,
    handover: Handover,
    /// Whether the agent is stopping. Set before the VIP handover, whereas `shutdown` is cancelled after it.
    stopping: watch::Sender<bool>,
    shutdown: CancellationToken,
    /// Tasks that run until `shutdown` is cancelled. None of them may end earlier.
    tasks: JoinSet<TaskExit>,
    raft_thread: JoinHandle<Result<(), RaftError>>,
    lease_thread: JoinHandle<()>,
    guard: Option<Guard>,
}

impl Agent {
    async fn start(
        config: &Config,
        identity: Arc<Identity>,
        credentials: Option<Credentials>,
        key_store: Option<KeyStore>,
        senders: &ObserverSenders,
        telemetry: &Telemetry,
    ) -> Result<Self, AppError> {
        // Bind the ports first, so that nothing has to be undone if another program uses them.
        let api = Api::bind(config.listen.grpc).await?;
        let metrics_listener = OptionalListener::bind("metrics", config.listen.metrics).await;
        let ui_listener = match config.listen.page {
            Some(address) => Some(OptionalListener::bind("page", address).await),
            None => None,
        };
        let sessions = web_ui::open_sessions(config, &identity.fleet, credentials.is_some())?;
        let store = raft::open_log(&bootstrap::log_path(&config.data_dir))?;
        let connector = Connector::new(credentials.clone());
        older_members::check(&store, (identity.id, identity.epoch), &connector).await?;
        let kernel = Linux::open()?;
        if config.roles.contains(&Role::Director) {
            warn_without_ipvs().await;
        }
        create_run_dir(&config.run_dir)?;
        let api = api.with_local_socket(&config.run_dir);
        let applied_index = AppliedIndex::open(&config.run_dir, &identity.fleet, identity.id)
            .map_err(system_error("open the applied index file"))?;
        let guard = start_guard(config).await?;

        let connector = connector.with_routes(PeerRoutes::default());
        let (inputs, receiver) =
            lease::queue().map_err(system_error("create the lease thread's queue"))?;
        let incarnation = generate_incarnation()?;
        let origin = Origin {
            own: identity.id,
            fleet: identity.fleet.clone(),
            incarnation,
            epoch: identity.epoch,
            address: config.advertise.grpc,
        };
        let (outbox, transport) = raft::transport::transport(origin, connector.clone());
        let lease_inputs = inputs.clone();
        let send_to_lease = Box::new(move |input| lease_inputs.send(input));
        let (raft, raft_thread) = raft::spawn(store, applied_index, send_to_lease, outbox)?;
        let channels =
            Channels::new(connector.with_authenticator(raft.authenticator(identity.epoch)));
        let timeouts = Timeouts::from(&config.beat.timing);
        let membership = MembershipState::new(raft.clone());
        // Check the membership before the lease thread starts, because this node campaigns from then on.
        let state = raft.state.borrow().state.clone();
        credentials.iter().for_each(|credentials| credentials.set_member_keys(state.join_tokens()));
        let advertised = config.advertise.grpc;
        let clone_check = removal_detection::precheck(
            &channels,
            &identity,
            incarnation,
            &state,
            advertised,
            timeouts.answer,
        );
        let removal = removal_detection::stored_removal(&config.data_dir, &identity, &state);
        if let Some(non_member) = clone_check.await.or(removal) {
            membership.mark_non_member(&non_member);
            // The Raft thread answers in order, so it has then withdrawn this node's vote from the lease thread.
            raft.last_log_position().await;
        }
        let member = state.member(identity.id).cloned();
        let lease_keyring = LeaseKeyring::new(Arc::clone(&identity), &config.data_dir);
        let lease_keys = lease_keyring.valid_keys(state.lease_keys());
        lease_keyring.set_active(&lease_keys);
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
        let demotion = Demotion::register().map_err(system_error("register signal handlers"))?;
        let (lease, lease_thread) = lease::spawn(lease_config, receiver, raft.clone())?;

        let serving = ServedState::new(raft.clone(), lease.tenure.clone());
        let (report, report_rx) = watch::channel(NodeReport::default());
        let current_config = watch::Sender::new(Arc::new(config.clone()));
        let started_unix_ms = unix_ms();
        let observer =
            Observer::new(lease.tenure.clone(), lease.status.clone(), report_rx.clone(), senders);
        let local = Arc::new(LocalNode {
            identity: Arc::clone(&identity),
            incarnation,
            started_unix_ms,
            membership: membership.clone(),
            hold_changed_unix_ms: watch::Sender::new(started_unix_ms),
            startup_config: Arc::new(config.clone()),
            current_config: current_config.subscribe(),
            config_differences: config_differences(config, member.as_ref()),
            raft: raft.clone(),
            served_state: serving.clone(),
            lease: lease.clone(),
            observer,
            node_report: report_rx,
            routing_progress: watch::Sender::default(),
            clone_detector: CloneDetector::default(),
            joins: JoinTracker::default(),
            listening_sockets: Listeners::default(),
            connections: ConnectionCopy::default(),
            failback: FailbackHandle::default(),
            failover_readiness: watch::Sender::default(),
            tracked_results: watch::Sender::new(TrackedResults::initial(&config.track)),
            tracked_details: watch::Sender::default(),
            health_view: Arc::default(),
            discovery_warnings: SourceWarnings::default(),
            notification_failures: DeliveryFailures::default(),
            registry_failures: DeliveryFailures::default(),
            credentials,
            key_store,
            lease_keyring,
            ui_origin: sessions.as_ref().map_or_default(|it| it.origin.clone()),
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
            connections: local.connections.clone(),
            failback: local.failback.clone(),
            set_handovers: SetHandovers::default(),
            failover_traces: FailoverTraces::new(telemetry.exports_traces),
        };

        let wiring = Wiring::new(fleet, local, senders, sessions, telemetry);
        let mut agent = Self {
            config: current_config,
            allowed_programs: Arc::clone(&wiring.handles.allowed_programs),
            handover: wiring.handles.handover.clone(),
            stopping: watch::Sender::new(false),
            shutdown: wiring.handles.shutdown.clone(),
            tasks: JoinSet::new(),
            raft_thread,
            lease_thread,
            guard,
        };
        let spawn = &mut Spawner(&mut agent.tasks);
        let (fleet, stop) = (&wiring.handles.fleet, || agent.shutdown.clone());
        let counters = Arc::clone(&fleet.lease.counters);
        let priority = demotion.run(fleet.lease.favoured.clone(), Arc::clone(&counters), stop());
        spawn.spawn_task("lease thread priority", priority);
        spawn.spawn_task("systemd watchdog", feed_watchdog(move || counters.turns.get(), stop()));
        spawn.spawn_task("Raft transport", transport.run(fleet.raft.clone(), stop()));
        let store_removal = removal_detection::store_removal(
            fleet.membership.clone(),
            Arc::clone(&fleet.identity),
            config.data_dir.clone(),
        );
        let shutdown = stop();
        spawn.spawn_task("removal record", async move {
            shutdown.run_until_cancelled(store_removal).await;
            shutdown.cancelled().await;
        });
        if let Some(guard) = agent.guard.clone() {
            spawn.spawn_task("guard supervisor", supervise_guard(guard, stop()));
        }
        let links = wiring.spawn_reconciler(spawn, kernel, report, agent.guard.clone());
        wiring.spawn_health_checks(spawn, links);
        wiring.spawn_integrations(spawn, &agent.stopping.subscribe());
        wiring.spawn_pki_tasks(spawn);
        wiring.spawn_controllers(spawn, telemetry);
        wiring.spawn_servers(spawn, api, metrics_listener, ui_listener, telemetry);
        Ok(agent)
    }

    /// Starts the task that serves SIGHUP and each [`UnitRequest`].
    fn spawn_systemd_request_handler(
        &mut self,
        config: &Config,
        reloader: Reloader,
        hangups: Signal,
    ) {
        let shared = (Arc::new(Mutex::new(reloader)), self.handover.clone(), self.stopping.clone());
        let (reloads, shutdown) =
            (reload::run(Arc::clone(&shared.0), hangups), self.shutdown.clone());
        let requests = unit_socket::serve(&config.run_dir, move |request| {
            let (reloader, handover, stopping) = shared.clone();
            async move {
                match request {
                    UnitRequest::Reload => reloader.lock().await.reload().await?,
                    UnitRequest::CheckCaughtUp => {
                        let state = handover.fleet.applied_state();
                        let raft = handover.fleet.raft.status.borrow().clone();
                        let links = handover.readiness.borrow().links.clone();
                        first_start::check_caught_up(&state, &raft, links.as_ref())?;
                    }
                    UnitRequest::HandOver => {
                        stopping.send_replace(true);
                        handover.fleet.raft.stop_campaigning();
                        vip_handover::before_stop(&handover, Instant::now() + HANDOVER_TIMEOUT)
                            .await;
                    }
                }
                Ok(())
            }
        });
        Spawner(&mut self.tasks).spawn_task("configuration reload", async move {
            shutdown.run_until_cancelled(async { tokio::join!(reloads, requests) }).await;
        });
    }

    /// Waits for `stop_signal` or for a component to fail, then stops everything in reverse order. An
    /// ephemeral node also stops when it was removed, and then returns what it needs to join again.
    async fn run_until(
        mut self,
        stop_signal: impl Future<Output = &'static str>,
    ) -> Result<Option<forgotten::Rejoin>, AppError> {
        let (fleet, config) = (&self.handover.fleet, self.config.borrow().clone());
        let migration = older_members::raise_or_leave(&fleet.raft, &fleet.channels);
        // Each thread owns the only sender of its channel.
        let outcome = tokio::select! {
            biased;
            signal = stop_signal => {
                tracing::info!(signal, "stopping");
                Ok(None)
            }
            rejoin = forgotten::wait_for_removal(fleet, &config) => Ok(Some(rejoin)),
            () = wait_for_sender_drop(fleet.lease.tenure.clone()) => Err(AppError::Ended { part: "the lease thread" }),
            () = wait_for_sender_drop(fleet.raft.state.clone()) => Err(AppError::Ended { part: "the raft thread" }),
            ended = self.tasks.join_next() => Err(task_exit_error(ended)),
            Err(error) = migration => Err(error),
        };
        if !matches!(outcome, Ok(Some(_))) {
            notify_systemd(&[NotifyState::Stopping]);
        }
        let raft_result = self.stop().await;
        // Prefer the Raft thread's own error, which is more specific than `Ended`.
        match outcome {
            Err(AppError::Ended { .. }) => raft_result.and(outcome),
            outcome => outcome.and_then(|rejoin| raft_result.map(|()| rejoin)),
        }
    }

    /// Hands over the lease while the successor is still reachable, then stops the lease thread, the tasks, the Raft
    /// thread and the guard.
    async fn stop(mut self) -> Result<(), AppError> {
        self.stopping.send_replace(true);
        let fleet = &self.handover.fleet;
        fleet.raft.stop_campaigning();
        let hand_over = async {
            loop {
                vip_handover::before_stop(&self.handover, Instant::now() + HANDOVER_TIMEOUT).await;
                if !fleet.give_up_vote(Instant::now() + HANDOVER_TIMEOUT).await {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        if timeout(HANDOVER_RETRY_TIMEOUT, hand_over).await.is_err() {
            tracing::error!(
                "timed out giving up this node's vote; the other voter may have no quorum"
            );
        }
        fleet.lease.inputs.send_command(LeaseCommand::Stop);
        let lease_thread_joined =
            join_thread("the lease thread", self.lease_thread).await.is_some();
        self.shutdown.cancel();
        let drained = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(HANDOVER_TIME + STOP_TIMEOUT, drained).await.is_err() {
            tracing::warn!("some tasks did not stop in time");
            // A task that blocks its worker cannot be aborted.
            let _elapsed = timeout(STOP_TIMEOUT, self.tasks.shutdown()).await;
        }
        fleet.raft.shutdown();
        let outcome = join_thread("the raft thread", self.raft_thread).await;
        // Dismiss the guard only if the lease thread exited cleanly. Otherwise the guard must remove what that thread
        // left behind.
        if let Some(guard) = self.guard.filter(|_| lease_thread_joined) {
            // `done` blocks until the guard process exits.
            drop(tokio::task::spawn_blocking(move || guard.shut_down()).await);
        }
        outcome.unwrap_or(Ok(())).map_err(AppError::from)
    }
}

async fn wait_for_sender_drop<T>(mut channel: watch::Receiver<T>) {
    while channel.changed().await.is_ok() {}
}

/// Joins a thread without blocking the async runtime. Returns `None` if the thread panicked or did not exit in time.
async fn join_thread<T: Send + 'static>(part: &'static str, thread: JoinHandle<T>) -> Option<T> {
    let joined = timeout(STOP_TIMEOUT, tokio::task::spawn_blocking(move || thread.join())).await;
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

/// Starts the guard process on a director. First waits for the previous agent's guard, which may still be cleaning up,
/// because two guards would undo each other's work.
async fn start_guard(config: &Config) -> Result<Option<Guard>, AppError> {
    if !config.roles.contains(&Role::Director) {
        return Ok(None);
    }
    let run_dir = config.run_dir.clone();
    let old = run_dir.clone();
    let waited = tokio::task::spawn_blocking(move || {
        crash_guard::wait_for_previous_guard(&old, OLD_GUARD_TIMEOUT)
    })
    .await;
    waited
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(system_error("wait for the previous agent's guard process"))?;
    let program = std::env::current_exe().map_err(system_error("locate the agent's executable"))?;
    let guard = Guard::start(program, run_dir).map_err(system_error("start the guard process"))?;
    Ok(Some(guard))
}

/// Restarts the guard process whenever it has died.
async fn supervise_guard(guard: Guard, shutdown: CancellationToken) {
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

/// Generates the random number that identifies this run of the agent.
fn generate_incarnation() -> Result<u64, AppError> {
    let random =
        getrandom::u64().map_err(|error| system_error("generate a random number")(error.into()))?;
    // 0 is reserved for agents that report no incarnation.
    Ok(random.max(1))
}

/// Logs and returns the settings in `agent.toml` that differ from this node's registration. Such changes are easy to
/// overlook, because they have no effect until the node rejoins.
fn config_differences(config: &Config, member: Option<&Member>) -> Arc<[String]> {
    let lines = member.map_or_default(|member| bootstrap::differences(config, member));
    for difference in &lines {
        tracing::warn!(difference, "agent.toml differs from this node's registration in the fleet");
    }
    lines.into()
}
