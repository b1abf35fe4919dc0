//! The replacement of the fleet's authority, as the leader does it: it makes the new one, and hears from each member how far that one is.

use std::time::{SystemTime, UNIX_EPOCH};

use lvsmesh_core::command::Command;
use lvsmesh_core::model::Member;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::pki::ca_rotation::{Authority, NodeProgress, RotationStep};
use lvsmesh_core::pki::ca_rotation::{Next, RotationBlocker};
use lvsmesh_core::state::State;
use lvsmesh_kernel::chain;
use lvsmesh_proto::v1;

use super::handle::Pki;
use super::issuer::Issuer;
use crate::fleet::call_error::CallError;
use crate::fleet::node_status::NodeResponses;
use crate::tls::fingerprint::Pin;

/// What each member says of itself in the replacement that is under way; `None` if it does not answer.
pub fn said<'a>(
    state: &'a State,
    answers: &'a NodeResponses,
) -> impl Iterator<Item = (&'a Member, Option<NodeProgress>)> {
    let rotation = state.authorities().rotation.as_ref();
    let next = rotation.map(|rotation| Pin::from(rotation.next.pin).to_string());
    state.members().map(move |member| {
        let answer = answers.get(&member.id).and_then(|answer| answer.as_ref().ok());
        let is_next = |id: &String| Some(id) == next.as_ref();
        let said = answer.map(|answer| {
            let Some(shown) = &answer.certificate else { return NodeProgress::default() };
            NodeProgress {
                trusts: shown.trusts.iter().any(|authority| is_next(&authority.id)),
                has_key: shown.keys.iter().any(is_next),
                certified: is_next(&shown.authority),
            }
        });
        (member, said)
    })
}

/// Makes a new authority, keeps its key here, and says so to the fleet, which learns to trust it. Other directors fetch the key.
///
/// # Errors
///
/// If this node does not lead, is no director, or its disk does not take the key.
pub async fn begin(pki: &Pki, author: String) -> Result<Authority, CallError> {
    let keys = pki.keys.as_ref().ok_or(CallError::NoAuthority)?;
    let current = pki.issuer(keys).await?.public();
    let failed =
        |doing, error: &dyn std::error::Error| CallError::Internal { doing, reason: chain(error) };
    let issuer =
        Issuer::found(&pki.fleet.identity.fleet).map_err(|error| failed("create a CA", &error))?;
    let next = issuer.public();
    keys.entrust(issuer).map_err(|error| failed("store the CA key", &error))?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let unix_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    let turn = RotationStep::Begin { current, next: next.clone(), author, unix_ms };
    pki.fleet.leader.propose(Command::Authority(turn)).await?;
    Ok(next)
}

/// How far the replacement of the authority is.
pub(crate) fn progress(state: &State, answers: &NodeResponses) -> Option<v1::Rotation> {
    let rotation = state.authorities().rotation.as_ref()?;
    let name = |id: NodeId| state.member(id).map(|member| member.name.clone());
    let waits_for = match state.authorities().next(said(state, answers)) {
        Next::Wait(lacking) => lacking,
        Next::Nothing | Next::Take(_) | Next::Again => Vec::new(),
    };
    let awaited = |(id, lack): (NodeId, RotationBlocker)| {
        let silent = || match answers.get(&id) {
            Some(Err(reason)) => format!("it is unreachable: {reason}"),
            Some(Ok(_)) | None => "it is unreachable".to_owned(),
        };
        let reason = match lack {
            RotationBlocker::Silent => silent(),
            RotationBlocker::Trust => "it does not trust the new CA yet".to_owned(),
            RotationBlocker::Key => "it does not have the new CA key yet".to_owned(),
            RotationBlocker::Certificate => "its certificate is still from the old CA".to_owned(),
        };
        Some(v1::Awaited { node: name(id)?, reason })
    };
    let id = |pin| Pin::from(pin).to_string();
    Some(v1::Rotation {
        from: state.authorities().current.as_ref().map_or_else(String::new, |one| id(one.pin)),
        to: id(rotation.next.pin),
        step: if rotation.signs { "sign" } else { "trust" }.to_owned(),
        waits_for: waits_for.into_iter().filter_map(awaited).collect(),
        without: rotation.without.iter().filter_map(|id| name(*id)).collect(),
        author: rotation.author.clone(),
        begun_unix_ms: rotation.unix_ms,
    })
}
