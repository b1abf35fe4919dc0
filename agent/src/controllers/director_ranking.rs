//! Hands the VIPs over to a better director. Runs on the holder.
//!
//! *In*: the fitness of this node and of the other voters. *Out*: planned moves. [`lvsmesh_core::director_ranking`] decides.

use std::time::Duration;

use lvsmesh_core::director_ranking::{Criterion, Damping, Deficit, Fitness, successor};
use lvsmesh_core::model::Member;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_kernel::chain;
use lvsmesh_kernel::clock::raw_now;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::vip_handover::Handover;
use super::vip_handover::{self, Trigger};
use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::node_status::heard;
use crate::lease::Tenure;

/// Between two looks at this node's own fitness, and while it has a fault, at the others'.
const LOOK: Duration = Duration::from_millis(250);

/// Between two looks at the others while this node knows of no fault.
const ROUTINE: Duration = Duration::from_secs(10);

/// A move that takes longer has failed.
const MOVE: Duration = Duration::from_secs(20);

/// Runs until `shutdown` is cancelled.
pub async fn run(handover: Handover, interval: Duration, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(keep(&handover, interval)).await;
}

async fn keep(handover: &Handover, interval: Duration) {
    let mut damping = Damping::new(interval);
    let mut tenure = handover.fleet.lease.tenure.clone();
    let mut asked = Instant::now();
    while tenure.wait_for(|tenure| matches!(tenure, Tenure::Holding { .. })).await.is_ok() {
        sleep(LOOK).await;
        let holds = matches!(*tenure.borrow(), Tenure::Holding { .. });
        if !holds || handover.fleet.lease.outlook.borrow().unleased.is_some() {
            damping.released();
            continue;
        }
        let own = handover.fleet.local.fitness();
        let mut better = None;
        if !own.is_flawless() || asked.elapsed() >= ROUTINE {
            better = better_than(&handover.fleet, &own).await;
            asked = Instant::now();
        }
        let choice = better.as_ref().map(|(member, deficit)| (member.id, deficit.criterion));
        if damping.look(raw_now(), choice)
            && let Some((to, deficit)) = better
        {
            give(handover, &to, &deficit).await;
            damping.released();
        }
    }
}

/// The best other director, if it is better than this one and could be elected.
async fn better_than(fleet: &FleetHandle, own: &Fitness) -> Option<(Member, Deficit)> {
    let (state, voters) = (fleet.applied(), fleet.raft.status.borrow().voters.clone());
    let answers = fleet.answers_of(voters.iter().filter_map(|id| state.member(*id).cloned())).await;
    let answers: Vec<_> =
        heard(&answers).filter_map(|(id, answer)| Some((state.member(id)?, answer))).collect();
    let others =
        answers.iter().filter(|(member, answer)| answer.eligible && member.id != fleet.identity.id);
    let ranked = crate::fleet::node_status::ranked(&state, others.copied());
    let voting = answers.iter().filter(|(_, answer)| Fitness::from(*answer).log.is_none());
    let majority = voting.count() > voters.len() / 2;
    let (member, deficit) =
        successor(own, ranked, state.document().held().count(), majority, policy(fleet))?;
    Some((member.clone(), deficit))
}

fn policy(fleet: &FleetHandle) -> Policy {
    let (state, status) = (fleet.applied(), fleet.raft.status.borrow());
    let directors = state.members().filter(|it| it.is_director() && status.voters.contains(&it.id));
    Policy::of(state.document().fleet.no_quorum, directors.count())
}

async fn give(handover: &Handover, to: &Member, deficit: &Deficit) {
    let Deficit { criterion, reason, .. } = deficit;
    tracing::warn!(to = to.name, reason, "handing the VIPs over to a higher-ranked director");
    let why = format!("on {} {reason}", handover.fleet.identity.name);
    let wish =
        if *criterion == Criterion::RealServers { Trigger::Reach } else { Trigger::Ranking(&why) };
    match vip_handover::to(handover, &to.name, Instant::now() + MOVE, wish).await {
        Ok(_) => {}
        Err(CallError::Unfit { .. }) if deficit.outweighs_lease(policy(&handover.fleet)) => {
            vip_handover::stand_down(&handover.fleet, to.id).await;
        }
        Err(error) => {
            tracing::warn!(to = to.name, error = chain(&error), "cannot hand over the VIPs");
        }
    }
}
