//! Gives each task the handles that it needs, and starts it.

use std::collections::BTreeSet;
use std::sync::Arc;

use lvsmesh_core::model::Role;
use lvsmesh_kernel::Linux;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::optional_listener::OptionalListener;
use super::preflight::raise_open_file_limit;
use super::tasks::Spawner;
use crate::api::Api;
use crate::api::{ChangeHandles, Handles, PoolSync, Traces};
use crate::controllers::failover_readiness;
use crate::controllers::trial_observer::TrialObserverTask;
use crate::controllers::{
    address_report, auto_rollback, cluster_event_recorder, director_ranking, divergence,
    election_priority, failback, failover_trace, hash_scheduler_sync, local_journal_commit,
    mandatory_tracking, membership, override_expiry, peer_paths, real_server_readiness,
    release_trace, routing_rollback, set_authority, slow_first_entry, sole_voter_consent, uplinks,
    vip_handover,
};
use crate::crash_guard::Guard;
use crate::data_path::DataPath;
use crate::discovery::push_queue::PushQueues;
use crate::doctor::Doctor;
use crate::external_clients::secret_files::Secrets;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::ObserverSenders;
use crate::fleet::membership::removal_detection::{self, MembershipCheck};
use crate::fleet::reports::status_reports;
use crate::health::hints::{self, Hints};
use crate::health::last_checks::LastChecks;
use crate::health::on_demand::OnDemandChecks;
use crate::health::{self, slow_start};
use crate::lease::LeaseCommand;
use crate::metrics::{self, Sources, Traffic};
use crate::node::owned_kernel_objects::OwnerRecord;
use crate::notify::{delivery, hooks};
use crate::pki::handle::Pki;
use crate::pki::{lease_key_sync, renewal, rotation};
use crate::reconcile::{self, NodeReport, Reconciler, RoutedRound};
use crate::status::diagnostics::Diagnostics;
use crate::status::director_states::record_hold_changes;
use crate::status::ipvs_table::KernelReader;
use crate::status::local_node::LocalNode;
use crate::telemetry::Telemetry;
use crate::transport::rate_limit::RateLimiter;
use crate::ui::sessions::Sessions;
use crate::ui::{self, WebUi};
use crate::{connection_copy, discovery, routed_vips, service_registration};

pub(super) struct Wiring<'a> {
    pub(super) handles: Handles,
    local_node: Arc<LocalNode>,
    observer_senders: &'a ObserverSenders,
    metric_sources: Sources,
    routed_rounds: watch::Sender<Option<RoutedRound>>,
}

impl<'a> Wiring<'a> {
    pub(super) fn new(
        fleet: FleetHandle,
        local_node: Arc<LocalNode>,
        observer_senders: &'a ObserverSenders,
        sessions: Option<Sessions>,
        telemetry: &Telemetry,
    ) -> Self {
        let config = &local_node.startup_config;
        let failures = Arc::new(health::saved_failures::load(&config.run_dir));
        observer_senders.routed_results.send_modify(|results| results.failures = failures);
        let metric_sources = Sources {
            served: fleet.serving.subscribe(),
            observer: local_node.observer.clone(),
            survival: local_node.failover_readiness.clone(),
            raft: fleet.raft.clone(),
            lease: fleet.lease.clone(),
            report: local_node.node_report.clone(),
            membership: fleet.membership.clone(),
            credentials: local_node.credentials.clone(),
            traffic: Traffic::new(config.telemetry.real_servers),
            exemplars: telemetry.exemplars.clone(),
            undelivered: local_node.notification_failures.clone(),
            unpublished: local_node.registry_failures.clone(),
            node: config.name.clone(),
            status: metrics::fleet_status::LatestStatus::default(),
        };
        let sources = metric_sources.clone();
        let diagnostics = Diagnostics::new(telemetry.log_buffer.clone(), move || {
            let sources = sources.clone();
            async move { metrics::endpoint::text(&sources).await }
        });
        let (shutdown, login_rate_limiter) = (CancellationToken::new(), RateLimiter::default());
        let owner_record =
            OwnerRecord::in_data_dir(&config.data_dir).with_fallback_dir(&config.run_dir);
        let kernel_reader = KernelReader {
            fleet: fleet.clone(),
            owner_record,
            probe_templates: observer_senders.probe_templates.subscribe(),
        };
        let routed_rounds = watch::Sender::default();
        let handles = Handles {
            pki: Pki {
                fleet: fleet.clone(),
                credentials: local_node.credentials.clone(),
                keys: local_node.key_store.clone(),
                lease_keyring: local_node.lease_keyring.clone(),
                certificate_lifetime: config.certificate_lifetime,
                timing: config.beat.timing,
                rate_limit: login_rate_limiter.clone(),
            },
            data_path: DataPath {
                fleet: fleet.clone(),
                observer: local_node.observer.clone(),
                path_faults: observer_senders.own_path_faults.clone(),
                full_services: observer_senders.full_services.clone(),
                probe_templates: observer_senders.probe_templates.clone(),
                interfaces: config.interfaces.clone(),
                monitor_state: Arc::default(),
            },
            changes: ChangeHandles { fleet: fleet.clone(), observer: local_node.observer.clone() },
            handover: vip_handover::Handover {
                config: local_node.current_config.clone(),
                fleet: fleet.clone(),
                node_report: local_node.node_report.clone(),
                tracked_results: local_node.tracked_results.clone(),
                failback: local_node.failback.clone(),
                observer: local_node.observer.clone(),
                readiness: local_node.failover_readiness.clone(),
            },
            hash_scheduler_sync: hash_scheduler_sync::HashOrder {
                fleet: fleet.clone(),
                routed_rounds: routed_rounds.subscribe(),
                routes: observer_senders.routes.subscribe(),
                node_report: local_node.node_report.clone(),
            },
            pool_sync: PoolSync { fleet: fleet.clone(), push_queues: PushQueues::default() },
            traces: Traces { fleet: fleet.clone(), trace_buffer: telemetry.trace_buffer.clone() },
            doctor: Doctor {
                fleet: fleet.clone(),
                config: Arc::clone(config),
                config_differences: Arc::clone(&local_node.config_differences),
                credentials: local_node.credentials.clone(),
                report: local_node.node_report.clone(),
                observer: local_node.observer.clone(),
                failover_readiness: local_node.failover_readiness.clone(),
            },
            ui: WebUi {
                fleet: fleet.clone(),
                kernel: kernel_reader.clone(),
                last_checks: LastChecks::default(),
                sessions,
                requires_login: local_node.credentials.is_some(),
                login_rate_limiter,
                shutdown: shutdown.clone(),
            },
            reconcile_report: local_node.node_report.clone(),
            clone_detector: local_node.clone_detector.clone(),
            joins: local_node.joins.clone(),
            voter_shutdown_notices: watch::Sender::default(),
            hints: Hints::default(),
            on_demand_checks: OnDemandChecks::default(),
            allowed_programs: Arc::new(health::AllowedPrograms::with_scripts(config)),
            fleet,
            kernel_reader,
            diagnostics,
            shutdown,
        };
        Self { handles, local_node, observer_senders, metric_sources, routed_rounds }
    }

    fn fleet(&self) -> FleetHandle {
        self.handles.fleet.clone()
    }

    fn shutdown_token(&self) -> CancellationToken {
        self.handles.shutdown.clone()
    }

    /// Delays a task that only directors and voters need until this node is one, so that it never wakes up an ordinary
    /// real server.
    fn when_director_or_voter<F: Future<Output = ()>>(
        &self,
        task: F,
    ) -> impl Future<Output = ()> + use<F> {
        let (is_director, stop) = (self.is_director(), self.shutdown_token());
        let mut status = self.handles.fleet.raft.status.clone();
        async move {
            let needed =
                async { status.wait_for(|status| is_director || status.is_voter()).await.is_ok() };
            match stop.run_until_cancelled(needed).await {
                Some(true) => task.await,
                Some(false) | None => stop.cancelled().await,
            }
        }
    }

    /// Wraps a task so that it is cancelled at shutdown.
    fn until_shutdown<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let stop = self.shutdown_token();
        async move {
            stop.run_until_cancelled(task).await;
        }
    }

    fn is_director(&self) -> bool {
        self.local_node.startup_config.roles.contains(&Role::Director)
    }

    /// Spawns the tasks that program the kernel. Returns the state of the network links.
    pub(super) fn spawn_reconciler(
        &self,
        spawn: &mut Spawner<'_>,
        kernel: Linux,
        mut report: watch::Sender<NodeReport>,
        guard: Option<Guard>,
    ) -> watch::Receiver<reconcile::Links> {
        let (fleet, interfaces) = (&self.handles.fleet, &self.local_node.startup_config.interfaces);
        let stop = || self.shutdown_token();
        let (links_sender, links) = watch::channel(reconcile::Links::default());
        let (kernel_events_tx, kernel_events) = mpsc::channel(reconcile::KERNEL_EVENT_CAPACITY);
        let (reinsert_tx, reinsert_rx) = mpsc::channel(1);
        let served = fleet.serving.subscribe();
        let routed_results = self.observer_senders.routed_results.subscribe();
        let initial = reconcile::local_health_overlay::with_local_failures(
            served.borrow().clone(),
            &routed_results.borrow().failures,
        );
        let (applied_sender, applied) = watch::channel(initial);
        let (faults, routing_faults) = watch::channel(reconcile::routing::Faults::default());
        if self.is_director() {
            let published = std::mem::take(&mut report);
            let mandatory = mandatory_tracking::MandatoryTracking {
                own_id: fleet.identity.id,
                tracked: self.local_node.tracked_results.subscribe(),
                served: served.clone(),
                failover_state: self.observer_senders.failover_state.subscribe(),
                config: self.local_node.current_config.clone(),
                lease_status: fleet.lease.status.clone(),
                reconciled: report.subscribe(),
                report: published,
            };
            spawn.spawn_task("mandatory tracking", mandatory_tracking::run(mandatory, stop()));
            let (sender, routing_state) = watch::channel(applied.borrow().clone());
            let reverted_revision = self.observer_senders.faults.reverted_revision.clone();
            let rollback = routing_rollback::run(self.fleet(), sender, reverted_revision);
            spawn.spawn_task("rollback of routes", self.until_shutdown(rollback));
            let routing = reconcile::routing::Routing {
                own: fleet.identity.id,
                interfaces: interfaces.clone(),
                applied: routing_state,
                lease_status: fleet.lease.status.clone(),
                links: links.clone(),
                guard: guard.clone(),
                faults,
            };
            let lease = fleet.lease.inputs.clone();
            let on_progress = move |groups: &BTreeSet<String>| {
                lease.send_command(LeaseCommand::RoutesInstalled(groups.clone()));
            };
            let task = routing.run_with_progress(
                self.local_node.routing_progress.clone(),
                on_progress,
                stop(),
            );
            spawn.spawn_task("VIP routes", task);
            let routed = routed_vips::RoutedVips {
                fleet: self.fleet(),
                reconciler_rounds: self.routed_rounds.subscribe(),
                tracked_items: self.local_node.tracked_results.clone(),
                probe_results: self.observer_senders.routed_results.subscribe(),
                routing_daemon: self.local_node.startup_config.routing.clone(),
                hash_order: self.handles.hash_scheduler_sync.clone(),
                reorder_requests: reinsert_tx.clone(),
                routes: self.observer_senders.routes.clone(),
            };
            spawn.spawn_task("routed VIPs", routed_vips::run(routed, stop()));
            let trials = TrialObserverTask {
                own_id: fleet.identity.id,
                interfaces: interfaces.clone(),
                applied: fleet.raft.state.clone(),
                links: links.clone(),
                observations: self.observer_senders.trials.clone(),
            };
            spawn.spawn_task("groups on trial", self.until_shutdown(trials.run()));
        }
        let reconciler = Reconciler {
            routing: routing_faults,
            own: fleet.identity.id,
            interfaces: interfaces.clone(),
            kernel,
            record: self.handles.kernel_reader.owner_record.clone(),
            applied,
            links: links.clone(),
            news: kernel_events,
            out_of_order: reinsert_rx,
            lease: fleet.lease.clone(),
            guard,
            report,
            routed: self.routed_rounds.clone(),
            connections: fleet.connections.clone(),
        };
        let overlay =
            reconcile::local_health_overlay::run(served, routed_results, applied_sender, stop());
        spawn.spawn_task("local failures", overlay);
        let monitor = reconcile::monitor(links_sender, kernel_events_tx, stop());
        spawn.spawn_task("kernel monitor", monitor);
        let (mut applied, shutdown) = (reconciler.applied.clone(), stop());
        spawn.spawn_fallible_task("reconciler", async move {
            // Wait for the first applied entry: a joining node has only the member list, while its kernel may already
            // be serving.
            let joined =
                async { applied.wait_for(|applied| applied.state.applied() > 0).await.is_ok() };
            match shutdown.run_until_cancelled(joined).await {
                Some(true) => reconcile::run(reconciler, shutdown).await,
                Some(false) | None => Ok(()),
            }
        });
        let hash_order = self.handles.hash_scheduler_sync.clone();
        let task = hash_scheduler_sync::run(hash_order, reinsert_tx, stop());
        spawn.spawn_task("hash order", self.when_director_or_voter(task));
        links
    }

    pub(super) fn spawn_health_checks(
        &self,
        spawn: &mut Spawner<'_>,
        links: watch::Receiver<reconcile::Links>,
    ) {
        let LocalNode { startup_config, served_state, health_view, tracked_results, .. } =
            &*self.local_node;
        let stop = || self.shutdown_token();
        let resources = health::CheckResources {
            own: self.local_node.identity.id,
            files: raise_open_file_limit(),
            programs: Arc::clone(&self.handles.allowed_programs),
            channels: self.handles.fleet.channels.clone(),
            last_checks: self.handles.ui.last_checks.clone(),
            hints: self.handles.hints.clone(),
            on_demand: self.handles.on_demand_checks.clone(),
        };
        let standby = health::standby_probing::run(
            served_state.clone(),
            resources.clone(),
            Arc::clone(health_view),
            self.observer_senders.routed_results.clone(),
            stop(),
        );
        let progress = self.observer_senders.check_progress.clone();
        let probes = health::run(served_state.clone(), resources, progress, stop());
        spawn.spawn_on_own_thread("health checks", async {
            ((), ()) = tokio::join!(probes, standby);
        });
        let (fleet, failover) = (self.fleet(), self.observer_senders.failover_state.subscribe());
        let silence = hints::watch_for_silence(fleet, failover, self.handles.hints.clone());
        spawn.spawn_task("silent real servers", self.until_shutdown(silence));
        if startup_config.roles.contains(&Role::RealServer) {
            let listeners = hints::watch_listeners(self.fleet(), self.handles.hints.clone());
            spawn.spawn_task("listeners", self.until_shutdown(listeners));
        }
        let (run_dir, results) =
            (startup_config.run_dir.clone(), self.observer_senders.routed_results.subscribe());
        spawn.spawn_task("saved failures", health::saved_failures::run(run_dir, results, stop()));
        spawn.spawn_task("slow start", slow_start::run(served_state.clone(), stop()));
        let tracking = health::track::monitor_items(
            self.local_node.current_config.clone(),
            self.local_node.raft.state.clone(),
            tracked_results.clone(),
            self.local_node.tracked_details.clone(),
            self.local_node.observer.evidence.clone(),
            links,
        );
        spawn.spawn_task("tracking", self.until_shutdown(tracking));
    }

    /// Spawns discovery, publishing and notifications. `stopping` becomes true before the handover of a clean shutdown.
    pub(super) fn spawn_integrations(
        &self,
        spawn: &mut Spawner<'_>,
        stopping: &watch::Receiver<bool>,
    ) {
        let LocalNode { startup_config, served_state, observer, .. } = &*self.local_node;
        let stop = || self.shutdown_token();
        let secrets = || Secrets::below(&startup_config.secrets);
        let warnings = self.local_node.discovery_warnings.clone();
        let push_queues = self.handles.pool_sync.push_queues.clone();
        let checks = self.handles.on_demand_checks.clone();
        let discovery =
            discovery::run(self.fleet(), warnings, push_queues, secrets(), checks, stop());
        spawn.spawn_task("discovery", discovery);
        let registry_failures = self.local_node.registry_failures.clone();
        let publishing = service_registration::run(
            self.fleet(),
            observer.clone(),
            registry_failures,
            secrets(),
            stop(),
        );
        spawn.spawn_task("publishing", publishing);
        let notification_failures = self.local_node.notification_failures.clone();
        let notifications = delivery::run(
            served_state.clone(),
            observer.clone(),
            notification_failures,
            secrets(),
            stop(),
        );
        spawn.spawn_task("notifications", notifications);
        if self.is_director() {
            let reports = delivery::missing_holder::run(self.fleet(), observer.clone(), secrets());
            spawn.spawn_task("missing holder", self.until_shutdown(reports));
        }

        let hooks = hooks::Hooks {
            routing_progress: self.local_node.routing_progress.clone(),
            fleet: self.fleet(),
            config: self.local_node.current_config.clone(),
            script_results: self.observer_senders.notify_results.clone(),
            node_report: self.local_node.node_report.clone(),
            tracked_items: self.local_node.tracked_results.clone(),
        };
        let command = hooks::Subscriber {
            way: hooks::Sink::Command(startup_config.notify.clone()),
            pools: startup_config.notify_pools,
            real_servers: startup_config.notify_real_servers,
        };
        let fifo = hooks::Subscriber {
            way: hooks::Sink::Fifo(startup_config.notify_fifo.clone().unwrap_or_default()),
            pools: true,
            real_servers: true,
        };
        let scripts = hooks::Subscriber::of_scripts(&startup_config.notify_scripts, stopping);
        for subscriber in [command, fifo].into_iter().chain(scripts) {
            spawn.spawn_task("notify hooks", hooks::run(subscriber, hooks.clone(), stop()));
        }
    }

    pub(super) fn spawn_pki_tasks(&self, spawn: &mut Spawner<'_>) {
        let pki = || self.handles.pki.clone();
        spawn.spawn_task("certificate renewal", renewal::run(pki(), self.shutdown_token()));
        spawn.spawn_task("lease keys", lease_key_sync::run(pki(), self.shutdown_token()));
        spawn.spawn_task("key rotation", rotation::run(pki(), self.shutdown_token()));
    }

    pub(super) fn spawn_controllers(&self, spawn: &mut Spawner<'_>, telemetry: &Telemetry) {
        let LocalNode { identity, startup_config, raft, lease, node_report, observer, .. } =
            &*self.local_node;
        let (handles, stop) = (&self.handles, || self.shutdown_token());
        let (own_id, name, interfaces) = (identity.id, &identity.name, &startup_config.interfaces);
        let senders = self.observer_senders;
        let priority = election_priority::run(
            own_id,
            interfaces.clone(),
            raft.clone(),
            node_report.clone(),
            lease.clone(),
            stop(),
        );
        spawn.spawn_task("election priority", priority);
        let membership = membership::Membership {
            fleet: self.fleet(),
            resignations: handles.voter_shutdown_notices.clone(),
        };
        spawn.spawn_task("membership", membership::run(membership, stop()));
        let membership_check = MembershipCheck {
            identity: Arc::clone(identity),
            incarnation: handles.fleet.incarnation,
            raft: raft.clone(),
            channels: handles.fleet.channels.clone(),
            patience: handles.fleet.timeouts.answer,
            membership: handles.fleet.membership.clone(),
        };
        spawn.spawn_task("status reports", status_reports::run_collector(self.fleet(), stop()));
        let hold_changes =
            record_hold_changes(self.fleet(), self.local_node.hold_changed_unix_ms.clone());
        spawn.spawn_task("hold changes", self.until_shutdown(hold_changes));
        let consent =
            sole_voter_consent::run(self.fleet(), senders.faults.awaiting_consent.clone());
        spawn.spawn_task(
            "sole voter consent",
            self.when_director_or_voter(self.until_shutdown(consent)),
        );
        let comparison = divergence::run(self.fleet(), senders.faults.diverged_nodes.clone());
        spawn.spawn_task(
            "divergence check",
            self.when_director_or_voter(self.until_shutdown(comparison)),
        );
        spawn.spawn_task("idle channels", handles.fleet.channels.clone().close_idle(stop()));
        spawn.spawn_task("membership check", removal_detection::run(membership_check, stop()));
        spawn
            .spawn_task("commit of local changes", local_journal_commit::run(self.fleet(), stop()));
        spawn.spawn_task("removed real servers", discovery::removals::run(self.fleet(), stop()));
        let expiry =
            override_expiry::run(self.local_node.served_state.clone(), name.clone(), stop());
        spawn.spawn_task("override expiry", expiry);
        let rollback = auto_rollback::run(raft.clone(), observer.clone(), name.clone(), stop());
        spawn.spawn_task("automatic rollback", self.when_director_or_voter(rollback));
        let reporter = real_server_readiness::ReadinessReporter {
            fleet: self.fleet(),
            report: node_report.clone(),
        };
        spawn.spawn_task("readiness report", real_server_readiness::run(reporter, stop()));
        spawn.spawn_task("address report", address_report::run(self.fleet(), stop()));
        let monitor = cluster_event_recorder::EventMonitor {
            fleet: self.fleet(),
            notification_failures: self.local_node.notification_failures.clone(),
            registry_failures: self.local_node.registry_failures.clone(),
            observer: observer.clone(),
            other_path_faults: senders.other_path_faults.clone(),
            outages: senders.outages.clone(),
        };
        let recorder = cluster_event_recorder::run(monitor, stop());
        spawn.spawn_task("event monitor", self.when_director_or_voter(recorder));
        let failback = failback::run(handles.handover.clone(), stop());
        spawn.spawn_task("failback", self.when_director_or_voter(failback));
        let failover_state = senders.failover_state.clone();
        let ranking = director_ranking::rank_directors(handles.handover.clone(), failover_state);
        spawn.spawn_task("ranking", self.when_director_or_voter(self.until_shutdown(ranking)));
        let failover_traces = failover_trace::run(self.fleet(), telemetry.tracer(), stop());
        spawn.spawn_task("failover traces", self.when_director_or_voter(failover_traces));
        if telemetry.exports_traces {
            let release_traces = release_trace::run(self.fleet(), telemetry.tracer(), stop());
            spawn.spawn_task("release traces", self.when_director_or_voter(release_traces));
        }
        let first_entry = self.until_shutdown(slow_first_entry::run(self.fleet()));
        spawn.spawn_task("first entry", self.when_director_or_voter(first_entry));
        let prober = failover_readiness::Prober {
            uses_path_probes: self.local_node.credentials.is_some(),
            fleet: self.fleet(),
            config: self.local_node.current_config.clone(),
            readiness: self.local_node.failover_readiness.clone(),
            doctor: handles.doctor.clone(),
        };
        spawn.spawn_task("failover readiness", failover_readiness::run(prober, stop()));
        if self.local_node.credentials.is_some() {
            let readiness = self.local_node.failover_readiness.clone();
            let paths = peer_paths::run(self.fleet(), Arc::clone(startup_config), readiness);
            spawn.spawn_task("peer paths", self.when_director_or_voter(self.until_shutdown(paths)));
        }
        if self.is_director() {
            let authority = set_authority::run(self.fleet(), observer.failover_state.clone());
            spawn.spawn_task("set authority", self.until_shutdown(authority));
            spawn.spawn_task("data path", handles.data_path.clone().run(stop()));
            let probes = uplinks::probe_uplinks(
                raft.clone(),
                handles.fleet.lease.clone(),
                interfaces.clone(),
                observer.clone(),
                senders.uplinks.clone(),
            );
            let (copy, channels) =
                (handles.fleet.connections.clone(), handles.fleet.channels.clone());
            let sender = connection_copy::run(copy, channels, own_id, name.clone());
            // On its own thread, so that a flood of connections delays no other task.
            spawn.spawn_on_own_thread("connection copy", self.until_shutdown(sender));
            // On its own thread, because listing routes and addresses blocks.
            spawn.spawn_on_own_thread("uplink probes", self.until_shutdown(probes));
        }
    }

    /// Spawns the gRPC server, the metrics endpoint and exporter, and the web UI.
    pub(super) fn spawn_servers(
        &self,
        spawn: &mut Spawner<'_>,
        api: Api,
        metrics_listener: OptionalListener,
        ui_listener: Option<OptionalListener>,
        telemetry: &Telemetry,
    ) {
        let sources = || self.metric_sources.clone();
        let status = sources().status.run(self.fleet());
        spawn.spawn_task("status for metrics", self.until_shutdown(status));
        if let Some(meter) = telemetry.meter() {
            metrics::export(&meter, &self.metric_sources);
            spawn.spawn_task("IPVS counters", sources().run_traffic_refresh(self.shutdown_token()));
        }
        let errors = &self.observer_senders.faults.listener_errors;
        if let Some(ui_listener) = ui_listener {
            let listener = ui_listener.bound(errors.clone());
            let (web_ui, stop) = (self.handles.ui.clone(), self.shutdown_token());
            spawn.spawn_task("web UI", async move {
                if let Some(listener) = stop.run_until_cancelled(listener).await {
                    ui::serve(listener, web_ui).await;
                }
            });
        }
        let listener = metrics_listener.bound(errors.clone());
        let (metric_sources, stop) = (sources(), self.shutdown_token());
        spawn.spawn_task("metrics endpoint", async move {
            if let Some(listener) = stop.run_until_cancelled(listener).await {
                metrics::endpoint::serve(listener, metric_sources, stop).await;
            }
        });
        let targets = metrics::scrape_targets::router(self.handles.fleet.raft.clone());
        let routes = metrics::endpoint::router(sources()).merge(targets);
        spawn.spawn_fallible_task("gRPC server", api.serve(self.handles.clone(), routes));
    }
}
