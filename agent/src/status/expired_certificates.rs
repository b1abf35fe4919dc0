//! Expired certificates from files. Open connections keep working, but no new one is accepted.

use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;

use crate::fleet::reports::node_status::NodeResponses;
use crate::raft::RaftStatus;

/// Whether node `id` reports a certificate that the other members reject as expired.
pub(super) fn has_expired_certificate(
    state: &State,
    responses: &NodeResponses,
    id: NodeId,
) -> bool {
    let Some(Ok(response)) = responses.get(&id) else { return false };
    let Some(certificate) = &response.certificate else { return false };
    // With the built-in CA, members accept each other's recorded keys at any time.
    if state.join_tokens().key(id).is_some() {
        return false;
    }
    // TLS checks the expiry of intermediate CAs, but not that of trusted ones.
    let earliest = response.ending.as_ref().map(|it| it.end_unix_ms);
    let in_chain =
        earliest.filter(|end| certificate.trusts.iter().all(|ca| ca.end_unix_ms != *end));
    (1..response.unix_ms).contains(&in_chain.unwrap_or(certificate.end_unix_ms))
}

/// Returns why node `id` could not connect to the voters again after a restart.
pub(super) fn restart_obstacle(
    state: &State,
    raft: &RaftStatus,
    responses: &NodeResponses,
    id: NodeId,
) -> Option<String> {
    // The only member connects to nobody.
    state.members().nth(1)?;
    let mut needed = std::iter::once(&id).chain(&raft.voters);
    let expired =
        state.member(*needed.find(|it| has_expired_certificate(state, responses, **it))?)?;
    Some(format!("it could not reconnect, because the certificate of {} has expired", expired.name))
}
