//! What became of each statement, by its id, while it is still being found out.

use std::collections::BTreeMap;

use super::report::Fate;

/// Fates that differ from what a statement's word says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fates(BTreeMap<usize, (Fate, String)>, BTreeMap<String, usize>);

impl Fates {
    /// Says what became of a statement. Of several sayings the one that an operator should care about most stands, the first of equals.
    pub fn set(&mut self, id: usize, fate: Fate, note: impl Into<String>) {
        match self.0.get(&id) {
            Some((before, _)) if *before >= fate => {}
            Some(_) | None => {
                self.0.insert(id, (fate, note.into()));
            }
        }
    }

    pub fn wrong(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Fate::Wrong, note);
    }

    pub fn changed(&mut self, id: usize, note: impl Into<String>) {
        self.set(id, Fate::Changed, note);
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
        self.set(id, Fate::Unsupported, note);
    }

    pub fn get(&self, id: usize) -> Option<(Fate, &str)> {
        self.0.get(&id).map(|(fate, note)| (*fate, note.as_str()))
    }
}
