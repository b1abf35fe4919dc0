//! The idempotency cache. A request that is retried with the same ID gets its original outcome and is not executed
//! again.

use std::collections::VecDeque;

use crate::command::{AuditRecord, Outcome};

/// Maximum number of cached outcomes. A small cache suffices because clients retry promptly.
const MAX_CACHED_OUTCOMES: usize = 256;

/// Outcomes of the most recent requests that have a request ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdempotencyCache(VecDeque<CachedOutcome>);

/// The outcome of an executed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedOutcome {
    /// The request's author. Request IDs are scoped per author.
    pub author: String,
    /// The request ID; see [`AuditRecord::request`].
    pub request: String,
    /// The revision in the outcome; 0 if the request did not concern the document.
    pub revision: u64,
    /// Whether the submitted document was already current.
    pub unchanged: bool,
}

impl IdempotencyCache {
    /// Returns the cached outcome of the author's request with this ID.
    #[must_use]
    pub fn get(&self, author: &str, request: &str) -> Option<Outcome> {
        let is_match =
            |cached: &&CachedOutcome| cached.request == request && cached.author == author;
        let cached = self.0.iter().find(is_match).filter(|_| !request.is_empty())?;
        let revision = cached.revision;
        Some(match (revision, cached.unchanged) {
            (0, _) => Outcome::Noted,
            (_, true) => Outcome::Unchanged { revision },
            (_, false) => Outcome::Applied { revision },
        })
    }

    /// Caches an outcome, unless the request has no ID, was rejected, or admitted or removed a node.
    pub(super) fn insert(&mut self, record: &AuditRecord, outcome: &Outcome) {
        let (revision, unchanged) = match outcome {
            Outcome::Applied { revision } => (*revision, false),
            Outcome::Unchanged { revision } => (*revision, true),
            Outcome::Noted => (0, false),
            Outcome::Admitted { .. } | Outcome::Removed { .. } | Outcome::Rejected(_) => return,
        };
        if record.request.is_empty() {
            return;
        }
        if self.0.len() == MAX_CACHED_OUTCOMES {
            self.0.pop_front();
        }
        let (author, request) = (record.author.clone(), record.request.clone());
        self.0.push_back(CachedOutcome { author, request, revision, unchanged });
    }

    /// Returns the cached outcomes, oldest first.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &CachedOutcome> {
        self.0.iter()
    }
}

impl FromIterator<CachedOutcome> for IdempotencyCache {
    fn from_iter<I: IntoIterator<Item = CachedOutcome>>(outcomes: I) -> Self {
        Self(outcomes.into_iter().take(MAX_CACHED_OUTCOMES).collect())
    }
}
