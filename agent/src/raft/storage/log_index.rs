//! In-memory metadata of a stored log, which serves most of raft-rs's queries without a disk read.

use std::collections::VecDeque;

use lvsmesh_core::fleet::node_down::Declaration;
use lvsmesh_core::model::NodeId;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{RaftState, StorageError};

use super::Batch;

/// A log's metadata: everything except entry and snapshot data. Updated on each write and validated on open.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LogMetadata {
    /// The node that owns the log.
    pub id: Option<NodeId>,
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// The configuration as of `applied`.
    pub conf_state: ConfState,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Index and term of the entry just before the log's first entry; `(0, 0)` in an empty log.
    pub truncated: (u64, u64),
    /// Index of the stored snapshot; 0 if there is none. At least `truncated.0`.
    pub snapshot_index: u64,
    /// All nodes in the stored snapshot's configuration. raft-rs ignores a snapshot that does not list its recipient.
    pub snapshot_nodes: Vec<u64>,
    /// Terms of the entries after `truncated`, without a gap.
    pub terms: VecDeque<u64>,
    pub declaration: Option<Declaration>,
}

impl LogMetadata {
    /// Returns the index of the first readable entry, if the log has any.
    #[must_use]
    pub(crate) fn first_index(&self) -> u64 {
        self.truncated.0 + 1
    }

    /// Returns the index of the last entry, or of the snapshot if no entry follows it.
    #[must_use]
    pub(crate) fn last_index(&self) -> u64 {
        self.truncated.0 + self.terms.len() as u64
    }

    /// Returns the term at `index`, which may also be the index just before the first entry.
    ///
    /// # Errors
    ///
    /// `Compacted` below the log, `Unavailable` above it.
    pub(crate) fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.truncated.0 {
            return Ok(self.truncated.1);
        }
        let Some(offset) = index.checked_sub(self.first_index()) else {
            return Err(raft::Error::Store(StorageError::Compacted));
        };
        usize::try_from(offset)
            .ok()
            .and_then(|offset| self.terms.get(offset).copied())
            .ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    /// Checks that the entries `low..high` are available.
    ///
    /// # Errors
    ///
    /// `Compacted` if the range starts before the first entry.
    ///
    /// # Panics
    ///
    /// If the range ends beyond the log, which the contract of [`raft::Storage::entries`] forbids.
    pub(crate) fn check_range(&self, low: u64, high: u64) -> raft::Result<()> {
        if low < self.first_index() {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        assert!(
            high <= self.last_index() + 1,
            "entries up to {high} were requested, but the log ends at {}",
            self.last_index()
        );
        Ok(())
    }

    #[must_use]
    pub(crate) fn raft_state(&self) -> RaftState {
        RaftState::new(self.hard_state.clone(), self.conf_state.clone())
    }

    /// Returns whether the stored snapshot can be sent to node `to`, which needs index `request_index` or later.
    #[must_use]
    pub(crate) fn snapshot_serves(&self, request_index: u64, to: u64) -> bool {
        self.snapshot_index >= request_index.max(1) && self.snapshot_nodes.contains(&to)
    }

    /// Updates the metadata for a written batch.
    ///
    /// # Panics
    ///
    /// If the batch is inconsistent with the log.
    pub(crate) fn record(&mut self, batch: &Batch) {
        if let Some(snapshot) = &batch.snapshot {
            self.replace(snapshot);
        }
        self.append(&batch.entries);
        if let Some(hard_state) = &batch.hard_state {
            self.hard_state = hard_state.clone();
        }
        if let Some(applied) = batch.applied {
            self.applied = applied;
        }
        if let Some(conf_state) = &batch.conf_state {
            self.conf_state = conf_state.clone();
        }
        if let Some(declaration) = batch.declaration {
            self.declaration = declaration;
        }
        if let Err(fault) = self.check() {
            panic!("a write would corrupt the log: {fault}");
        }
    }

    /// Returns a cheap copy without `terms` and `snapshot_nodes`.
    #[must_use]
    pub(crate) fn clone_without_lists(&self) -> Self {
        Self {
            id: self.id,
            hard_state: self.hard_state.clone(),
            conf_state: self.conf_state.clone(),
            applied: self.applied,
            truncated: self.truncated,
            snapshot_index: self.snapshot_index,
            snapshot_nodes: Vec::new(),
            terms: VecDeque::new(),
            declaration: self.declaration,
        }
    }

    /// Resets the log to `snapshot`.
    pub(crate) fn replace(&mut self, snapshot: &Snapshot) {
        let meta = snapshot.get_metadata();
        self.truncated = (meta.index, meta.term);
        self.terms.clear();
        self.applied = meta.index;
        self.conf_state = meta.get_conf_state().clone();
        self.hard_state.commit = self.hard_state.commit.max(meta.index);
        self.hard_state.term = self.hard_state.term.max(meta.term);
        self.note_snapshot(snapshot);
    }

    /// Updates the metadata for a compaction. Returns the index of the last entry to delete.
    ///
    /// # Panics
    ///
    /// If the snapshot is beyond the applied index.
    pub(crate) fn compact(&mut self, snapshot: &Snapshot, keep: u64) -> u64 {
        let index = snapshot.get_metadata().index;
        assert!(
            index <= self.applied,
            "a snapshot at {index} is ahead of the applied index {}",
            self.applied
        );
        let last_deleted = index.saturating_sub(keep).max(self.truncated.0);
        let term = self
            .term(last_deleted)
            .expect("it lies between the start of the log and its applied index");
        for _ in self.truncated.0..last_deleted {
            self.terms.pop_front();
        }
        self.truncated = (last_deleted, term);
        self.note_snapshot(snapshot);
        last_deleted
    }

    /// Records the index and nodes of the stored snapshot.
    pub(crate) fn note_snapshot(&mut self, snapshot: &Snapshot) {
        let meta = snapshot.get_metadata();
        let conf = meta.get_conf_state();
        self.snapshot_index = meta.index;
        self.snapshot_nodes = conf
            .voters
            .iter()
            .chain(&conf.voters_outgoing)
            .chain(&conf.learners)
            .copied()
            .collect();
    }

    /// Validates the order of the snapshot, applied, commit and last indexes.
    ///
    /// # Errors
    ///
    /// A one-line description of the inconsistency.
    pub(crate) fn check(&self) -> Result<(), String> {
        let last = self.last_index();
        if self.hard_state.commit > last {
            return Err(format!(
                "the commit index {} is above the last entry {last}",
                self.hard_state.commit
            ));
        }
        if self.applied > self.hard_state.commit {
            return Err(format!(
                "the applied index {} is above the commit index {}",
                self.applied, self.hard_state.commit
            ));
        }
        if self.applied < self.truncated.0 {
            return Err(format!(
                "the applied index {} is below the start of the log {}",
                self.applied, self.truncated.0
            ));
        }
        if self.snapshot_index < self.truncated.0 || self.snapshot_index > self.applied {
            return Err(format!(
                "the snapshot at {} does not lie between the start of the log {} and the applied index {}",
                self.snapshot_index, self.truncated.0, self.applied
            ));
        }
        Ok(())
    }

    /// Validates that terms never decrease or exceed the current term. Scans every entry, so it is meant for opening a
    /// log.
    ///
    /// # Errors
    ///
    /// A one-line description of the inconsistency.
    pub(crate) fn check_terms(&self) -> Result<(), String> {
        let mut previous_term = self.truncated.1;
        for (term, index) in self.terms.iter().zip(self.first_index()..) {
            if *term < previous_term {
                return Err(format!(
                    "entry {index} has term {term}, but the previous entry has term {previous_term}"
                ));
            }
            previous_term = *term;
        }
        if previous_term > self.hard_state.term {
            return Err(format!(
                "the last entry has term {previous_term}, but the current term is {}",
                self.hard_state.term
            ));
        }
        Ok(())
    }

    fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(
            first.index > self.truncated.0 && first.index <= self.last_index() + 1,
            "cannot append entry {}: the log starts at {} and ends at {}",
            first.index,
            self.truncated.0,
            self.last_index()
        );
        while self.last_index() >= first.index {
            self.terms.pop_back();
        }
        for entry in entries {
            assert_eq!(entry.index, self.last_index() + 1, "entries of a batch have a gap");
            self.terms.push_back(entry.term);
        }
    }
}
