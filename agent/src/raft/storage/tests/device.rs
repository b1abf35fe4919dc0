//! A redb storage backend that injects power cuts, torn writes and a full disk.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use redb::StorageBackend;

/// One write or resize of the device.
#[derive(Clone, Debug)]
pub(super) enum DeviceOp {
    Write { offset: usize, data: Vec<u8> },
    SetLength(usize),
}

impl DeviceOp {
    fn apply(&self, image: &mut Vec<u8>) {
        match self {
            Self::Write { offset, data } => {
                if image.len() < offset + data.len() {
                    image.resize(offset + data.len(), 0);
                }
                image[*offset..offset + data.len()].copy_from_slice(data);
            }
            Self::SetLength(length) => image.resize(*length, 0),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DeviceFault {
    #[default]
    None,
    /// Fails every operation from the one with this number on. Writes, resizes and syncs are counted from 0.
    FailFrom(usize),
    /// Only the next sync fails.
    FailNextSync,
    /// The device cannot grow.
    Full,
}

#[derive(Debug, Default)]
struct State {
    synced: Vec<u8>,
    current: Vec<u8>,
    fault: DeviceFault,
    operation_count: usize,
    /// Operations since [`Device::start_recording`], grouped by the interval between two syncs.
    ops_between_syncs: Vec<Vec<DeviceOp>>,
}

/// An in-memory block device. Clones share the same contents.
#[derive(Clone, Debug, Default)]
pub(super) struct Device(Arc<Mutex<State>>);

impl Device {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(super) fn from_image(image: Vec<u8>) -> Self {
        let state = State { synced: image.clone(), current: image, ..State::default() };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Returns the contents that are guaranteed to survive a power cut.
    pub(super) fn synced_image(&self) -> Vec<u8> {
        self.state().synced.clone()
    }

    /// Returns the contents that reads see.
    pub(super) fn current_image(&self) -> Vec<u8> {
        self.state().current.clone()
    }

    pub(super) fn set_fault(&self, fault: DeviceFault) {
        let mut state = self.state();
        state.fault = fault;
        state.operation_count = 0;
    }

    pub(super) fn apply_and_sync(&self, change: &DeviceOp) {
        let mut state = self.state();
        change.apply(&mut state.current);
        state.synced = state.current.clone();
    }

    /// Discards any earlier recording and starts a new one.
    pub(super) fn start_recording(&self) {
        self.state().ops_between_syncs = vec![Vec::new()];
    }

    /// Returns the recorded operations, one list for each interval between syncs. The last list was never synced.
    pub(super) fn recorded_ops(&self) -> Vec<Vec<DeviceOp>> {
        self.state().ops_between_syncs.clone()
    }

    fn begin_operation(
        &self,
        is_sync: bool,
        grows: bool,
    ) -> Result<MutexGuard<'_, State>, io::Error> {
        let mut state = self.state();
        let number = state.operation_count;
        state.operation_count += 1;
        let fails = match state.fault {
            DeviceFault::None => false,
            DeviceFault::FailFrom(first) => number >= first,
            DeviceFault::FailNextSync => is_sync,
            DeviceFault::Full => grows,
        };
        if fails {
            if state.fault == DeviceFault::FailNextSync {
                state.fault = DeviceFault::None;
            }
            // ENOSPC, or for a sync EIO.
            return Err(io::Error::from_raw_os_error(if is_sync { 5 } else { 28 }));
        }
        Ok(state)
    }

    fn execute_op(&self, change: DeviceOp, grows: bool) -> Result<(), io::Error> {
        let mut state = self.begin_operation(false, grows)?;
        change.apply(&mut state.current);
        if let Some(interval) = state.ops_between_syncs.last_mut() {
            interval.push(change);
        }
        Ok(())
    }
}

/// Visits each image that a power cut can leave during `ops`: all earlier operations, plus a partial write. A short
/// write, such as the header that commits a transaction, is cut at every byte, and a page at every `step`th byte.
pub(super) fn for_each_torn_image(
    base: &[u8],
    ops: &[DeviceOp],
    step: usize,
    mut visit: impl FnMut(&[u8]),
) {
    let mut image = base.to_vec();
    visit(&image);
    for change in ops {
        if let DeviceOp::Write { offset: start, data } = change {
            for (offset, byte) in data.iter().enumerate() {
                let index = start + offset;
                if image.len() <= index {
                    image.resize(index + 1, 0);
                }
                // An unchanged byte does not produce a new image.
                let is_new = image[index] != *byte;
                image[index] = *byte;
                if is_new && (data.len() <= 512 || offset % step == 0) {
                    visit(&image);
                }
            }
        }
        change.apply(&mut image);
        visit(&image);
    }
}

/// Visits each image in which exactly one of `ops` is lost, which is possible because writes between syncs are
/// unordered.
pub(super) fn for_each_image_with_lost_op(
    base: &[u8],
    ops: &[DeviceOp],
    mut visit: impl FnMut(&[u8]),
) {
    for lost in 0..ops.len() {
        let mut image = base.to_vec();
        let kept = ops.iter().enumerate().filter(|(number, _)| *number != lost);
        kept.for_each(|(_, change)| change.apply(&mut image));
        visit(&image);
    }
}

fn to_usize(offset: u64) -> usize {
    usize::try_from(offset).expect("a test's device fits into memory")
}

impl StorageBackend for Device {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.state().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let state = self.state();
        let at = to_usize(offset);
        let found = state.current.get(at..at + out.len());
        out.copy_from_slice(found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        let length = to_usize(len);
        let grows = length > self.state().current.len();
        Ok(self.execute_op(DeviceOp::SetLength(length), grows)?)
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        let mut state = self.begin_operation(true, false)?;
        state.synced = state.current.clone();
        if !state.ops_between_syncs.is_empty() {
            state.ops_between_syncs.push(Vec::new());
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        let offset = to_usize(offset);
        Ok(self.execute_op(DeviceOp::Write { offset, data: data.to_vec() }, false)?)
    }
}
