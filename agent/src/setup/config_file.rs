//! Reads and rewrites `agent.toml` without changing its comments or its owner.

use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use lvsmesh_common::atomic_file;
use lvsmesh_common::text::Text;

/// While a text is edited, the private-use characters from here on stand for bytes that are not UTF-8.
const RAW_BYTE_BASE: u32 = 0x10_fe00;

/// Reads a file so that [`encode`] restores it, also with comments in Latin-1 or GBK. UTF-16 becomes UTF-8, and
/// the characters that only the agent accepts, such as CR line ends, become those of TOML.
pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path)?;
    if bytes.contains(&0) {
        return Ok(lvsmesh_common::text::file(path).map_err(io::Error::other)?.as_str().to_owned());
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        let raw_bytes = chunk.invalid().iter().map(|byte| RAW_BYTE_BASE + u32::from(*byte));
        text.extend(raw_bytes.filter_map(char::from_u32));
    }
    if text.parse::<toml::Table>().is_ok() {
        return Ok(text);
    }
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let normalized = Text::decode(text.into_bytes()).map_err(io::Error::other)?;
    Ok(normalized.as_str().replace('\n', line_end))
}

pub(super) fn encode(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for character in text.chars() {
        match u8::try_from(u32::from(character).wrapping_sub(RAW_BYTE_BASE)) {
            Ok(byte) if !byte.is_ascii() => bytes.push(byte),
            Ok(_) | Err(_) => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    bytes
}

pub(super) fn create_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
    let mut file = fs::File::create_new(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Replaces the file atomically and preserves its owner, group and permissions.
pub(super) fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let old = fs::metadata(&path)?;
    atomic_file::replace(&path, bytes, 0o600, |file| {
        file.set_permissions(old.permissions())?;
        keep_owner(file, &old)?;
        file.sync_all()
    })?;
    atomic_file::sync_directory_of(&path)
}

/// A process in a container may still edit the file if it lacks `CAP_CHOWN`, or if its user namespace does not map the
/// file's owner or group.
fn keep_owner(file: &fs::File, old: &fs::Metadata) -> io::Result<()> {
    match fchown(file, Some(old.uid()), Some(old.gid())) {
        Err(error)
            if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) =>
        {
            tracing::warn!(%error, "cannot keep the owner and group of agent.toml");
            Ok(())
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, chown};

    use super::*;

    #[test]
    fn rewritten_file_keeps_its_owner_and_comments_in_any_encoding() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.toml");
        let bytes = b"# caf\xe9 \xd6\xf7\xbb\xfa \xc3\xa9\nname = 'a'\n";
        fs::write(&path, bytes).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o664)).unwrap();
        // Only root may do this.
        drop(chown(&path, Some(4321), Some(1234)));
        let owner = || fs::metadata(&path).map(|it| [it.uid(), it.gid()]).unwrap();
        let old_owner = owner();
        let file: toml_edit::DocumentMut = read_text(&path).unwrap().parse().unwrap();
        replace_file(&path, &encode(&file.to_string())).unwrap();
        assert_eq!(fs::read(&path).unwrap(), bytes);
        assert_eq!(owner(), old_owner);
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o664);
    }
}
