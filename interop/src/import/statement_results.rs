//! Collects the outcome of each statement, by statement ID, during an import.

use std::collections::{BTreeMap, BTreeSet};

use super::report::Outcome;

/// The results of an import, by statement ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcomes {
    /// The outcome and note of each statement.
    recorded: BTreeMap<usize, (Outcome, String)>,
    /// The first statement ID of each behaviour-change note.
    behaviour_changes: BTreeMap<String, usize>,
    /// Statements from which a part of the document was built.
    used: BTreeSet<usize>,
    /// Statements that define several objects, of which only some were imported.
    partly_imported: BTreeSet<usize>,
    /// For each statement that was merged into an equal one, the ID of that one.
    originals: BTreeMap<usize, usize>,
    /// Statements that every keepalived version skips.
    skipped_by_keepalived: BTreeSet<usize>,
    /// Statements whose effect keepalived corrects.
    corrected: BTreeSet<usize>,
}

impl Outcomes {
    /// Records the outcome of statement `id`. The most severe outcome wins, and the first one on a tie.
    pub(crate) fn set(&mut self, id: usize, outcome: Outcome, note: impl Into<String>) {
        if self.recorded.get(&id).is_none_or(|(existing, _)| *existing < outcome) {
            self.recorded.insert(id, (outcome, note.into()));
        }
    }

    pub(crate) fn mark_invalid(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Wrong, note);
    }

    pub(crate) fn mark_not_needed(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Idle, note);
    }

    pub(crate) fn mark_changed(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Changed, note);
    }

    /// Records that lvsmesh differs from statement `id` in a way that may affect holder election, health checks or
    /// scripts.
    pub(crate) fn mark_behaviour_change(&mut self, id: usize, note: impl Into<String>) {
        let note = note.into();
        self.behaviour_changes.entry(note.clone()).or_insert(id);
        self.mark_changed(id, note);
    }

    /// Returns each distinct behaviour change with the ID of its first statement, sorted by ID.
    pub(crate) fn behaviour_changes(&self) -> Vec<(usize, &str)> {
        let mut changes: Vec<(usize, &str)> =
            self.behaviour_changes.iter().map(|(note, id)| (*id, note.as_str())).collect();
        changes.sort_unstable();
        changes
    }

    pub(crate) fn mark_unsupported(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Unsupported, note);
    }

    /// Records that statement `id` is not imported as written, because keepalived does not apply it as written.
    pub(crate) fn mark_corrected(&mut self, id: usize, note: impl Into<String>) {
        self.corrected.insert(id);
        self.mark_changed(id, note);
    }

    /// Records that nothing is lost if statement `id` is not imported.
    pub(crate) fn mark_skipped_by_keepalived(&mut self, id: usize) {
        self.skipped_by_keepalived.insert(id);
    }

    /// Whether the final `outcome` of statement `id` is due to keepalived's own reading of it.
    pub(crate) fn follows_keepalived(&self, id: usize, outcome: Outcome) -> bool {
        let ids = if outcome.is_loss() { &self.skipped_by_keepalived } else { &self.corrected };
        ids.contains(&id)
    }

    pub(crate) fn get(&self, id: usize) -> Option<(Outcome, &str)> {
        self.recorded.get(&id).map(|(outcome, note)| (*outcome, note.as_str()))
    }

    /// Records that a part of the document was built from these statements.
    pub(crate) fn mark_used(&mut self, ids: impl IntoIterator<Item = usize>) {
        self.used.extend(ids);
    }

    /// Records that statement `id` was merged into the equal statement `original`.
    pub(crate) fn mark_copy(&mut self, id: usize, original: usize) {
        self.originals.insert(id, original);
    }

    /// Marks each copy of a statement as used or lost if the original is.
    pub(crate) fn resolve_copies(&mut self) {
        for (id, original) in std::mem::take(&mut self.originals) {
            if self.used.contains(&original) {
                self.used.insert(id);
            }
            let loss =
                self.recorded.get(&original).filter(|(outcome, _)| outcome.is_loss()).cloned();
            if let Some((outcome, note)) = loss {
                self.set(id, outcome, note);
            }
        }
    }

    /// Turns the loss of a statement that is also used, such as a range with one invalid address, into a behaviour
    /// change.
    pub(crate) fn resolve_partial_losses(&mut self) {
        for id in &self.used {
            if let Some((outcome, note)) = self.recorded.get_mut(id)
                && outcome.is_loss()
            {
                *outcome = Outcome::Changed;
                note.insert_str(0, "partly imported: ");
                self.behaviour_changes.entry(note.clone()).or_insert(*id);
                self.partly_imported.insert(*id);
            }
        }
    }

    pub(crate) fn is_partly_imported(&self, id: usize) -> bool {
        self.partly_imported.contains(&id)
    }

    /// Returns the ID, outcome and note of each statement that is recorded as not imported.
    pub(crate) fn losses(&self) -> impl Iterator<Item = (usize, Outcome, &str)> {
        let lost = self.recorded.iter().filter(|(_, (outcome, _))| outcome.is_loss());
        lost.map(|(id, (outcome, note))| (*id, *outcome, note.as_str()))
    }

    /// Records the outcome of statement `id` in place of any earlier one.
    pub(crate) fn replace(&mut self, id: usize, outcome: Outcome, note: String) {
        self.recorded.insert(id, (outcome, note));
    }
}
