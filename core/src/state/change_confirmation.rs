//! Changes on trial.
//!
//! Any further change confirms the one before: whoever makes one has found the fleet in order. Only one that is on trial itself does not. It puts the end off, and
//! the way back stays the document that was confirmed last.

use std::sync::Arc;
use std::time::Duration;

use super::State;
use super::pending_change::Trial;
use crate::command::{Apply, Fate, Outcome, Rejection, Try};
use crate::events::{Event, Kind};
use crate::model::text;

impl State {
    /// Makes a change that counts as a confirmation.
    pub(super) fn settle(
        &mut self,
        author: String,
        change: impl FnOnce(&mut Self) -> Result<Outcome, Rejection>,
    ) -> Result<Outcome, Rejection> {
        let tried = self.revision();
        let outcome = change(self)?;
        if self.trial.take().is_some() {
            self.note_confirmed(tried, &author);
        }
        Ok(outcome)
    }

    pub(super) fn attempt(&mut self, tried: Try, unix_ms: u64) -> Result<Outcome, Rejection> {
        let Try { amend, within_ms, well } = tried;
        let author = amend.author.clone();
        let (revision, mut before) = (self.revision(), Arc::clone(self.document()));
        if revision == 0 {
            Arc::make_mut(&mut before).fleet.name.clone_from(&self.fleet);
        }
        let outcome = self.amend(amend)?;
        let standing = self.trial.take();
        if standing.is_none() && matches!(outcome, Outcome::Unchanged { .. }) {
            return Ok(outcome);
        }
        let (back_to, before, well) = match standing {
            Some(standing) => (standing.back_to, standing.before, standing.well),
            None => (revision, before, well),
        };
        let span = text::duration(Duration::from_millis(within_ms));
        let reason = format!(
            "revision {} will be rolled back in {span} unless it is confirmed",
            self.revision()
        );
        self.events.note(Event { reason, ..Event::new(Kind::OnTrial) });
        let (index, left_ms) = (self.applied, within_ms);
        self.trial =
            Some(Trial { author, back_to, before, within_ms, left_ms, index, unix_ms, well });
        Ok(outcome)
    }

    pub(super) fn judge(
        &mut self,
        revision: u64,
        fate: Fate,
        unix_ms: u64,
    ) -> Result<Outcome, Rejection> {
        let (index, current) = (self.applied, self.revision());
        let Some(trial) = self.trial.as_mut().filter(|_| current == revision) else {
            return Err(Rejection::NotOnTrial { revision });
        };
        match fate {
            Fate::Left(left_ms) => {
                (trial.left_ms, trial.index, trial.unix_ms) = (left_ms, index, unix_ms);
                Ok(Outcome::Noted)
            }
            Fate::Confirmed { author } => {
                self.trial = None;
                self.note_confirmed(revision, &author);
                Ok(Outcome::Noted)
            }
            Fate::TakenBack { author, why, unix_ms } => {
                let (back_to, document) = (trial.back_to, (*trial.before).clone());
                self.trial = None;
                let message = format!("revision {revision} was rolled back: {why}");
                let reason = match back_to {
                    0 => message.clone(),
                    _ => format!("{message}; revision {back_to} is restored"),
                };
                self.events.note(Event { reason, ..Event::new(Kind::TakenBack) });
                let expected_revision = None;
                self.replace(Apply { document, expected_revision, author, message, unix_ms })
            }
        }
    }

    fn note_confirmed(&mut self, revision: u64, author: &str) {
        let reason = format!("revision {revision} was confirmed by {author}");
        self.events.note(Event { reason, ..Event::new(Kind::Confirmed) });
    }
}
