//! Records the leader's observations as events in the Raft log: which node holds each failover set, which nodes are
//! unreachable, and where kernel state has drifted.
//!
//! Reads the Raft status, the tenure and each node's status, and proposes [`Command::Observed`] with the facts that the
//! replicated state lacks. [`lvsmesh_core::events::NodeMonitor`] decides when a node counts as unreachable.

mod last_reason;
mod named_sets;
mod outages;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::command::{Command, SourceStatus};
use lvsmesh_core::events::{
    ClusterSample, Fact, FailureTracker, Leadership, MonitoredComponent, NodeMonitor, Outages,
};
use lvsmesh_core::failover::director_ranking::{Fitness, Programs};
use lvsmesh_core::failover::{FleetView, Hold};
use lvsmesh_core::model::{Member, NodeId, SetName, redacted};
use lvsmesh_core::probes::HealthView;
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::data_path::Fault;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, Span};

pub(crate) use self::last_reason::last_reason;
use crate::external_clients::delivery_failures::DeliveryFailures;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::Observer;
use crate::fleet::reports::fleet_service_health::path_faults_by_service;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::trial_groups::trial_facts;
use crate::lease::Tenure;
use crate::raft::RaftStatus;
use crate::telemetry::propagate;

/// Interval between evaluations of locally available state.
const LOCAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between status queries to all nodes.
const QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// Dependencies of the event recorder.
#[derive(Clone, Debug)]
pub(crate) struct EventMonitor {
    pub(crate) fleet: FleetHandle,
    pub(crate) notification_failures: DeliveryFailures,
    pub(crate) registry_failures: DeliveryFailures,
    pub(crate) observer: Observer,
    pub(crate) other_path_faults: watch::Sender<BTreeMap<String, Fault>>,
    pub(crate) outages: watch::Sender<Outages>,
}

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(monitor: EventMonitor, shutdown: CancellationToken) {
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        () = monitor.fleet.send_handover_notices() => {}
        () = outages::watch_holders(&monitor) => {}
        () = run_event_recorder(&monitor) => {}
    }
}

async fn run_event_recorder(monitor: &EventMonitor) {
    let fleet = &monitor.fleet;
    let mut node_monitor = NodeMonitor::new(fleet.identity.id, fleet.timeouts.leader);
    let mut tenure = fleet.lease.tenure.clone();
    let mut ticks = interval(LOCAL_CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut queried_at = Instant::now();
    let mut partners = FailureTracker::default();
    // By node: the notify script failure in its last status response.
    let mut script_failures: BTreeMap<NodeId, Option<String>> = BTreeMap::new();
    // By VIP group: the address conflicts that the other holders last reported.
    let mut other_conflicts: BTreeMap<String, String> = BTreeMap::new();
    loop {
        tokio::select! {
            changed = tenure.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
        }
        let status = fleet.raft.status.borrow().clone();
        let is_holder = matches!(*tenure.borrow_and_update(), Tenure::Holding { .. });
        // The Raft status of a node with a failed log is stale: another node may be the leader by now.
        let leads = if fleet.raft.fault().is_some() {
            Leadership::Other
        } else {
            leadership_from_status(&status)
        };
        if leads == Leadership::Own {
            node_monitor.expect_started(fleet.applied_state().idle_ephemeral_nodes());
        }
        let facts = node_monitor.derive_facts(&ClusterSample {
            now: raw_now(),
            unix_ms: unix_ms(),
            leads,
            holds: is_holder,
            nodes: &status.voters.union(&status.learners).copied().collect(),
            heard: &status.heard,
        });
        outages::observe(monitor, is_holder);
        if is_holder {
            outages::record_own_end(monitor).await;
        }
        record_facts(fleet, outages::with_times(monitor, facts)).await;
        let set_facts = named_sets::holder_facts(monitor, &mut node_monitor, leads);
        let holds_named_set = !set_facts.is_empty() && leads != Leadership::Own;
        record_facts(fleet, outages::with_times(monitor, set_facts)).await;
        let state = fleet.serving.state();
        if fleet.serving.is_leader_or_holder() {
            let recorded = &state.events().reported_state().failing;
            script_failures.insert(
                fleet.identity.id,
                monitor.observer.notify_results.borrow().current_or_recent_failure(),
            );
            let mut failing = failing_components(monitor, &state);
            let own_conflicts =
                fleet.lease.status.borrow().by_group(|it| it.address_conflict.clone());
            let conflicts = own_conflicts.into_iter().chain(other_conflicts.clone());
            failing.extend(
                conflicts.map(|(group, reason)| (MonitoredComponent::Addresses(group), reason)),
            );
            failing.extend(script_failures.iter().filter_map(|(id, reason)| {
                Some((MonitoredComponent::scripts_of(&state.member(*id)?.name), reason.clone()?))
            }));
            let facts = partners.debounce_changes(raw_now(), &failing, recorded);
            let facts = facts.into_iter().map(|it| state.distinguish_removal(it)).collect();
            record_facts(fleet, facts).await;
        } else {
            (partners, script_failures) = Default::default();
        }
        if leads != Leadership::Own {
            monitor.other_path_faults.send_modify(BTreeMap::clear);
            other_conflicts.clear();
        }
        if is_holder && leads != Leadership::Own {
            let holds = Fact::Holds { node: fleet.identity.id, why: String::new() };
            record_facts(fleet, vec![holds]).await;
        }
        // Without a quorum, the default set's holder reports lost nodes, or else the holders of the named sets.
        let reports_nodes =
            is_holder || (holds_named_set && !is_default_set_held(&monitor.observer));
        if reports_nodes && leads != Leadership::Own && queried_at.elapsed() >= QUERY_INTERVAL {
            queried_at = Instant::now();
            record_reachability(fleet).await;
        }
        if leads == Leadership::Own && queried_at.elapsed() >= QUERY_INTERVAL {
            queried_at = Instant::now();
            let responses = fleet.collect_statuses().await;
            record_facts(fleet, trial_facts(&state, &responses)).await;
            let others = responses.iter().filter(|(id, _)| **id != fleet.identity.id);
            let others = others.flat_map(|(_, response)| response);
            let conflicts =
                others.clone().flat_map(|it| it.groups.with(|it| it.address_conflict.clone()));
            other_conflicts =
                conflicts.map(|(group, conflict)| (group.clone(), conflict)).collect();
            monitor.other_path_faults.send_replace(path_faults_by_service(others));
            let mut facts = Vec::new();
            for (id, response) in responses {
                let Ok(response) = response else { continue };
                script_failures.insert(id, response.notify_failure.clone());
                facts.extend(facts_from_status(id, response));
            }
            record_facts(fleet, facts).await;
        }
    }
}

fn is_default_set_held(observer: &Observer) -> bool {
    observer.failover_state.borrow().reports().any(|(_, node)| node.hold != Hold::No)
}

/// Records which nodes respond, on a holder that has no quorum.
async fn record_reachability(fleet: &FleetHandle) {
    let responses = fleet.query_members().await.into_iter();
    let facts = responses
        .map(|(id, response)| if response.is_ok() { Fact::Answers(id) } else { Fact::Silent(id) });
    record_facts(fleet, facts.collect()).await;
}

/// Submits the observed facts that are not yet recorded as events. Those that fail to commit are retried next time.
async fn record_facts(fleet: &FleetHandle, mut facts: Vec<Fact>) {
    let state = fleet.serving.state();
    // The leader has the lease even if no VIP needs it.
    let is_lease_unused = state.document().is_all_routed()
        || state.document().has_only_named_sets()
        || state.is_all_on_trial();
    let is_skipped = |fact: &Fact| {
        matches!(fact, Fact::Unheld { .. })
            || (matches!(fact, Fact::Holds { .. }) && !state.follows_holder_silently())
    };
    facts.retain(|fact| state.is_news(fact) && !(is_lease_unused && is_skipped(fact)));
    if !facts.is_empty() {
        submit_facts(fleet, &state, facts).await;
    }
}

/// Submits facts in one log entry, with their reasons.
async fn submit_facts(fleet: &FleetHandle, state: &State, facts: Vec<Fact>) {
    let facts = join_all(facts.into_iter().map(|fact| with_reason(fleet, state, fact))).await;
    let span = planned_move_span(fleet, &facts);
    if let Err(error) = fleet.serving.submit(Command::Observed(facts)).instrument(span).await {
        tracing::debug!(%error, "cannot commit events, retrying");
    }
}

/// Adds the reason to a fact about a holder.
async fn with_reason(fleet: &FleetHandle, state: &State, mut fact: Fact) -> Fact {
    match &mut fact {
        Fact::Holds { why, .. } => prepend_reason(failover_reason(fleet, state).await, why),
        Fact::Unheld { why } => prepend_reason(no_holder_reason(fleet, state).await, why),
        Fact::HoldsSet { set, node, why } => {
            prepend_reason(named_sets::move_reason(fleet, state, set, *node).await, why);
        }
        Fact::SetUnheld { set, why } => {
            prepend_reason(named_sets::no_holder_reason(fleet, state, set).await, why);
        }
        Fact::Yields { .. }
        | Fact::TrialServed { .. }
        | Fact::Silent(_)
        | Fact::Answers(_)
        | Fact::Differs { .. }
        | Fact::Agrees(_)
        | Fact::Repaired { .. }
        | Fact::Ends { .. }
        | Fact::Regained { .. }
        | Fact::Fails { .. }
        | Fact::Works(_)
        | Fact::Removed(_)
        | Fact::Sending { .. }
        | Fact::Sent { .. } => {}
    }
    fact
}

fn prepend_reason(first: String, reason: &mut String) {
    let separator = if first.is_empty() || reason.is_empty() { "" } else { "; " };
    reason.insert_str(0, &(first + separator));
}

/// Returns a span that puts the event of a planned move into the trace of its handover.
fn planned_move_span(fleet: &FleetHandle, facts: &[Fact]) -> Span {
    let handover = facts.iter().find_map(|fact| {
        if let Fact::Holds { node, .. } = fact {
            fleet.failover_traces.handover_to(&SetName::DEFAULT, *node)
        } else if let Fact::HoldsSet { set, node, .. } = fact {
            fleet.failover_traces.handover_to(set, *node)
        } else {
            None
        }
    });
    let Some(handover) = handover else { return Span::none() };
    let span = tracing::info_span!("failover.record");
    propagate::set_parent(&span, &handover.traceparent);
    span
}

/// Returns the failing discovery sources, registries, notification targets and replicas, each with the reason.
fn failing_components(
    monitor: &EventMonitor,
    state: &State,
) -> BTreeMap<MonitoredComponent, String> {
    let sources = state.document().pools.iter().filter_map(|pool| {
        match &state.discovered(&pool.name)?.status {
            SourceStatus::Stale(reason) | SourceStatus::Lost(reason) => {
                Some((MonitoredComponent::Source(pool.name.clone()), reason.clone()))
            }
            SourceStatus::Synced => None,
        }
    });
    let registries = monitor
        .registry_failures
        .errors_by_target()
        .into_iter()
        .map(|(registry, reason)| (MonitoredComponent::Registry(registry), reason));
    let targets = monitor
        .notification_failures
        .errors_by_target()
        .into_iter()
        .map(|(name, reason)| (MonitoredComponent::Target(redacted(&name)), reason));
    let diverged = monitor.observer.faults.diverged_nodes.borrow().clone().into_iter();
    let replicas =
        diverged.map(|(node, difference)| (MonitoredComponent::Replica(node), difference));
    let paths =
        monitor.observer.all_path_faults().into_iter().filter(|(_, fault)| !fault.is_warning);
    sources
        .chain(paths.map(|(service, fault)| (MonitoredComponent::Path(service), fault.message)))
        .chain(registries)
        .chain(targets)
        .chain(replicas)
        .chain(failing_directors(monitor, state))
        .collect()
}

/// Returns the directors on which a tracked item of any failover set fails. A director that sends no reports keeps its
/// recorded state.
fn failing_directors(
    monitor: &EventMonitor,
    state: &State,
) -> BTreeMap<MonitoredComponent, String> {
    let failure = |view: &FleetView, id: &NodeId| {
        let partner = MonitoredComponent::Tracked(state.member(*id)?.name.clone());
        let reason = match view.nodes.get(id).map(|node| &node.fitness) {
            Some(Fitness { programs: Programs::Fail(fault), .. }) => fault.to_string(),
            Some(fitness) => fitness.score.lowered.as_ref()?.to_string(),
            None => state.events().reported_state().failing.contains(&partner).then(String::new)?,
        };
        Some((partner, reason))
    };
    let failover = monitor.observer.failover_state.borrow();
    let mut failing = BTreeMap::new();
    for view in failover.named_views().chain(failover.views.get(&SetName::DEFAULT)) {
        failing.extend(view.directors.iter().filter_map(|id| failure(view, id)));
    }

    failing
}

fn leadership_from_status(status: &RaftStatus) -> Leadership {
    match status.leader {
        _ if status.settled && status.backed => Leadership::Own,
        Some(leader) if leader != status.id => Leadership::Other,
        Some(_) | None => Leadership::Nobody,
    }
}

/// Extracts the facts about kernel drift, certificate expiry and real server health from a node's status.
fn facts_from_status(node: NodeId, response: MemberReport) -> Vec<Fact> {
    let health_fact = match response.health.as_ref().and_then(HealthView::describe) {
        Some(difference) => Fact::Differs { node, what: difference },
        None => Fact::Agrees(node),
    };
    let repaired = Some(response.status).filter(|status| status.drift_repaired > 0).map(|status| {
        let (run, count, last) = (response.incarnation, status.drift_repaired, status.last_drift);
        Fact::Repaired { node, run, count, last }
    });
    let expiry = response.ending;
    let expiry = expiry.map(|certificate| Fact::Ends {
        node,
        end_ms: certificate.end_unix_ms,
        what: certificate.what,
    });
    repaired.into_iter().chain(expiry).chain([health_fact]).collect()
}

/// Returns why the previous holder lost the VIPs, or an empty string if there was no other holder.
async fn failover_reason(fleet: &FleetHandle, state: &State) -> String {
    let previous_holder = state.member_by_name(&state.events().reported_state().holder);
    if let Some(other) = previous_holder.filter(|it| it.id != fleet.identity.id)
        && let Some(reason) = query_ineligibility(fleet, other).await
    {
        return reason;
    }
    last_reason(state, &SetName::DEFAULT, fleet.identity.id)
}

/// Returns why each director cannot hold the VIPs.
async fn no_holder_reason(fleet: &FleetHandle, state: &State) -> String {
    let mut reasons = Vec::new();
    for director in state.members().filter(|it| state.document().may_hold(&SetName::DEFAULT, it)) {
        reasons.extend(query_ineligibility(fleet, director).await);
    }
    reasons.join("; ")
}

/// Returns why `director` cannot hold the VIPs, or `None` if it reports that it is eligible.
async fn query_ineligibility(fleet: &FleetHandle, director: &Member) -> Option<String> {
    let name = &director.name;
    match fleet.query_status(director).await {
        Err(reason) => Some(format!("{name} is unreachable: {reason}")),
        Ok(report) => {
            Some(format!("{name} is not eligible: {}", report.ineligibility(&SetName::DEFAULT)?))
        }
    }
}
