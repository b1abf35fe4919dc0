//! What became of each statement, by its id, while it is still being found out.

use std::collections::BTreeMap;

use super::report::Outcome;

/// Fates that differ from what a statement's word says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcomes(BTreeMap<usize, (Outcome, String)>, BTreeMap<String, usize>);

impl Outcomes {
    /// Says what became of a statement. Of several sayings the one that an operator should care about most stands, the first of equals.
    pub fn set(&mut self, id: usize, fate: Outcome, note: impl Into<String>) {
        match self.0.get(&id) {
            Some((before, _)) if *before >= fate => {}
            Some(_) | None => {
                self.0.insert(id, (fate, note.into()));
            }
        }
    }

    pub fn wrong(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Wrong, note);
    }

    pub fn changed(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Changed, note);
    }

    /// A change after which the holder, a check's result or a script call may differ.
    pub fn differs(&mut self, id: usize, note: impl Into<String>) {
        let note = note.into();
        self.1.entry(note.clone()).or_insert(id);
        self.changed(id, note);
    }

    /// Those changes, each once and with its first statement.
    pub fn differences(&self) -> Vec<(usize, &str)> {
        let mut all: Vec<(usize, &str)> =
            self.1.iter().map(|(note, id)| (*id, note.as_str())).collect();
        all.sort_unstable();
        all
    }

    pub fn unsupported(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Outcome::Unsupported, note);
    }

    pub fn get(&self, id: usize) -> Option<(Outcome, &str)> {
        self.0.get(&id).map(|(fate, note)| (*fate, note.as_str()))
    }
}
