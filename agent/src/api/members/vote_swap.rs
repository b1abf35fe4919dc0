//! `lvsctl node down` in a fleet with more than two voters: the leader gives the director's vote to another node.

use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::fleet::vote_swap::{self, Obstacle};
use lvsmesh_core::model::Member;
use lvsmesh_proto::v1;
use tokio::time::{Instant, sleep, timeout_at};

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::raft::RaftStatus;

/// Time for the last messages of a stopped director to expire, and for a new leader to hear from the other nodes.
const SETTLING_TIME: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn swap_vote(
    fleet: &FleetHandle,
    context: &CallContext,
    director: &Member,
) -> Result<v1::DeclareNodeDownResponse, CallError> {
    let message = v1::DeclareNodeDownRequest { name: director.name.clone() };
    let on_leader = || swap_on_leader(fleet, context, director);
    fleet
        .call_leader(context, &message, on_leader, async |mut leader, request| {
            leader.declare_node_down(request).await
        })
        .await
}

fn refusal(director: &Member, obstacle: &Obstacle) -> CallError {
    CallError::NotDeclaredDown { name: director.name.clone(), reason: obstacle.to_string() }
}

async fn swap_on_leader(
    fleet: &FleetHandle,
    context: &CallContext,
    director: &Member,
) -> Result<v1::DeclareNodeDownResponse, CallError> {
    let unchanged = fleet.applied_state().down_directors().contains(&director.id);
    if !unchanged {
        wait_until_allowed(fleet, director, context.deadline).await?;
        let command = Command::SetDown { node: director.id, is_down: true };
        fleet.propose_audited(context, format!("node down {}", director.name), command).await?;
        tracing::warn!(
            node = director.name,
            author = context.author,
            "declared down; its vote moves"
        );
    }
    let mut status = fleet.raft.status.clone();
    let demoted = status.wait_for(|status| !status.voters.contains(&director.id));
    let Ok(Ok(status)) = timeout_at(context.deadline, demoted).await else {
        return Err(CallError::Unconfirmed { quorum: true });
    };
    let ids = status.voters.clone();
    drop(status);
    let state = fleet.applied_state();
    let voters = ids.iter().filter_map(|id| Some(state.member(*id)?.name.clone())).collect();
    Ok(v1::DeclareNodeDownResponse { survivor: fleet.identity.name.clone(), unchanged, voters })
}

async fn wait_until_allowed(
    fleet: &FleetHandle,
    director: &Member,
    call_deadline: Instant,
) -> Result<(), CallError> {
    let now = Instant::now();
    let deadline = now + SETTLING_TIME.min(call_deadline.saturating_duration_since(now) / 2);
    loop {
        let RaftStatus { leading, backed, voters, heard, .. } = fleet.raft.status.borrow().clone();
        if !leading || !backed {
            return Err(CallError::NotLeader);
        }
        match vote_swap::check(&fleet.applied_state(), &voters, &heard, director) {
            Err(Obstacle::Reachable | Obstacle::NoSubstitute) if Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await;
            }
            result => return result.map_err(|obstacle| refusal(director, &obstacle)),
        }
    }
}
