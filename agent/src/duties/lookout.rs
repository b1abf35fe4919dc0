//! Puts into the log what only the leader sees, so that everybody is told: who holds the VIPs, who does not answer, whose kernel others have changed.
//!
//! *In*: Raft's status, the tenure, and what each node says of itself. *Out*: [`Command::Seen`] with what is news to the replicated state.
//! [`lvsmesh_core::events::Lookout`] says which silence is one.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::command::{Command, SourceStatus};
use lvsmesh_core::events::{Fact, Leads, Look, Lookout, Partner, Partners};
use lvsmesh_core::model::{Member, NodeId, redacted};
use lvsmesh_core::probing::Opinion;
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use lvsmesh_proto::internal::v1::SelfResponse;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::fleet::context::Context;
use crate::lease::Tenure;
use crate::raft::RaftStatus;

/// Between two looks at what this node knows anyway.
const LOOK: Duration = Duration::from_secs(1);
/// Between two questions to every node.
const ASK: Duration = Duration::from_secs(10);
/// Runs until `shutdown` turns true.
pub async fn run(context: Context, mut shutdown: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        _ = shutdown.wait_for(|stop| *stop) => {}
        () = keep(&context) => {}
    }
}

async fn keep(context: &Context) {
    let mut lookout = Lookout::new(context.identity.id, context.pace.leader);
    let mut tenure = context.lease.tenure.clone();
    let mut looks = interval(LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut asked = Instant::now();
    let mut partners = Partners::default();
    loop {
        tokio::select! {
            changed = tenure.changed() => if changed.is_err() { return },
            _ = looks.tick() => {}
        }
        let status = context.raft.status.borrow().clone();
        let holds = matches!(*tenure.borrow_and_update(), Tenure::Holding { .. });
        // The status of a node that cannot write does not change, though another may lead by now.
        let leads = if context.raft.fault().is_some() { Leads::Other } else { leads(&status) };
        let facts = lookout.look(&Look {
            now: raw_now(),
            unix_ms: unix_ms(),
            leads,
            holds,
            nodes: &status.voters.union(&status.learners).copied().collect(),
            heard: &status.heard,
        });
        tell(context, facts).await;
        let state = context.serving.state();
        if context.serving.is_in_charge() && state.allows(Feature::FailureEvents) {
            let recorded = &state.events().known().failing;
            tell(context, partners.look(raw_now(), &failing(context, &state), recorded)).await;
        } else {
            partners = Partners::default();
        }
        if holds && leads != Leads::Own {
            let ask = asked.elapsed() >= ASK;
            if ask {
                asked = Instant::now();
            }
            without_quorum(context, ask).await;
        }
        if leads == Leads::Own && asked.elapsed() >= ASK {
            asked = Instant::now();
            let answers = context.answers().await;
            let answers = answers.into_iter().filter_map(|(id, answer)| Some((id, answer.ok()?)));
            tell(context, answers.flat_map(|(id, answer)| said(id, answer)).collect()).await;
        }
    }
}

/// What a holder without a quorum reports: that it holds, and with `ask`, which nodes answer.
async fn without_quorum(context: &Context, ask: bool) {
    tell(context, vec![Fact::Holds { node: context.identity.id, why: String::new() }]).await;
    if ask {
        let answers = context.answers().await.into_iter();
        let facts = answers
            .map(|(id, answer)| if answer.is_ok() { Fact::Answers(id) } else { Fact::Silent(id) });
        tell(context, facts.collect()).await;
    }
}

/// Puts what is news into the log. What is not committed is news the next time as well.
async fn tell(context: &Context, mut facts: Vec<Fact>) {
    let state = context.serving.state();
    facts.retain(|fact| state.is_news(fact));
    if facts.is_empty() || !state.allows(Feature::Events) {
        return;
    }
    for fact in &mut facts {
        match fact {
            Fact::Holds { why, .. } => *why = why_moved(context, &state).await,
            Fact::Unheld { why } => *why = why_unheld(context, &state).await,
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
    if let Err(error) = context.serving.submit(Command::Seen(facts)).await {
        tracing::debug!(%error, "what this leader sees was not committed, trying again");
    }
}

/// The discovery sources, registries and notification targets that fail, each with the reason.
fn failing(context: &Context, state: &State) -> BTreeMap<Partner, String> {
    let sources = state.document().pools.iter().filter_map(|pool| {
        match &state.discovered(&pool.name)?.status {
            SourceStatus::Stale(why) | SourceStatus::Lost(why) => {
                Some((Partner::Source(pool.name.clone()), why.clone()))
            }
            SourceStatus::Synced => None,
        }
    });
    let registries =
        context.unpublished.all().into_iter().map(|(place, why)| (Partner::Registry(place), why));
    let targets = context
        .undelivered
        .all()
        .into_iter()
        .map(|(name, why)| (Partner::Target(redacted(&name)), why));
    sources.chain(registries).chain(targets).collect()
}

fn opinion(answer: &SelfResponse) -> Opinion {
    answer.opinion.clone().map(Opinion::from).unwrap_or_default()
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
async fn why_moved(context: &Context, state: &State) -> String {
    let last = state.member_by_name(&state.events().known().holder);
    match last.filter(|last| last.id != context.identity.id) {
        Some(last) => trouble(context, last).await.unwrap_or_default(),
        None => String::new(),
    }
}

/// Why each director cannot hold.
async fn why_unheld(context: &Context, state: &State) -> String {
    let mut reasons = Vec::new();
    for director in state.members().filter(|member| member.is_director()) {
        reasons.extend(trouble(context, director).await);
    }
    reasons.join("; ")
}

/// Why that director cannot hold the VIPs; `None`: it says that it can.
async fn trouble(context: &Context, director: &Member) -> Option<String> {
    let name = &director.name;
    match context.ask(director).await {
        Err(reason) => Some(format!("{name} does not answer: {reason}")),
        Ok(SelfResponse { eligible: false, ineligible_reason, .. }) => {
            Some(format!("{name} cannot hold them: {ineligible_reason}"))
        }
        Ok(_) => None,
    }
}
