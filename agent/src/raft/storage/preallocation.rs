//! Preallocates disk space for the log, so that a full disk does not block votes and health check results.
//!
//! The space is allocated past the end of the log file itself. A separate file would have to be deleted first, and
//! another writer could then take its blocks. Copy-on-write file systems do not guarantee preallocation; there, writes
//! are retried until space is freed.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::fstatvfs;

/// Space to preallocate. Holds more than 10,000 typical entries, the count at which the log is compacted.
const PREALLOCATED_BYTES: u64 = 8 << 20;

/// Space needed for the few writes of an election.
const ELECTION_RESERVE_BYTES: u64 = 256 << 10;

const ALLOCATION_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Keeps [`PREALLOCATED_BYTES`] allocated past the end of a file.
#[derive(Debug)]
pub(super) struct Preallocation {
    file: File,
    /// Length of the part of the file that the database uses.
    used_len: Arc<AtomicU64>,
    /// The value of `used_len` at the last successful allocation.
    allocated_for_len: Option<u64>,
    allocation_failed_at: Option<Instant>,
}

impl Preallocation {
    pub(super) fn new(file: File, used_len: Arc<AtomicU64>) -> Self {
        let mut preallocation =
            Self { file, used_len, allocated_for_len: None, allocation_failed_at: None };
        preallocation.allocate_missing_space();
        preallocation
    }

    /// Whether [`ELECTION_RESERVE_BYTES`] are preallocated or free. Also `true` on a file system that does not report
    /// its size.
    pub(super) fn has_room_for_election(&self) -> bool {
        let (Ok(file), Ok(disk)) = (self.file.metadata(), fstatvfs(&self.file)) else {
            return true;
        };
        let preallocated =
            (file.blocks() * 512).saturating_sub(self.used_len.load(Ordering::SeqCst));
        let free = disk.blocks_available().saturating_mul(disk.fragment_size());
        disk.blocks() == 0 || preallocated.max(free) >= ELECTION_RESERVE_BYTES
    }

    pub(super) fn allocate_missing_space(&mut self) {
        let Ok(metadata) = self.file.metadata() else { return };
        let used_len = self.used_len.load(Ordering::SeqCst);
        let target_len = used_len + PREALLOCATED_BYTES;
        let allocated =
            self.allocated_for_len >= Some(used_len) && metadata.blocks() * 512 >= target_len;
        if allocated
            || self.allocation_failed_at.is_some_and(|at| at.elapsed() < ALLOCATION_RETRY_DELAY)
        {
            return;
        }
        let target_len = i64::try_from(target_len).unwrap_or(i64::MAX);
        let result = fallocate(&self.file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, target_len);
        self.allocated_for_len = result.is_ok().then_some(used_len);
        self.allocation_failed_at = result.is_err().then(Instant::now);
    }
}
