//! Checks changes that await confirmation while leaders are killed at any step. Each change must be confirmed or rolled
//! back atomically and in time, and the history must record the result.

use std::collections::BTreeMap;
use std::sync::Arc;

use lvsmesh_core::events::Kind;
use lvsmesh_core::model::Document;
use lvsmesh_core::state::State;

use crate::world::Violation;

#[derive(Default)]
pub(crate) struct RollbackChecker {
    last_checked_index: u64,
    /// The document of each revision.
    documents: BTreeMap<u64, Arc<Document>>,
    /// The revision that is awaiting confirmation, and the revision that a rollback restores.
    unconfirmed: Option<(u64, u64)>,
    pub(crate) confirmed: u64,
    pub(crate) rolled_back: u64,
}

impl RollbackChecker {
    /// Checks the state after an applied entry, unless another node has already applied that entry.
    pub(crate) fn check_applied_state(&mut self, state: &State) -> Result<(), Violation> {
        if state.applied() <= self.last_checked_index {
            return Ok(());
        }
        self.last_checked_index = state.applied();
        let revision = state.revision();
        self.documents.entry(revision).or_insert_with(|| Arc::clone(state.document()));
        let unconfirmed = state.pending_change().map(|pending| (revision, pending.back_to));
        let Some((unconfirmed_revision, back_to)) =
            std::mem::replace(&mut self.unconfirmed, unconfirmed)
        else {
            return Ok(());
        };
        if unconfirmed.is_some() {
            return Ok(());
        }
        let is_confirm_or_rollback =
            |kind: &Kind| matches!(kind, Kind::Confirmed | Kind::TakenBack);
        let ending = state.events().all().rfind(|event| is_confirm_or_rollback(&event.kind));
        if ending.is_some_and(|event| event.kind == Kind::Confirmed) {
            self.confirmed += 1;
            return Ok(());
        }
        self.rolled_back += 1;
        let message = state.history().summaries().next_back().map(|last| last.message.as_str());
        let expected_prefix = format!("revision {unconfirmed_revision} was rolled back: ");
        let is_in_history = message.is_some_and(|message| message.starts_with(&expected_prefix));
        // A client's change may restore the document too.
        let by_client = format!("revision {unconfirmed_revision} was rolled back by ");
        let is_by_client = ending.is_some_and(|event| event.reason.starts_with(&by_client));
        // No document is recorded for revision 0.
        let expected_document = self.documents.get(&back_to).filter(|_| back_to > 0);
        if (is_in_history || is_by_client)
            && revision == unconfirmed_revision + 1
            && expected_document.is_none_or(|it| it == state.document())
        {
            return Ok(());
        }
        Err(Violation::new(format!(
            "revision {unconfirmed_revision} was to go back to {back_to}; revision {revision} says {message:?}"
        )))
    }

    /// Checks that no change is still awaiting confirmation at the end of the run.
    pub(crate) fn check_final_state(&self) -> Result<(), Violation> {
        match self.unconfirmed {
            None => Ok(()),
            Some((revision, _)) => {
                let message = format!("revision {revision} is still pending, long after its time");
                Err(Violation::new(message))
            }
        }
    }
}
