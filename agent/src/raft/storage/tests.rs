//! A conformance suite for every log store, and tests for individual stores.

mod device;
mod faults;
mod golden_encodings;
mod large_snapshots;

use std::assert_matches;
use std::path::PathBuf;

use prost::Message as _;
use raft::eraftpb::HardState;
use raft::{GetEntriesContext, StorageError};
use tempfile::TempDir;

use super::*;

/// A device on which a store can be opened repeatedly.
trait StoreFixture: Sized {
    type Store: LogStore;
    fn new() -> Self;
    fn open(&self) -> Self::Store;
}

struct RedbFixture(TempDir);

impl RedbFixture {
    fn file(&self) -> PathBuf {
        self.0.path().join("raft.redb")
    }
}

impl StoreFixture for RedbFixture {
    type Store = RedbStore;

    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn open(&self) -> RedbStore {
        RedbStore::open(&self.file()).unwrap()
    }
}

struct MemoryFixture(Disk);

impl StoreFixture for MemoryFixture {
    type Store = MemoryStore;

    fn new() -> Self {
        Self(Disk::default())
    }

    fn open(&self) -> MemoryStore {
        self.0.crash();
        MemoryStore::open(&self.0)
    }
}

/// Runs each listed test against every store.
macro_rules! suite {
    ($($claim:ident),+ $(,)?) => {
        mod redb_file {
            $(#[test] fn $claim() { super::$claim::<super::RedbFixture>(); })+
        }
        mod memory {
            $(#[test] fn $claim() { super::$claim::<super::MemoryFixture>(); })+
        }
    };
}

suite!(
    new_store_is_empty_and_has_no_node_id,
    second_install_is_rejected,
    joining_node_starts_with_an_empty_log,
    written_data_survives_reopening,
    declaration_stays_until_it_is_deleted,
    conflicting_entry_truncates_the_log,
    entries_respects_max_size_but_returns_at_least_one,
    terms_are_available_from_one_before_first_index_to_last_index,
    a_received_snapshot_replaces_the_log,
    compaction_keeps_the_tail_and_serves_the_snapshot,
    snapshot_is_requested_if_too_old_or_missing_the_recipient,
    conf_state_is_persisted_with_the_applied_index,
    inconsistent_batch_panics,
);

const GET_ENTRIES_CONTEXT: fn() -> GetEntriesContext = || GetEntriesContext::empty(false);

fn sample_entry(index: u64, term: u64, data: &str) -> Entry {
    Entry { index, term, data: data.as_bytes().to_vec(), ..Entry::default() }
}

fn sample_conf_state(voters: &[u64], learners: &[u64]) -> ConfState {
    ConfState { voters: voters.to_vec(), learners: learners.to_vec(), ..ConfState::default() }
}

fn sample_snapshot(index: u64, term: u64, conf_state: ConfState, data: &str) -> Snapshot {
    let mut snapshot = Snapshot { data: data.as_bytes().to_vec(), ..Snapshot::default() };
    let meta = snapshot.mut_metadata();
    meta.index = index;
    meta.term = term;
    meta.set_conf_state(conf_state);
    snapshot
}

fn some_hard_state(term: u64, vote: u64, commit: u64) -> Option<HardState> {
    Some(HardState { term, vote, commit })
}

/// Returns a store with voter 1, a snapshot at index 1, and entries 2 to 6 of term 2, committed up to 5 and applied up
/// to 4.
fn populated_store<B: StoreFixture>(fixture: &B) -> B::Store {
    let mut store = fixture.open();
    store
        .install(
            NodeId(1),
            Some(&sample_snapshot(FIRST_INDEX, FIRST_TERM, sample_conf_state(&[1], &[]), "start")),
        )
        .unwrap();
    let entries = (2..=6).map(|index| sample_entry(index, 2, &format!("e{index}"))).collect();
    store
        .write(&Batch {
            entries,
            hard_state: some_hard_state(2, 1, 5),
            applied: Some(4),
            ..Batch::default()
        })
        .unwrap();
    store
}

fn read_all_entries(store: &impl LogStore) -> Vec<(u64, u64, String)> {
    let (first, last) = (store.first_index().unwrap(), store.last_index().unwrap());
    store
        .entries(first, last + 1, None, GET_ENTRIES_CONTEXT())
        .unwrap()
        .into_iter()
        .map(|entry| (entry.index, entry.term, String::from_utf8(entry.data).unwrap()))
        .collect()
}

fn new_store_is_empty_and_has_no_node_id<B: StoreFixture>() {
    let store = B::new().open();
    assert_eq!(store.id(), None);
    assert_eq!((store.first_index().unwrap(), store.last_index().unwrap()), (1, 0));
    assert_eq!(store.term(0).unwrap(), 0);
    assert!(!store.initial_state().unwrap().initialized());
    assert_eq!(store.stored_snapshot().unwrap(), None);
}

fn second_install_is_rejected<B: StoreFixture>() {
    let fixture = B::new();
    drop(populated_store(&fixture));
    let mut store = fixture.open();
    let error = store.install(NodeId(7), None).unwrap_err();
    assert_matches!(error, StoreError::Occupied { id: NodeId(1), .. }, "{error}");
    assert_eq!(store.id(), Some(NodeId(1)));
}

fn joining_node_starts_with_an_empty_log<B: StoreFixture>() {
    let fixture = B::new();
    let seed = sample_snapshot(0, 0, ConfState::default(), "seed");
    fixture.open().install(NodeId(4), Some(&seed)).unwrap();
    let mut store = fixture.open();
    assert_eq!(store.stored_snapshot().unwrap().unwrap().data, b"seed");
    store.snapshot(0, 4).unwrap_err();
    assert_eq!(store.take_wanted(), BTreeSet::from([4]));
    assert_eq!(store.id(), Some(NodeId(4)));
    assert_eq!((store.first_index().unwrap(), store.last_index().unwrap()), (1, 0));
    assert!(!store.initial_state().unwrap().initialized());
}

fn written_data_survives_reopening<B: StoreFixture>() {
    let fixture = B::new();
    let before = read_all_entries(&populated_store(&fixture));
    let store = fixture.open();
    assert_eq!(read_all_entries(&store), before);
    assert_eq!(before.len(), 5);
    let state = store.initial_state().unwrap();
    assert_eq!(state.hard_state, HardState { term: 2, vote: 1, commit: 5 });
    assert_eq!(state.conf_state, sample_conf_state(&[1], &[]));
    assert_eq!(store.applied(), 4);
    assert_eq!(store.stored_snapshot().unwrap().unwrap().data, b"start");
}

fn declaration_stays_until_it_is_deleted<B: StoreFixture>() {
    let fixture = B::new();
    drop(populated_store(&fixture));
    let declared = Some(Declaration { partner: NodeId(2), last_shared_term: 7 });
    for (declaration, expected) in
        [(Some(declared), declared), (None, declared), (Some(None), None)]
    {
        fixture.open().write(&Batch { declaration, ..Batch::default() }).unwrap();
        assert_eq!(fixture.open().declaration(), expected);
    }
}

fn conflicting_entry_truncates_the_log<B: StoreFixture>() {
    let fixture = B::new();
    let mut store = populated_store(&fixture);
    let batch = Batch {
        entries: vec![sample_entry(6, 3, "other")],
        hard_state: some_hard_state(3, 2, 5),
        ..Batch::default()
    };
    store.write(&batch).unwrap();
    let batch = Batch {
        entries: vec![sample_entry(7, 3, "next"), sample_entry(8, 3, "last")],
        ..Batch::default()
    };
    store.write(&batch).unwrap();
    store
        .write(&Batch {
            entries: vec![sample_entry(7, 4, "cut")],
            hard_state: some_hard_state(4, 0, 5),
            ..Batch::default()
        })
        .unwrap();
    let tail = vec![(6, 3, "other".to_owned()), (7, 4, "cut".to_owned())];
    assert_eq!(read_all_entries(&store)[4..], tail);
    drop(store);
    assert_eq!(read_all_entries(&fixture.open())[4..], tail);
}

fn entries_respects_max_size_but_returns_at_least_one<B: StoreFixture>() {
    let store = populated_store(&B::new());
    let count = |size: Option<u64>| store.entries(2, 7, size, GET_ENTRIES_CONTEXT()).unwrap().len();
    let entry_len = sample_entry(2, 2, "e2").encoded_len() as u64;
    assert_eq!(count(None), 5);
    assert_eq!(count(Some(0)), 1);
    assert_eq!(count(Some(2 * entry_len)), 2);
    assert_eq!(count(Some(3 * entry_len - 1)), 2);
    let error = store.entries(1, 3, None, GET_ENTRIES_CONTEXT()).unwrap_err();
    assert_eq!(error, raft::Error::Store(StorageError::Compacted));
}

fn terms_are_available_from_one_before_first_index_to_last_index<B: StoreFixture>() {
    let store = populated_store(&B::new());
    let table = [
        (1, Ok(1)),
        (2, Ok(2)),
        (6, Ok(2)),
        (7, Err(StorageError::Unavailable)),
        (0, Err(StorageError::Compacted)),
    ];
    for (index, expected) in table {
        assert_eq!(store.term(index), expected.map_err(raft::Error::Store), "index {index}");
    }
}

fn a_received_snapshot_replaces_the_log<B: StoreFixture>() {
    let fixture = B::new();
    let mut store = populated_store(&fixture);
    store
        .write(&Batch {
            snapshot: Some(sample_snapshot(20, 5, sample_conf_state(&[1, 2], &[3]), "all")),
            entries: vec![sample_entry(21, 5, "after")],
            hard_state: some_hard_state(6, 0, 20),
            ..Batch::default()
        })
        .unwrap();
    drop(store);
    let store = fixture.open();
    assert_eq!(read_all_entries(&store), [(21, 5, "after".to_owned())]);
    assert_eq!(store.term(20).unwrap(), 5);
    assert_eq!(store.applied(), 20);
    let state = store.initial_state().unwrap();
    assert_eq!((state.hard_state.term, state.hard_state.commit), (6, 20));
    assert_eq!(state.conf_state, sample_conf_state(&[1, 2], &[3]));
    assert_eq!(store.stored_snapshot().unwrap().unwrap().data, b"all");
}

fn compaction_keeps_the_tail_and_serves_the_snapshot<B: StoreFixture>() {
    let fixture = B::new();
    let mut store = populated_store(&fixture);
    store.compact(&sample_snapshot(4, 2, sample_conf_state(&[1], &[]), "four"), 1).unwrap();
    let check = |store: &B::Store| {
        assert_eq!(store.first_index().unwrap(), 4);
        assert_eq!(read_all_entries(store).len(), 3);
        assert_eq!(store.term(3).unwrap(), 2);
        assert_eq!(
            store.entries(3, 4, None, GET_ENTRIES_CONTEXT()).unwrap_err(),
            raft::Error::Store(StorageError::Compacted)
        );
        let served = store.snapshot(0, 1).unwrap();
        assert_eq!((served.get_metadata().index, served.data.as_slice()), (4, b"four".as_slice()));
    };
    check(&store);
    drop(store);
    check(&fixture.open());
}

fn snapshot_is_requested_if_too_old_or_missing_the_recipient<B: StoreFixture>() {
    let mut store = populated_store(&B::new());
    assert_eq!(store.snapshot(0, 1).unwrap().data, b"start");
    assert_eq!(store.take_wanted(), BTreeSet::new());
    let unavailable = raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable);
    assert_eq!(store.snapshot(0, 9).unwrap_err(), unavailable);
    assert_eq!(store.snapshot(3, 1).unwrap_err(), unavailable);
    assert_eq!(store.take_wanted(), BTreeSet::from([1, 9]));
    assert_eq!(store.take_wanted(), BTreeSet::new());
    store.compact(&sample_snapshot(4, 2, sample_conf_state(&[1], &[9]), "four"), 0).unwrap();
    assert_eq!(store.snapshot(3, 9).unwrap().data, b"four");
}

fn conf_state_is_persisted_with_the_applied_index<B: StoreFixture>() {
    let fixture = B::new();
    let mut store = populated_store(&fixture);
    store
        .write(&Batch {
            applied: Some(5),
            conf_state: Some(sample_conf_state(&[1], &[2])),
            ..Batch::default()
        })
        .unwrap();
    drop(store);
    let store = fixture.open();
    assert_eq!(store.applied(), 5);
    assert_eq!(store.initial_state().unwrap().conf_state, sample_conf_state(&[1], &[2]));
}

fn inconsistent_batch_panics<B: StoreFixture>() {
    let batches = [
        Batch { entries: vec![sample_entry(8, 2, "gap")], ..Batch::default() },
        Batch { entries: vec![sample_entry(1, 2, "covered")], ..Batch::default() },
        Batch { applied: Some(6), ..Batch::default() },
        Batch { hard_state: some_hard_state(2, 1, 7), ..Batch::default() },
    ];
    for batch in batches {
        let mut store = populated_store(&B::new());
        let outcome =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| store.write(&batch)));
        assert!(outcome.is_err(), "{batch:?} was written");
    }
}

#[test]
fn failed_write_leaves_no_trace_after_a_crash() {
    for (fault, written) in [(Fault::BeforeWrite, false), (Fault::AtSync, true)] {
        let fixture = MemoryFixture::new();
        let mut store = populated_store(&fixture);
        fixture.0.fail(fault);
        let batch = Batch {
            entries: vec![sample_entry(7, 2, "e7")],
            hard_state: some_hard_state(9, 3, 6),
            ..Batch::default()
        };
        store.write(&batch).unwrap_err();
        assert_eq!(store.last_index().unwrap() == 7, written);
        let store = fixture.open();
        assert_eq!(store.last_index().unwrap(), 6, "{fault:?}: it survived a crash");
        assert_eq!(store.initial_state().unwrap().hard_state.term, 2);
    }
}

#[test]
fn disk_that_skips_syncs_loses_writes_in_a_crash() {
    let fixture = MemoryFixture::new();
    let mut store = populated_store(&fixture);
    fixture.0.hold_syncs(true);
    store.write(&Batch { entries: vec![sample_entry(7, 2, "e7")], ..Batch::default() }).unwrap();
    assert_eq!(store.last_index().unwrap(), 7);
    assert_eq!(fixture.open().last_index().unwrap(), 6);
}

#[test]
fn log_cannot_be_opened_twice() {
    let fixture = RedbFixture::new();
    let store = populated_store(&fixture);
    let error = RedbStore::open(&fixture.file()).unwrap_err();
    assert_matches!(error, StoreError::InUse { .. });
    assert!(error.to_string().contains("raft.redb"), "{error}");
    drop(store);
    fixture.open();
}

#[test]
fn log_file_is_readable_only_by_its_owner() {
    use std::os::unix::fs::PermissionsExt;
    let fixture = RedbFixture::new();
    drop(populated_store(&fixture));
    let mode = std::fs::metadata(fixture.file()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn a_damaged_log_is_not_opened() {
    let fixture = RedbFixture::new();
    drop(populated_store(&fixture));
    let intact = std::fs::read(fixture.file()).unwrap();

    let damages: [(&str, Vec<u8>); 3] = [
        ("zeroes in place of its header", [&[0; 512], &intact[512..]].concat()),
        ("text", b"not a log at all, but long enough to look like something".repeat(100)),
        ("half of it", intact[..intact.len() / 2].to_vec()),
    ];
    for (description, bytes) in damages {
        std::fs::write(fixture.file(), bytes).unwrap();
        let error = RedbStore::open(&fixture.file())
            .err()
            .unwrap_or_else(|| panic!("{description}: opened"));
        assert_matches!(error, StoreError::Damaged { .. }, "{description}: {error:?}");
        assert!(error.to_string().contains("raft.redb"), "{description}: {error}");
        assert!(error.hint().unwrap().contains("lvs-agent join"), "{description}: {error}");
    }
}

#[test]
fn flipped_bit_is_detected_or_harmless() {
    let fixture = RedbFixture::new();
    drop(populated_store(&fixture));
    let before = read_all_entries(&fixture.open());
    let intact = std::fs::read(fixture.file()).unwrap();
    // Sample the bytes that are in use. The rest of the file is free pages.
    let used: Vec<usize> = (0..intact.len()).filter(|at| intact[*at] != 0).collect();
    let mut refused = 0;
    for at in used.iter().step_by((used.len() / 60).max(1)) {
        let mut bytes = intact.clone();
        bytes[*at] ^= 0x40;
        std::fs::write(fixture.file(), bytes).unwrap();
        match RedbStore::open(&fixture.file()) {
            Err(error) => {
                assert_matches!(error, StoreError::Damaged { .. }, "byte {at}: {error:?}");
                refused += 1;
            }
            Ok(store) => assert_eq!(read_all_entries(&store), before, "byte {at} changed the log"),
        }
    }
    assert!(refused > 0, "no flipped byte was ever noticed");
}

#[test]
fn inconsistent_log_metadata_fails_validation() {
    type Corruption = fn(&mut LogMetadata);
    let corruptions: [(&str, Corruption); 4] = [
        ("commit index 9", |metadata| metadata.hard_state.commit = 9),
        ("applied index 6", |metadata| metadata.applied = 6),
        ("entry 3 has term 1", |metadata| metadata.terms[1] = 1),
        ("current term is 1", |metadata| metadata.hard_state.term = 1),
    ];
    let valid = LogMetadata {
        truncated: (1, 1),
        terms: [2, 2, 2, 2, 2].into(),
        hard_state: HardState { term: 2, vote: 1, commit: 5 },
        applied: 4,
        snapshot_index: 1,
        ..LogMetadata::default()
    };
    let check = |metadata: &LogMetadata| metadata.check().and_then(|()| metadata.check_terms());
    assert_eq!(check(&valid), Ok(()));
    for (fault, corrupt) in corruptions {
        let mut metadata = valid.clone();
        corrupt(&mut metadata);
        let error = check(&metadata).unwrap_err();
        assert!(error.contains(fault), "{error} does not mention {fault}");
    }
}
