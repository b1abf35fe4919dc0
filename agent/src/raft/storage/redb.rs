//! A log store in a redb file. Each write is one durable transaction.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use lvsmesh_core::fleet::node_down::Declaration;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::Rules;
use lvsmesh_proto::convert::snapshot_cluster_version;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use prost::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use redb::backends::{FileBackend, InMemoryBackend};
use redb::{
    Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, StorageBackend,
    TableDefinition, WriteTransaction,
};

use super::grow_only_file::GrowOnlyFile;
use super::preallocation::Preallocation;
use super::{Batch, LogMetadata, LogStore, StoreError};

/// Log entries by index. Tables use only plain integers and bytes, whose encoding is stable across redb versions.
const ENTRIES_TABLE: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
/// Holds the snapshot. In a table shared with small values, it would be rewritten with each of them.
const SNAPSHOT_TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("large");
/// Holds the log's metadata, such as the node ID and the hard state, under the `*_KEY` constants.
const META_TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("singles");

const FORMAT_KEY: &[u8] = b"format";
const ID_KEY: &[u8] = b"id";
const HARD_STATE_KEY: &[u8] = b"hard_state";
const CONF_STATE_KEY: &[u8] = b"conf_state";
const APPLIED_KEY: &[u8] = b"applied";
const TRUNCATED_KEY: &[u8] = b"truncated";
/// Present only while the partner is declared down: its ID, and the last shared term.
const DECLARATION_KEY: &[u8] = b"node_down";
const SNAPSHOT_KEY: &[u8] = b"snapshot";

/// File format in which the snapshot is in [`META_TABLE`], as at cluster version 2.
const FORMAT_V1: u64 = 1;
/// File format in which the snapshot is in [`SNAPSHOT_TABLE`].
const FORMAT_V2: u64 = 2;

/// Size of redb's page cache. Fits a log of 10,000 typical entries.
const CACHE_BYTES: usize = 16 << 20;

/// Identifies a state of the log: node ID, hard state, and first, last and applied index.
type Fingerprint = (Option<NodeId>, HardState, [u64; 3]);

fn fingerprint(metadata: &LogMetadata) -> Fingerprint {
    let indexes = [metadata.first_index(), metadata.last_index(), metadata.applied];
    (metadata.id, metadata.hard_state.clone(), indexes)
}

/// A [`LogStore`] in one redb file.
#[derive(Debug)]
pub struct RedbStore {
    /// `None` after a failed [`LogStore::reopen`].
    db: Option<Database>,
    preallocation: Option<Preallocation>,
    path: PathBuf,
    metadata: LogMetadata,
    /// The log's state after the last successful write.
    durable_fingerprint: Fingerprint,
    nodes_awaiting_snapshot: RefCell<BTreeSet<u64>>,
    write_failed: bool,
    /// Whether the database is an in-memory copy of a file on a read-only file system.
    read_only: bool,
}

impl RedbStore {
    /// Opens and validates the whole log, or creates an empty one with mode 0600.
    ///
    /// # Errors
    ///
    /// [`StoreError::Damaged`] if the log is corrupt, [`StoreError::InUse`] if another process has it open, or
    /// [`StoreError::Io`] if it cannot be read or created.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)
            .map_err(|error| io_error("open", path, error))?;
        let backend = GrowOnlyFile::new(FileBackend::new(file))
            .map_err(|error| io_error("open", path, error))?;
        let used_len = backend.logical_len.clone();
        let mut store = Self::with_backend(backend, path)?;
        store.preallocation = File::options()
            .write(true)
            .open(path)
            .ok()
            .map(|file| Preallocation::new(file, used_len));
        Ok(store)
    }

    /// Like [`RedbStore::open`], but also opens a log on a read-only file system. Writes then fail until
    /// [`LogStore::reopen`] succeeds.
    pub(crate) fn open_allowing_read_only(path: &Path) -> Result<Self, StoreError> {
        let read_only = |error: std::io::Error| error.kind() == ErrorKind::ReadOnlyFilesystem;
        if !File::options().write(true).open(path).is_err_and(read_only) {
            return Self::open(path);
        }
        // Use an in-memory copy, because redb's integrity check writes to the file.
        let copy = InMemoryBackend::new();
        let copied = std::fs::read(path).and_then(|bytes| {
            copy.set_len(bytes.len() as u64)?;
            Ok(copy.write(0, &bytes)?)
        });
        copied.map_err(|error| io_error("read", path, error))?;
        let mut store = Self::with_backend(copy, path)?;
        store.read_only = true;
        Ok(store)
    }

    /// Like [`RedbStore::open`], on any backend. `path` is only for error messages.
    pub(super) fn with_backend(
        backend: impl StorageBackend,
        path: &Path,
    ) -> Result<Self, StoreError> {
        let db = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .create_with_backend(backend)
            .map_err(|error| open_error(path, error))?;
        let metadata = read_metadata(&db, path)?;
        Ok(Self {
            db: Some(db),
            preallocation: None,
            path: path.to_owned(),
            durable_fingerprint: fingerprint(&metadata),
            metadata,
            nodes_awaiting_snapshot: RefCell::default(),
            write_failed: false,
            read_only: false,
        })
    }

    fn db(&self) -> Result<&Database, StoreError> {
        self.db.as_ref().ok_or_else(|| StoreError::GivenUp { path: self.path.clone() })
    }

    /// Runs `change` in a durable transaction. After a failure the store rejects further writes.
    fn commit_transaction(
        &mut self,
        action: &'static str,
        change: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), StoreError> {
        if self.write_failed {
            return Err(StoreError::GivenUp { path: self.path.clone() });
        }
        if self.read_only {
            return Err(io_error(
                action,
                &self.path,
                std::io::Error::from(nix::errno::Errno::EROFS),
            ));
        }
        let db = self.db()?;
        let attempt = || -> Result<(), redb::Error> {
            let mut transaction = db.begin_write()?;
            transaction.set_durability(Durability::Immediate)?;
            change(&transaction)?;
            transaction.commit()?;
            Ok(())
        };
        attempt().map_err(|error| {
            self.write_failed = true;
            io_error(action, &self.path, error)
        })?;
        self.durable_fingerprint = fingerprint(&self.metadata);
        self.preallocation.iter_mut().for_each(Preallocation::allocate_missing_space);
        Ok(())
    }
}

impl LogStore for RedbStore {
    fn path(&self) -> &Path {
        &self.path
    }

    fn id(&self) -> Option<NodeId> {
        self.metadata.id
    }

    fn applied(&self) -> u64 {
        self.metadata.applied
    }

    fn declaration(&self) -> Option<Declaration> {
        self.metadata.declaration
    }

    fn install(
        &mut self,
        id: NodeId,
        initial_snapshot: Option<&Snapshot>,
    ) -> Result<(), StoreError> {
        if let Some(id) = self.metadata.id {
            return Err(StoreError::Occupied { path: self.path.clone(), id });
        }
        let mut metadata = self.metadata.clone();
        metadata.id = Some(id);
        if let Some(initial_snapshot) = initial_snapshot {
            metadata.replace(initial_snapshot);
        }
        self.commit_transaction("write", |transaction| {
            transaction.open_table(ENTRIES_TABLE)?;
            let mut meta_table = transaction.open_table(META_TABLE)?;
            meta_table.insert(FORMAT_KEY, FORMAT_V1.to_be_bytes().as_slice())?;
            meta_table.insert(ID_KEY, id.0.to_be_bytes().as_slice())?;
            if let Some(initial_snapshot) = initial_snapshot {
                write_snapshot(transaction, &mut meta_table, initial_snapshot)?;
            }
            write_metadata(&mut meta_table, &metadata)
        })?;
        self.durable_fingerprint = fingerprint(&metadata);
        self.metadata = metadata;
        Ok(())
    }

    fn reopen(&mut self) -> Result<(), StoreError> {
        (self.db, self.write_failed) = (None, true);
        self.preallocation = None;
        // After a failed fsync the page cache may hold data that the device lacks.
        let file = File::open(&self.path).map_err(|error| io_error("open", &self.path, error))?;
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)
            .map_err(|error| io_error("open", &self.path, error))?;
        let reopened = Self::open(&self.path)?;
        if reopened.durable_fingerprint != self.durable_fingerprint
            && reopened.durable_fingerprint != fingerprint(&self.metadata)
        {
            let fault = "data that was already written to disk is missing".to_owned();
            return Err(StoreError::Damaged { path: self.path.clone(), fault });
        }
        *self = reopened;
        Ok(())
    }

    fn write(&mut self, batch: &Batch) -> Result<(), StoreError> {
        let last_before = self.metadata.last_index();
        let first_before = self.metadata.first_index();
        self.metadata.record(batch);
        let metadata = self.metadata.clone_without_lists();
        self.commit_transaction("write", |transaction| {
            let mut entries = transaction.open_table(ENTRIES_TABLE)?;
            let mut meta_table = transaction.open_table(META_TABLE)?;
            if let Some(snapshot) = &batch.snapshot {
                for index in first_before..=last_before {
                    entries.remove(index)?;
                }
                write_snapshot(transaction, &mut meta_table, snapshot)?;
            } else if let Some(first) = batch.entries.first() {
                for index in first.index..=last_before {
                    entries.remove(index)?;
                }
            }
            for entry in &batch.entries {
                entries.insert(entry.index, entry.encode_to_vec().as_slice())?;
            }
            write_metadata(&mut meta_table, &metadata)
        })
    }

    fn compact(&mut self, snapshot: &Snapshot, keep: u64) -> Result<(), StoreError> {
        let first_before = self.metadata.first_index();
        let last_deleted = self.metadata.compact(snapshot, keep);
        let metadata = self.metadata.clone_without_lists();
        self.commit_transaction("compact", |transaction| {
            let mut entries = transaction.open_table(ENTRIES_TABLE)?;
            for index in first_before..=last_deleted {
                entries.remove(index)?;
            }
            let mut meta_table = transaction.open_table(META_TABLE)?;
            write_snapshot(transaction, &mut meta_table, snapshot)?;
            write_metadata(&mut meta_table, &metadata)
        })
    }

    fn has_room(&self) -> bool {
        self.preallocation.as_ref().is_none_or(Preallocation::has_room_for_election)
    }

    fn stored_snapshot(&self) -> Result<Option<Snapshot>, StoreError> {
        read_snapshot(self.db()?)
            .map_err(|error| io_error("read", &self.path, error))?
            .map(|bytes| decode(&self.path, "snapshot", &bytes))
            .transpose()
    }

    fn take_wanted(&mut self) -> BTreeSet<u64> {
        self.nodes_awaiting_snapshot.take()
    }
}

impl Storage for RedbStore {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.metadata.raft_state())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        self.metadata.check_range(low, high)?;
        let max_size = max_size.into().unwrap_or(u64::MAX);
        self.read_entries(low, high, max_size).map_err(into_raft_error)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.metadata.term(index)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.metadata.first_index())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.metadata.last_index())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        if !self.metadata.snapshot_serves(request_index, to) {
            self.nodes_awaiting_snapshot.borrow_mut().insert(to);
            return Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        self.stored_snapshot()
            .map_err(into_raft_error)?
            .ok_or(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

impl RedbStore {
    /// Reads the entries of `low..high` up to `max_size` bytes, but at least one.
    fn read_entries(&self, low: u64, high: u64, max_size: u64) -> Result<Vec<Entry>, StoreError> {
        let read_error = |error: redb::Error| io_error("read", &self.path, error);
        let transaction = self.db()?.begin_read().map_err(|error| read_error(error.into()))?;
        let table =
            transaction.open_table(ENTRIES_TABLE).map_err(|error| read_error(error.into()))?;
        let mut entries = Vec::new();
        let mut size = 0u64;
        for row in table.range(low..high).map_err(|error| read_error(error.into()))? {
            let (_, bytes) = row.map_err(|error| read_error(error.into()))?;
            size = size.saturating_add(bytes.value().len() as u64);
            if size > max_size && !entries.is_empty() {
                break;
            }
            entries.push(decode(&self.path, "an entry", bytes.value())?);
        }
        Ok(entries)
    }
}

/// Reads and validates the log's metadata.
fn read_metadata(db: &Database, path: &Path) -> Result<LogMetadata, StoreError> {
    let read_error = |error: redb::Error| io_error("read", path, error);
    let damaged = |fault: String| StoreError::Damaged { path: path.to_owned(), fault };
    let read_meta_value = |name| read_value(db, META_TABLE, name).map_err(read_error);
    let parse_u64 = |name: &'static [u8], bytes: &[u8]| -> Result<u64, StoreError> {
        bytes.try_into().map(u64::from_be_bytes).map_err(|_| {
            damaged(format!("`{}` has {} bytes instead of 8", name.escape_ascii(), bytes.len()))
        })
    };
    let missing = |name: &'static [u8]| damaged(format!("`{}` is missing", name.escape_ascii()));
    let read_required = |name: &'static [u8]| -> Result<Vec<u8>, StoreError> {
        read_meta_value(name)?.ok_or_else(|| missing(name))
    };

    let Some(id) = read_meta_value(ID_KEY)? else { return Ok(LogMetadata::default()) };
    let format = parse_u64(FORMAT_KEY, &read_required(FORMAT_KEY)?)?;
    if !(FORMAT_V1..=FORMAT_V2).contains(&format) {
        return Err(damaged(format!(
            "it has format version {format}; this agent supports up to {FORMAT_V2}"
        )));
    }
    let truncated = read_required(TRUNCATED_KEY)?;
    let (index, term) = truncated.split_at_checked(8).ok_or_else(|| missing(TRUNCATED_KEY))?;
    let mut metadata = LogMetadata {
        id: Some(NodeId(parse_u64(ID_KEY, &id)?)),
        hard_state: decode::<HardState>(path, "hard_state", &read_required(HARD_STATE_KEY)?)?,
        conf_state: decode::<ConfState>(path, "conf_state", &read_required(CONF_STATE_KEY)?)?,
        applied: parse_u64(APPLIED_KEY, &read_required(APPLIED_KEY)?)?,
        truncated: (parse_u64(TRUNCATED_KEY, index)?, parse_u64(TRUNCATED_KEY, term)?),
        ..LogMetadata::default()
    };
    if let Some(bytes) = read_meta_value(DECLARATION_KEY)? {
        let (partner, term) = bytes.split_at_checked(8).ok_or_else(|| missing(DECLARATION_KEY))?;
        metadata.declaration = Some(Declaration {
            partner: NodeId(parse_u64(DECLARATION_KEY, partner)?),
            last_shared_term: parse_u64(DECLARATION_KEY, term)?,
        });
    }
    if let Some(bytes) = read_snapshot(db).map_err(read_error)? {
        metadata.note_snapshot(&decode::<Snapshot>(path, "snapshot", &bytes)?);
    }

    let transaction = db.begin_read().map_err(|error| read_error(error.into()))?;
    let table = transaction.open_table(ENTRIES_TABLE).map_err(|error| read_error(error.into()))?;
    for row in table.iter().map_err(|error| read_error(error.into()))? {
        let (index, bytes) = row.map_err(|error| read_error(error.into()))?;
        let entry: Entry = decode(path, "an entry", bytes.value())?;
        let expected = metadata.last_index() + 1;
        if index.value() != expected || entry.index != expected {
            return Err(damaged(format!(
                "found an entry with key {} and index {} where entry {expected} was expected",
                index.value(),
                entry.index
            )));
        }
        metadata.terms.push_back(entry.term);
    }
    metadata.check().and_then(|()| metadata.check_terms()).map_err(damaged)?;
    Ok(metadata)
}

fn read_snapshot(db: &Database) -> Result<Option<Vec<u8>>, redb::Error> {
    match read_value(db, SNAPSHOT_TABLE, SNAPSHOT_KEY)? {
        Some(bytes) => Ok(Some(bytes)),
        None => read_value(db, META_TABLE, SNAPSHOT_KEY),
    }
}

fn read_value(
    db: &Database,
    table: TableDefinition<'_, &[u8], &[u8]>,
    key: &[u8],
) -> Result<Option<Vec<u8>>, redb::Error> {
    let transaction = db.begin_read()?;
    match transaction.open_table(table) {
        Ok(table) => Ok(table.get(key)?.map(|bytes| bytes.value().to_vec())),
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn write_snapshot(
    transaction: &WriteTransaction,
    meta_table: &mut redb::Table<'_, &[u8], &[u8]>,
    snapshot: &Snapshot,
) -> Result<(), redb::Error> {
    let mut snapshot_table = transaction.open_table(SNAPSHOT_TABLE)?;
    let bytes = snapshot.encode_to_vec();
    let format = if Rules::at(snapshot_cluster_version(&snapshot.data)).stores_deltas {
        meta_table.remove(SNAPSHOT_KEY)?;
        snapshot_table.insert(SNAPSHOT_KEY, bytes.as_slice())?;
        FORMAT_V2
    } else {
        snapshot_table.remove(SNAPSHOT_KEY)?;
        meta_table.insert(SNAPSHOT_KEY, bytes.as_slice())?;
        FORMAT_V1
    };
    meta_table.insert(FORMAT_KEY, format.to_be_bytes().as_slice())?;
    Ok(())
}

fn write_metadata(
    meta_table: &mut redb::Table<'_, &[u8], &[u8]>,
    metadata: &LogMetadata,
) -> Result<(), redb::Error> {
    let (index, term) = metadata.truncated;
    let truncated = [index.to_be_bytes(), term.to_be_bytes()].concat();
    meta_table.insert(HARD_STATE_KEY, metadata.hard_state.encode_to_vec().as_slice())?;
    meta_table.insert(CONF_STATE_KEY, metadata.conf_state.encode_to_vec().as_slice())?;
    meta_table.insert(APPLIED_KEY, metadata.applied.to_be_bytes().as_slice())?;
    meta_table.insert(TRUNCATED_KEY, truncated.as_slice())?;
    if let Some(Declaration { partner, last_shared_term }) = metadata.declaration {
        let bytes = [partner.0.to_be_bytes(), last_shared_term.to_be_bytes()].concat();
        meta_table.insert(DECLARATION_KEY, bytes.as_slice())?;
    } else {
        meta_table.remove(DECLARATION_KEY)?;
    }
    Ok(())
}

fn decode<T: prost::Message + Default>(
    path: &Path,
    what: &str,
    bytes: &[u8],
) -> Result<T, StoreError> {
    T::decode(bytes).map_err(|error| StoreError::Damaged {
        path: path.to_owned(),
        fault: format!("{what} cannot be decoded: {error}"),
    })
}

#[allow(clippy::wildcard_enum_match_arm, reason = "redb's list may grow; the rest is the system's")]
fn open_error(path: &Path, error: DatabaseError) -> StoreError {
    match error {
        DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => {
            StoreError::InUse { path: path.to_owned() }
        }
        DatabaseError::Storage(redb::StorageError::Corrupted(fault)) => {
            StoreError::Damaged { path: path.to_owned(), fault }
        }
        DatabaseError::Storage(redb::StorageError::Io(error))
            if error.kind() == ErrorKind::InvalidData
                || error.kind() == ErrorKind::UnexpectedEof =>
        {
            StoreError::Damaged { path: path.to_owned(), fault: error.to_string() }
        }
        DatabaseError::UpgradeRequired(version) => StoreError::Damaged {
            path: path.to_owned(),
            fault: format!("it has the unsupported redb file format {version}"),
        },
        error => io_error("open", path, error),
    }
}

fn io_error(
    action: &'static str,
    path: &Path,
    source: impl std::error::Error + Send + Sync + 'static,
) -> StoreError {
    StoreError::Io { action, path: path.to_owned(), source: Box::new(source) }
}

fn into_raft_error(error: StoreError) -> raft::Error {
    raft::Error::Store(StorageError::Other(Box::new(error)))
}
