//! Replaces a file so that readers see either its old or its new content.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use tempfile::TempPath;

/// Writes `bytes` to a new file with `mode` less the umask, calls `finish` on it, and renames it to `path`.
///
/// To survive a power failure, `finish` must sync the file, and [`sync_directory_of`] must follow.
///
/// # Errors
///
/// If any step fails. The old file then remains, and the new one is removed.
pub fn replace(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    finish: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    // The name is fixed, so that interrupted attempts do not accumulate files.
    let temp_path = TempPath::try_from_path(path.with_added_extension("new"))?;
    // The file of such an attempt could have other permissions, and `mode` applies only to new files.
    match fs::remove_file(&temp_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut file = File::options().write(true).create_new(true).mode(mode).open(&temp_path)?;
    file.write_all(bytes)?;
    finish(&file)?;
    Ok(temp_path.persist(path)?)
}

/// Syncs the directory that contains `path`, which makes a rename durable.
///
/// # Errors
///
/// If the directory cannot be opened or synced.
pub fn sync_directory_of(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn leftover_of_an_interrupted_attempt_does_not_affect_the_new_file() {
        let directory = tempfile::tempdir().unwrap();
        let [path, leftover] = ["a.key", "a.key.new"].map(|name| directory.path().join(name));
        fs::write(&leftover, "a longer text").unwrap();
        fs::set_permissions(&leftover, fs::Permissions::from_mode(0o644)).unwrap();
        replace(&path, b"new", 0o600, File::sync_all).unwrap();
        sync_directory_of(&path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!leftover.exists());
    }

    #[test]
    fn failure_leaves_only_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        fs::write(&path, "old").unwrap();
        let error = replace(&path, b"new", 0o600, |_| Err(io::ErrorKind::StorageFull.into()));
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
