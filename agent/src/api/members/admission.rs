//! Admits a joining machine on the leader, with or without a token, and guards the members with its name or address.

use std::net::IpAddr;
use std::time::Instant;

use lvsmesh_core::command::{Candidate, Command, Outcome};
use lvsmesh_core::membership::{JoinMode, may_replace};
use lvsmesh_core::model::{Member, NodeId, Role};
use lvsmesh_core::pki::join_tokens::Token;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::{self as wire, JoinResponse};

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::node_faults::cannot_take_over_message;
use crate::fleet::membership::join_tracker::JoinTracker;
use crate::fleet::reports::node_status::successful_responses;

/// An authenticated request to join.
pub(crate) struct Admission<'a> {
    pub(crate) candidate: &'a Candidate,
    pub(crate) mode: JoinMode,
    pub(crate) token: Option<&'a Token>,
    /// Source address of the request, if known.
    pub(crate) from: Option<IpAddr>,
}

/// Converts the flags of a join request.
pub(crate) const fn join_mode(automatic: bool, replace: bool) -> JoinMode {
    match (automatic, replace) {
        (true, _) => JoinMode::Automatic,
        (false, false) => JoinMode::Command,
        (false, true) => JoinMode::Replace,
    }
}

/// Returns the candidate of a join request. With `inherits_roles`, it also gets the roles of the member with its name.
pub(crate) fn requested_candidate(
    state: &State,
    candidate: Option<&wire::Candidate>,
    inherits_roles: bool,
) -> wire::Candidate {
    let mut candidate = candidate.cloned().unwrap_or_default();
    if let Some(replaced) = state.member_by_name(&candidate.name).filter(|_| inherits_roles) {
        candidate.director |= replaced.is_director();
        candidate.real_server |= replaced.is_real_server();
    }
    candidate
}

/// Returns the answer to a `candidate` that tracks nothing, if it would be a director and others have tracked items.
pub(crate) async fn refusal_for_lack_of_tracking(
    fleet: &FleetHandle,
    candidate: &Candidate,
) -> Option<JoinResponse> {
    if !candidate.roles.contains(&Role::Director) {
        return None;
    }
    let state = fleet.applied_state();
    let others = state.members().filter(|it| it.is_director() && it.name != candidate.name);
    let responses = fleet.query_nodes(Vec::from_iter(others.cloned())).await;
    let tracking_directors: Vec<String> = successful_responses(&responses)
        .map(|(_, response)| &response.status)
        .filter(|status| !status.tracked.is_empty())
        .map(|status| status.name.clone())
        .collect();
    (!tracking_directors.is_empty())
        .then(|| JoinResponse { tracking_directors, ..JoinResponse::default() })
}

/// Returns the warning for a new director that gets no vote, because the leader has declared its partner down.
fn missing_vote_warning(fleet: &FleetHandle, id: NodeId) -> Option<String> {
    let (state, partner) = (fleet.applied_state(), fleet.raft.status.borrow().declared_down?);
    let director = state.member(id).filter(|it| it.is_director())?;
    Some(cannot_take_over_message(&director.name, &state.member(partner)?.name))
}

impl Admission<'_> {
    /// Commits `command`, which admits the candidate, and returns the new node's ID and the warnings for it. The
    /// replacement of a member is checked first, and recorded in the audit log.
    pub(crate) async fn commit(
        &self,
        fleet: &FleetHandle,
        joins: &JoinTracker,
        command: Command,
    ) -> Result<(NodeId, Vec<String>), CallError> {
        let Candidate { name, grpc, .. } = self.candidate;
        let _name_lock = joins.lock_name(name).await;
        self.check_address(fleet).await?;
        let replaced = fleet.applied_state().member_by_name(name).cloned();
        let replacement = replaced.as_ref().map(|Member { id, grpc, .. }| {
            format!("this machine has replaced node {name} (ID {id}, {grpc})")
        });
        let outcome = match replaced {
            None => fleet.leader.propose(command).await?,
            Some(member) => {
                self.check_replacement(fleet, &member)
                    .await
                    .inspect_err(|_| joins.record_refusal(name, *grpc, Instant::now()))?;
                let context = CallContext { from: self.from, ..CallContext::for_node(name) };
                fleet.propose_audited(&context, self.describe_replacement(&member), command).await?
            }
        };
        let Outcome::Admitted { id } = outcome else {
            return Err(CallError::unexpected_outcome(&outcome));
        };
        // The next join under this name must see the new member.
        let mut state = fleet.raft.state.clone();
        let is_applied = state.wait_for(|applied| applied.state.next_id() > id).await.is_ok();
        let warnings = replacement.into_iter().chain(missing_vote_warning(fleet, id)).collect();
        if is_applied { Ok((id, warnings)) } else { Err(CallError::Stopping) }
    }

    /// Rejects the address of another running member, which a clone has in its `agent.toml`.
    async fn check_address(&self, fleet: &FleetHandle) -> Result<(), CallError> {
        let (state, Candidate { name, grpc, .. }) = (fleet.applied_state(), self.candidate);
        let owners: Vec<&Member> =
            state.members().filter(|it| it.grpc == *grpc && it.name != *name).collect();
        for owner in owners {
            if is_running(fleet, owner).await {
                return Err(CallError::AddressTaken { name: owner.name.clone(), address: *grpc });
            }
        }
        Ok(())
    }

    async fn check_replacement(
        &self,
        fleet: &FleetHandle,
        member: &Member,
    ) -> Result<(), CallError> {
        ensure_not_running(fleet, member).await?;
        match may_replace(member, self.candidate, self.mode, self.token) {
            true => Ok(()),
            false => Err(CallError::ReplacementRefused {
                name: member.name.clone(),
                address: member.grpc,
            }),
        }
    }

    fn describe_replacement(&self, Member { id, name, grpc, .. }: &Member) -> String {
        let token = self
            .token
            .map_or_default(|token| format!(", with token {} of {}", token.id, token.author));
        format!("join {name}: {} replaces node {id} at {grpc}{token}", self.candidate.grpc)
    }
}

/// Rejects a join under the name of a running member, which is more likely a duplicate host name than a wiped disk.
pub(crate) async fn ensure_not_running(
    fleet: &FleetHandle,
    member: &Member,
) -> Result<(), CallError> {
    match is_running(fleet, member).await {
        true => Err(CallError::NameTaken { name: member.name.clone(), address: member.grpc }),
        false => Ok(()),
    }
}

async fn is_running(fleet: &FleetHandle, member: &Member) -> bool {
    member.id == fleet.identity.id || fleet.is_responding(member).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_without_roles_gets_those_of_the_replaced_node() {
        let address = std::net::SocketAddr::from(([192, 0, 2, 1], 7400));
        let member = Candidate {
            name: "lvs-1".into(),
            roles: [Role::Director, Role::RealServer].into(),
            addresses: vec![address.ip()],
            grpc: address,
            lease: address,
        };
        let state = State::init("web", member);
        let roles = |name: &str, inherits_roles| {
            let sent = wire::Candidate { name: name.into(), ..wire::Candidate::default() };
            let candidate = requested_candidate(&state, Some(&sent), inherits_roles);
            (candidate.director, candidate.real_server)
        };
        assert_eq!(roles("lvs-1", true), (true, true));
        assert_eq!(roles("lvs-1", false), (false, false));
        assert_eq!(roles("lvs-2", true), (false, false));
    }
}
