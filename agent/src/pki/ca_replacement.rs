//! The leader's side of CA rotation: creates the new CA and collects each member's progress.

use lvsmesh_core::command::Command;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::pki::ca_rotation::{
    Authority, Next, NodeProgress, RotationBlocker, RotationStep,
};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::internal::status::RotationPhase;
use lvsmesh_proto::v1;

use super::handle::Pki;
use super::issuer::Issuer;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::reports::node_status::NodeResponses;
use crate::tls::fingerprint::Pin;

/// Returns each member's progress in the current CA rotation, or `None` for an unreachable member.
pub(crate) fn rotation_progress_by_member<'a>(
    state: &'a State,
    answers: &'a NodeResponses,
) -> impl Iterator<Item = (&'a Member, Option<NodeProgress>)> {
    let rotation = state.authorities().rotation.as_ref();
    let next_pin = rotation.map(|rotation| Pin::from(rotation.next.pin).to_string());
    state.members().map(move |member| {
        let response = answers.get(&member.id).and_then(|response| response.as_ref().ok());
        let is_next = |id: &String| Some(id) == next_pin.as_ref();
        let progress = response.map(|response| {
            let Some(certificate) = &response.certificate else { return NodeProgress::default() };
            NodeProgress {
                trusts: certificate.trusts.iter().any(|authority| is_next(&authority.id)),
                has_key: certificate.keys.iter().any(is_next),
                certified: is_next(&certificate.authority),
            }
        });
        (member, progress)
    })
}

/// Starts a CA rotation: creates a CA, stores its key locally and proposes that the fleet trust it. The other directors
/// then fetch the key.
///
/// # Errors
///
/// If this node is not the leader, is not a director, or cannot store the key.
pub(crate) async fn begin(pki: &Pki, author: String) -> Result<Authority, CallError> {
    let keys = pki.keys.as_ref().ok_or(CallError::NoAuthority)?;
    let current = pki.issuer(keys).await?.public();
    let internal_error = |action, error: &dyn std::error::Error| CallError::Internal {
        doing: action,
        reason: chain(error),
    };
    let issuer = Issuer::generate(&pki.fleet.identity.fleet)
        .map_err(|error| internal_error("create a CA", &error))?;
    let next = issuer.public();
    keys.add_issuer(issuer).map_err(|error| internal_error("store the CA key", &error))?;
    let step = RotationStep::Begin { current, next: next.clone(), author, unix_ms: unix_ms() };
    pki.fleet.leader.propose(Command::Authority(step)).await?;
    Ok(next)
}

/// Returns the status of the CA rotation in progress, for the API.
pub(crate) fn rotation_status(state: &State, answers: &NodeResponses) -> Option<v1::Rotation> {
    let rotation = state.authorities().rotation.as_ref()?;
    let name = |id: NodeId| state.member(id).map(|member| member.name.clone());
    let waits_for = match state.authorities().next(rotation_progress_by_member(state, answers)) {
        Next::Wait(blockers) => blockers,
        Next::Nothing | Next::Take(_) | Next::Again => Vec::new(),
    };
    let to_awaited = |(id, blocker): (NodeId, RotationBlocker)| {
        let unreachable_reason = || match answers.get(&id) {
            Some(Err(reason)) => format!("it is unreachable: {reason}"),
            Some(Ok(_)) | None => "it is unreachable".to_owned(),
        };
        let reason = match blocker {
            RotationBlocker::Silent => unreachable_reason(),
            RotationBlocker::Trust => "it does not trust the new CA yet".to_owned(),
            RotationBlocker::Key => "it does not have the new CA key yet".to_owned(),
            RotationBlocker::Certificate => "its certificate is still from the old CA".to_owned(),
        };
        Some(v1::Awaited { node: name(id)?, reason })
    };
    let id = |pin| Pin::from(pin).to_string();
    let phase = if rotation.signs { RotationPhase::Sign } else { RotationPhase::Trust };
    Some(v1::Rotation {
        from: state.authorities().current.as_ref().map_or_default(|ca| id(ca.pin)),
        to: id(rotation.next.pin),
        step: phase.name().to_owned(),
        waits_for: waits_for.into_iter().filter_map(to_awaited).collect(),
        without: rotation.without.iter().filter_map(|id| name(*id)).collect(),
        author: rotation.author.clone(),
        begun_unix_ms: rotation.unix_ms,
    })
}
