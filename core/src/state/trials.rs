//! Access to the VIP groups on trial, which [`State::document`] omits (ADR 0007).
//!
//! Such a group has `vips[].trial`, and is usually still served by keepalived.

use std::borrow::Cow;
use std::sync::Arc;

use super::State;
use super::document_diff::DocumentDiff;
use crate::model::{Document, SetName};

impl State {
    /// Returns the current document as it was applied, including its groups on trial.
    #[must_use]
    pub const fn declared_document(&self) -> &Arc<Document> {
        self.history.document()
    }

    /// Whether [`Self::document`] omits a VIP group on trial.
    #[must_use]
    pub fn has_trials(&self) -> bool {
        !Arc::ptr_eq(self.document(), self.declared_document())
    }

    /// Whether the document has VIP groups, and all of them are on trial.
    #[must_use]
    pub fn is_all_on_trial(&self) -> bool {
        self.has_trials() && self.document().vips.is_empty()
    }

    /// Whether the holder of the default failover set is recorded without an event, because all groups of that set are
    /// on trial. Otherwise the end of the trial would report a move from a director that never had the VIPs.
    #[must_use]
    pub fn follows_holder_silently(&self) -> bool {
        let has_groups =
            |document: &Document| document.groups_in(&SetName::DEFAULT).next().is_some();
        self.rules().ignores_idle_holder
            && has_groups(self.declared_document())
            && !has_groups(self.document())
    }

    /// Returns the state as if the trials of all VIP groups had ended. It is only for previews: no plan from it may be
    /// applied.
    #[must_use]
    pub fn as_if_trials_ended(&self) -> Cow<'_, Self> {
        if !self.has_trials() {
            return Cow::Borrowed(self);
        }
        let mut state = self.clone();
        state.history.activate_trials();
        state.document_diff = DocumentDiff::default();
        Cow::Owned(state)
    }
}
