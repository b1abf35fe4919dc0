//! Checks whether another unprivileged user can actually modify a file or any component of its path.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::{Gid, Group, User};

use crate::shell::quote;

/// The kernel's limit on symbolic links in one path lookup.
const MAX_LINKS: usize = 40;

// Entries of `system.posix_acl_access`, <linux/posix_acl.h>.
const ACL_USER: u16 = 0x02;
const ACL_GROUP_OBJ: u16 = 0x04;
const ACL_GROUP: u16 = 0x08;
const ACL_WRITE: u8 = 0x02;

/// Red Hat puts these accounts into group 0, but no process runs as them.
const UNUSED_ACCOUNTS: [&str; 4] = ["sync", "shutdown", "halt", "operator"];

/// Resolves `file` one component at a time, and fails at the first component that a user outside `trusted` can modify.
pub(super) fn check_only_trusted_writers(file: &Path, trusted: &[u32]) -> Result<(), String> {
    let components = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
    let (mut remaining, mut path, mut links) = (components(file), PathBuf::from("/"), 0);
    // Directories that only their owner can enter.
    let mut private_dirs: Vec<PathBuf> = Vec::new();
    while let Some(component) = remaining.pop() {
        if component == ".." {
            path.pop();
            continue;
        }
        let in_shared_directory = fs::metadata(&path).is_ok_and(|parent| is_sticky(&parent));
        path.push(component);
        let unreadable = |error: std::io::Error| format!("{}: {error}", path.display());
        let metadata = fs::symlink_metadata(&path).map_err(unreadable)?;
        // A symlink's owner matters only in a sticky directory, where the owner can replace it.
        let must_check = !metadata.is_symlink() || in_shared_directory;
        if must_check && !private_dirs.iter().any(|directory| path.starts_with(directory)) {
            let has_untrusted_writer = || has_untrusted_acl_writer(&path, &metadata, trusted);
            check_component(&path, &metadata, trusted, has_untrusted_writer)?;
        }
        if metadata.is_symlink() {
            links += 1;
            if links > MAX_LINKS {
                return Err(format!("{}: too many symbolic links", file.display()));
            }
            remaining.extend(components(&fs::read_link(&path).map_err(unreadable)?));
            path.pop();
        } else if metadata.is_dir() && metadata.mode() & 0o011 == 0 {
            private_dirs.push(path.clone());
        }
    }
    Ok(())
}

/// Whether this is a sticky directory, in which only an entry's owner can replace the entry.
fn is_sticky(metadata: &Metadata) -> bool {
    metadata.is_dir() && metadata.mode() & 0o1000 != 0
}

/// Checks one file's owner and mode. `is_group_untrusted` is asked only if the mode lets the group write.
pub(super) fn check_component(
    path: &Path,
    metadata: &Metadata,
    trusted: &[u32],
    is_group_untrusted: impl Fn() -> bool,
) -> Result<(), String> {
    let display_path = quote(&path.to_string_lossy());
    if !trusted.contains(&metadata.uid()) {
        return Err(format!(
            "{display_path} belongs to another user; run `chown -h root {display_path}`"
        ));
    }
    // With an ACL, the group bits are the ACL mask, so `chmod go-w` fixes that case too.
    let is_group_writable = || metadata.mode() & 0o020 != 0 && is_group_untrusted();
    if !metadata.is_symlink()
        && !is_sticky(metadata)
        && (metadata.mode() & 0o002 != 0 || is_group_writable())
    {
        return Err(format!(
            "other users can write {display_path}; run `chmod go-w {display_path}`"
        ));
    }
    Ok(())
}

/// Whether the owning group or an ACL entry lets a user outside `trusted` write.
fn has_untrusted_acl_writer(path: &Path, metadata: &Metadata, trusted: &[u32]) -> bool {
    let untrusted = |(tag, id): (u16, u32)| match tag {
        ACL_USER => !trusted.contains(&id),
        ACL_GROUP => has_untrusted_member(id, trusted),
        ACL_GROUP_OBJ => has_untrusted_member(metadata.gid(), trusted),
        _ => false,
    };
    writable_acl_entries(path).into_iter().any(untrusted)
}

/// Returns the tag and ID of each ACL entry that allows writing. Without an ACL, returns the owning group.
fn writable_acl_entries(path: &Path) -> Vec<(u16, u32)> {
    let mut acl = vec![0; 1 << 16];
    let Ok(length) = rustix::fs::lgetxattr(path, "system.posix_acl_access", &mut acl[..]) else {
        return vec![(ACL_GROUP_OBJ, 0)];
    };
    let (entries, _) = acl.get(4..length).unwrap_or_default().as_chunks::<8>();
    let entry = |&[low, high, permissions, _, a, b, c, d]: &[u8; 8]| {
        (permissions & ACL_WRITE != 0)
            .then(|| (u16::from_le_bytes([low, high]), u32::from_le_bytes([a, b, c, d])))
    };
    entries.iter().filter_map(entry).collect()
}

fn has_untrusted_member(gid: u32, trusted: &[u32]) -> bool {
    let group = Group::from_gid(Gid::from_raw(gid)).ok().flatten();
    let listed = group.map_or_default(|group| group.mem);
    let listed = listed.iter().filter_map(|name| Some(User::from_name(name).ok()??.uid.as_raw()));
    let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
    listed.chain(uids_with_primary_group(&passwd, gid)).any(|uid| !trusted.contains(&uid))
}

fn uids_with_primary_group(passwd: &str, gid: u32) -> impl Iterator<Item = u32> {
    passwd.lines().filter_map(move |line| {
        let [name, _, uid, group, ..] = line.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        uid.parse().ok().filter(|_| group.parse() == Ok(gid) && !UNUSED_ACCOUNTS.contains(&name))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn unused_system_accounts_do_not_count_as_group_members() {
        let passwd = "root:x:0:0::/:\nhalt:x:7:0::/:\napp:x:1001:0::/:\nada:x:1000:1000::/:\n";
        assert_eq!(super::uids_with_primary_group(passwd, 0).collect::<Vec<_>>(), [0, 1001]);
    }
}
