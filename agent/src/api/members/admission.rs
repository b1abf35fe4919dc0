//! Admits a joining machine on the leader, with or without a token, and guards the members with its name or address.

use std::net::IpAddr;
use std::time::Instant;

use lvsmesh_core::command::{Candidate, Command, Outcome, Rejection};
use lvsmesh_core::fleet::departures::predecessors;
use lvsmesh_core::fleet::peer_identity::Identified;
use lvsmesh_core::membership::{JoinMode, may_replace};
use lvsmesh_core::model::{Member, NodeId, Role};
use lvsmesh_core::pki::join_tokens::{Token, TokenRefusal};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::{self as wire, JoinResponse};
use tonic::Request;

use super::replacement::Replacement;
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
    /// Whether that address is credible: see [`is_source_trusted`].
    pub(crate) is_source_trusted: bool,
}

/// Whether this node has seen the source address of a join itself, or has it from a director. A real server that
/// forwards a join could name any address.
pub(crate) fn is_source_trusted<T>(request: &Request<T>) -> bool {
    request.extensions().get::<Identified>().is_none_or(|forwarder| forwarder.is_director())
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
        let mut warnings = self.forget_predecessors(fleet).await?;
        let replaced = fleet.applied_state().member_by_name(name).cloned();
        let replacement = replaced.as_ref().map(replacement_warning);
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
        warnings.extend(replacement.into_iter().chain(missing_vote_warning(fleet, id)));
        if is_applied { Ok((id, warnings)) } else { Err(CallError::Stopping) }
    }

    /// Removes the stopped real servers whose address the candidate has, because they would hide it from the pools.
    /// Returns a warning for each that was not expected to disappear.
    async fn forget_predecessors(&self, fleet: &FleetHandle) -> Result<Vec<String>, CallError> {
        let Some(from) = self.from.filter(|_| self.is_source_trusted) else {
            return Ok(Vec::new());
        };
        let (state, mut stopped) = (fleet.applied_state(), Vec::new());
        for member in predecessors(&state, self.candidate, from, self.mode, self.token) {
            if !is_running(fleet, member).await {
                stopped.push(member);
            }
        }
        // A join that is refused for its name must remove nobody.
        let (name, voters) = (&self.candidate.name, fleet.raft.status.borrow().voters.clone());
        let leaves_now = |it: &Member| stopped.contains(&it) && !voters.contains(&it.id);
        let namesake = state.member_by_name(name).filter(|it| !leaves_now(it));
        if let Some(member) = namesake.filter(|_| !stopped.is_empty()) {
            self.check_replacement(fleet, member).await?;
        }
        let mut warnings = Vec::new();
        for member in stopped {
            let replacement = Replacement {
                member: member.clone(),
                successor: name.clone(),
                from,
                description: self.describe_replacement(member),
            };
            if voters.contains(&member.id) {
                tokio::spawn(replacement.commit_once_it_has_no_vote(fleet.clone()));
                continue;
            }
            replacement.commit(fleet).await?;
            warnings.extend((!member.is_ephemeral).then(|| replacement_warning(member)));
        }
        Ok(warnings)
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
        if let Some(token) = self.token.filter(|token| !token.may_replace(member)) {
            let refusal =
                TokenRefusal::Permanent { id: token.id.clone(), name: member.name.clone() };
            return Err(Rejection::Token(refusal).into());
        }
        match may_replace(member, self.candidate, self.mode, self.token) {
            true => Ok(()),
            false => Err(CallError::ReplacementRefused {
                name: member.name.clone(),
                address: member.grpc,
            }),
        }
    }

    fn describe_replacement(&self, Member { id, grpc, .. }: &Member) -> String {
        let name = &self.candidate.name;
        let token = self
            .token
            .map_or_default(|token| format!(", with token {} of {}", token.id, token.author));
        format!("join {name}: {} replaces node {id} at {grpc}{token}", self.candidate.grpc)
    }
}

fn replacement_warning(Member { id, name, grpc, .. }: &Member) -> String {
    format!("this machine has replaced node {name} (ID {id}, {grpc})")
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

pub(super) async fn is_running(fleet: &FleetHandle, member: &Member) -> bool {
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
