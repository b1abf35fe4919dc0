//! Changes that await confirmation.
//!
//! Any later change confirms the pending one, so `lvsctl` needs consent for it. There are two exceptions. A change that
//! restores the last confirmed document is a rollback. A change that itself awaits confirmation restarts the timer, and
//! the rollback target remains the last confirmed document.

use std::sync::Arc;
use std::time::Duration;

use super::State;
use super::pending_change::PendingChange;
use crate::command::{Apply, ConfirmationUpdate, Outcome, Rejection, UnconfirmedChange};
use crate::events::{Event, Kind};
use crate::model::{Document, text};

impl State {
    /// Returns the pending revision that a change to `document` would confirm.
    #[must_use]
    pub fn revision_confirmed_by(&self, document: &Document) -> Option<u64> {
        let pending = self.pending_change()?;
        let is_new = *document != **self.declared_document() && *document != *pending.before;
        is_new.then(|| self.revision())
    }

    /// Applies a change and, if it succeeds, confirms or rolls back any pending change.
    pub(super) fn apply_and_confirm_pending(
        &mut self,
        author: String,
        change: impl FnOnce(&mut Self) -> Result<Outcome, Rejection>,
    ) -> Result<Outcome, Rejection> {
        let pending_revision = self.revision();
        let outcome = change(self)?;
        let Some(pending) = self.pending_change.take() else { return Ok(outcome) };
        let is_rollback =
            self.revision() != pending_revision && pending.before == *self.declared_document();
        if is_rollback && self.rules().reports_operator_actions {
            let reason = format!("revision {pending_revision} was rolled back by {author}");
            self.events.emit(Event { reason, ..Event::new(Kind::TakenBack) });
        } else {
            self.emit_confirmed_event(pending_revision, &author);
        }
        Ok(outcome)
    }

    pub(super) fn apply_tentative_change(
        &mut self,
        change: UnconfirmedChange,
        unix_ms: u64,
    ) -> Result<Outcome, Rejection> {
        let UnconfirmedChange { amend, within_ms, healthy_before } = change;
        let author = amend.author.clone();
        let (revision, mut before) = (self.revision(), Arc::clone(self.declared_document()));
        if revision == 0 {
            Arc::make_mut(&mut before).fleet.name.clone_from(&self.fleet_name);
        }
        let outcome = self.apply_document_delta(amend)?;
        let pending = self.pending_change.take();
        if pending.is_none() && matches!(outcome, Outcome::Unchanged { .. }) {
            return Ok(outcome);
        }
        let (back_to, before, healthy_before) = match pending {
            Some(pending) => (pending.back_to, pending.before, pending.healthy_before),
            None => (revision, before, healthy_before),
        };
        let timeout = text::duration(Duration::from_millis(within_ms));
        let reason = format!(
            "revision {} will be rolled back in {timeout} unless it is confirmed",
            self.revision()
        );
        self.events.emit(Event { reason, ..Event::new(Kind::Pending) });
        let (index, left_ms) = (self.applied_index, within_ms);
        self.pending_change = Some(PendingChange {
            author,
            back_to,
            before,
            within_ms,
            left_ms,
            index,
            unix_ms,
            healthy_before,
        });
        Ok(outcome)
    }

    pub(super) fn update_pending_change(
        &mut self,
        revision: u64,
        update: ConfirmationUpdate,
        unix_ms: u64,
    ) -> Result<Outcome, Rejection> {
        let (index, current) = (self.applied_index, self.revision());
        let Some(pending) = self.pending_change.as_mut().filter(|_| current == revision) else {
            return Err(Rejection::NotPending { revision });
        };
        match update {
            ConfirmationUpdate::Left(left_ms) => {
                (pending.left_ms, pending.index, pending.unix_ms) = (left_ms, index, unix_ms);
                Ok(Outcome::Noted)
            }
            ConfirmationUpdate::Confirmed { author } => {
                self.pending_change = None;
                self.emit_confirmed_event(revision, &author);
                Ok(Outcome::Noted)
            }
            ConfirmationUpdate::TakenBack { author, why, unix_ms, drain } => {
                let (back_to, document) = (pending.back_to, (*pending.before).clone());
                self.pending_change = None;
                let message = format!("revision {revision} was rolled back: {why}");
                let reason = match back_to {
                    0 => message.clone(),
                    _ => format!("{message}; revision {back_to} is restored"),
                };
                self.events.emit(Event { reason, ..Event::new(Kind::TakenBack) });
                let apply = Apply { document, expected_revision: None, author, message, unix_ms };
                self.replace_document(apply, drain)
            }
        }
    }

    fn emit_confirmed_event(&mut self, revision: u64, author: &str) {
        let reason = format!("revision {revision} was confirmed by {author}");
        self.events.emit(Event { reason, ..Event::new(Kind::Confirmed) });
    }
}
