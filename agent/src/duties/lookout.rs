//! Puts into the log what only the leader sees, so that everybody is told: who holds the VIPs, who does not answer, whose kernel others have changed.
//!
//! *In*: Raft's status, the tenure, and what each node says of itself. *Out*: [`Command::Seen`] with what is news to the replicated state.
//! [`lvsmesh_core::events::Lookout`] says which silence is one.

use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::events::{Fact, Leads, Look, Lookout};
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::probing::{Opinion, SETTLED, better_placed};
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::chain;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use lvsmesh_proto::internal::v1::SelfResponse;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::handover::{self, Wish};
use crate::fleet::context::Context;
use crate::lease::Tenure;
use crate::raft::RaftStatus;

/// Between two looks at what this node knows anyway.
const LOOK: Duration = Duration::from_secs(1);
/// Between two questions to every node.
const ASK: Duration = Duration::from_secs(10);
/// Between two attempts to give the VIPs to a director that reaches more.
const PAUSE: Duration = Duration::from_secs(300);
/// Such a move takes no longer, or has failed.
const MOVE: Duration = Duration::from_secs(10);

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
    let mut way = Way::default();
    loop {
        tokio::select! {
            changed = tenure.changed() => if changed.is_err() { return },
            _ = looks.tick() => {}
        }
        let status = context.raft.status.borrow().clone();
        let holds = matches!(*tenure.borrow_and_update(), Tenure::Holding { .. });
        let leads = leads(&status);
        let facts = lookout.look(&Look {
            now: raw_now(),
            unix_ms: unix_ms(),
            leads,
            holds,
            nodes: &status.voters.union(&status.learners).copied().collect(),
            heard: &status.heard,
        });
        tell(context, facts).await;
        way.leads(leads == Leads::Own);
        if leads == Leads::Own && asked.elapsed() >= ASK {
            asked = Instant::now();
            let answers = context.answers().await;
            let answers = answers.into_iter().filter_map(|(id, answer)| Some((id, answer.ok()?)));
            let answers: Vec<(NodeId, SelfResponse)> = answers.collect();
            let opinions = answers.iter().map(|(id, answer)| (*id, opinion(answer)));
            let opinions: Vec<(NodeId, Opinion)> = opinions.collect();
            let answers = answers.into_iter();
            tell(context, answers.flat_map(|(id, answer)| said(id, answer)).collect()).await;
            way.give(context, &opinions).await;
        }
    }
}

/// Puts what is news into the log. What is not committed is news the next time as well.
async fn tell(context: &Context, mut facts: Vec<Fact>) {
    let state = context.applied();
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
            | Fact::Sending { .. }
            | Fact::Sent { .. } => {}
        }
    }
    if let Err(error) = context.raft.propose(Command::Seen(facts)).await {
        tracing::debug!(%error, "what this leader sees was not committed, trying again");
    }
}

/// Gives the VIPs to another director if this one alone is cut off from most real servers.
#[derive(Debug, Default)]
struct Way {
    /// Since when this node leads.
    since: Option<Instant>,
    /// When it last tried.
    tried: Option<Instant>,
}

impl Way {
    fn leads(&mut self, leads: bool) {
        self.since = if leads { self.since.or_else(|| Some(Instant::now())) } else { None };
    }

    async fn give(&mut self, context: &Context, opinions: &[(NodeId, Opinion)]) {
        let settled = self.since.is_some_and(|since| since.elapsed() >= SETTLED);
        let tried = self.tried.is_some_and(|tried| tried.elapsed() < PAUSE);
        let holds = matches!(*context.lease.tenure.borrow(), Tenure::Holding { .. });
        let leased = context.lease.outlook.borrow().unleased.is_none();
        let better = better_placed(opinions.iter().map(|(node, opinion)| (*node, opinion)));
        let state = context.applied();
        let to = better.filter(|_| settled && !tried && holds && leased);
        let Some(to) = to.and_then(|to| state.member(to)) else { return };
        self.tried = Some(Instant::now());
        let name = &to.name;
        tracing::warn!(
            to = name,
            "this machine is cut off from most real servers, and gives the VIPs away"
        );
        if let Err(error) = handover::to(context, name, Instant::now() + MOVE, Wish::Reach).await {
            tracing::warn!(to = name, error = chain(&error), "the VIPs could not be given away");
        }
    }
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
