//! Removes a stopped real server whose address a joining machine has.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::model::Member;
use tokio::time::timeout;

use super::admission::is_running;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;

/// Time for the successor to start, and to get the vote of an unreachable witness.
const DEMOTION_TIMEOUT: Duration = Duration::from_mins(5);

pub(super) struct Replacement {
    pub(super) member: Member,
    /// The name of the joining machine, and the address from which it connects.
    pub(super) successor: String,
    pub(super) from: IpAddr,
    /// The line for the audit log.
    pub(super) description: String,
}

impl Replacement {
    /// Returns when this leader has applied the removal.
    pub(super) async fn commit(self, fleet: &FleetHandle) -> Result<(), CallError> {
        let Self { member, successor, from, description } = self;
        let context = CallContext { from: Some(from), ..CallContext::for_node(&successor) };
        let command = Command::Forget { nodes: vec![member.id], successor: Some(successor) };
        if member.is_ephemeral {
            // An autoscaler's joins would push everything else out of the audit log.
            fleet.leader.propose(command).await?;
        } else {
            fleet.propose_audited(&context, description, command).await?;
        }
        let mut applied = fleet.raft.state.clone();
        drop(applied.wait_for(|it| it.state.member(member.id).is_none()).await);
        Ok(())
    }

    /// A join removes no voter, but an unreachable witness soon loses its vote to another real server.
    pub(super) async fn commit_once_it_has_no_vote(self, fleet: FleetHandle) {
        let (mut status, id) = (fleet.raft.status.clone(), self.member.id);
        let demotion = status.wait_for(|it| !it.voters.contains(&id));
        let is_demoted = matches!(timeout(DEMOTION_TIMEOUT, demotion).await, Ok(Ok(_)));
        let state = fleet.applied_state();
        let are_both_members =
            state.member(id).is_some() && state.member_by_name(&self.successor).is_some();
        if is_demoted
            && are_both_members
            && !is_running(&fleet, &self.member).await
            && let Err(error) = self.commit(&fleet).await
        {
            tracing::warn!(%id, %error, "cannot remove a stopped node whose address another node has");
        }
    }
}
