//! The table of all metrics. Prometheus' page and the OTLP exporter both read it.
//!
//! *In*: what the agent's parts publish. *Out*: samples, taken when somebody asks for them.

pub mod endpoint;
mod fleet_state;
mod probes;
mod routed_vips;
mod sample;
pub mod scrape_targets;
mod traffic;

#[doc(hidden)]
pub use scrape_targets as targets;

use std::sync::{Arc, Once};
use std::time::Duration;
use std::time::SystemTime;

use lvsmesh_core::service_health::Facts;
use lvsmesh_core::state::State;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Meter};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::external_clients::delivery_failures::DeliveryFailures;
use crate::fleet::failover_readiness::FailoverReadiness;
use crate::fleet::local_service_health::Observer;
use crate::fleet::removal_detection::MembershipState;
use crate::lease::{LeaseHandle, Reason, Tenure, Unleased};
use crate::raft::{RaftHandle, RaftStatus};
use crate::reconcile::NodeReport;
use crate::telemetry::{Exemplars, MOST_SERIES};
use crate::tls::credentials::Credentials;

use fleet_state::{nodes, real_servers, services, sorry, sources};
pub use sample::Sample;
use sample::{count, flag, labelled, one};
pub use traffic::Traffic;

// Paths of earlier releases.
#[doc(hidden)]
pub use crate::metrics::endpoint as page;

/// What the samples are read from.
#[derive(Clone, Debug)]
pub struct Sources {
    /// Raft's status and the applied state.
    pub raft: RaftHandle,
    /// The lease thread.
    pub lease: LeaseHandle,
    /// The reconciler's last report.
    pub report: watch::Receiver<NodeReport>,
    /// Whether this machine is a member of the fleet.
    pub membership: MembershipState,
    /// This node's certificate; none with `--insecure`.
    pub credentials: Option<Credentials>,
    /// What IPVS counted when it was last asked.
    pub traffic: Traffic,
    /// Traces of what was counted last.
    pub exemplars: Exemplars,
    /// The state that this node serves.
    pub served: watch::Receiver<crate::raft::Applied>,
    /// Notification targets that fail.
    pub undelivered: DeliveryFailures,
    /// Registries that fail.
    pub unpublished: DeliveryFailures,
    /// This node's name.
    pub node: String,
    /// What verdicts need beside the state.
    pub observer: Observer,
    /// Whether the fleet would survive a failure.
    pub survival: watch::Sender<FailoverReadiness>,
}

impl Sources {
    /// Has IPVS's counters read, for who is about to take samples.
    pub async fn count(&self) {
        let state = Arc::clone(&self.raft.state.borrow().state);
        let node = self.raft.status.borrow().id;
        self.traffic.count(&state, node).await;
    }

    /// Keeps them up to date until `shutdown` is cancelled.
    pub async fn keep_counting(self, shutdown: CancellationToken) {
        let mut rounds = interval(PAUSE);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let counting = async {
            loop {
                rounds.tick().await;
                self.count().await;
            }
        };
        shutdown.run_until_cancelled(counting).await;
    }
}

/// Whether a value can go down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It goes up and down.
    Gauge,
    /// It only grows, while the agent runs.
    Counter,
}

/// One thing that is measured.
#[derive(Clone, Copy, Debug)]
pub struct Measure {
    /// Without prefix, unit and `_total`: the exporters add what their conventions want.
    pub name: &'static str,
    /// UCUM, as OpenTelemetry has it: `s`, `By`, or empty for a plain number.
    pub unit: &'static str,
    /// For people.
    pub help: &'static str,
    /// Gauge or counter.
    pub kind: Kind,
    /// Reads it.
    pub read: fn(&Sources) -> Vec<Sample>,
}

/// OTLP receivers do not ask: they get what was last counted.
const PAUSE: Duration = Duration::from_secs(15);

#[rustfmt::skip]
const MEASURES: &[Measure] = &[
    gauge("build", "Always 1, with the agent's version as a label", |s| {
        labelled(&[("version", env!("CARGO_PKG_VERSION")), ("node", &s.node)], 1.0)
    }),
    gauge("revision", "Revision of the desired state that this node has applied", |s| one(s.raft.state.borrow().state.revision())),
    gauge("raft.term", "Current Raft term", |s| one(status(s).term)),
    gauge("raft.leader", "1 if this node is the Raft leader", |s| flag(status(s).leading)),
    gauge("raft.leader_known", "1 if this node knows a leader", |s| flag(status(s).leader.is_some())),
    gauge("raft.log_failed", "1 while the Raft log cannot be written; the node then neither votes nor acknowledges entries", |s| flag(s.raft.fault().is_some())),
    counter("log.dropped_lines", "Log lines that were dropped because standard error was blocked", |_| one(crate::telemetry::stderr::dropped_lines())),
    gauge("member", "0 if this machine has learned that it is no longer a fleet member", |s| flag(s.membership.non_member().is_none())),
    gauge("raft.commit", "Index of the last committed log entry", |s| one(status(s).commit)),
    gauge("raft.applied", "Index of the last applied log entry", |s| one(status(s).applied)),
    gauge("raft.voters", "Number of voters in the applied Raft configuration", |s| count(status(s).voters.len())),
    gauge("raft.learners", "Number of learners in the applied Raft configuration", |s| count(status(s).learners.len())),
    gauge("holding", "1 if this node holds the VIPs", |s| {
        flag(matches!(*s.lease.tenure.borrow(), Tenure::Holding { .. }))
    }),
    gauge("vip.groups", "VIP groups in the document, by `attach`", |s| routed_vips::groups(&s.served.borrow().state)),
    gauge("route.state", "How this director announces a routed VIP group (ready, spare or withdrawn); the current state has the value 1", |s| routed_vips::states(&s.observer.routes.borrow())),
    gauge("route.wanted", "1 if this director should announce the routed VIP group: it is one of its directors and is not drained", |s| routed_vips::wanted(&s.served.borrow().state, &s.node)),
    gauge("route.exported", "1 if a BGP session exports this director's announcement, 0 if none does or the routing daemon cannot be queried; absent without `[routing]`", |s| routed_vips::exported(&s.observer.routes.borrow())),
    gauge("bgp.session_up", "1 if the routing daemon's BGP session is established", |s| routed_vips::sessions(&s.observer.routes.borrow())),
    gauge("vip.authority", "1 for the mode in which this node holds the VIPs: `lease`, or, without a quorum, `sticky` or `vrrp-fallback`", authority),
    Measure {
        name: "lease.remaining",
        unit: "s",
        help: "Remaining lease time; 0 without a lease",
        kind: Kind::Gauge,
        read: |s| vec![Sample { labels: Vec::new(), value: s.lease.remaining().as_secs_f64() }],
    },
    Measure {
        name: "lease.promise",
        unit: "s",
        help: "How long this holder asks the voters not to elect another leader; an unresponsive holder is replaced after this time",
        kind: Kind::Gauge,
        read: |s| {
            vec![Sample {
                labels: Vec::new(),
                value: s.lease.counters.promise.get().as_secs_f64(),
            }]
        },
    },
    Measure {
        name: "certificate.end",
        unit: "s",
        help: "Expiry of this node's certificate or of its CA, whichever is earlier, as Unix time; absent without TLS",
        kind: Kind::Gauge,
        read: |s| s.credentials.iter().flat_map(|files| one(files.ending().at)).collect(),
    },
    counter("vrrp.adverts", "VRRP adverts sent", |s| one(s.lease.counters.adverts_sent.get())),
    counter("vrrp.foreign_adverts", "VRRP adverts received from routers outside the fleet", |s| one(s.lease.counters.foreign_adverts.get())),
    counter("vrrp.odd_adverts", "VRRP adverts received that were malformed, had a TTL other than 255, or did not match the VIP group", odd_adverts),
    counter("arp.answers", "ARP requests and neighbour solicitations for VIPs that the agent answered", |s| one(s.lease.counters.answers_sent.get())),
    counter("arp.gratuitous", "Gratuitous ARP frames and unsolicited neighbour advertisements sent", |s| one(s.lease.counters.garps_sent.get())),
    counter("arp.sightings", "ARP and neighbour advertisements in which another machine claimed a VIP", |s| one(s.lease.counters.sightings.get())),
    counter("lease.sent", "Lease datagrams sent", |s| one(s.lease.counters.datagrams_sent.get())),
    counter("lease.received", "Lease datagrams received from members", |s| one(s.lease.counters.datagrams_received.get())),
    counter("lease.unauthenticated", "Lease datagrams dropped because of an invalid HMAC or an unknown key", |s| one(s.lease.counters.auth_failures.get())),
    counter("lease.malformed", "Lease datagrams dropped because they were malformed", |s| one(s.lease.counters.malformed.get())),
    counter("lease.claims", "Times that this node became holder", |s| one(s.lease.counters.claims.get())),
    counter("lease.releases", "Times that this node stopped being the holder", |s| one(s.lease.counters.releases.get())),
    counter("lease.lapses", "Times that the lease expired briefly and was renewed without a failover", |s| one(s.lease.counters.lapses.get())),
    counter("lease.promises_voided", "Early lease releases that this node received from the holder or its guard process", |s| one(s.lease.counters.promises_voided.get())),
    counter("lease.promises_voided_by_guards", "Early lease releases that this node received from the holder's guard process after an agent crash", |s| one(s.lease.counters.promises_voided_by_guards.get())),
    counter("lease.stopped", "VIP announcements that the eBPF filter dropped because the lease had expired", |s| one(s.lease.counters.stopped.get())),
    counter("lease.demotions", "Times that the lease thread lost real-time priority for exceeding its CPU limit", |s| one(s.lease.counters.demotions.get())),
    counter("lease.withheld", "VIP announcements not sent because the lease had just expired", |s| one(s.lease.counters.withheld.get())),
    counter("lease.emission_errors", "VIP announcements that the kernel refused to send", |s| one(s.lease.counters.emission_errors.get())),
    counter("vip.refreshes", "VIP addresses added or refreshed", |s| one(s.lease.counters.address_refreshes.get())),
    gauge("converged", "1 if the kernel matched the desired state at the last check", |s| flag(s.report.borrow().converged)),
    counter("kernel.operations", "Kernel operations performed by the reconciler", |s| one(s.report.borrow().operations)),
    counter("drift.repaired", "External changes to lvsmesh's kernel state that were reverted", |s| one(s.report.borrow().drift_repaired)),
    gauge("foreign_services", "IPVS services that lvsmesh did not create", |s| count(s.report.borrow().foreign.len())),
    counter("service.connections", "Connections that this director has sent to a real server of the service", |s| s.traffic.services(|counted| counted.connections)),
    counter("service.packets", "Packets that this director has forwarded for the service; replies are counted only with NAT", |s| s.traffic.service_ways(|it| (it.packets_in, it.packets_out))),
    Measure { unit: "By", ..counter("service.traffic", "Bytes that this director has forwarded for the service; replies are counted only with NAT", |s| s.traffic.service_ways(|it| (it.bytes_in, it.bytes_out))) },
    counter("real_server.connections", "Connections that this director has sent to the real server", |s| s.traffic.real_servers(|it| it.statistics.connections)),
    counter("real_server.packets", "Packets that this director has forwarded to or from the real server", |s| s.traffic.real_server_ways(|it| (it.packets_in, it.packets_out))),
    Measure { unit: "By", ..counter("real_server.traffic", "Bytes that this director has forwarded to or from the real server", |s| s.traffic.real_server_ways(|it| (it.bytes_in, it.bytes_out))) },
    gauge("real_server.active", "Active connections from this director to the real server", |s| s.traffic.real_servers(|it| it.active)),
    gauge("real_server.inactive", "Inactive connections and UDP flows to the real server", |s| s.traffic.real_servers(|it| it.inactive)),
    gauge("real_server.weight", "Weight that the real server has in this director's kernel", |s| s.traffic.real_servers(|it| it.weight)),
    gauge("real_server.up", "0 if health checks report the real server as down, else 1", |s| real_servers(&s.served.borrow().state)),
    gauge("service.sorry", "1 while a sorry pool serves instead of the service's own pool", |s| sorry(&s.served.borrow().state)),
    gauge("service.verdict",
        "1 for the service's current health: serving, degraded, down or unknown; exported only by the holder and the \
         leader",
        |s| verdicts(s, services)),
    gauge("service.path_failing",
        "1 while clients' connections or probes of the service fail through this director; absent otherwise",
        |s| s.observer.own_path_faults.borrow().keys().flat_map(|name| labelled(&[("service", name)], 1.0)).collect()),
    gauge("vip.verdict", "1 for the VIP group's current health, with the same values and exporters as for a service",
        |s| verdicts(s, fleet_state::groups)),
    gauge("track.failing", "1 while that tracked item fails on this director, with or without a weight", tracked),
    gauge("single_points_of_failure", "Nodes whose failure would take VIPs down, in a fleet with several directors; only on the holder and the leader", |s| s.survival.borrow().single_points.map(count).unwrap_or_default()),
    gauge("takeover.obstacles", "Programs, files and kernel modules that this director lacks and would need as the holder", |s| { let found = s.survival.borrow(); count(found.lacks.len() + found.missing_modules.len()) }),
    Measure { unit: "s", ..gauge("raft.fsync_max", "Slowest Raft log write, including fsync, in the last one to two minutes", |s| seconds(s.raft.slowest_write())) },
    Measure { unit: "s", ..gauge("lease.lag_max", "Longest scheduling delay of the lease thread in the last one to two minutes", |s| seconds(s.lease.counters.lag.get())) },
    gauge("pool.source_failed", "1 while the pool's discovery source is stale or has never answered", |s| sources(&s.served.borrow().state)),
    gauge("notifications.failing", "Mail and webhook targets that this node cannot deliver to", |s| count(s.undelivered.len())),
    gauge("notify.scripts_failing", "Notify scripts whose last run on this node failed",
        |s| count(s.observer.notify_results.borrow().failures_by_script().len())),
    counter("notify.script_failures", "Failed runs of notify scripts", |s| count(s.observer.notify_results.borrow().failure_count)),
    gauge("raft.diverged_nodes", "On the leader: nodes whose replicated state or log contradicts its own",
        |s| count(s.observer.faults.borrow().diverged.len())),
    gauge("publishing.failing", "Registries that this node cannot publish to", |s| count(s.unpublished.len())),
    gauge("certificate.expiring", "1 while this node warns that its certificate or CA expires soon, has expired or is not valid yet", |s| s.credentials.iter().flat_map(|files| flag(files.warning(SystemTime::now()).is_some())).collect()),
    gauge("node.ready", "1 if the node has configured itself as a real server without errors", |s| nodes(&s.raft.state.borrow().state)),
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

/// Everything that is measured.
#[must_use]
pub fn all() -> &'static [Measure] {
    MEASURES
}

/// Registers every measure with the OTLP exporter, which reads them at its interval.
pub fn export(meter: &Meter, sources: &Sources) {
    for measure in MEASURES {
        let name = format!("lvsmesh.{}", measure.name);
        let (sources, read, overflow) = (sources.clone(), measure.read, Once::new());
        let observe = move |observer: &dyn AsyncInstrument<f64>| {
            let samples = read(&sources);
            if samples.len() > MOST_SERIES {
                overflow.call_once(|| {
                    tracing::warn!(
                        metric = measure.name,
                        "OTLP exports only {MOST_SERIES} of {} series separately; the Prometheus endpoint has all of them",
                        samples.len()
                    );
                });
            }
            for Sample { labels, value } in samples {
                let labels = labels.into_iter().map(|(key, value)| KeyValue::new(key, value));
                observer.observe(value, &labels.collect::<Vec<_>>());
            }
        };
        // The instruments live as long as the meter's provider, which has the callbacks; their handles do nothing.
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

fn status(sources: &Sources) -> watch::Ref<'_, RaftStatus> {
    sources.raft.status.borrow()
}

/// One sample for each kind.
fn authority(sources: &Sources) -> Vec<Sample> {
    let holds = matches!(*sources.lease.tenure.borrow(), Tenure::Holding { .. });
    let unleased = sources.lease.outlook.borrow().unleased;
    let kinds = [None, Some(Unleased::Sticky), Some(Unleased::Vrrp)];
    let sample = |kind: Option<Unleased>| {
        let value = if holds && kind == unleased { 1.0 } else { 0.0 };
        labelled(&[("kind", kind.map_or("lease", Unleased::name))], value)
    };
    kinds.into_iter().flat_map(sample).collect()
}

fn tracked(sources: &Sources) -> Vec<Sample> {
    let items = &sources.observer.failover.borrow().tracked;
    items
        .iter()
        .flat_map(|(item, failure)| labelled(&[("item", item)], f64::from(failure.is_some())))
        .collect()
}

fn verdicts(sources: &Sources, samples: fn(&State, &Facts) -> Vec<Sample>) -> Vec<Sample> {
    let holds = matches!(*sources.lease.tenure.borrow(), Tenure::Holding { .. });
    if !holds && !status(sources).leading {
        return Vec::new();
    }
    let state = Arc::clone(&sources.served.borrow().state);
    samples(&state, &sources.observer.verdict_facts(&state))
}

fn seconds(span: Duration) -> Vec<Sample> {
    vec![Sample { labels: Vec::new(), value: span.as_secs_f64() }]
}

fn odd_adverts(sources: &Sources) -> Vec<Sample> {
    let counters = &sources.lease.counters;
    let of = |reason: Reason| {
        let count = one(counters.odd_adverts(reason).get());
        count.into_iter().map(move |sample| Sample {
            labels: vec![("reason", reason.name().to_owned())],
            ..sample
        })
    };
    Reason::ALL.into_iter().flat_map(of).collect()
}
