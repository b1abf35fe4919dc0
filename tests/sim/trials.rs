//! Changes on trial, while leaders are killed at any step: each stays or is taken back as a whole, in time, and the history says which.

use std::collections::BTreeMap;
use std::sync::Arc;

use lvsmesh_core::events::Kind;
use lvsmesh_core::model::Document;
use lvsmesh_core::state::State;

use crate::world::Violation;

#[derive(Default)]
pub(crate) struct Trials {
    /// The newest entry that was looked at.
    index: u64,
    documents: BTreeMap<u64, Arc<Document>>,
    /// The revision on trial, and the one that counts again without it.
    standing: Option<(u64, u64)>,
    pub(crate) confirmed: u64,
    pub(crate) taken_back: u64,
}

impl Trials {
    /// A node has applied an entry, perhaps as the first.
    pub(crate) fn applied(&mut self, state: &State) -> Result<(), Violation> {
        if state.applied() <= self.index {
            return Ok(());
        }
        self.index = state.applied();
        let revision = state.revision();
        self.documents.entry(revision).or_insert_with(|| Arc::clone(state.document()));
        let stands = state.pending_change().map(|trial| (revision, trial.back_to));
        let Some((tried, back_to)) = std::mem::replace(&mut self.standing, stands) else {
            return Ok(());
        };
        if stands.is_some() {
            return Ok(());
        }
        let of_trials = |kind: &Kind| matches!(kind, Kind::Confirmed | Kind::TakenBack);
        let mut kinds = state.events().all().map(|event| event.kind);
        if kinds.rfind(of_trials) == Some(Kind::Confirmed) {
            self.confirmed += 1;
            return Ok(());
        }
        self.taken_back += 1;
        let message = state.history().summaries().next_back().map(|last| last.message.as_str());
        let said = format!("revision {tried} was rolled back: ");
        let told = message.is_some_and(|message| message.starts_with(&said));
        // Of the time before the first one nothing was written down.
        let before = self.documents.get(&back_to).filter(|_| back_to > 0);
        if told && revision == tried + 1 && before.is_none_or(|it| it == state.document()) {
            return Ok(());
        }
        Err(Violation::new(format!(
            "revision {tried} was to go back to {back_to}; revision {revision} says {message:?}"
        )))
    }

    /// Everybody has had the time to see to it.
    pub(crate) fn at_the_end(&self) -> Result<(), Violation> {
        match self.standing {
            None => Ok(()),
            Some((tried, _)) => {
                let what = format!("revision {tried} is still on trial, long after its time");
                Err(Violation::new(what))
            }
        }
    }
}
