//! An in-memory log store with fault injection, for the simulator and tests.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lvsmesh_core::fleet::node_down::Declaration;
use lvsmesh_core::model::NodeId;
use raft::eraftpb::{Entry, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::{Batch, LogMetadata, LogStore, StoreError};

/// Placeholder path for error messages.
const PATH: &str = "(memory)";

/// A fault to inject into the next write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The write fails without writing anything.
    BeforeWrite,
    /// The data is written but the sync fails, so [`Disk::crash`] discards it.
    AtSync,
}

/// The simulated disk of a [`MemoryStore`]. Clones share the same disk, which outlives the store.
#[derive(Clone, Debug, Default)]
pub struct Disk(Arc<Mutex<Device>>);

#[derive(Debug, Default)]
struct Device {
    /// The contents that reads return.
    written: Image,
    /// The contents that survive a crash.
    synced: Image,
    /// Operations applied to `written` but not yet to `synced`, in order.
    unsynced: Vec<DiskOp>,
    write_count: u64,
    skip_syncs: bool,
    next_write_fault: Option<Fault>,
}

#[derive(Clone, Debug, Default)]
struct Image {
    metadata: LogMetadata,
    entries: BTreeMap<u64, Entry>,
    snapshot: Option<Snapshot>,
}

#[derive(Clone, Debug)]
enum DiskOp {
    Install(NodeId, Option<Box<Snapshot>>),
    Write(Box<Batch>),
    Compact(Box<Snapshot>, u64),
}

impl Disk {
    /// Returns an independent disk with a copy of the synced data, like a cold snapshot of a virtual machine.
    #[must_use]
    pub fn image(&self) -> Self {
        let synced = self.lock_device().synced.clone();
        Self(Arc::new(Mutex::new(Device { written: synced.clone(), synced, ..Device::default() })))
    }

    /// Discards all unsynced data. The store must then be opened again.
    pub fn crash(&self) {
        let mut device = self.lock_device();
        device.written = device.synced.clone();
        device.unsynced.clear();
        device.next_write_fault = None;
    }

    /// Returns the number of attempted writes.
    #[must_use]
    pub fn writes(&self) -> u64 {
        self.lock_device().write_count
    }

    /// Makes the next write fail.
    pub fn fail(&self, fault: Fault) {
        self.lock_device().next_write_fault = Some(fault);
    }

    /// While enabled, writes succeed without being synced, so a crash loses them. Raft guarantees nothing on such a
    /// disk; tests use it to prove that they would detect the loss.
    pub fn hold_syncs(&self, enabled: bool) {
        let mut device = self.lock_device();
        device.skip_syncs = enabled;
        if !enabled {
            device.sync();
        }
    }

    /// Drops the last entry, like a store that opened only the readable part of a damaged log.
    pub fn forget_last_entry(&self) {
        self.modify_written_and_synced(|image| {
            if image.entries.pop_last().is_none() || image.metadata.terms.pop_back().is_none() {
                return;
            }
            let last = image.metadata.last_index();
            let hard_state = &mut image.metadata.hard_state;
            hard_state.commit = hard_state.commit.min(last);
            image.metadata.applied = image.metadata.applied.min(last);
        });
    }

    fn modify_written_and_synced(&self, change: impl Fn(&mut Image)) {
        let mut device = self.lock_device();
        change(&mut device.written);
        change(&mut device.synced);
    }

    fn lock_device(&self) -> MutexGuard<'_, Device> {
        // Poisoning is ignored, because the panic has already failed the test.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_and_sync(&self, change: DiskOp) -> Result<(), StoreError> {
        let mut device = self.lock_device();
        device.write_count += 1;
        let fault = device.next_write_fault.take();
        if fault == Some(Fault::BeforeWrite) {
            return Err(injected_error("write"));
        }
        device.written.apply(&change);
        device.unsynced.push(change);
        if fault == Some(Fault::AtSync) {
            return Err(injected_error("sync"));
        }
        if !device.skip_syncs {
            device.sync();
        }
        Ok(())
    }
}

impl Device {
    fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            self.synced.apply(&change);
        }
    }
}

impl Image {
    fn apply(&mut self, change: &DiskOp) {
        match change {
            DiskOp::Install(id, initial_snapshot) => {
                self.metadata.id = Some(*id);
                if let Some(initial_snapshot) = initial_snapshot {
                    self.metadata.replace(initial_snapshot);
                    self.snapshot = Some((**initial_snapshot).clone());
                }
            }
            DiskOp::Write(batch) => {
                self.metadata.record(batch);
                if let Some(snapshot) = &batch.snapshot {
                    self.entries.clear();
                    self.snapshot = Some(snapshot.clone());
                }
                if let Some(first) = batch.entries.first() {
                    self.entries.split_off(&first.index);
                }
                self.entries.extend(batch.entries.iter().map(|entry| (entry.index, entry.clone())));
            }
            DiskOp::Compact(snapshot, keep) => {
                let last_deleted = self.metadata.compact(snapshot, *keep);
                self.entries = self.entries.split_off(&(last_deleted + 1));
                self.snapshot = Some((**snapshot).clone());
            }
        }
    }
}

/// A log on a [`Disk`].
#[derive(Debug)]
pub struct MemoryStore {
    disk: Disk,
    nodes_awaiting_snapshot: RefCell<BTreeSet<u64>>,
}

impl MemoryStore {
    /// Opens the log on `disk`.
    #[must_use]
    pub fn open(disk: &Disk) -> Self {
        Self { disk: disk.clone(), nodes_awaiting_snapshot: RefCell::default() }
    }
}

impl LogStore for MemoryStore {
    fn path(&self) -> &Path {
        Path::new(PATH)
    }

    fn id(&self) -> Option<NodeId> {
        self.disk.lock_device().written.metadata.id
    }

    fn applied(&self) -> u64 {
        self.disk.lock_device().written.metadata.applied
    }

    fn declaration(&self) -> Option<Declaration> {
        self.disk.lock_device().written.metadata.declaration
    }

    fn install(
        &mut self,
        id: NodeId,
        initial_snapshot: Option<&Snapshot>,
    ) -> Result<(), StoreError> {
        if let Some(id) = self.id() {
            return Err(StoreError::Occupied { path: PATH.into(), id });
        }
        self.disk.write_and_sync(DiskOp::Install(id, initial_snapshot.cloned().map(Box::new)))
    }

    fn write(&mut self, batch: &Batch) -> Result<(), StoreError> {
        self.disk.write_and_sync(DiskOp::Write(Box::new(batch.clone())))
    }

    fn reopen(&mut self) -> Result<(), StoreError> {
        self.disk.crash();
        Ok(())
    }

    fn compact(&mut self, snapshot: &Snapshot, keep: u64) -> Result<(), StoreError> {
        self.disk.write_and_sync(DiskOp::Compact(Box::new(snapshot.clone()), keep))
    }

    fn stored_snapshot(&self) -> Result<Option<Snapshot>, StoreError> {
        Ok(self.disk.lock_device().written.snapshot.clone())
    }

    fn take_wanted(&mut self) -> BTreeSet<u64> {
        self.nodes_awaiting_snapshot.take()
    }
}

impl Storage for MemoryStore {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.disk.lock_device().written.metadata.raft_state())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let device = self.disk.lock_device();
        device.written.metadata.check_range(low, high)?;
        let mut entries: Vec<Entry> =
            device.written.entries.range(low..high).map(|(_, entry)| entry.clone()).collect();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.disk.lock_device().written.metadata.term(index)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.disk.lock_device().written.metadata.first_index())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.disk.lock_device().written.metadata.last_index())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let device = self.disk.lock_device();
        match &device.written.snapshot {
            Some(snapshot) if device.written.metadata.snapshot_serves(request_index, to) => {
                Ok(snapshot.clone())
            }
            Some(_) | None => {
                self.nodes_awaiting_snapshot.borrow_mut().insert(to);
                Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

fn injected_error(action: &'static str) -> StoreError {
    StoreError::Io { action, path: PATH.into(), source: "the test broke this disk".into() }
}
