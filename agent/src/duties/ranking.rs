//! Hands the VIPs over to a better director. Runs on the holder.
//!
//! *In*: the fitness of this node and of the other voters. *Out*: planned moves. [`lvsmesh_core::ranking`] decides.

use std::time::Duration;

use lvsmesh_core::model::Member;
use lvsmesh_core::ranking::{Criterion, Damping, Deficit, Fitness, successor};
use lvsmesh_core::vrrp::fallback::Policy;
use lvsmesh_kernel::chain;
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::handover::{self, Wish};
use crate::fleet::answers::heard;
use crate::fleet::call_error::CallError;
use crate::fleet::context::Context;
use crate::lease::Tenure;

/// Between two looks at this node's own fitness, and while it has a fault, at the others'.
const LOOK: Duration = Duration::from_millis(250);

/// Between two looks at the others while this node knows of no fault.
const ROUTINE: Duration = Duration::from_secs(10);

/// A move that takes longer has failed.
const MOVE: Duration = Duration::from_secs(20);

/// Runs until `shutdown` turns true.
pub async fn run(context: Context, mut shutdown: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        _ = shutdown.wait_for(|stop| *stop) => {}
        () = keep(&context) => {}
    }
}

async fn keep(context: &Context) {
    let mut damping = Damping::new(context.config.track.interval);
    let mut tenure = context.lease.tenure.clone();
    let mut asked = Instant::now();
    while tenure.wait_for(|tenure| matches!(tenure, Tenure::Holding { .. })).await.is_ok() {
        sleep(LOOK).await;
        let holds = matches!(*tenure.borrow(), Tenure::Holding { .. });
        if !holds || context.lease.outlook.borrow().unleased.is_some() {
            damping.released();
            continue;
        }
        let own = context.fitness();
        let mut better = None;
        if !own.is_flawless() || asked.elapsed() >= ROUTINE {
            better = better_than(context, &own).await;
            asked = Instant::now();
        }
        let choice = better.as_ref().map(|(member, deficit)| (member.id, deficit.criterion));
        if damping.look(raw_now(), choice)
            && let Some((to, deficit)) = better
        {
            give(context, &to, &deficit).await;
            damping.released();
        }
    }
}

/// The best other director, if it is better than this one and could be elected.
async fn better_than(context: &Context, own: &Fitness) -> Option<(Member, Deficit)> {
    let (state, voters) = (context.applied(), context.raft.status.borrow().voters.clone());
    let answers =
        context.answers_of(voters.iter().filter_map(|id| state.member(*id).cloned())).await;
    let answers: Vec<_> =
        heard(&answers).filter_map(|(id, answer)| Some((state.member(id)?, answer))).collect();
    let others = answers
        .iter()
        .filter(|(member, answer)| answer.eligible && member.id != context.identity.id);
    let ranked = handover::ranked(&state, others.copied());
    let voting = answers.iter().filter(|(_, answer)| Fitness::from(*answer).log.is_none());
    let majority = voting.count() > voters.len() / 2;
    let (member, deficit) =
        successor(own, ranked, state.document().vips.len(), majority, policy(context))?;
    Some((member.clone(), deficit))
}

fn policy(context: &Context) -> Policy {
    let (state, status) = (context.applied(), context.raft.status.borrow());
    let directors = state.members().filter(|it| it.is_director() && status.voters.contains(&it.id));
    Policy::of(state.document().fleet.no_quorum, directors.count())
}

async fn give(context: &Context, to: &Member, deficit: &Deficit) {
    let Deficit { criterion, reason } = deficit;
    tracing::warn!(to = to.name, reason, "handing the VIPs over to a better director");
    let why = format!("on {} {reason}", context.identity.name);
    let wish = if *criterion == Criterion::RealServers { Wish::Reach } else { Wish::Ranking(&why) };
    match handover::to(context, &to.name, Instant::now() + MOVE, wish).await {
        Ok(_) => {}
        Err(CallError::Unfit { .. }) if deficit.outweighs_lease(policy(context)) => {
            handover::stand_down(context, to.id).await;
        }
        Err(error) => {
            tracing::warn!(
                to = to.name,
                error = chain(&error),
                "the VIPs could not be handed over"
            );
        }
    }
}
