//! Gives each task the handles that it needs, and starts it.

use std::collections::BTreeSet;
use std::sync::Arc;

use lvsmesh_core::model::Role;
use lvsmesh_kernel::Linux;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::optional_listener::bound;
use super::preflight::open_files;
use super::tasks::Spawner;
use crate::api::Api;
use crate::api::{ChangeHandles, Handles, PoolSync, Traces};
use crate::controllers::failover_readiness;
use crate::controllers::{
    auto_rollback, cluster_event_recorder, director_ranking, divergence, election_priority,
    failback, failover_trace, hash_scheduler_sync, local_journal_commit, mandatory_tracking,
    membership, override_expiry, real_server_readiness, routing_rollback, sole_voter_consent,
    uplinks, vip_handover,
};
use crate::crash_guard::Guard;
use crate::data_path::DataPath;
use crate::discovery::push_queue::PushQueues;
use crate::doctor::Doctor;
use crate::external_clients::secret_files::Secrets;
use crate::fleet::handle::FleetHandle;
use crate::fleet::removal_detection::{self, MembershipCheck};
use crate::fleet::status_reports;
use crate::health::{self, slow_start};
use crate::metrics::endpoint::{Endpoint, EndpointError};
use crate::metrics::{self, Sources, Traffic};
use crate::node::owned_kernel_objects::OwnerRecord;
use crate::notify::{delivery, hooks};
use crate::pki::handle::Pki;
use crate::pki::{lease_key_sync, renewal, rotation};
use crate::reconcile::{self, NodeReport, Reconciler, RoutedRound};
use crate::status::diagnostics::Diagnostics;
use crate::status::ipvs_table::KernelReader;
use crate::status::local_node::LocalNode;
use crate::telemetry::Telemetry;
use crate::transport::rate_limit::RateLimiter;
use crate::ui::sessions::Sessions;
use crate::ui::{ListenError, UiListener, WebUi};
use crate::{discovery, routed_vips, service_registration};

pub(super) struct Wiring {
    pub(super) handles: Handles,
    local: Arc<LocalNode>,
    metrics: Sources,
    rounds: watch::Sender<Option<RoutedRound>>,
    /// The claimed VIP groups whose routes are installed.
    routed: watch::Sender<BTreeSet<String>>,
}

impl Wiring {
    pub(super) fn new(
        fleet: FleetHandle,
        local: Arc<LocalNode>,
        sessions: Option<Sessions>,
        telemetry: &Telemetry,
    ) -> Self {
        let config = &local.config;
        let failures = Arc::new(health::saved_failures::load(&config.run_dir));
        local.observer.routed_results.send_modify(|results| results.failures = failures);
        let metrics = Sources {
            served: fleet.serving.subscribe(),
            observer: local.observer.clone(),
            survival: local.survival.clone(),
            raft: fleet.raft.clone(),
            lease: fleet.lease.clone(),
            report: local.report.clone(),
            membership: fleet.membership.clone(),
            credentials: local.credentials.clone(),
            traffic: Traffic::new(config.telemetry.real_servers),
            exemplars: telemetry.exemplars(),
            undelivered: local.undelivered.clone(),
            unpublished: local.unpublished.clone(),
            node: config.name.clone(),
        };
        let sources = metrics.clone();
        let diagnostics = Diagnostics::new(telemetry.recent(), move || {
            let sources = sources.clone();
            async move { metrics::endpoint::text(&sources).await }
        });
        let (shutdown, rate_limit) = (CancellationToken::new(), RateLimiter::default());
        let owned = OwnerRecord::below(&config.data_dir).or_below(&config.run_dir);
        let kernel = KernelReader {
            fleet: fleet.clone(),
            owned,
            probe_templates: local.observer.probe_templates.subscribe(),
        };
        let rounds = watch::Sender::default();
        let handles = Handles {
            pki: Pki {
                fleet: fleet.clone(),
                credentials: local.credentials.clone(),
                keys: local.keys.clone(),
                lease_keyring: local.lease_keyring.clone(),
                certificate_lifetime: config.certificate_lifetime,
                rate_limit: rate_limit.clone(),
            },
            data_path: DataPath {
                fleet: fleet.clone(),
                observer: local.observer.clone(),
                interfaces: config.interfaces.clone(),
                memory: Arc::default(),
            },
            changes: ChangeHandles { fleet: fleet.clone(), observer: local.observer.clone() },
            handover: vip_handover::Handover {
                config: local.reloaded.clone(),
                fleet: fleet.clone(),
                report: local.report.clone(),
                tracked: local.tracked.clone(),
                failback: local.failback.clone(),
                observer: local.observer.clone(),
                survival: local.survival.clone(),
            },
            hash_order: hash_scheduler_sync::HashOrder {
                fleet: fleet.clone(),
                rounds: rounds.subscribe(),
                routes: local.observer.routes.subscribe(),
                report: local.report.clone(),
            },
            pools: PoolSync { fleet: fleet.clone(), push_queues: PushQueues::default() },
            traces: Traces { fleet: fleet.clone(), trace_buffer: telemetry.memory() },
            doctor: Doctor {
                fleet: fleet.clone(),
                config: Arc::clone(config),
                differences: Arc::clone(&local.differences),
                credentials: local.credentials.clone(),
                report: local.report.clone(),
                observer: local.observer.clone(),
                survival: local.survival.clone(),
            },
            ui: WebUi {
                fleet: fleet.clone(),
                kernel: kernel.clone(),
                sessions,
                authenticated: local.credentials.is_some(),
                rate_limit,
                shutdown: shutdown.clone(),
            },
            reconcile_report: local.report.clone(),
            clones: local.clones.clone(),
            resignations: watch::Sender::default(),
            programs: Arc::new(health::AllowedPrograms::with_scripts(config)),
            fleet,
            kernel,
            diagnostics,
            shutdown,
        };
        Self { handles, local, metrics, rounds, routed: watch::Sender::default() }
    }

    fn fleet(&self) -> FleetHandle {
        self.handles.fleet.clone()
    }

    fn stop(&self) -> CancellationToken {
        self.handles.shutdown.clone()
    }

    /// Delays a task that only directors and voters need until this node is one, so that it never wakes up an ordinary real server.
    fn once_needed<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let (director, stop) = (self.is_director(), self.stop());
        let mut status = self.handles.fleet.raft.status.clone();
        async move {
            let needed =
                async { status.wait_for(|status| director || status.is_voter()).await.is_ok() };
            match stop.run_until_cancelled(needed).await {
                Some(true) => task.await,
                Some(false) | None => stop.cancelled().await,
            }
        }
    }

    /// Cancels a task at shutdown.
    fn until_stopped<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let stop = self.stop();
        async move {
            stop.run_until_cancelled(task).await;
        }
    }

    fn is_director(&self) -> bool {
        self.local.config.roles.contains(&Role::Director)
    }

    /// Starts what programs the kernel. Returns the state of the links.
    pub(super) fn reconciler(
        &self,
        spawn: &mut Spawner<'_>,
        kernel: Linux,
        mut report: watch::Sender<NodeReport>,
        guard: Option<Guard>,
    ) -> watch::Receiver<reconcile::Links> {
        let (fleet, interfaces) = (&self.handles.fleet, &self.local.config.interfaces);
        let (links_sender, links) = watch::channel(reconcile::Links::default());
        let (news_sender, news) = mpsc::channel(reconcile::NEWS);
        let (unordered, out_of_order) = mpsc::channel(1);
        let served = fleet.serving.subscribe();
        let probed = self.local.observer.routed_results.subscribe();
        let initial = reconcile::local_health_overlay::overlay(
            served.borrow().clone(),
            &probed.borrow().failures,
        );
        let (applied_sender, applied) = watch::channel(initial);
        let (faults, routing_faults) = watch::channel(reconcile::routing::Faults::default());
        if self.is_director() {
            let published = std::mem::take(&mut report);
            let mandatory = mandatory_tracking::run(
                report.subscribe(),
                self.local.tracked.subscribe(),
                published,
            );
            spawn.part("mandatory tracking", self.until_stopped(mandatory));
            let (sender, routing_state) = watch::channel(applied.borrow().clone());
            let rollback =
                routing_rollback::run(self.fleet(), sender, self.local.observer.faults.clone());
            spawn.part("rollback of routes", self.until_stopped(rollback));
            let routing = reconcile::routing::Routing {
                interfaces: interfaces.clone(),
                applied: routing_state,
                outlook: fleet.lease.outlook.clone(),
                links: links.clone(),
                guard: guard.clone(),
                faults,
            };
            spawn.part("VIP routes", routing.run_reporting(self.routed.clone(), self.stop()));
            let routed = routed_vips::RoutedVips {
                fleet: self.fleet(),
                rounds: self.rounds.subscribe(),
                tracked: self.local.tracked.clone(),
                probed: self.local.observer.routed_results.subscribe(),
                daemon: self.local.config.routing.clone(),
                hash_order: self.handles.hash_order.clone(),
                put_back: unordered.clone(),
                routes: self.local.observer.routes.clone(),
            };
            spawn.part("routed VIPs", routed_vips::run(routed, self.stop()));
        }
        let reconciler = Reconciler {
            routing: routing_faults,
            own: fleet.identity.id,
            interfaces: interfaces.clone(),
            kernel,
            record: self.handles.kernel.owned.clone(),
            applied,
            links: links.clone(),
            news,
            out_of_order,
            lease: fleet.lease.clone(),
            guard,
            report,
            routed: self.rounds.clone(),
        };
        spawn.part(
            "local failures",
            reconcile::local_health_overlay::run(served, probed, applied_sender, self.stop()),
        );
        spawn.part("kernel monitor", reconcile::monitor(links_sender, news_sender, self.stop()));
        let (mut applied, stop) = (reconciler.applied.clone(), self.stop());
        spawn.fallible("reconciler", async move {
            // A joining node knows only the members, while its kernel may be serving.
            let joined =
                async { applied.wait_for(|applied| applied.state.applied() > 0).await.is_ok() };
            match stop.run_until_cancelled(joined).await {
                Some(true) => reconcile::run(reconciler, stop).await,
                Some(false) | None => Ok(()),
            }
        });
        spawn.part(
            "hash order",
            self.once_needed(hash_scheduler_sync::run(
                self.handles.hash_order.clone(),
                unordered,
                self.stop(),
            )),
        );
        links
    }

    pub(super) fn health_checks(
        &self,
        spawn: &mut Spawner<'_>,
        links: watch::Receiver<reconcile::Links>,
    ) {
        let LocalNode { config, serving, observer, opinion, tracked, .. } = &*self.local;
        let means = health::CheckResources {
            own: self.local.identity.id,
            files: open_files(),
            programs: Arc::clone(&self.handles.programs),
            channels: self.handles.fleet.channels.clone(),
        };
        let standby = health::standby_probing::run(
            serving.clone(),
            means.clone(),
            Arc::clone(opinion),
            observer.routed_results.clone(),
            self.stop(),
        );
        let probes = health::run(serving.clone(), means, observer.checks.clone(), self.stop());
        spawn.apart("health checks", async { ((), ()) = tokio::join!(probes, standby) });
        let (run_dir, results) = (config.run_dir.clone(), observer.routed_results.subscribe());
        spawn.part("saved failures", health::saved_failures::run(run_dir, results, self.stop()));
        spawn.part("slow start", slow_start::run(serving.clone(), self.stop()));
        spawn.part(
            "tracking",
            self.until_stopped(health::track::follow(
                self.local.reloaded.clone(),
                tracked.clone(),
                links,
            )),
        );
    }

    /// Starts discovery, publishing and notifications. `stopping` turns true before the handover of a clean stop.
    pub(super) fn integrations(&self, spawn: &mut Spawner<'_>, stopping: &watch::Receiver<bool>) {
        let LocalNode { config, serving, observer, remarks, undelivered, unpublished, .. } =
            &*self.local;
        let secrets = || Secrets::below(&config.secrets);
        let pushed = self.handles.pools.push_queues.clone();
        spawn.part(
            "discovery",
            discovery::run(self.fleet(), remarks.clone(), pushed, secrets(), self.stop()),
        );
        spawn.part(
            "publishing",
            service_registration::run(
                self.fleet(),
                observer.clone(),
                unpublished.clone(),
                secrets(),
                self.stop(),
            ),
        );
        spawn.part(
            "notifications",
            delivery::run(
                serving.clone(),
                observer.clone(),
                undelivered.clone(),
                secrets(),
                self.stop(),
            ),
        );

        let hooks = hooks::Hooks {
            routed: self.routed.clone(),
            fleet: self.fleet(),
            config: self.local.reloaded.clone(),
            results: observer.notify.clone(),
            report: self.local.report.clone(),
            tracked: self.local.tracked.clone(),
        };
        let command = hooks::Subscriber {
            way: hooks::Sink::Command(config.notify.clone()),
            pools: config.notify_pools,
            real_servers: config.notify_real_servers,
        };
        let fifo = hooks::Subscriber {
            way: hooks::Sink::Fifo(config.notify_fifo.clone().unwrap_or_default()),
            pools: true,
            real_servers: true,
        };
        let scripts = hooks::Subscriber::of_scripts(&config.notify_scripts, stopping);
        for subscriber in [command, fifo].into_iter().chain(scripts) {
            spawn.part("notify hooks", hooks::run(subscriber, hooks.clone(), self.stop()));
        }
    }

    pub(super) fn pki(&self, spawn: &mut Spawner<'_>) {
        let pki = || self.handles.pki.clone();
        spawn.part("certificate renewal", renewal::run(pki(), self.stop()));
        spawn.part("lease keys", lease_key_sync::run(pki(), self.stop()));
        spawn.part("key rotation", rotation::run(pki(), self.stop()));
    }

    pub(super) fn controllers(&self, spawn: &mut Spawner<'_>, telemetry: &Telemetry) {
        let LocalNode { identity, config, raft, serving, lease, report, observer, .. } =
            &*self.local;
        let (handles, stop) = (&self.handles, || self.stop());
        let (own, name, interfaces) = (identity.id, &identity.name, &config.interfaces);
        spawn.part(
            "election priority",
            election_priority::run(
                own,
                interfaces.clone(),
                raft.clone(),
                report.clone(),
                lease.clone(),
                stop(),
            ),
        );
        let membership = membership::Membership {
            fleet: self.fleet(),
            resignations: handles.resignations.clone(),
        };
        spawn.part("membership", membership::run(membership, stop()));
        let inquiry = MembershipCheck {
            identity: Arc::clone(identity),
            incarnation: handles.fleet.incarnation,
            raft: raft.clone(),
            channels: handles.fleet.channels.clone(),
            patience: handles.fleet.timeouts.answer,
            membership: handles.fleet.membership.clone(),
        };
        spawn.part("status reports", status_reports::collect(self.fleet(), stop()));
        let consent = sole_voter_consent::run(self.fleet(), observer.faults.clone());
        spawn.part("sole voter consent", self.once_needed(self.until_stopped(consent)));
        let comparison = divergence::run(self.fleet(), observer.faults.clone());
        spawn.part("divergence check", self.once_needed(self.until_stopped(comparison)));
        spawn.part("idle channels", handles.fleet.channels.clone().close_idle(stop()));
        spawn.part("membership check", removal_detection::run(inquiry, stop()));
        spawn.part("commit of local changes", local_journal_commit::run(self.fleet(), stop()));
        spawn.part("override expiry", override_expiry::run(serving.clone(), name.clone(), stop()));
        spawn.part(
            "automatic rollback",
            self.once_needed(auto_rollback::run(
                raft.clone(),
                observer.clone(),
                name.clone(),
                stop(),
            )),
        );
        let reporter = real_server_readiness::ReadinessReporter {
            fleet: self.fleet(),
            report: report.clone(),
        };
        spawn.part("readiness report", real_server_readiness::run(reporter, stop()));
        let monitor = cluster_event_recorder::EventMonitor {
            fleet: self.fleet(),
            undelivered: self.local.undelivered.clone(),
            unpublished: self.local.unpublished.clone(),
            observer: observer.clone(),
        };
        spawn.part("event monitor", self.once_needed(cluster_event_recorder::run(monitor, stop())));
        spawn.part("failback", self.once_needed(failback::run(handles.handover.clone(), stop())));
        spawn.part(
            "ranking",
            self.once_needed(director_ranking::run(
                handles.handover.clone(),
                config.track.interval,
                stop(),
            )),
        );
        spawn.part(
            "failover traces",
            self.once_needed(failover_trace::run(self.fleet(), telemetry.tracer(), stop())),
        );
        let prober = failover_readiness::Prober {
            fleet: self.fleet(),
            config: self.local.reloaded.clone(),
            survival: self.local.survival.clone(),
            doctor: handles.doctor.clone(),
        };
        spawn.part("failover readiness", failover_readiness::run(prober, stop()));
        if self.is_director() {
            spawn.part("data path", handles.data_path.clone().run(stop()));
            // Listing routes and addresses blocks.
            spawn.apart(
                "uplink probes",
                uplinks::run(raft.clone(), interfaces.clone(), observer.clone(), stop()),
            );
        }
    }

    /// Starts the gRPC server, the metrics endpoint and exporter, and the web UI.
    pub(super) fn servers(
        &self,
        spawn: &mut Spawner<'_>,
        api: Api,
        endpoint: Result<Endpoint, EndpointError>,
        ui: Option<Result<UiListener, ListenError>>,
        telemetry: &Telemetry,
    ) {
        let sources = || self.metrics.clone();
        if let Some(meter) = telemetry.meter() {
            metrics::export(&meter, &self.metrics);
            spawn.part("IPVS counters", sources().keep_counting(self.stop()));
        }
        let (listen, faults) = (&self.local.config.listen, &self.local.observer.faults);
        if let Some((first, address)) = ui.zip(listen.page) {
            let listener = bound("page", first, move || UiListener::bind(address), faults.clone());
            let (ui, stop) = (self.handles.ui.clone(), self.stop());
            spawn.part("web UI", async move {
                if let Some(listener) = stop.run_until_cancelled(listener).await {
                    listener.serve(ui).await;
                }
            });
        }
        let (address, metrics, stop) = (listen.metrics, sources(), self.stop());
        let endpoint = bound("metrics", endpoint, move || Endpoint::bind(address), faults.clone());
        spawn.part("metrics endpoint", async move {
            if let Some(endpoint) = stop.run_until_cancelled(endpoint).await {
                endpoint.serve(metrics, stop).await;
            }
        });
        let targets = metrics::scrape_targets::router(self.handles.fleet.raft.clone());
        let routes = metrics::endpoint::router(sources()).merge(targets);
        spawn.fallible("gRPC server", api.serve(self.handles.clone(), routes));
    }
}
