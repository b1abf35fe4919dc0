//! Atomic writes of files that contain secrets and that only their owner may read.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Atomically replaces the file at `path` with one of mode 0600, and syncs it to disk.
///
/// # Errors
///
/// If the file cannot be written. The previous content then remains.
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".new");
    let temp_path = Path::new(&temp_path);
    // The file of an interrupted attempt could have other permissions, and `mode` applies only to new files.
    match fs::remove_file(temp_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut file =
        fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(temp_path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(temp_path, path)?;
    fs::File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}
