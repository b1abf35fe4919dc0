//! Conversions for changes that await confirmation.

use std::sync::Arc;

use lvsmesh_core::command::{Command, ConfirmationUpdate, UnconfirmedChange};
use lvsmesh_core::model::{Document, DocumentDelta};
use lvsmesh_core::state::PendingChange;

use super::document_delta;
use super::error::DecodeError;
use crate::internal::v1 as internal;

impl From<&UnconfirmedChange> for internal::UnconfirmedChange {
    fn from(change: &UnconfirmedChange) -> Self {
        let UnconfirmedChange { amend, within_ms, healthy_before } = change;
        Self {
            amend: Some(amend.into()),
            within_ms: *within_ms,
            healthy_before: healthy_before.clone(),
        }
    }
}

pub(super) fn decode_tentative_change(
    wire: internal::UnconfirmedChange,
) -> Result<UnconfirmedChange, DecodeError> {
    let amend = wire.amend.ok_or(DecodeError::Missing { field: "tried.amend" })?;
    Ok(UnconfirmedChange {
        amend: document_delta::decode_amend(amend)?,
        within_ms: wire.within_ms,
        healthy_before: wire.healthy_before,
    })
}

pub(super) fn encode_confirmation_update(
    revision: u64,
    update: &ConfirmationUpdate,
) -> internal::ConfirmationUpdate {
    use internal::confirmation_update::Update as Wire;
    let update = match update.clone() {
        ConfirmationUpdate::Left(left_ms) => Wire::Left(left_ms),
        ConfirmationUpdate::Confirmed { author } => Wire::Confirmed(author),
        ConfirmationUpdate::TakenBack { author, why, unix_ms, drain } => {
            let drain_ms = super::removals::encode_drain(drain);
            Wire::TakenBack(internal::TakenBack { author, why, unix_ms, drain_ms })
        }
    };
    internal::ConfirmationUpdate { revision, update: Some(update) }
}

pub(super) fn decode_confirmation_update(
    wire: internal::ConfirmationUpdate,
) -> Result<Command, DecodeError> {
    use internal::confirmation_update::Update as Wire;
    let update = match wire.update.ok_or(DecodeError::Missing { field: "pending.update" })? {
        Wire::Left(left_ms) => ConfirmationUpdate::Left(left_ms),
        Wire::Confirmed(author) => ConfirmationUpdate::Confirmed { author },
        Wire::TakenBack(internal::TakenBack { author, why, unix_ms, drain_ms }) => {
            let drain = super::removals::decode_drain(drain_ms, false);
            ConfirmationUpdate::TakenBack { author, why, unix_ms, drain }
        }
    };
    Ok(Command::Confirmation { revision: wire.revision, update })
}

/// Encodes a change that awaits confirmation for a snapshot. `document` is the snapshot's current document.
pub(super) fn encode_pending_change(
    pending: &PendingChange,
    document: &Document,
) -> internal::PendingChange {
    let PendingChange {
        author,
        back_to,
        before,
        within_ms,
        left_ms,
        index,
        unix_ms,
        healthy_before,
    } = pending;
    internal::PendingChange {
        author: author.clone(),
        back_to: *back_to,
        back: Some((&DocumentDelta::between(document, before)).into()),
        within_ms: *within_ms,
        left_ms: *left_ms,
        index: *index,
        unix_ms: *unix_ms,
        healthy_before: healthy_before.clone(),
    }
}

pub(super) fn decode_pending_change(
    wire: internal::PendingChange,
    document: &Document,
) -> Result<PendingChange, DecodeError> {
    let missing = || DecodeError::Missing { field: "pending.back" };
    let rollback = document_delta::decode_delta(wire.back.ok_or_else(missing)?)?;
    Ok(PendingChange {
        author: wire.author,
        back_to: wire.back_to,
        before: Arc::new(rollback.apply_to(document).ok_or_else(missing)?),
        within_ms: wire.within_ms,
        left_ms: wire.left_ms,
        index: wire.index,
        unix_ms: wire.unix_ms,
        healthy_before: wire.healthy_before,
    })
}
