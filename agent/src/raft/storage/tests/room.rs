//! What a write to the redb store costs beside a large snapshot.

use lvsmesh_proto::internal::v1 as internal;

use super::device::{Change, Device};
use super::*;

fn open(device: &Device) -> RedbStore {
    RedbStore::on(device.clone(), Path::new("(device)")).unwrap()
}

/// A megabyte of state.
fn large(index: u64, amended: bool) -> Snapshot {
    let state = internal::Snapshot { fleet: "x".repeat(1 << 20), amended, ..Default::default() };
    let mut snapshot = snapshot(index, 2, conf(&[1], &[]), "");
    snapshot.data = state.encode_to_vec();
    snapshot
}

/// Bytes that one small entry takes on the device.
fn cost(device: &Device, store: &mut RedbStore) -> usize {
    let next = store.last_index().unwrap() + 1;
    device.record();
    let entries = vec![entry(next, 2, "a weight")];
    store.write(&Batch { entries, hard_state: hard(2, 1, next), ..Batch::default() }).unwrap();
    let changes = device.recorded().concat();
    let bytes = |change: &Change| match change {
        Change::Bytes { data, .. } => data.len(),
        Change::Length(_) => 0,
    };
    changes.iter().map(bytes).sum()
}

#[test]
fn a_small_entry_does_not_write_a_large_snapshot_again() {
    let device = Device::default();
    let mut store = open(&device);
    store.install(NodeId(1), None).unwrap();
    let batch = Batch { snapshot: Some(large(9, true)), ..Batch::default() };
    store.write(&batch).unwrap();
    let joined = cost(&device, &mut store);
    assert!(joined < 100_000, "{joined} bytes for a node that was sent the snapshot");
    store.write(&Batch { applied: Some(10), ..Batch::default() }).unwrap();
    store.compact(&large(10, true), 0).unwrap();
    let compacted = cost(&device, &mut store);
    assert!(compacted < 100_000, "{compacted} bytes after a compaction");
}

#[test]
fn a_snapshot_is_found_in_either_place() {
    let device = Device::default();
    let mut store = open(&device);
    store.install(NodeId(1), Some(&large(1, false))).unwrap();
    for (index, amended) in [(2, false), (3, true), (4, true), (5, false), (6, true)] {
        let entries = vec![entry(index, 2, "next")];
        let applied = Some(index);
        let hard_state = hard(2, 1, index);
        store.write(&Batch { entries, hard_state, applied, ..Batch::default() }).unwrap();
        let next = large(index, amended);
        store.compact(&next, 0).unwrap();
        drop(store);
        store = open(&device);
        assert_eq!(store.stored_snapshot().unwrap(), Some(next), "{index}");
    }
}

#[test]
fn restarts_neither_truncate_the_log_nor_make_it_grow() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("raft.redb");
    let length = || path.metadata().unwrap().len();
    let mut lengths = Vec::new();
    RedbStore::open(&path).unwrap().install(NodeId(1), Some(&large(1, true))).unwrap();
    for index in 2..22 {
        let mut store = RedbStore::open(&path).unwrap();
        assert_eq!(store.last_index().unwrap(), index - 1);
        let entries = vec![entry(index, 2, "next")];
        store.write(&Batch { entries, hard_state: hard(2, 1, index), ..Batch::default() }).unwrap();
        lengths.push(length());
        drop(store);
        lengths.push(length());
    }
    assert!(lengths.is_sorted() && lengths[10] == length(), "{lengths:?}");
}
