//! The revisions that are remembered.

use std::collections::VecDeque;
use std::sync::Arc;

use super::snapshot_error::Inconsistent;
use crate::command::RevisionSummary;
use crate::model::{Amendment, Document};

/// How many revisions are remembered.
pub const HISTORY: usize = 200;

/// The last revisions: the document in force whole, and of each earlier one how it differs from the one after it. So a change takes as much memory
/// as it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Oldest first.
    earlier: VecDeque<Arc<Earlier>>,
    /// Of the document in force; `None` until the first.
    last: Option<Arc<RevisionSummary>>,
    /// The document in force; an empty one until the first.
    document: Arc<Document>,
}

/// A revision that is no longer in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Earlier {
    /// Who, when, why and what.
    pub summary: RevisionSummary,
    /// Its document, made from that of the next revision.
    pub document: Amendment,
}

/// One revision that is remembered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revision {
    /// Who, when, why and what.
    pub summary: RevisionSummary,
    /// The whole desired state as of then.
    pub document: Arc<Document>,
}

impl History {
    /// The last revision, and earlier ones, oldest first.
    ///
    /// # Errors
    ///
    /// If they are not consecutive, there are more than are kept, or one is not made for the document of the next.
    pub fn of(earlier: Vec<Earlier>, last: Revision) -> Result<Self, Inconsistent> {
        let numbers = earlier.iter().map(|earlier| earlier.summary.revision);
        consecutive(numbers.chain([last.summary.revision]))?;
        let history = Self {
            earlier: earlier.into_iter().map(Arc::new).collect(),
            last: Some(Arc::new(last.summary)),
            document: last.document,
        };
        let made = history.revisions().last().map_or(0, |revision| revision.summary.revision);
        if history.summaries().next().is_some_and(|oldest| oldest.revision < made) {
            return Err(Inconsistent::Document { revision: made - 1 });
        }
        Ok(history)
    }

    /// Revisions with their whole documents, oldest first.
    ///
    /// # Errors
    ///
    /// If they are not consecutive, or more than are kept.
    pub fn whole(revisions: Vec<Revision>) -> Result<Self, Inconsistent> {
        consecutive(revisions.iter().map(|revision| revision.summary.revision))?;
        let mut history = Self::default();
        for revision in revisions {
            history.push(revision.summary, revision.document);
        }
        Ok(history)
    }

    /// Puts a document into force, and forgets the oldest revision if there are too many.
    pub(super) fn push(&mut self, summary: RevisionSummary, document: Arc<Document>) {
        if let Some(last) = self.last.replace(Arc::new(summary)) {
            if self.earlier.len() + 1 == HISTORY {
                self.earlier.pop_front();
            }
            let before = Amendment::between(&document, &self.document);
            let summary = Arc::unwrap_or_clone(last);
            self.earlier.push_back(Arc::new(Earlier { summary, document: before }));
        }
        self.document = document;
    }

    /// Notes from which address the last revision was asked for.
    pub(super) fn came_from(&mut self, from: String) {
        if let Some(last) = &mut self.last {
            Arc::make_mut(last).from = from;
        }
    }

    /// The document in force; an empty one until the first.
    #[must_use]
    pub const fn document(&self) -> &Arc<Document> {
        &self.document
    }

    /// What is said of each revision, oldest first.
    pub fn summaries(&self) -> impl DoubleEndedIterator<Item = &RevisionSummary> {
        self.earlier.iter().map(|earlier| &earlier.summary).chain(self.last.as_deref())
    }

    /// Every revision but the last, oldest first.
    pub fn earlier(&self) -> impl DoubleEndedIterator<Item = &Earlier> + ExactSizeIterator {
        self.earlier.iter().map(|earlier| &**earlier)
    }

    /// Every revision with its document, newest first. Each is made from the one before, so this costs as much as all the documents are large.
    pub fn revisions(&self) -> impl Iterator<Item = Revision> + use<'_> {
        let last = self.last.as_deref().map(|summary| (summary, Arc::clone(&self.document)));
        let mut earlier = self.earlier.iter().rev();
        std::iter::successors(last, move |(_, next)| {
            let Earlier { summary, document } = &**earlier.next()?;
            Some((summary, Arc::new(document.on(next)?)))
        })
        .map(|(summary, document)| Revision { summary: summary.clone(), document })
    }
}

fn consecutive(revisions: impl Iterator<Item = u64>) -> Result<(), Inconsistent> {
    let mut before: Option<u64> = None;
    for (count, found) in revisions.enumerate() {
        // The upper limit leaves room for all later revisions.
        let expected = before.map_or(found.clamp(1, u64::MAX / 2), |before| before + 1);
        if found != expected || count == HISTORY {
            return Err(Inconsistent::History { expected, found });
        }
        before = Some(found);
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
    fn every_revision_is_made_again_from_what_is_kept() {
        let revisions = vec![revision(4, 3), revision(5, 0), revision(6, 7), revision(7, 6)];
        let history = History::whole(revisions.clone()).unwrap();
        assert!(history.revisions().eq(revisions.iter().rev().cloned()), "newest first");
        assert_eq!(history.document(), &revisions[3].document);
        let earlier: Vec<_> = history.earlier().cloned().collect();
        assert_eq!(History::of(earlier, revisions[3].clone()).as_ref(), Ok(&history));
        assert_eq!(history.earlier().next_back().unwrap().document.new.pools.len(), 1);
    }

    #[test]
    fn a_history_with_a_gap_or_a_foreign_change_is_refused() {
        let gap = Inconsistent::History { expected: 5, found: 6 };
        assert_eq!(History::whole(vec![revision(4, 1), revision(6, 1)]), Err(gap.clone()));
        let long = (1..=201).map(|number| revision(number, 0)).collect();
        assert_eq!(History::whole(long), Err(Inconsistent::History { expected: 201, found: 201 }));

        let history = History::whole(vec![revision(4, 1), revision(5, 2), revision(6, 3)]).unwrap();
        let earlier: Vec<_> = history.earlier().cloned().collect();
        assert_eq!(History::of(earlier[..1].to_vec(), revision(6, 3)), Err(gap));
        let foreign = History::of(earlier, revision(6, 0));
        assert_eq!(foreign, Err(Inconsistent::Document { revision: 5 }));
    }

    #[test]
    fn a_revision_that_cannot_have_a_successor_is_refused() {
        assert!(consecutive([u64::MAX].into_iter()).is_err());
        assert!(consecutive([u64::MAX, 0].into_iter()).is_err());
    }
}
