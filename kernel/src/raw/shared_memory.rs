//! A few 64-bit words shared between two processes. They remain readable after the writer exits.
#![forbid(unsafe_code)]

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::IntoRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::sys::memfd::{MFdFlags, memfd_create};

use super::mmap_file;

/// Number of shared 64-bit words.
pub const WORDS: usize = 8;
const ZEROES: [u8; WORDS * size_of::<u64>()] = [0; WORDS * size_of::<u64>()];

/// Atomic words in a file that stays mapped for the life of the process. On a tmpfs, access never waits for a disk.
#[derive(Clone, Copy, Debug)]
pub struct SharedWords(&'static [AtomicU64; WORDS]);

impl SharedWords {
    /// Creates a new file with all words 0, replacing any existing one. Existing mappings keep the old file.
    ///
    /// # Errors
    ///
    /// If the file cannot be created or mapped.
    pub fn create(path: &Path) -> io::Result<Self> {
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create_new(true).mode(0o600).open(path)?;
        // Writing allocates the page. In a sparse file on a full file system, the first store would raise SIGBUS.
        match file.write_all_at(&ZEROES, 0) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                Self::create_in_memory(path)
            }
            written => written.and_then(|()| Ok(Self(mmap_file(&file)?))),
        }
    }

    /// Replaces the file with a symlink to a memfd. A short symlink needs no space on the file system.
    fn create_in_memory(path: &Path) -> io::Result<Self> {
        let file = File::from(memfd_create(c"lvsmesh", MFdFlags::MFD_CLOEXEC)?);
        file.write_all_at(&ZEROES, 0)?;
        let words = Self(mmap_file(&file)?);
        std::fs::remove_file(path)?;
        // The descriptor stays open for as long as the mapping.
        symlink(format!("/proc/{}/fd/{}", std::process::id(), file.into_raw_fd()), path)?;
        Ok(words)
    }

    /// Maps a file that [`create`](Self::create) created.
    ///
    /// # Errors
    ///
    /// If the file does not exist, or is too short (`InvalidData`).
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        if file.metadata()?.len() < (WORDS * size_of::<u64>()) as u64 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(Self(mmap_file(&file)?))
    }

    /// Writes a word with release ordering, so a reader of it also sees earlier writes to other words.
    ///
    /// # Panics
    ///
    /// If `index` is out of range.
    pub fn set(&self, index: usize, value: u64) {
        self.0[index].store(value, Ordering::Release);
    }

    /// Reads a word.
    ///
    /// # Panics
    ///
    /// If `index` is out of range.
    #[must_use]
    pub fn get(&self, index: usize) -> u64 {
        self.0[index].load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mappings_share_writes_until_the_file_is_recreated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("page");
        let writer = SharedWords::create(&path).unwrap();
        let reader = SharedWords::open(&path).unwrap();
        writer.set(WORDS - 1, 7);
        assert_eq!((reader.get(WORDS - 1), reader.get(0)), (7, 0));
        let recreated = SharedWords::create(&path).unwrap();
        recreated.set(0, 9);
        assert_eq!((reader.get(0), recreated.get(WORDS - 1)), (0, 0));
    }

    #[test]
    fn missing_or_short_file_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("page");
        assert_eq!(SharedWords::open(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
        std::fs::write(&path, [0; 8]).unwrap();
        assert_eq!(SharedWords::open(&path).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
