//! Definitions of all metrics, shared by the Prometheus endpoint and the OTLP exporter.
//!
//! Samples are read on demand from the state that the agent's components publish.

pub(crate) mod endpoint;
mod fleet_state;
pub(crate) mod fleet_status;
mod probes;
mod routed_vips;
mod sample;
pub(crate) mod scrape_targets;
mod traffic;

pub use fleet_status::{cause_samples, director_samples, state_samples};
use std::collections::BTreeSet;
use std::sync::{Arc, Once};
use std::time::Duration;
use std::time::SystemTime;

use lvsmesh_common::otlp::{Signal, dropped_items};
use lvsmesh_core::model::SetName;
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::Facts;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Meter};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::external_clients::delivery_failures::DeliveryFailures;
use crate::fleet::local::failover_readiness::FailoverReadiness;
use crate::fleet::local::local_service_health::Observer;
use crate::fleet::membership::removal_detection::MembershipState;
use crate::lease::{LeaseHandle, Reason, Tenure, Unleased};
use crate::raft::{RaftHandle, RaftStatus};
use crate::reconcile::NodeReport;
use crate::telemetry::{Exemplars, MAX_SERIES};
use crate::tls::credentials::Credentials;

use fleet_state::{
    discovery_samples, node_ready_samples, real_server_up_samples, service_verdict_samples,
    sorry_pool_samples, suspect_samples,
};
pub(crate) use sample::Sample;
use sample::{bool_sample, count_sample, labelled_sample, new_sample, value_sample};
pub use traffic::Traffic;

/// Handles from which the metrics are read.
#[derive(Clone, Debug)]
pub struct Sources {
    /// Raft's status and the applied state.
    pub raft: RaftHandle,
    pub lease: LeaseHandle,
    /// The reconciler's last report.
    pub report: watch::Receiver<NodeReport>,
    /// Whether this machine is a member of the fleet.
    pub membership: MembershipState,
    /// This node's certificate; `None` with `--insecure`.
    pub credentials: Option<Credentials>,
    /// The most recently read IPVS counters.
    pub traffic: Traffic,
    /// The latest trace for each traced counter.
    pub exemplars: Exemplars,
    /// The state that this node serves.
    pub served: watch::Receiver<crate::raft::Applied>,
    /// Notification targets to which delivery fails.
    pub undelivered: DeliveryFailures,
    /// Registries to which publishing fails.
    pub unpublished: DeliveryFailures,
    /// This node's name.
    pub node: String,
    /// Local observations that service verdicts need in addition to the replicated state.
    pub observer: Observer,
    /// Whether the fleet would survive a failure.
    pub survival: watch::Sender<FailoverReadiness>,
    pub(crate) status: fleet_status::LatestStatus,
}

impl Sources {
    /// Refreshes the IPVS counters and the fleet's status. Call this before taking samples.
    pub(crate) async fn refresh_traffic(&self) {
        let state = Arc::clone(&self.raft.state.borrow().state);
        let node = self.raft.status.borrow().id;
        tokio::join!(self.traffic.refresh(&state, node), self.status.refresh());
    }

    /// Refreshes the IPVS counters periodically until `shutdown` is cancelled.
    pub(crate) async fn run_traffic_refresh(self, shutdown: CancellationToken) {
        let mut ticker = interval(TRAFFIC_REFRESH_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let refresh_loop = async {
            loop {
                ticker.tick().await;
                self.refresh_traffic().await;
            }
        };
        shutdown.run_until_cancelled(refresh_loop).await;
    }
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Gauge,
    /// Increases monotonically while the agent runs.
    Counter,
}

/// The definition of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Measure {
    /// The name without prefix, unit or `_total`. Each exporter adds these according to its conventions.
    pub name: &'static str,
    /// UCUM unit, as in OpenTelemetry: `s`, `By`, or empty for a plain number.
    pub unit: &'static str,
    pub help: &'static str,
    pub kind: Kind,
    /// Reads the metric's current samples.
    pub read: fn(&Sources) -> Vec<Sample>,
}

/// Refresh interval of the IPVS counters for OTLP, which is push-based and exports the last values read.
const TRAFFIC_REFRESH_INTERVAL: Duration = Duration::from_secs(15);

#[rustfmt::skip]
const METRICS: &[Measure] = &[
    gauge("build", "Always 1, with the agent's version as a label", |s| {
        vec![labelled_sample(&[("version", env!("CARGO_PKG_VERSION")), ("node", &s.node)], 1.0)]
    }),
    gauge("revision", "Revision of the desired state that this node has applied", |s| value_sample(s.raft.state.borrow().state.revision())),
    gauge("raft.term", "Current Raft term", |s| value_sample(raft_status(s).term)),
    gauge("raft.leader", "1 if this node is the Raft leader", |s| bool_sample(raft_status(s).leading)),
    gauge("raft.leader_known", "1 if this node knows a leader", |s| bool_sample(raft_status(s).leader.is_some())),
    gauge("raft.log_failed", "1 while the Raft log cannot be written; the node then neither votes nor acknowledges entries", |s| bool_sample(s.raft.fault().is_some())),
    counter("log.dropped_lines", "Log lines that were dropped because standard error was blocked", |_| value_sample(crate::telemetry::stderr::dropped_lines())),
    counter("telemetry.dropped", "Spans, data points and log records that did not reach the OTLP receiver, or that it rejected", |_| dropped_telemetry_samples()),
    gauge("member", "0 if this machine has learned that it is no longer a fleet member", |s| bool_sample(s.membership.non_member().is_none())),
    gauge("raft.commit", "Index of the last committed log entry", |s| value_sample(raft_status(s).commit)),
    gauge("raft.applied", "Index of the last applied log entry", |s| value_sample(raft_status(s).applied)),
    gauge("raft.voters", "Number of voters in the applied Raft configuration", |s| count_sample(raft_status(s).voters.len())),
    gauge("raft.learners", "Number of learners in the applied Raft configuration", |s| count_sample(raft_status(s).learners.len())),
    gauge("holding", "1 if this node holds the VIPs of the default failover set", |s| {
        bool_sample(matches!(*s.lease.tenure.borrow(), Tenure::Holding { .. }))
    }),
    gauge("set.holding", "1 if this node holds the failover set; only in a fleet with named sets",
        |s| fleet_state::set_holding_samples(&served_state(s), &held_sets(s))),
    gauge("vip.groups", "VIP groups in the document that are not on trial, by `attach`",
        |s| routed_vips::vip_group_count_samples(&s.served.borrow().state)),
    gauge("vip.groups_on_trial", "VIP groups on trial",
        |s| count_sample(served_state(s).declared_document().trial_groups().count())),
    gauge("route.state", "How this director announces a routed VIP group (ready, spare or withdrawn); the current state has the value 1", |s| routed_vips::route_state_samples(&s.observer.routes.borrow())),
    gauge("route.wanted", "1 if this director should announce the routed VIP group: it is one of its directors and is not drained", |s| routed_vips::should_announce_samples(&s.served.borrow().state, &s.node)),
    gauge("route.exported", "1 if a BGP session exports this director's announcement, 0 if none does or the routing daemon cannot be queried; absent without `[routing]`", |s| routed_vips::route_exported_samples(&s.observer.routes.borrow())),
    gauge("bgp.session_up", "1 if the routing daemon's BGP session is established", |s| routed_vips::bgp_session_samples(&s.observer.routes.borrow())),
    gauge("vip.authority", "1 for the mode in which this node holds the default set: `lease`, or, without a quorum, `sticky` or `vrrp-fallback`", holding_mode_samples),
    Measure { unit: "s", ..gauge("lease.remaining", "Remaining lease time; 0 without a lease",
        |s| duration_sample(s.lease.remaining())) },
    Measure { unit: "s", ..gauge("lease.promise",
        "How long this holder asks the voters not to elect another leader; an unresponsive holder is replaced after \
         this time",
        |s| duration_sample(s.lease.counters.promise.get())) },
    Measure { unit: "s", ..gauge("certificate.end",
        "Expiry of this node's certificate or of its CA, whichever is earlier, as Unix time; absent without TLS",
        |s| s.credentials.iter().flat_map(|files| value_sample(files.expiry().at)).collect()) },
    counter("vrrp.adverts", "VRRP adverts sent", |s| value_sample(s.lease.counters.adverts_sent.get())),
    counter("vrrp.foreign_adverts", "VRRP adverts received from routers outside the fleet", |s| value_sample(s.lease.counters.foreign_adverts.get())),
    counter("vrrp.odd_adverts", "VRRP adverts received that were malformed, had a TTL other than 255, or did not match the VIP group", invalid_advert_samples),
    counter("arp.answers", "ARP requests and neighbour solicitations for VIPs that the agent answered", |s| value_sample(s.lease.counters.answers_sent.get())),
    counter("arp.gratuitous", "Gratuitous ARP frames and unsolicited neighbour advertisements sent", |s| value_sample(s.lease.counters.garps_sent.get())),
    counter("arp.sightings", "ARP and neighbour advertisements in which another machine claimed a VIP", |s| value_sample(s.lease.counters.sightings.get())),
    gauge("vip.address_conflicts", "VIP groups that this director holds, with an address that another host uses too",
        |s| count_sample(s.lease.status.borrow().groups_where(|it| it.address_conflict.is_some()).count())),
    counter("lease.sent", "Lease datagrams sent", |s| value_sample(s.lease.counters.datagrams_sent.get())),
    counter("lease.send_errors", "Lease datagrams that the kernel refused to send", |s| value_sample(s.lease.counters.send_errors.get())),
    counter("lease.received", "Lease datagrams received from members", |s| value_sample(s.lease.counters.datagrams_received.get())),
    counter("lease.unauthenticated", "Lease datagrams dropped because of an invalid HMAC or an unknown key", |s| value_sample(s.lease.counters.auth_failures.get())),
    counter("lease.malformed", "Lease datagrams dropped because they were malformed", |s| value_sample(s.lease.counters.malformed.get())),
    counter("failovers", "Times that this director took the failover set over from another", failover_samples),
    counter("lease.claims", "Times that this node became the default set's holder",
        |s| value_sample(s.lease.counters.claims.get())),
    counter("lease.releases", "Times that this node stopped being the holder", |s| value_sample(s.lease.counters.releases.get())),
    counter("lease.lapses", "Times that the lease expired briefly and was renewed without a failover", |s| value_sample(s.lease.counters.lapses.get())),
    counter("lease.promises_voided", "Early lease releases that this node received from the holder or its guard process", |s| value_sample(s.lease.counters.promises_voided.get())),
    counter("lease.promises_voided_by_guards", "Early lease releases that this node received from the holder's guard process after an agent crash", |s| value_sample(s.lease.counters.promises_voided_by_guards.get())),
    counter("lease.stopped", "VIP announcements that the eBPF filter dropped because the lease had expired", |s| value_sample(s.lease.counters.stopped.get())),
    counter("lease.demotions", "Times that the lease thread lost real-time priority for exceeding its CPU limit", |s| value_sample(s.lease.counters.demotions.get())),
    counter("lease.withheld", "VIP announcements not sent because the lease had just expired", |s| value_sample(s.lease.counters.withheld.get())),
    counter("lease.emission_errors", "VIP announcements that the kernel refused to send", |s| value_sample(s.lease.counters.emission_errors.get())),
    counter("vip.refreshes", "VIP addresses added or refreshed", |s| value_sample(s.lease.counters.address_refreshes.get())),
    gauge("converged", "1 if the kernel matched the desired state at the last check", |s| bool_sample(s.report.borrow().converged)),
    counter("kernel.operations", "Kernel operations performed by the reconciler", |s| value_sample(s.report.borrow().operations)),
    counter("drift.repaired", "External changes to lvsmesh's kernel state that were reverted", |s| value_sample(s.report.borrow().drift_repaired)),
    gauge("foreign_services", "IPVS services that lvsmesh did not create", |s| count_sample(s.report.borrow().foreign.len())),
    gauge("connection_table.entries", "Entries of the IPVS connection table that the real servers' counters include",
        |s| s.traffic.table_entry_samples()),
    gauge("connection_table.buckets", "Buckets of the IPVS connection table", |s| s.traffic.table_bucket_samples()),
    counter("service.connections", "Connections that this director has sent to a real server of the service", |s| s.traffic.service_samples(|counted| counted.connections)),
    counter("service.packets", "Packets that this director has forwarded for the service; replies are counted only with NAT", |s| s.traffic.service_direction_samples(|it| (it.packets_in, it.packets_out))),
    Measure { unit: "By", ..counter("service.traffic", "Bytes that this director has forwarded for the service; replies are counted only with NAT", |s| s.traffic.service_direction_samples(|it| (it.bytes_in, it.bytes_out))) },
    counter("real_server.connections", "Connections that this director has sent to the real server", |s| s.traffic.real_server_samples(|it| it.statistics.connections)),
    counter("real_server.packets", "Packets that this director has forwarded to or from the real server", |s| s.traffic.real_server_direction_samples(|it| (it.packets_in, it.packets_out))),
    Measure { unit: "By", ..counter("real_server.traffic", "Bytes that this director has forwarded to or from the real server", |s| s.traffic.real_server_direction_samples(|it| (it.bytes_in, it.bytes_out))) },
    gauge("real_server.active", "Active connections from this director to the real server", |s| s.traffic.real_server_samples(|it| it.active_connections)),
    gauge("real_server.inactive", "Inactive connections and UDP flows to the real server", |s| s.traffic.real_server_samples(|it| it.inactive_connections)),
    gauge("real_server.weight", "Weight that the real server has in this director's kernel", |s| s.traffic.real_server_samples(|it| it.weight)),
    gauge("real_server.up", "0 if health checks or discovery report the real server as down, else 1", |s| real_server_up_samples(&s.served.borrow().state)),
    gauge("real_server.suspect", "1 while the real server is suspect; absent otherwise", |s| suspect_samples(&s.served.borrow().state)),
    gauge("service.sorry", "1 while a sorry pool serves instead of the service's own pool", |s| sorry_pool_samples(&s.served.borrow().state)),
    gauge("service.verdict",
        "1 for the service's current health: serving, degraded, down or unknown; exported only by holders and the \
         leader",
        |s| samples_if_holder_or_leader(s, service_verdict_samples)),
    gauge("service.path_failing",
        "1 while clients' connections or probes of the service fail through this director; absent otherwise",
        |s| s.observer.own_path_faults.borrow().iter().filter(|(_, fault)| !fault.is_warning)
            .map(|(name, _)| labelled_sample(&[("service", name)], 1.0)).collect()),
    gauge("vip.verdict", "1 for the VIP group's current health, with the same values and exporters as for a service",
        |s| samples_if_holder_or_leader(s, fleet_state::vip_verdict_samples)),
    gauge("vip.reason", "1 for the reason why the VIP group is not fully healthy; absent otherwise",
        |s| samples_if_holder_or_leader(s, fleet_state::vip_reason_samples)),
    gauge("status.state", "1 for the state in the first line of `lvsctl status`; only on the leader, or else on holders",
        |s| s.status.samples(state_samples)),
    gauge("status.director", "1 for each director's state in that status",
        |s| s.status.samples(director_samples)),
    gauge("status.connections", "1 for the state of each standby's copy of the connections in that status",
        |s| s.status.samples(fleet_status::copy_samples)),
    gauge("status.causes", "Causes in that status, by weight and affected nodes",
        |s| s.status.samples(cause_samples)),
    gauge("status.faults", "Causes in that status, apart from notes, drains and trials",
        |s| s.status.samples(fleet_status::fault_samples)),
    gauge("track.failing", "1 while that tracked item fails on this director, with or without a weight", tracked_item_samples),
    gauge("single_points_of_failure", "Nodes whose failure would take VIPs down, in a fleet with several directors or what is left of a pair; only on the holder and the leader", |s| s.survival.borrow().single_points.map_or_default(count_sample)),
    gauge("conntrack.full", "1 while this machine's connection tracking table is full", |s| {
        bool_sample(s.survival.borrow().is_conntrack_full)
    }),
    gauge("paths.spares", "Other voters that this node can also reach at a spare address", |s| count_sample(s.survival.borrow().paths.spare_count)),
    gauge("paths.down", "Other voters to which one of two paths has stopped working", |s| count_sample(s.survival.borrow().paths.warnings().count())),
    gauge("links.lossy", "Voters that have left at least a tenth of this node's heartbeats unanswered for half a minute",
        |s| count_sample(s.lease.counters.lossy_link_warnings(&served_state(s)).len())),
    gauge("links.loss_ratio", "Share of this node's heartbeats to that voter that stayed unanswered in the last half minute", link_loss_samples),
    gauge("takeover.obstacles", "Programs, files and kernel modules that this director lacks and would need as the holder", |s| { let found = s.survival.borrow(); count_sample(found.lacks.len() + found.missing_modules.len()) }),
    Measure { unit: "s", ..gauge("raft.fsync_max", "Slowest Raft log write, including fsync, in the last one to two minutes", |s| duration_sample(s.raft.slowest_write())) },
    Measure { unit: "s", ..gauge("lease.lag_max", "Longest scheduling delay of the lease thread in the last one to two minutes", |s| duration_sample(s.lease.counters.lag.get())) },
    gauge("pool.source_failed", "1 while the pool's discovery source is stale, paused or has never answered",
        |s| discovery_samples(s, true)),
    gauge("pool.source_paused", "1 while the pool's discovery source is not followed until there is a leader",
        |s| discovery_samples(s, false)),
    gauge("notifications.failing", "Mail and webhook targets that this node cannot deliver to", |s| count_sample(s.undelivered.failing_target_count())),
    gauge("notify.scripts_failing", "Notify scripts whose last run on this node failed",
        |s| count_sample(s.observer.notify_results.borrow().failures_by_script().len())),
    counter("notify.script_failures", "Failed runs of notify scripts", |s| count_sample(s.observer.notify_results.borrow().failure_count)),
    gauge("raft.diverged_nodes", "On the leader: nodes whose replicated state or log contradicts its own",
        |s| count_sample(s.observer.faults.diverged_nodes.borrow().len())),
    gauge("publishing.failing", "Registries that this node cannot publish to", |s| count_sample(s.unpublished.failing_target_count())),
    gauge("certificate.expiring", "1 while this node warns that its certificate or CA expires soon, has expired or is not valid yet", |s| s.credentials.iter().flat_map(|files| bool_sample(files.warning(SystemTime::now()).is_some())).collect()),
    gauge(
        "operator.certificate.expiring",
        "1 if the operator's last certificate expires soon or has lately expired; only for lifetimes above 30 days",
        |s| fleet_state::operator_expiry_samples(&served_state(s)),
    ),
    gauge("node.ready", "1 if the node has configured itself as a real server without errors", |s| node_ready_samples(&s.raft.state.borrow().state)),
];

const fn gauge(
    name: &'static str,
    help: &'static str,
    read: fn(&Sources) -> Vec<Sample>,
) -> Measure {
    Measure { name, unit: "", help, kind: Kind::Gauge, read }
}

const fn counter(
    name: &'static str,
    help: &'static str,
    read: fn(&Sources) -> Vec<Sample>,
) -> Measure {
    Measure { name, unit: "", help, kind: Kind::Counter, read }
}

/// Returns all metric definitions.
#[must_use]
pub fn all() -> &'static [Measure] {
    METRICS
}

/// Registers all metrics with the OTLP exporter, which reads them at its export interval.
pub fn export(meter: &Meter, sources: &Sources) {
    for measure in METRICS {
        let name = format!("lvsmesh.{}", measure.name);
        let (sources, read, overflow_warning) = (sources.clone(), measure.read, Once::new());
        let observe = move |observer: &dyn AsyncInstrument<f64>| {
            let samples = read(&sources);
            if samples.len() > MAX_SERIES {
                overflow_warning.call_once(|| {
                    tracing::warn!(
                        metric = measure.name,
                        "OTLP exports only {MAX_SERIES} of {} series separately; the Prometheus endpoint has all of them",
                        samples.len()
                    );
                });
            }
            for Sample { labels, value } in samples {
                let labels = labels.into_iter().map(|(key, value)| KeyValue::new(key, value));
                observer.observe(value, &labels.collect::<Vec<_>>());
            }
        };
        // The handles can be dropped, because the meter provider owns the instruments and their callbacks.
        match measure.kind {
            Kind::Gauge => {
                let instrument = meter.f64_observable_gauge(name).with_unit(measure.unit);
                let _ = instrument.with_description(measure.help).with_callback(observe).build();
            }
            Kind::Counter => {
                let instrument = meter.f64_observable_counter(name).with_unit(measure.unit);
                let _ = instrument.with_description(measure.help).with_callback(observe).build();
            }
        }
    }
}

fn raft_status(sources: &Sources) -> watch::Ref<'_, RaftStatus> {
    sources.raft.status.borrow()
}

/// Returns one sample for each mode of holding the VIPs. The current mode has the value 1.
fn holding_mode_samples(sources: &Sources) -> Vec<Sample> {
    let is_holder = matches!(*sources.lease.tenure.borrow(), Tenure::Holding { .. });
    let unleased = sources.lease.status.borrow().unleased;
    let kinds = [None, Some(Unleased::Sticky), Some(Unleased::Vrrp)];
    let sample = |kind: Option<Unleased>| {
        let is_current = is_holder && kind == unleased;
        labelled_sample(&[("kind", kind.map_or("lease", Unleased::name))], is_current)
    };
    kinds.map(sample).into()
}

/// Every set has a sample from the start, so that its first failover shows as an increase.
fn failover_samples(sources: &Sources) -> Vec<Sample> {
    let (state, by_set) =
        (served_state(sources), sources.lease.counters.failovers.borrow().clone());
    let is_director = state.member_by_name(&sources.node).is_some_and(|it| it.is_director());
    let sample = |set: &SetName| {
        let count = by_set.get(set).map_or(0, |(count, _)| *count);
        new_sample(vec![("set", set.to_string())], count)
    };
    state.document().failover_sets().into_iter().filter(|_| is_director).map(sample).collect()
}

fn dropped_telemetry_samples() -> Vec<Sample> {
    let sample = |signal: Signal| {
        new_sample(vec![("signal", signal.name().to_owned())], dropped_items(signal))
    };
    [Signal::Traces, Signal::Metrics, Signal::Logs].map(sample).into()
}

fn link_loss_samples(sources: &Sources) -> Vec<Sample> {
    let links = sources.lease.counters.link_loss_by_name(&served_state(sources));
    let ratios = links.iter().map(|(voter, loss)| (voter, f64::from(loss.percent) / 100.0));
    ratios.map(|(voter, ratio)| labelled_sample(&[("voter", voter)], ratio)).collect()
}

fn tracked_item_samples(sources: &Sources) -> Vec<Sample> {
    let items = &sources.observer.failover_state.borrow().tracked_item_failures;
    items.iter().map(|(item, fault)| labelled_sample(&[("item", item)], fault.is_some())).collect()
}

fn served_state(sources: &Sources) -> Arc<State> {
    Arc::clone(&sources.served.borrow().state)
}

fn held_sets(sources: &Sources) -> BTreeSet<SetName> {
    sources.lease.held_epochs().into_keys().collect()
}

/// Returns the `samples` of all VIP groups on the leader and the default set's holder, and of its own groups on the
/// holder of a named set.
fn samples_if_holder_or_leader(
    sources: &Sources,
    samples: fn(&State, &Facts, &BTreeSet<&str>) -> Vec<Sample>,
) -> Vec<Sample> {
    let (state, held) = (served_state(sources), held_sets(sources));
    let has_all = held.contains(&SetName::DEFAULT) || raft_status(sources).leading;
    let groups =
        state.document().vips.iter().filter(|vip| has_all || held.contains(&vip.failover_set));
    let groups: BTreeSet<&str> = groups.map(|vip| vip.name.as_str()).collect();
    if groups.is_empty() {
        return Vec::new();
    }
    samples(&state, &sources.observer.verdict_facts(&state), &groups)
}

fn duration_sample(duration: Duration) -> Vec<Sample> {
    vec![Sample { labels: Vec::new(), value: duration.as_secs_f64() }]
}

fn invalid_advert_samples(sources: &Sources) -> Vec<Sample> {
    let counters = &sources.lease.counters;
    let sample_for = |reason: Reason| {
        new_sample(vec![("reason", reason.name().to_owned())], counters.odd_adverts(reason).get())
    };
    Reason::ALL.into_iter().map(sample_for).collect()
}
