//! Tests of the redb store under device faults: a power cut at any byte, a full disk at any write, and failed syncs.

use std::assert_matches;

use raft::eraftpb::HardState;

use super::device::{
    Device, DeviceFault, DeviceOp, for_each_image_with_lost_op, for_each_torn_image,
};
use super::*;

type WriteFn = fn(&mut RedbStore) -> Result<(), StoreError>;
/// Entries, hard state, applied index and configuration.
type StoreContents = (Vec<(u64, u64, String)>, HardState, u64, ConfState);

fn store_contents(store: &RedbStore) -> StoreContents {
    let state = store.initial_state().unwrap();
    (read_all_entries(store), state.hard_state, store.applied(), state.conf_state)
}

fn open_on_device(device: &Device) -> Result<RedbStore, StoreError> {
    RedbStore::with_backend(device.clone(), Path::new("(device)"))
}

struct DeviceFixture(Device);

impl StoreFixture for DeviceFixture {
    type Store = RedbStore;

    fn new() -> Self {
        Self(Device::default())
    }

    fn open(&self) -> RedbStore {
        open_on_device(&self.0).unwrap()
    }
}

/// Returns the kinds of write that a node makes: entries with a vote, a commit index with a configuration, an
/// overwritten tail, and a compaction.
fn sample_writes() -> Vec<(&'static str, WriteFn)> {
    vec![
        ("entries and a vote", |store| {
            let entries = vec![sample_entry(7, 3, &"x".repeat(300)), sample_entry(8, 3, "e8")];
            store.write(&Batch {
                entries,
                hard_state: some_hard_state(3, 2, 6),
                ..Batch::default()
            })
        }),
        ("a configuration", |store| {
            let conf_state = Some(sample_conf_state(&[1, 2], &[3]));
            store.write(&Batch {
                hard_state: some_hard_state(2, 1, 6),
                applied: Some(6),
                conf_state,
                ..Batch::default()
            })
        }),
        ("another leader's entry", |store| {
            let entries = vec![sample_entry(6, 3, "other")];
            store.write(&Batch {
                entries,
                hard_state: some_hard_state(3, 0, 5),
                ..Batch::default()
            })
        }),
        ("a compaction", |store| {
            store.compact(&sample_snapshot(4, 2, sample_conf_state(&[1], &[]), "four"), 1)
        }),
    ]
}

/// Runs `write`. Returns the initial device image, the operations by sync interval, and the store's contents before and
/// after.
fn record_write(write: WriteFn) -> (Vec<u8>, Vec<Vec<DeviceOp>>, StoreContents, StoreContents) {
    let fixture = DeviceFixture::new();
    drop(populated_store(&fixture));
    let mut store = fixture.open();
    let (base, before) = (fixture.0.synced_image(), store_contents(&store));
    assert_eq!(base, fixture.0.current_image(), "what was written before is synced");
    fixture.0.start_recording();
    write(&mut store).unwrap();
    let (sync_intervals, after) = (fixture.0.recorded_ops(), store_contents(&store));
    // Skip the writes that closing would make, as a power cut does.
    std::mem::forget(store);
    (base, sync_intervals, before, after)
}

#[test]
fn write_is_atomic_under_a_power_cut_at_any_byte() {
    for (number, (description, write)) in sample_writes().into_iter().enumerate() {
        // Sample the first, most common write more densely. LVSMESH_EVERY_BYTE=1 tries every byte, which takes minutes.
        let step = match std::env::var_os("LVSMESH_EVERY_BYTE") {
            Some(_) => 1,
            None if number == 0 => 2,
            None => 4,
        };
        let (mut base, sync_intervals, before, after) = record_write(write);
        let (mut acknowledged, mut images) = (false, 0);
        for ops in &sync_intervals {
            let mut check = |image: &[u8]| {
                images += 1;
                let store = open_on_device(&Device::from_image(image.to_vec()))
                    .unwrap_or_else(|error| panic!("{description}, image {images}: {error}"));
                let found = store_contents(&store);
                assert!(
                    found == before || found == after,
                    "{description}, image {images}: neither what was there nor what was written"
                );
                assert!(
                    !acknowledged || found == after,
                    "{description}, image {images}: it is lost"
                );
            };
            for_each_torn_image(&base, ops, step, &mut check);
            for_each_image_with_lost_op(&base, ops, &mut check);
            let device = Device::from_image(base);
            ops.iter().for_each(|change| device.apply_and_sync(change));
            base = device.current_image();
            // Once the write is durable, later sync intervals must preserve it.
            acknowledged =
                store_contents(&open_on_device(&Device::from_image(base.clone())).unwrap())
                    == after;
        }
        assert!(acknowledged, "{description}: it is not there though it was acknowledged");
        assert!(images > 100, "{description}: only {images} power cuts were tried");
    }
}

#[test]
fn store_keeps_its_data_and_rejects_writes_when_disk_fills_mid_write() {
    for (description, write) in sample_writes() {
        let mut failures = 0;
        for failing_op in 0.. {
            let fixture = DeviceFixture::new();
            drop(populated_store(&fixture));
            let mut store = fixture.open();
            let before = store_contents(&store);
            fixture.0.set_fault(DeviceFault::FailFrom(failing_op));
            let Err(error) = write(&mut store) else {
                fixture.0.set_fault(DeviceFault::None);
                break;
            };
            failures += 1;
            assert_matches!(
                error,
                StoreError::Io { .. },
                "{description}, operation {failing_op}: {error}"
            );
            // The disk has space again, but the store must reject writes because the failed write's result is unknown.
            fixture.0.set_fault(DeviceFault::None);
            let error = write(&mut store).unwrap_err();
            assert_matches!(error, StoreError::GivenUp { .. }, "{description}: {error}");
            assert!(error.hint().unwrap().contains("check the disk"));
            let after_power_cut = fixture.0.synced_image();
            drop(store);
            let after = {
                let (base, sync_intervals, ..) = record_write(write);
                let device = Device::from_image(base);
                sync_intervals.iter().flatten().for_each(|change| device.apply_and_sync(change));
                store_contents(&open_on_device(&device).unwrap())
            };
            // Restart the agent, with and without a power cut.
            for image in [fixture.0.current_image(), after_power_cut] {
                let device = Device::from_image(image);
                let mut store = open_on_device(&device).unwrap_or_else(|error| {
                    panic!("{description}, operation {failing_op}: {error}")
                });
                let found = store_contents(&store);
                assert!(found == before || found == after, "{description}, operation {failing_op}");
                if found == before {
                    write(&mut store).unwrap();
                    assert_eq!(
                        store_contents(&store),
                        after,
                        "{description}, operation {failing_op}"
                    );
                }
            }
        }
        assert!(failures >= 3, "{description}: only {failures} operations could fail");
    }
}

#[test]
fn vote_is_stored_after_restart_when_disk_is_too_full_for_appends() {
    let fixture = DeviceFixture::new();
    let mut store = populated_store(&fixture);
    fixture.0.set_fault(DeviceFault::Full);
    let mut written = 6;
    let error = loop {
        let next = sample_entry(written + 1, 2, &"x".repeat(5000));
        match store.write(&Batch { entries: vec![next], ..Batch::default() }) {
            Ok(()) => written += 1,
            Err(error) => break error,
        }
        assert!(written < 100_000, "it grows without growing");
    };
    assert_matches!(error, StoreError::Io { .. }, "{error}");
    assert!(
        std::error::Error::source(&error).unwrap().to_string().contains("No space left"),
        "{error:?}"
    );
    drop(store);
    // After a restart with the disk still full, votes and other writes that fit succeed.
    let mut store = open_on_device(&fixture.0).unwrap();
    assert_eq!(store.last_index().unwrap(), written, "what was acknowledged is there");
    store.write(&Batch { hard_state: some_hard_state(9, 3, 6), ..Batch::default() }).unwrap();
    assert_eq!(store.initial_state().unwrap().hard_state.vote, 3);
    store.compact(&sample_snapshot(4, 2, sample_conf_state(&[1], &[]), "four"), 0).unwrap();
}

#[test]
fn store_rejects_further_writes_after_a_failed_sync() {
    for (description, write) in sample_writes() {
        let fixture = DeviceFixture::new();
        drop(populated_store(&fixture));
        let mut store = fixture.open();
        let before = store_contents(&store);
        fixture.0.set_fault(DeviceFault::FailNextSync);
        let error = write(&mut store).unwrap_err();
        assert_matches!(error, StoreError::Io { .. }, "{description}: {error}");
        // A second sync would succeed without restoring the pages that the first one lost.
        let error = write(&mut store).unwrap_err();
        assert_matches!(error, StoreError::GivenUp { .. }, "{description}: {error}");
        let survived = fixture.0.synced_image();
        drop(store);
        let store = open_on_device(&Device::from_image(survived)).unwrap();
        assert_eq!(
            store_contents(&store),
            before,
            "{description}: what was never synced is not there"
        );
    }
}
