//! `apply --confirm-within`, `confirm` and `rollback --pending`: changes that are rolled back unless they are confirmed.

use std::time::Duration;

use lvsmesh_core::command::{Command, ConfirmationUpdate, Outcome, Rejection, RemovalDrain};
use lvsmesh_core::events::ROLLBACK_REQUESTED;
use lvsmesh_core::model::text;
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::Request;

use super::apply::{
    apply_on_leader, prepare_retries, validate_message_len, validate_request, validate_request_id,
};
use super::pending_change::ChangeHandles;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::status::watch::change_awaiting_confirmation;

/// Minimum and maximum confirmation timeout.
const CONFIRM_TIMEOUT_RANGE: [Duration; 2] = [Duration::from_secs(1), Duration::from_hours(7 * 24)];

pub(crate) async fn apply_with_confirm_timeout(
    changes: &ChangeHandles,
    mut request: Request<v1::ApplyOnTrialRequest>,
) -> Result<v1::ApplyOnTrialResponse, CallError> {
    let change = request.get_mut().change.get_or_insert_default();
    let repeatable = prepare_retries(change);
    let change = change.clone();
    let mut context = CallContext::from_call(&request, &change.unverified_author, repeatable);
    context.is_preview = change.dry_run;
    let within_ms = validate_confirm_timeout(request.get_ref().confirm_within_ms)?;
    let document = validate_request(&change, &context).await?;
    let message = request.into_inner();
    changes.fleet.check_document_levels(&document).await?;
    let on_leader = async || {
        let response =
            apply_on_leader(changes, &document, &change, &context, Some(within_ms)).await?;
        let pending = change_awaiting_confirmation(&changes.fleet.applied_state(), unix_ms())
            .filter(|_| !change.dry_run);
        Ok(v1::ApplyOnTrialResponse { change: Some(response), trial: pending })
    };
    changes
        .fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.apply_on_trial(request).await
        })
        .await
}

fn validate_confirm_timeout(timeout_ms: u64) -> Result<u64, CallError> {
    let [min, max] = CONFIRM_TIMEOUT_RANGE;
    let timeout = Duration::from_millis(timeout_ms);
    if (min..=max).contains(&timeout) {
        return Ok(timeout_ms);
    }
    let [timeout, min, max] = [timeout, min, max].map(text::duration);
    let reason = format!("{timeout} is not between {min} and {max}");
    Err(CallError::Field { field: "confirm_within_ms", reason })
}

pub(crate) async fn confirm_pending_change(
    fleet: &FleetHandle,
    request: Request<v1::ConfirmRequest>,
) -> Result<v1::ConfirmResponse, CallError> {
    let repeatable = !request.get_ref().request_id.is_empty();
    let context =
        CallContext::from_call(&request, &request.get_ref().unverified_author, repeatable);
    let message = request.into_inner();
    validate_request_id(&message.request_id)?;
    let on_leader = async || {
        fleet.leader.confirm().await?;
        let state = fleet.applied_state();
        let request = &message.request_id;
        if state.idempotency_cache().get(&context.author, request).is_some() {
            return Ok(v1::ConfirmResponse { revision: state.revision() });
        }
        let revision = match message.revision {
            0 if state.pending_change().is_none() => return Err(CallError::NoTrial),
            0 => state.revision(),
            revision if state.pending_change().is_none() => {
                return Err(Rejection::NotPending { revision }.into());
            }
            requested => requested,
        };
        let update = ConfirmationUpdate::Confirmed { author: context.author.clone() };
        let command = Command::Confirmation { revision, update };
        fleet.propose_idempotent(&context, request, format!("confirm {revision}"), command).await?;
        tracing::info!(revision, author = context.author, "change confirmed");
        Ok(v1::ConfirmResponse { revision })
    };
    fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.confirm(request).await
        })
        .await
}

/// Proposes the entry of an automatic rollback. The state machine rejects it unless the revision still awaits
/// confirmation, so it cannot undo a change that is confirmed, rolled back or replaced meanwhile.
pub(crate) async fn roll_back_pending_change(
    fleet: &FleetHandle,
    request: Request<v1::RollBackPendingRequest>,
) -> Result<v1::RollBackPendingResponse, CallError> {
    let repeatable = !request.get_ref().request_id.is_empty();
    let context =
        CallContext::from_call(&request, &request.get_ref().unverified_author, repeatable);
    let message = request.into_inner();
    validate_message_len(&message.message)?;
    validate_request_id(&message.request_id)?;
    let on_leader = async || {
        fleet.leader.confirm().await?;
        let state = fleet.applied_state();
        let outcome = match state.idempotency_cache().get(&context.author, &message.request_id) {
            Some(outcome) => Some(outcome),
            None if state.pending_change().is_none() => None,
            None => propose_rollback(fleet, &context, &message).await?,
        };
        match outcome {
            Some(Outcome::Applied { revision } | Outcome::Unchanged { revision }) => {
                Ok(v1::RollBackPendingResponse { rolled_back: true, revision })
            }
            None | Some(Outcome::Rejected(Rejection::NotPending { .. })) => {
                let state = fleet.applied_state();
                refuse_buried_revision(&state, message.revision)?;
                Ok(v1::RollBackPendingResponse { rolled_back: false, revision: state.revision() })
            }
            Some(outcome) => Err(CallError::unexpected_outcome(&outcome)),
        }
    };
    fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.roll_back_pending(request).await
        })
        .await
}

/// Fails if `revision` is unconfirmed but in force, because a newer pending change is based on it.
fn refuse_buried_revision(state: &State, revision: u64) -> Result<(), CallError> {
    let newest = state.revision();
    match state.pending_change().filter(|it| it.back_to < revision && revision < newest) {
        Some(pending) => Err(CallError::ChangePending {
            what: format!(
                "revision {revision} is still in force: revision {newest} by {} is based on it, and awaits \
                 confirmation too",
                pending.author
            ),
            hint: format!("`lvsctl rollback --pending {newest}` undoes both"),
        }),
        None => Ok(()),
    }
}

/// Returns `None` if the revision does not await confirmation.
async fn propose_rollback(
    fleet: &FleetHandle,
    context: &CallContext,
    request: &v1::RollBackPendingRequest,
) -> Result<Option<Outcome>, CallError> {
    let author = context.author.clone();
    let why = match request.message.as_str() {
        "" => format!("{author}{ROLLBACK_REQUESTED}"),
        message => {
            format!("{author}{ROLLBACK_REQUESTED}: {}", message.replace(char::is_control, " "))
        }
    };
    let drain = RemovalDrain::Default;
    let fate = ConfirmationUpdate::TakenBack { author, why, unix_ms: unix_ms(), drain };
    let command = Command::Confirmation { revision: request.revision, update: fate };
    // The audit description is empty, because the history records the rollback.
    match fleet.propose_idempotent(context, &request.request_id, String::new(), command).await {
        Err(CallError::Rejected(Rejection::NotPending { .. })) => Ok(None),
        outcome => outcome.map(Some),
    }
}
