//! Collects the outcome of each statement, by statement ID, during an import.

use std::collections::BTreeMap;

use super::report::Outcome;

/// Import results: the outcome and note by statement ID, and the first statement ID of each behaviour-change note.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcomes(BTreeMap<usize, (Outcome, String)>, BTreeMap<String, usize>);

impl Outcomes {
    /// Records the outcome of statement `id`. The most severe outcome wins, and the first one on a tie.
    pub fn set(&mut self, id: usize, outcome: Outcome, note: impl Into<String>) {
        match self.0.get(&id) {
            Some((existing, _)) if *existing >= outcome => {}
            Some(_) | None => {
                self.0.insert(id, (outcome, note.into()));
            }
        }
    }

    pub fn mark_invalid(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Wrong, note);
    }

    pub fn mark_changed(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Changed, note);
    }

    /// Records that lvsmesh differs from statement `id` in a way that may affect holder election, health checks or
    /// scripts.
    pub fn mark_behaviour_change(&mut self, id: usize, note: impl Into<String>) {
        let note = note.into();
        self.1.entry(note.clone()).or_insert(id);
        self.mark_changed(id, note);
    }

    /// Returns each distinct behaviour change with the ID of its first statement, sorted by ID.
    pub fn behaviour_changes(&self) -> Vec<(usize, &str)> {
        let mut changes: Vec<(usize, &str)> =
            self.1.iter().map(|(note, id)| (*id, note.as_str())).collect();
        changes.sort_unstable();
        changes
    }

    pub fn mark_unsupported(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Unsupported, note);
    }

    pub fn get(&self, id: usize) -> Option<(Outcome, &str)> {
        self.0.get(&id).map(|(outcome, note)| (*outcome, note.as_str()))
    }
}
