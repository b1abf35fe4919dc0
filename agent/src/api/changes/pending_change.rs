//! Proposes changes that await confirmation.

use lvsmesh_core::change::auto_rollback::healthy_services_and_groups;
use lvsmesh_core::command::{Amend, Apply, Command, Outcome, Rejection, UnconfirmedChange};
use lvsmesh_core::model::{DocumentDelta, text};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;

use super::removal_drain;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::Observer;

/// Maximum attempts to propose a change when concurrent changes keep making its base revision stale.
const MAX_ATTEMPTS: u32 = 5;

/// Handles for committing a document and assessing service health for its automatic rollback.
#[derive(Clone, Debug)]
pub(crate) struct ChangeHandles {
    pub(crate) fleet: FleetHandle,
    pub(crate) observer: Observer,
}

/// Proposes a change that awaits confirmation, as a delta against the current document.
pub(crate) async fn propose_tentative_change(
    changes: &ChangeHandles,
    context: &CallContext,
    request: &v1::ApplyRequest,
    apply: Apply,
    within_ms: u64,
) -> Result<Outcome, CallError> {
    let request_id = request.request_id.as_str();
    let mut attempt = 1;
    loop {
        // Confirm leadership, so that the state includes everything committed before this request.
        changes.fleet.leader.confirm().await?;
        let state = changes.fleet.applied_state();
        if let Some(outcome) = state.idempotency_cache().get(&context.author, request_id) {
            return Ok(outcome);
        }
        let (base, document) = (state.revision(), state.declared_document());
        let expected = apply.expected_revision.filter(|expected| *expected != base);
        if let Some(expected) = expected.filter(|_| apply.document != **document) {
            let since = state.history().summaries().filter(|summary| summary.revision > expected);
            let since = since.cloned().collect();
            return Err(Rejection::Stale { expected, actual: base, since }.into());
        }
        let amend = as_delta(&state, &apply, request.drain_ms);
        let healthy_before =
            healthy_services_and_groups(&state, &changes.observer.verdict_facts(&state));
        let command = Command::ApplyPending(UnconfirmedChange { amend, within_ms, healthy_before });
        match changes.fleet.propose_idempotent(context, request_id, String::new(), command).await {
            Err(CallError::Rejected(Rejection::Stale { .. }))
                if apply.expected_revision.is_none() && attempt < MAX_ATTEMPTS =>
            {
                attempt += 1;
            }
            outcome => return outcome,
        }
    }
}

/// Fails while another author's change awaits confirmation, unless the request repeats one that has succeeded.
pub(super) fn refuse_other_authors_change(
    state: &State,
    context: &CallContext,
    request_id: &str,
) -> Result<(), CallError> {
    let is_retry = state.idempotency_cache().get(&context.author, request_id).is_some();
    match state.pending_change() {
        Some(pending) if !is_retry && !state.is_same_author(&pending.author, &context.author) => {
            Err(CallError::ChangePending {
                what: format!(
                    "revision {} by {} awaits confirmation until {}",
                    state.revision(),
                    pending.author,
                    text::time(pending.end_ms())
                ),
                hint: "try again when it is confirmed or rolled back, or wait for that with a longer --timeout; \
                       with --yes, both changes are confirmed or rolled back together"
                    .to_owned(),
            })
        }
        Some(_) | None => Ok(()),
    }
}

/// Converts a change to a delta against the document of `state`.
pub(super) fn as_delta(state: &State, apply: &Apply, drain_ms: Option<u64>) -> Amend {
    Amend {
        base: state.revision(),
        amendment: DocumentDelta::between(state.declared_document(), &apply.document),
        cleared: state.places_cleared_by(&apply.document, &apply.message),
        drain: removal_drain::requested(state, drain_ms, &apply.message),
        author: apply.author.clone(),
        message: apply.message.clone(),
        unix_ms: apply.unix_ms,
    }
}
