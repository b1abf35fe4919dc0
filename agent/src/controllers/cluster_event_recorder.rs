//! Puts into the log what only the leader sees, so that everybody is told: who holds the VIPs, who does not answer, whose kernel others have changed.
//!
//! *In*: Raft's status, the tenure, and what each node says of itself. *Out*: [`Command::Seen`] with what is news to the replicated state.
//! [`lvsmesh_core::events::NodeMonitor`] says which silence is one.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::command::{Command, SourceStatus};
use lvsmesh_core::director_ranking::{Fitness, Programs};
use lvsmesh_core::events::{Fact, Leads, Look, NodeMonitor, Partner, Partners};
use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::model::{Member, NodeId, redacted};
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use lvsmesh_proto::internal::v1::SelfResponse;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::external_clients::delivery_failures::DeliveryFailures;
use crate::fleet::fleet_service_health::paths;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local_service_health::Observer;
use crate::lease::Tenure;
use crate::raft::RaftStatus;

/// Between two looks at what this node knows anyway.
const LOOK: Duration = Duration::from_secs(1);
/// Between two questions to every node.
const ASK: Duration = Duration::from_secs(10);
/// What the event monitor watches.
#[derive(Clone, Debug)]
pub struct EventMonitor {
    pub(crate) fleet: FleetHandle,
    pub(crate) undelivered: DeliveryFailures,
    pub(crate) unpublished: DeliveryFailures,
    pub(crate) observer: Observer,
}

/// Runs until `shutdown` is cancelled.
pub async fn run(monitor: EventMonitor, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(keep(&monitor)).await;
}

async fn keep(monitor: &EventMonitor) {
    let mut lookout = NodeMonitor::new(monitor.fleet.identity.id, monitor.fleet.timeouts.leader);
    let mut tenure = monitor.fleet.lease.tenure.clone();
    let mut looks = interval(LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut asked = Instant::now();
    let mut partners = Partners::default();
    // By node: the failure of a notify script in its last answer.
    let mut scripts: BTreeMap<NodeId, Option<String>> = BTreeMap::new();
    loop {
        tokio::select! {
            changed = tenure.changed() => if changed.is_err() { return },
            _ = looks.tick() => {}
        }
        let status = monitor.fleet.raft.status.borrow().clone();
        let holds = matches!(*tenure.borrow_and_update(), Tenure::Holding { .. });
        // The status of a node that cannot write does not change, though another may lead by now.
        let leads =
            if monitor.fleet.raft.fault().is_some() { Leads::Other } else { leads(&status) };
        let facts = lookout.look(&Look {
            now: raw_now(),
            unix_ms: unix_ms(),
            leads,
            holds,
            nodes: &status.voters.union(&status.learners).copied().collect(),
            heard: &status.heard,
        });
        tell(&monitor.fleet, facts).await;
        let state = monitor.fleet.serving.state();
        if monitor.fleet.serving.is_in_charge() && state.allows(Feature::FailureEvents) {
            let recorded = &state.events().reported_state().failing;
            scripts.insert(monitor.fleet.identity.id, monitor.observer.notify.borrow().reported());
            let mut failing = failing(monitor, &state);
            failing.extend(scripts.iter().filter_map(|(id, why)| {
                Some((
                    Partner::Target(format!("the scripts of {}", state.member(*id)?.name)),
                    why.clone()?,
                ))
            }));
            tell(&monitor.fleet, partners.look(raw_now(), &failing, recorded)).await;
        } else {
            (partners, scripts) = Default::default();
        }
        if leads != Leads::Own {
            monitor.observer.other_paths.send_modify(BTreeMap::clear);
        }
        if holds && leads != Leads::Own {
            let ask = asked.elapsed() >= ASK;
            if ask {
                asked = Instant::now();
            }
            without_quorum(&monitor.fleet, ask).await;
        }
        if leads == Leads::Own && asked.elapsed() >= ASK {
            asked = Instant::now();
            let answers = monitor.fleet.statuses().await;
            let others = answers.iter().filter(|(id, _)| **id != monitor.fleet.identity.id);
            monitor.observer.other_paths.send_replace(paths(others.flat_map(|(_, answer)| answer)));
            let answers = answers.into_iter().filter_map(|(id, answer)| Some((id, answer.ok()?)));
            let answers = answers
                .inspect(|(id, answer)| drop(scripts.insert(*id, answer.notify_failure.clone())));
            tell(&monitor.fleet, answers.flat_map(|(id, answer)| said(id, answer)).collect()).await;
        }
    }
}

/// What a holder without a quorum reports: that it holds, and with `ask`, which nodes answer.
async fn without_quorum(fleet: &FleetHandle, ask: bool) {
    tell(fleet, vec![Fact::Holds { node: fleet.identity.id, why: String::new() }]).await;
    if ask {
        let answers = fleet.answers().await.into_iter();
        let facts = answers
            .map(|(id, answer)| if answer.is_ok() { Fact::Answers(id) } else { Fact::Silent(id) });
        tell(fleet, facts.collect()).await;
    }
}

/// Puts what is news into the log. What is not committed is news the next time as well.
async fn tell(fleet: &FleetHandle, mut facts: Vec<Fact>) {
    let state = fleet.serving.state();
    // The leader has the lease even if no VIP needs it.
    let about_holder = |fact: &Fact| matches!(fact, Fact::Holds { .. } | Fact::Unheld { .. });
    facts.retain(|fact| {
        state.is_news(fact) && !(about_holder(fact) && state.document().is_all_routed())
    });
    if facts.is_empty() || !state.allows(Feature::Events) {
        return;
    }
    for fact in &mut facts {
        match fact {
            Fact::Holds { why, .. } => *why = why_moved(fleet, &state).await,
            Fact::Unheld { why } => *why = why_unheld(fleet, &state).await,
            Fact::Yields { .. }
            | Fact::Silent(_)
            | Fact::Answers(_)
            | Fact::Differs { .. }
            | Fact::Agrees(_)
            | Fact::Repaired { .. }
            | Fact::Ends { .. }
            | Fact::Regained { .. }
            | Fact::Fails { .. }
            | Fact::Works(_)
            | Fact::Sending { .. }
            | Fact::Sent { .. } => {}
        }
    }
    if let Err(error) = fleet.serving.submit(Command::Seen(facts)).await {
        tracing::debug!(%error, "cannot commit events, retrying");
    }
}

/// The discovery sources, registries, notification targets and replicas that fail, each with the reason.
fn failing(monitor: &EventMonitor, state: &State) -> BTreeMap<Partner, String> {
    let sources = state.document().pools.iter().filter_map(|pool| {
        match &state.discovered(&pool.name)?.status {
            SourceStatus::Stale(why) | SourceStatus::Lost(why) => {
                Some((Partner::Source(pool.name.clone()), why.clone()))
            }
            SourceStatus::Synced => None,
        }
    });
    let registries =
        monitor.unpublished.all().into_iter().map(|(place, why)| (Partner::Registry(place), why));
    let targets = monitor
        .undelivered
        .all()
        .into_iter()
        .map(|(name, why)| (Partner::Target(redacted(&name)), why));
    let diverged = monitor.observer.faults.borrow().diverged.clone().into_iter();
    let replicas = diverged
        .filter(|_| state.allows(Feature::DivergenceEvents))
        .map(|(node, how)| (Partner::Replica(node), how));
    let paths =
        monitor.observer.all_paths().into_iter().filter(|_| state.allows(Feature::PathReports));
    sources
        .chain(paths.map(|(service, fault)| (Partner::Path(service), fault.message)))
        .chain(registries)
        .chain(targets)
        .chain(replicas)
        .chain(failing_directors(monitor, state))
        .collect()
}

/// The directors on which a tracked item fails. One that sends no reports keeps its recorded state.
fn failing_directors(monitor: &EventMonitor, state: &State) -> Vec<(Partner, String)> {
    let view = &monitor.observer.failover.borrow().view;
    let failure = |id: &NodeId| {
        let partner = Partner::Tracked(state.member(*id)?.name.clone());
        let why = match view.nodes.get(id).map(|node| &node.fitness) {
            Some(Fitness { programs: Programs::Fail(why), .. }) => why.clone(),
            Some(fitness) => fitness.score.lowered.clone()?,
            None => state.events().reported_state().failing.contains(&partner).then(String::new)?,
        };
        Some((partner, why))
    };
    view.directors
        .iter()
        .filter(|_| state.allows(Feature::FitnessReports))
        .filter_map(failure)
        .collect()
}

fn opinion(answer: &SelfResponse) -> HealthView {
    answer.opinion.clone().map(HealthView::from).unwrap_or_default()
}

fn leads(status: &RaftStatus) -> Leads {
    match status.leader {
        _ if status.settled && status.backed => Leads::Own,
        Some(leader) if leader != status.id => Leads::Other,
        Some(_) | None => Leads::Nobody,
    }
}

/// What a node says of its kernel, its certificates and the real servers.
fn said(node: NodeId, answer: SelfResponse) -> Vec<Fact> {
    let view = match opinion(&answer).told() {
        Some(what) => Fact::Differs { node, what },
        None => Fact::Agrees(node),
    };
    let repaired = answer.status.filter(|status| status.drift_repaired > 0).map(|status| {
        let (run, count, last) = (answer.incarnation, status.drift_repaired, status.last_drift);
        Fact::Repaired { node, run, count, last }
    });
    let ending = answer.ending;
    let ending = ending.map(|ends| Fact::Ends { node, end_ms: ends.end_unix_ms, what: ends.what });
    repaired.into_iter().chain(ending).chain([view]).collect()
}

/// Why the last holder holds no longer, as far as it shows; else nothing.
async fn why_moved(fleet: &FleetHandle, state: &State) -> String {
    let last = state.member_by_name(&state.events().reported_state().holder);
    match last.filter(|last| last.id != fleet.identity.id) {
        Some(last) => trouble(fleet, last).await.unwrap_or_default(),
        None => String::new(),
    }
}

/// Why each director cannot hold.
async fn why_unheld(fleet: &FleetHandle, state: &State) -> String {
    let mut reasons = Vec::new();
    for director in state.members().filter(|member| member.is_director()) {
        reasons.extend(trouble(fleet, director).await);
    }
    reasons.join("; ")
}

/// Why that director cannot hold the VIPs; `None`: it says that it can.
async fn trouble(fleet: &FleetHandle, director: &Member) -> Option<String> {
    let name = &director.name;
    match fleet.ask(director).await {
        Err(reason) => Some(format!("{name} is unreachable: {reason}")),
        Ok(SelfResponse { eligible: false, ineligible_reason, .. }) => {
            Some(format!("{name} is not eligible: {ineligible_reason}"))
        }
        Ok(_) => None,
    }
}
