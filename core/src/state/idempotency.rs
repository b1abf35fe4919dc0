//! What came of requests that have a name. One that is repeated because its answer was lost gets the same answer, and is not carried out again.

use std::collections::VecDeque;

use crate::command::{Act, Outcome};

/// How many are remembered. Whoever repeats a request does so soon.
const ANSWERED: usize = 256;

/// The last requests with a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdempotencyCache(VecDeque<Answer>);

/// A request that was carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Who asked for it: others may use the same name.
    pub author: String,
    /// As in [`Act::request`].
    pub request: String,
    /// The revision that it was answered with; 0: it is not about one.
    pub revision: u64,
    /// The document was in force already.
    pub unchanged: bool,
}

impl IdempotencyCache {
    /// What the same request was answered with.
    #[must_use]
    pub fn of(&self, author: &str, request: &str) -> Option<Outcome> {
        let same = |answer: &&Answer| answer.request == request && answer.author == author;
        let answer = self.0.iter().find(same).filter(|_| !request.is_empty())?;
        let revision = answer.revision;
        Some(match (revision, answer.unchanged) {
            (0, _) => Outcome::Noted,
            (_, true) => Outcome::Unchanged { revision },
            (_, false) => Outcome::Applied { revision },
        })
    }

    /// Remembers what came of one, unless it has no name or nothing was done.
    pub(super) fn note(&mut self, act: &Act, outcome: &Outcome) {
        let (revision, unchanged) = match outcome {
            Outcome::Applied { revision } => (*revision, false),
            Outcome::Unchanged { revision } => (*revision, true),
            Outcome::Noted => (0, false),
            Outcome::Admitted { .. } | Outcome::Removed { .. } | Outcome::Rejected(_) => return,
        };
        if act.request.is_empty() {
            return;
        }
        if self.0.len() == ANSWERED {
            self.0.pop_front();
        }
        let (author, request) = (act.author.clone(), act.request.clone());
        self.0.push_back(Answer { author, request, revision, unchanged });
    }

    /// Oldest first.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Answer> {
        self.0.iter()
    }
}

impl FromIterator<Answer> for IdempotencyCache {
    fn from_iter<I: IntoIterator<Item = Answer>>(answers: I) -> Self {
        Self(answers.into_iter().take(ANSWERED).collect())
    }
}
