//! The revision history.

use std::collections::VecDeque;
use std::sync::Arc;

use super::snapshot_error::Inconsistent;
use crate::command::RevisionSummary;
use crate::model::{Document, DocumentDelta, Vip};

/// Maximum number of revisions in the history.
pub const MAX_REVISIONS: usize = 200;

/// The most recent revisions. The current document is stored in full and each earlier one as a delta from its
/// successor, so memory use is proportional to the size of the changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The revisions before the current one, oldest first.
    earlier_revisions: VecDeque<Arc<EarlierRevision>>,
    /// Summary of the current revision; `None` before the first.
    current_summary: Option<Arc<RevisionSummary>>,
    /// The current document; empty before the first revision.
    current_document: Arc<Document>,
    /// The current document without its groups on trial, if it has any.
    without_trials: Option<Arc<Document>>,
}

/// A superseded revision, stored as a delta.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlierRevision {
    pub summary: RevisionSummary,
    /// The delta that produces this revision's document from the next revision's.
    pub document: DocumentDelta,
}

/// A revision with its full document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revision {
    pub summary: RevisionSummary,
    pub document: Arc<Document>,
}

impl History {
    /// Builds a history from the earlier revisions, oldest first, and the current one.
    ///
    /// # Errors
    ///
    /// If the revisions are not consecutive or too many, or a delta does not apply to the next revision's document.
    pub fn from_deltas(
        earlier: Vec<EarlierRevision>,
        current: Revision,
    ) -> Result<Self, Inconsistent> {
        let numbers = earlier.iter().map(|earlier| earlier.summary.revision);
        check_consecutive(numbers.chain([current.summary.revision]))?;
        let history = Self {
            earlier_revisions: earlier.into_iter().map(Arc::new).collect(),
            current_summary: Some(Arc::new(current.summary)),
            without_trials: current.document.without_trials().map(Arc::new),
            current_document: current.document,
        };
        let oldest_restored =
            history.revisions().last().map_or(0, |revision| revision.summary.revision);
        if history.summaries().next().is_some_and(|oldest| oldest.revision < oldest_restored) {
            return Err(Inconsistent::Document { revision: oldest_restored - 1 });
        }
        Ok(history)
    }

    /// Builds a history from revisions with full documents, oldest first.
    ///
    /// # Errors
    ///
    /// If the revisions are not consecutive or too many.
    pub fn from_revisions(revisions: Vec<Revision>) -> Result<Self, Inconsistent> {
        check_consecutive(revisions.iter().map(|revision| revision.summary.revision))?;
        let mut history = Self::default();
        for revision in revisions {
            history.push(revision.summary, revision.document);
        }
        Ok(history)
    }

    /// Makes `document` current, evicting the oldest revision if the history is full.
    pub(super) fn push(&mut self, summary: RevisionSummary, document: Arc<Document>) {
        if let Some(previous) = self.current_summary.replace(Arc::new(summary)) {
            if self.earlier_revisions.len() + 1 == MAX_REVISIONS {
                self.earlier_revisions.pop_front();
            }
            let reverse_delta = DocumentDelta::between(&document, &self.current_document);
            let summary = Arc::unwrap_or_clone(previous);
            self.earlier_revisions
                .push_back(Arc::new(EarlierRevision { summary, document: reverse_delta }));
        }
        self.without_trials = document.without_trials().map(Arc::new);
        self.current_document = document;
    }

    /// Returns the current document without its groups on trial and their services.
    pub(super) const fn active_document(&self) -> &Arc<Document> {
        match &self.without_trials {
            Some(document) => document,
            None => &self.current_document,
        }
    }

    /// Makes the groups on trial part of the active document.
    pub(super) fn activate_trials(&mut self) {
        self.without_trials = None;
    }

    /// Records the client address from which the current revision was requested.
    pub(super) fn set_client_address(&mut self, from: String) {
        if let Some(summary) = &mut self.current_summary {
            Arc::make_mut(summary).from = from;
        }
    }

    /// Returns the current document, which is empty before the first revision.
    #[must_use]
    pub const fn document(&self) -> &Arc<Document> {
        &self.current_document
    }

    /// Returns the summary of each revision, oldest first.
    pub fn summaries(&self) -> impl DoubleEndedIterator<Item = &RevisionSummary> {
        self.earlier_revisions
            .iter()
            .map(|earlier| &earlier.summary)
            .chain(self.current_summary.as_deref())
    }

    /// Returns all revisions except the current one, oldest first.
    pub fn earlier(&self) -> impl DoubleEndedIterator<Item = &EarlierRevision> + ExactSizeIterator {
        self.earlier_revisions.iter().map(|earlier| &**earlier)
    }

    /// Returns the settings that a current VIP group had in `revision`, without rebuilding any document. If the group
    /// did not exist then, the result is its first settings after that.
    pub(crate) fn vip_at(&self, revision: u64, name: &str) -> Option<&Vip> {
        self.summaries().next().filter(|oldest| oldest.revision <= revision)?;
        // A delta has the groups that differ from those of the next revision.
        let mut deltas = self.earlier().filter(|it| it.summary.revision >= revision);
        deltas.find_map(|it| it.document.new.vip(name)).or_else(|| self.current_document.vip(name))
    }

    /// Returns every revision with its document, newest first. Each document is rebuilt from its successor, so the cost
    /// is the total size of all documents.
    pub fn revisions(&self) -> impl Iterator<Item = Revision> + use<'_> {
        let last = self
            .current_summary
            .as_deref()
            .map(|summary| (summary, Arc::clone(&self.current_document)));
        let mut earlier = self.earlier_revisions.iter().rev();
        std::iter::successors(last, move |(_, next)| {
            let EarlierRevision { summary, document } = &**earlier.next()?;
            Some((summary, Arc::new(document.apply_to(next)?)))
        })
        .map(|(summary, document)| Revision { summary: summary.clone(), document })
    }
}

fn check_consecutive(revisions: impl Iterator<Item = u64>) -> Result<(), Inconsistent> {
    let mut previous: Option<u64> = None;
    for (count, found) in revisions.enumerate() {
        // The upper limit leaves room for all later revisions.
        let expected = previous.map_or(found.clamp(1, u64::MAX / 2), |previous| previous + 1);
        if found != expected || count == MAX_REVISIONS {
            return Err(Inconsistent::History { expected, found });
        }
        previous = Some(found);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Pool;

    fn revision(number: u64, pools: usize) -> Revision {
        let summary = RevisionSummary {
            revision: number,
            author: String::new(),
            from: String::new(),
            unix_ms: 0,
            message: String::new(),
            changes: vec![],
        };
        let pools = (0..pools).map(|pool| Pool::new(&pool.to_string(), vec![])).collect();
        Revision { summary, document: Arc::new(Document { pools, ..Document::default() }) }
    }

    #[test]
    fn every_revision_is_rebuilt_from_deltas() {
        let revisions = vec![revision(4, 3), revision(5, 0), revision(6, 7), revision(7, 6)];
        let history = History::from_revisions(revisions.clone()).unwrap();
        assert!(history.revisions().eq(revisions.iter().rev().cloned()), "newest first");
        assert_eq!(history.document(), &revisions[3].document);
        let earlier: Vec<_> = history.earlier().cloned().collect();
        assert_eq!(History::from_deltas(earlier, revisions[3].clone()).as_ref(), Ok(&history));
        assert_eq!(history.earlier().next_back().unwrap().document.new.pools.len(), 1);
    }

    #[test]
    fn history_with_gap_or_mismatched_delta_is_rejected() {
        let gap = Inconsistent::History { expected: 5, found: 6 };
        assert_eq!(History::from_revisions(vec![revision(4, 1), revision(6, 1)]), Err(gap.clone()));
        let long = (1..=201).map(|number| revision(number, 0)).collect();
        assert_eq!(
            History::from_revisions(long),
            Err(Inconsistent::History { expected: 201, found: 201 })
        );

        let history =
            History::from_revisions(vec![revision(4, 1), revision(5, 2), revision(6, 3)]).unwrap();
        let earlier: Vec<_> = history.earlier().cloned().collect();
        assert_eq!(History::from_deltas(earlier[..1].to_vec(), revision(6, 3)), Err(gap));
        let mismatched = History::from_deltas(earlier, revision(6, 0));
        assert_eq!(mismatched, Err(Inconsistent::Document { revision: 5 }));
    }

    #[test]
    fn revision_number_near_overflow_is_rejected() {
        assert!(check_consecutive([u64::MAX].into_iter()).is_err());
        assert!(check_consecutive([u64::MAX, 0].into_iter()).is_err());
    }
}
