//! Files with secrets: written whole or not at all, and read by their owner alone.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Writes the file in place of what is there. It is on the disk when this returns, and nobody else may read it.
///
/// # Errors
///
/// If the disk does not take it; then what was there is there.
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".new");
    let unfinished = Path::new(&unfinished);
    // The file of an interrupted attempt could have other permissions, and `mode` applies only to new files.
    match fs::remove_file(unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut file =
        fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(unfinished)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(unfinished, path)?;
    fs::File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}
