//! Conversions for changes that await confirmation.

use std::sync::Arc;

use lvsmesh_core::command::{Command, ConfirmationUpdate, TentativeChange};
use lvsmesh_core::model::{Document, DocumentDelta};
use lvsmesh_core::state::PendingChange;

use super::document_delta;
use super::error::DecodeError;
use crate::internal::v1 as internal;

impl From<&TentativeChange> for internal::Tried {
    fn from(change: &TentativeChange) -> Self {
        let TentativeChange { amend, within_ms, well } = change;
        Self { amend: Some(amend.into()), within_ms: *within_ms, well: well.clone() }
    }
}

pub(super) fn decode_tentative_change(
    wire: internal::Tried,
) -> Result<TentativeChange, DecodeError> {
    let amend = wire.amend.ok_or(DecodeError::Missing { field: "tried.amend" })?;
    Ok(TentativeChange {
        amend: document_delta::decode_amend(amend)?,
        within_ms: wire.within_ms,
        well: wire.well,
    })
}

pub(super) fn encode_confirmation_update(
    revision: u64,
    fate: &ConfirmationUpdate,
) -> internal::TrialFate {
    use internal::trial_fate::Fate as Wire;
    let fate = match fate.clone() {
        ConfirmationUpdate::Left(left_ms) => Wire::Left(left_ms),
        ConfirmationUpdate::Confirmed { author } => Wire::Confirmed(author),
        ConfirmationUpdate::TakenBack { author, why, unix_ms } => {
            Wire::TakenBack(internal::TakenBack { author, why, unix_ms })
        }
    };
    internal::TrialFate { revision, fate: Some(fate) }
}

pub(super) fn decode_confirmation_update(
    wire: internal::TrialFate,
) -> Result<Command, DecodeError> {
    use internal::trial_fate::Fate as Wire;
    let fate = match wire.fate.ok_or(DecodeError::Missing { field: "trial.fate" })? {
        Wire::Left(left_ms) => ConfirmationUpdate::Left(left_ms),
        Wire::Confirmed(author) => ConfirmationUpdate::Confirmed { author },
        Wire::TakenBack(internal::TakenBack { author, why, unix_ms }) => {
            ConfirmationUpdate::TakenBack { author, why, unix_ms }
        }
    };
    Ok(Command::Trial { revision: wire.revision, fate })
}

/// Encodes a change that awaits confirmation for a snapshot. `document` is the snapshot's current document.
pub(super) fn encode_pending_change(trial: &PendingChange, document: &Document) -> internal::Trial {
    let PendingChange { author, back_to, before, within_ms, left_ms, index, unix_ms, well } = trial;
    internal::Trial {
        author: author.clone(),
        back_to: *back_to,
        back: Some((&DocumentDelta::between(document, before)).into()),
        within_ms: *within_ms,
        left_ms: *left_ms,
        index: *index,
        unix_ms: *unix_ms,
        well: well.clone(),
    }
}

pub(super) fn decode_pending_change(
    wire: internal::Trial,
    document: &Document,
) -> Result<PendingChange, DecodeError> {
    let missing = DecodeError::Missing { field: "trial.back" };
    let rollback = wire
        .back
        .map(document_delta::decode_delta)
        .transpose()?
        .and_then(|rollback| rollback.apply_to(document));
    let internal::Trial { author, back_to, within_ms, left_ms, index, unix_ms, well, .. } = wire;
    let before = Arc::new(rollback.ok_or(missing)?);
    Ok(PendingChange { author, back_to, before, within_ms, left_ms, index, unix_ms, well })
}
