//! Disk space that is allocated to the log before it is needed, so that a full disk does not stop votes and health check results.
//!
//! The space is allocated behind the end of the log's own file. A separate file would have to be deleted first, and whatever fills the disk could
//! take its blocks. Copy-on-write file systems give no such guarantee; there, writes are retried until space is freed.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::fstatvfs;

/// More than the 10,000 ordinary entries after which the log is compacted.
const BYTES: u64 = 8 << 20;

/// Enough for the few writes of an election.
const ELECTION_BYTES: u64 = 256 << 10;

/// After a failed allocation.
const RETRY: Duration = Duration::from_secs(5);

/// Keeps [`BYTES`] allocated behind the end of a file.
#[derive(Debug)]
pub(super) struct Reserve {
    file: File,
    /// How much of the file the database uses.
    used: Arc<AtomicU64>,
    /// `used` at the last allocation.
    length: Option<u64>,
    failed: Option<Instant>,
}

impl Reserve {
    pub(super) fn of(file: File, used: Arc<AtomicU64>) -> Self {
        let mut reserve = Self { file, used, length: None, failed: None };
        reserve.top_up();
        reserve
    }

    /// Whether [`ELECTION_BYTES`] are preallocated or free. Also `true` on a file system that does not report its size.
    pub(super) fn has_room(&self) -> bool {
        let (Ok(file), Ok(disk)) = (self.file.metadata(), fstatvfs(&self.file)) else {
            return true;
        };
        let preallocated = (file.blocks() * 512).saturating_sub(self.used.load(Ordering::SeqCst));
        let free = disk.blocks_available().saturating_mul(disk.fragment_size());
        disk.blocks() == 0 || preallocated.max(free) >= ELECTION_BYTES
    }

    /// Allocates what is missing.
    pub(super) fn top_up(&mut self) {
        let Ok(metadata) = self.file.metadata() else { return };
        let length = self.used.load(Ordering::SeqCst);
        let wanted = length + BYTES;
        let allocated = self.length >= Some(length) && metadata.blocks() * 512 >= wanted;
        if allocated || self.failed.is_some_and(|at| at.elapsed() < RETRY) {
            return;
        }
        let wanted = i64::try_from(wanted).unwrap_or(i64::MAX);
        let result = fallocate(&self.file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, wanted);
        self.length = result.is_ok().then_some(length);
        self.failed = result.is_err().then(Instant::now);
    }
}
