//! Tests of the redb store's write amplification and file size with a large snapshot.

use lvsmesh_proto::internal::v1 as internal;

use super::device::{Device, DeviceOp};
use super::*;

fn open_on_device(device: &Device) -> RedbStore {
    RedbStore::with_backend(device.clone(), Path::new("(device)")).unwrap()
}

/// Returns a snapshot with 1 MiB of state.
fn large_snapshot(index: u64, uses_deltas: bool) -> Snapshot {
    let state = internal::Snapshot {
        fleet: "x".repeat(1 << 20),
        amended: uses_deltas,
        ..Default::default()
    };
    let mut snapshot = sample_snapshot(index, 2, sample_conf_state(&[1], &[]), "");
    snapshot.data = state.encode_to_vec();
    snapshot
}

/// Appends one small entry, and returns the number of bytes written to the device.
fn measure_small_append(device: &Device, store: &mut RedbStore) -> usize {
    let next = store.last_index().unwrap() + 1;
    device.start_recording();
    let entries = vec![sample_entry(next, 2, "a weight")];
    store
        .write(&Batch { entries, hard_state: some_hard_state(2, 1, next), ..Batch::default() })
        .unwrap();
    let changes = device.recorded_ops().concat();
    let written_len = |change: &DeviceOp| match change {
        DeviceOp::Write { data, .. } => data.len(),
        DeviceOp::SetLength(_) => 0,
    };
    changes.iter().map(written_len).sum()
}

#[test]
fn small_append_does_not_rewrite_a_large_snapshot() {
    let device = Device::default();
    let mut store = open_on_device(&device);
    store.install(NodeId(1), None).unwrap();
    let batch = Batch { snapshot: Some(large_snapshot(9, true)), ..Batch::default() };
    store.write(&batch).unwrap();
    let joined = measure_small_append(&device, &mut store);
    assert!(joined < 100_000, "{joined} bytes for a node that was sent the snapshot");
    store.write(&Batch { applied: Some(10), ..Batch::default() }).unwrap();
    store.compact(&large_snapshot(10, true), 0).unwrap();
    let compacted = measure_small_append(&device, &mut store);
    assert!(compacted < 100_000, "{compacted} bytes after a compaction");
}

#[test]
fn snapshot_is_readable_in_both_file_formats() {
    let device = Device::default();
    let mut store = open_on_device(&device);
    store.install(NodeId(1), Some(&large_snapshot(1, false))).unwrap();
    for (index, uses_deltas) in [(2, false), (3, true), (4, true), (5, false), (6, true)] {
        let entries = vec![sample_entry(index, 2, "next")];
        let applied = Some(index);
        let hard_state = some_hard_state(2, 1, index);
        store.write(&Batch { entries, hard_state, applied, ..Batch::default() }).unwrap();
        let next = large_snapshot(index, uses_deltas);
        store.compact(&next, 0).unwrap();
        drop(store);
        store = open_on_device(&device);
        assert_eq!(store.stored_snapshot().unwrap(), Some(next), "{index}");
    }
}

#[test]
fn restarts_neither_truncate_the_log_nor_make_it_grow() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("raft.redb");
    let length = || path.metadata().unwrap().len();
    let mut lengths = Vec::new();
    RedbStore::open(&path).unwrap().install(NodeId(1), Some(&large_snapshot(1, true))).unwrap();
    for index in 2..22 {
        let mut store = RedbStore::open(&path).unwrap();
        assert_eq!(store.last_index().unwrap(), index - 1);
        let entries = vec![sample_entry(index, 2, "next")];
        store
            .write(&Batch { entries, hard_state: some_hard_state(2, 1, index), ..Batch::default() })
            .unwrap();
        lengths.push(length());
        drop(store);
        lengths.push(length());
    }
    assert!(lengths.is_sorted() && lengths[10] == length(), "{lengths:?}");
}
