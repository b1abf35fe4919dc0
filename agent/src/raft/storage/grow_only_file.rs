//! A file that redb cannot shrink. Truncation would free the preallocated space, and another writer could take it. At
//! the next start redb finds a longer file than it left, as after a crash, and uses the excess as free pages.

use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

#[derive(Debug)]
pub(super) struct GrowOnlyFile {
    file: FileBackend,
    /// The file length that redb has set. The real file may be longer.
    pub(super) logical_len: Arc<AtomicU64>,
    /// Everything from this offset on is zero.
    zeroed_from_offset: AtomicU64,
}

impl GrowOnlyFile {
    pub(super) fn new(file: FileBackend) -> io::Result<Self> {
        let length = file.len()?;
        Ok(Self { file, logical_len: Arc::new(length.into()), zeroed_from_offset: length.into() })
    }
}

macro_rules! delegate_locks {
    ($($name:ident -> $result:ty),*) => {$(
        fn $name(&self, start: Bound<u64>, end: Bound<u64>) -> Result<$result, BackendError> {
            self.file.$name(start, end)
        }
    )*};
}

impl StorageBackend for GrowOnlyFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.logical_len.load(SeqCst))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if offset.saturating_add(out.len() as u64) > self.len()? {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        self.file.read(offset, out)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let (old_length, written_end) = (self.len()?, self.zeroed_from_offset.load(SeqCst));
        // redb expects new space to be zero.
        let (zeros, end) = (vec![0; 1 << 16], written_end.min(length));
        for offset in (old_length..end).step_by(zeros.len()) {
            let count = usize::try_from(end - offset).unwrap_or(usize::MAX).min(zeros.len());
            self.file.write(offset, &zeros[..count])?;
        }
        if length >= written_end {
            self.zeroed_from_offset.fetch_min(old_length, SeqCst);
        }
        if length > self.file.len()? {
            self.file.set_len(length)?;
        }
        self.logical_len.store(length, SeqCst);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.zeroed_from_offset.fetch_max(offset + data.len() as u64, SeqCst);
        self.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    delegate_locks!(
        try_lock_range -> bool, try_lock_shared_range -> bool, query_lock_range -> bool,
        lock_range -> (), lock_shared_range -> (), unlock_range -> ()
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regrown_space_reads_as_zero() {
        let file = GrowOnlyFile::new(FileBackend::new(tempfile::tempfile().unwrap())).unwrap();
        let mut bytes = [7; 6];
        file.set_len(6).unwrap();
        file.write(0, &bytes).unwrap();
        file.set_len(2).unwrap();
        assert!(file.read(0, &mut bytes).is_err());
        file.set_len(4).unwrap();
        file.set_len(6).unwrap();
        file.read(0, &mut bytes).unwrap();
        assert_eq!(bytes, [7, 7, 0, 0, 0, 0]);
    }
}
