//! Sysctls: files below `/proc/sys/`.
//!
//! `/proc/sys/net` shows the calling thread's network namespace, so these functions run synchronously on that thread.
//! Access to the `arp_*` settings does not block in the kernel.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use lvsmesh_core::kernel_diff::Sysctl;

use crate::error::{Errno, KernelError};

const ROOT: &str = "/proc/sys";

/// Returns the name of a per-interface IPv4 sysctl, `net/ipv4/conf/INTERFACE/KEY`. `interface` may be `all` or
/// `default`.
///
/// The name uses slashes, because the dotted form of `sysctl(8)` is ambiguous for an interface such as `eth0.100`.
///
/// # Errors
///
/// `EINVAL` for an invalid interface name (`dev_valid_name`, net/core/dev.c): empty, over 15 bytes, `.`, `..`, or
/// containing a slash, a colon or white space.
pub fn interface(interface: &str, key: &str) -> Result<Sysctl, KernelError> {
    let is_invalid = interface.is_empty()
        || interface.len() > 15
        || interface == "."
        || interface == ".."
        || interface.contains(|c: char| c == '/' || c == ':' || c.is_ascii_whitespace());
    if is_invalid {
        return Err(KernelError::refused(
            "build a sysctl name for interface",
            format!("`{interface}`"),
            Errno::EINVAL,
        ));
    }
    Ok(Sysctl(format!("net/ipv4/conf/{interface}/{key}")))
}

/// Reads a sysctl. Returns `None` if it does not exist, for example because its interface was deleted.
///
/// # Errors
///
/// `EINVAL` if the name escapes `/proc/sys`, [`KernelError::Malformed`] if the value is not an integer.
pub fn read(name: &Sysctl) -> Result<Option<i64>, KernelError> {
    const OPERATION: &str = "read sysctl";

    let (file, field_index) = file_and_field(name);
    let text = match fs::read_to_string(checked_path(&file, OPERATION)?) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(KernelError::from_io(OPERATION, &name.0, &error)),
    };
    let number = match field_index {
        None => text.trim(),
        Some(field_index) => text.split_whitespace().nth(field_index).unwrap_or_default(),
    };
    match number.parse() {
        Ok(value) => Ok(Some(value)),
        Err(_) => Err(KernelError::Malformed {
            operation: OPERATION,
            object: name.0.clone(),
            detail: format!("{:?} is not an integer", text.trim()),
        }),
    }
}

/// Lists the interfaces that have IPv6 sysctls, including `all`, `default` and those that are down.
pub(crate) fn ipv6_interfaces() -> Result<Vec<String>, KernelError> {
    const DIRECTORY: &str = "net/ipv6/conf";

    let entries = fs::read_dir(format!("{ROOT}/{DIRECTORY}"))
        .map_err(|error| KernelError::from_io("list sysctls", DIRECTORY, &error))?;
    Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

/// Writes a sysctl.
///
/// # Errors
///
/// `ENOENT` if the sysctl does not exist, `EINVAL` if the kernel rejects the value or the name escapes `/proc/sys`,
/// `EROFS` or `EACCES` in an unprivileged container.
pub fn write(name: &Sysctl, value: i64) -> Result<(), KernelError> {
    const OPERATION: &str = "set sysctl";

    let (file, field_index) = file_and_field(name);
    let path = checked_path(&file, OPERATION)?;
    let text = match field_index {
        None => format!("{value}\n"),
        // Preserve the file's other value.
        Some(field_index) => {
            let text = fs::read_to_string(&path);
            let text = text.map_err(|error| KernelError::from_io(OPERATION, &name.0, &error))?;
            let mut numbers: Vec<String> = text.split_whitespace().map(ToOwned::to_owned).collect();
            numbers.resize(numbers.len().max(field_index + 1), "0".to_owned());
            numbers[field_index] = value.to_string();
            numbers.join(" ")
        }
    };
    // Do not create or truncate, so that an unknown name stays an error.
    let outcome = fs::OpenOptions::new()
        .write(true)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()));
    outcome
        .map_err(|error| KernelError::from_io(OPERATION, format!("{} to {value}", name.0), &error))
}

/// Writes a sysctl unless it is missing or already has the value.
pub(crate) fn write_if_different(name: &Sysctl, value: i64) -> Result<(), KernelError> {
    if read(name)?.is_some_and(|present| present != value) { write(name, value) } else { Ok(()) }
}

/// Returns a sysctl's file, and its field index if the file has several values. IPVS's `sync_threshold` has two, and
/// the second is named `sync_period` here (`sysctl_sync_threshold` and `sysctl_sync_period` in `ip_vs.h`).
fn file_and_field(name: &Sysctl) -> (Sysctl, Option<usize>) {
    match name.0.as_str() {
        "net/ipv4/vs/sync_threshold" => (name.clone(), Some(0)),
        "net/ipv4/vs/sync_period" => (Sysctl("net/ipv4/vs/sync_threshold".to_owned()), Some(1)),
        _ => (name.clone(), None),
    }
}

/// Returns a sysctl's file path. Rejects path traversal, because names come from plans and, when a node leaves, from a
/// record on disk.
fn checked_path(name: &Sysctl, operation: &'static str) -> Result<PathBuf, KernelError> {
    let is_safe_segment =
        |segment: &str| !matches!(segment, "" | "." | "..") && !segment.contains('\0');
    if name.0.split('/').all(is_safe_segment) {
        Ok(PathBuf::from(format!("{ROOT}/{}", name.0)))
    } else {
        Err(KernelError::refused(operation, format!("`{}`", name.0), Errno::EINVAL))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn dotted_interface_name_is_one_segment() {
        assert_eq!(
            interface("eth0.100", "arp_ignore").unwrap(),
            Sysctl("net/ipv4/conf/eth0.100/arp_ignore".into())
        );
    }

    #[test]
    fn invalid_interface_name_is_rejected() {
        for name in ["", ".", "..", "a/b", "../..", "a b", "eth0:1", "sixteen-bytes-xx"] {
            let error = interface(name, "arp_ignore").unwrap_err();
            assert_eq!(error.errno(), Some(Errno::EINVAL), "{name:?}");
        }
    }

    #[test]
    fn name_that_escapes_proc_sys_is_rejected() {
        for name in ["../../etc/passwd", "/etc/passwd", "net//ipv4", "net/./ipv4", "", "a/\0"] {
            let error = read(&Sysctl(name.into())).unwrap_err();
            assert_eq!(error.errno(), Some(Errno::EINVAL), "{name:?}");
            let error = write(&Sysctl(name.into()), 1).unwrap_err();
            assert_eq!(error.errno(), Some(Errno::EINVAL), "{name:?}");
        }
    }

    #[test]
    fn missing_sysctl_reads_as_none_and_cannot_be_written() {
        let name = Sysctl("net/ipv4/conf/nosuch0/arp_ignore".into());
        assert_eq!(read(&name).unwrap(), None);
        assert_eq!(write(&name, 1).unwrap_err().errno(), Some(Errno::ENOENT));
    }

    #[test]
    fn non_numeric_value_is_an_error() {
        let error = read(&Sysctl("kernel/ostype".into())).unwrap_err();
        assert_matches!(error, KernelError::Malformed { .. }, "{error}");
    }
}
