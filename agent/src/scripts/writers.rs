//! Whether another unprivileged user can really modify a file, or anything on the way to it.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::{Gid, Group, User};

/// The kernel's limit.
const MAX_LINKS: usize = 40;

// Entries of `system.posix_acl_access`, <linux/posix_acl.h>.
const ACL_USER: u16 = 0x02;
const ACL_GROUP_OBJ: u16 = 0x04;
const ACL_GROUP: u16 = 0x08;
const ACL_WRITE: u8 = 0x02;

/// Red Hat puts these into group 0. Nothing runs as them.
const UNUSED_ACCOUNTS: [&str; 4] = ["sync", "shutdown", "halt", "operator"];

/// Resolves `file` one component at a time, and refuses the first that a user outside `trusted` can modify.
pub(super) fn check(file: &Path, trusted: &[u32]) -> Result<(), String> {
    let components = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
    let (mut remaining, mut path, mut links) = (components(file), PathBuf::from("/"), 0);
    // Directories that nobody else can enter.
    let mut private: Vec<PathBuf> = Vec::new();
    while let Some(component) = remaining.pop() {
        if component == ".." {
            path.pop();
            continue;
        }
        let in_shared_directory = fs::metadata(&path).is_ok_and(|parent| is_sticky(&parent));
        path.push(component);
        let unreadable = |error: std::io::Error| format!("{}: {error}", path.display());
        let status = fs::symlink_metadata(&path).map_err(unreadable)?;
        // A link's owner can replace it only there.
        let matters = !status.is_symlink() || in_shared_directory;
        if matters && !private.iter().any(|directory| path.starts_with(directory)) {
            check_one(&path, &status, trusted)?;
        }
        if status.is_symlink() {
            links += 1;
            if links > MAX_LINKS {
                return Err(format!("{}: too many symbolic links", file.display()));
            }
            remaining.extend(components(&fs::read_link(&path).map_err(unreadable)?));
            path.pop();
        } else if status.is_dir() && status.mode() & 0o011 == 0 {
            private.push(path.clone());
        }
    }
    Ok(())
}

/// In a sticky directory only an entry's owner can replace it.
pub(super) fn is_sticky(status: &Metadata) -> bool {
    status.is_dir() && status.mode() & 0o1000 != 0
}

fn check_one(path: &Path, status: &Metadata, trusted: &[u32]) -> Result<(), String> {
    let shown = path.display();
    if !trusted.contains(&status.uid()) {
        return Err(format!("{shown} belongs to another user; run `chown -h root {shown}`"));
    }
    let untrusted = |(tag, id): (u16, u32)| match tag {
        ACL_USER => !trusted.contains(&id),
        ACL_GROUP => has_other_member(id, trusted),
        ACL_GROUP_OBJ => has_other_member(status.gid(), trusted),
        _ => false,
    };
    // With an ACL the group bits are its mask, so `chmod` repairs that too.
    let by_group = || status.mode() & 0o020 != 0 && write_entries(path).into_iter().any(untrusted);
    if !status.is_symlink() && !is_sticky(status) && (status.mode() & 0o002 != 0 || by_group()) {
        return Err(format!("other users can write {shown}; run `chmod go-w {shown}`"));
    }
    Ok(())
}

/// Tag and ID of the ACL entries that allow writing; without an ACL, the owning group.
fn write_entries(path: &Path) -> Vec<(u16, u32)> {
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

fn has_other_member(gid: u32, trusted: &[u32]) -> bool {
    let listed = Group::from_gid(Gid::from_raw(gid))
        .ok()
        .flatten()
        .map(|group| group.mem)
        .unwrap_or_default();
    let listed = listed.iter().filter_map(|name| Some(User::from_name(name).ok()??.uid.as_raw()));
    let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
    listed.chain(primary_members(&passwd, gid)).any(|uid| !trusted.contains(&uid))
}

fn primary_members(passwd: &str, gid: u32) -> impl Iterator<Item = u32> {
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
    fn group_0_counts_only_with_a_real_user() {
        let passwd = "root:x:0:0::/:\nhalt:x:7:0::/:\napp:x:1001:0::/:\nada:x:1000:1000::/:\n";
        assert_eq!(super::primary_members(passwd, 0).collect::<Vec<_>>(), [0, 1001]);
    }
}
