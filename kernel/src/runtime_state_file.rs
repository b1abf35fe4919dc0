//! A small state file that survives a process restart but not a reboot, and the boot ID.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use data_encoding::HEXLOWER_PERMISSIVE as HEX;

/// `N` bytes in a file under `/run`. A voter stores its promise there for the next process after a restart.
///
/// The record is written with one `pwrite` and no `fsync`, so a write never waits for a disk. The page cache survives a
/// process crash. The record need not survive a reboot, because earlier promises have expired by then. Writes are
/// atomic for readers, because `N` fits in a page, which the kernel fills in one step (`generic_perform_write`).
#[derive(Debug)]
pub struct Record<const N: usize> {
    file: File,
}

impl<const N: usize> Record<N> {
    const FITS_IN_PAGE: () = assert!(0 < N && N <= 4096, "a record fits into a page");

    /// Opens the record. If it does not exist, creates it zero-filled and readable only by its owner.
    ///
    /// # Errors
    ///
    /// An I/O error, or `InvalidData` if the file exists with a different size.
    pub fn open(path: &Path) -> io::Result<Self> {
        const { Self::FITS_IN_PAGE };
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        let expected = u64::try_from(N).unwrap_or(u64::MAX);
        match file.metadata()?.len() {
            // Allocate the space now, so that a full /run cannot make a later promise fail.
            0 => file.write_all_at(&[0; N], 0)?,
            length if length == expected => {}
            length => {
                let message = format!("{} has {length} bytes instead of {N}", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
        }
        Ok(Self { file })
    }

    /// Reads the record.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub fn read(&self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    /// Replaces the record. Allocates nothing.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn write(&self, bytes: &[u8; N]) -> io::Result<()> {
        self.file.write_all_at(bytes, 0)
    }
}

/// Returns the kernel's boot ID: 16 random bytes that change at every boot (random(4)). All namespaces share it.
///
/// # Errors
///
/// If `/proc` is not mounted, or the file does not contain a UUID.
pub fn boot_id() -> io::Result<[u8; 16]> {
    const PATH: &str = "/proc/sys/kernel/random/boot_id";

    let text = fs::read_to_string(PATH)?;
    parse_uuid(text.trim()).ok_or_else(|| {
        let message = format!("{PATH} does not contain a UUID: {text:?}");
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}

/// Parses 32 hexadecimal digits, ignoring hyphens.
fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    HEX.decode(text.replace('-', "").as_bytes()).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::PathBuf;

    use super::*;

    /// A unique temporary path. The file is removed on drop.
    struct TempPath(PathBuf);

    impl TempPath {
        fn new(name: &str) -> Self {
            let name = format!("lvsmesh-record-{}-{name}", std::process::id());
            Self(std::env::temp_dir().join(name))
        }
    }

    impl Drop for TempPath {
        fn drop(&mut self) {
            // The file may not exist.
            drop(fs::remove_file(&self.0));
        }
    }

    #[test]
    fn record_starts_zeroed_and_keeps_the_last_write() {
        let path = TempPath::new("rewrite");
        let record = Record::<4>::open(&path.0).unwrap();
        assert_eq!(record.read().unwrap(), [0; 4]);
        record.write(b"abcd").unwrap();
        record.write(b"efgh").unwrap();
        drop(record);
        assert_eq!(Record::<4>::open(&path.0).unwrap().read().unwrap(), *b"efgh", "reopened");
        let mode = fs::metadata(&path.0).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn file_of_wrong_size_is_rejected_and_left_intact() {
        let path = TempPath::new("size");
        fs::write(&path.0, b"abcdef").unwrap();
        let error = Record::<4>::open(&path.0).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        assert_eq!(fs::read(&path.0).unwrap(), b"abcdef");
    }

    #[test]
    fn boot_id_is_nonzero_and_stable() {
        let id = boot_id().unwrap();
        assert_ne!(id, [0; 16]);
        assert_eq!(boot_id().unwrap(), id);
    }

    #[test]
    fn uuid_must_have_32_hex_digits() {
        let id = parse_uuid("00010203-0405-0607-0809-0a0b0c0d0eff").unwrap();
        assert_eq!(id, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 255]);
        for text in
            ["", "00", "00010203-0405-0607-0809-0a0b0c0d0ef", "g0010203040506070809000000000000"]
        {
            assert_eq!(parse_uuid(text), None, "{text}");
        }
    }
}
