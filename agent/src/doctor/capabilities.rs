//! What this process may do.

use std::fs::File;
use std::io::ErrorKind;

use lvsmesh_core::doctor::process_privileges::Process;
use nix::sys::resource::{Resource, getrlimit};
use nix::unistd::geteuid;

/// Capabilities(7).
const CAP_SYS_NICE: u64 = 1 << 23;
/// getrlimit(2): with this limit a thread may have the nice level -20.
const FIRST: u64 = 40;

pub(super) fn read() -> Process {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    let capabilities = effective(&status);
    let hard = |resource| getrlimit(resource).ok().map(|(_, hard)| hard);
    let favoured = capabilities.map(|set| set & CAP_SYS_NICE != 0);
    let limit = hard(Resource::RLIMIT_NICE).map(|limit| limit >= FIRST);
    Process {
        capabilities,
        files: hard(Resource::RLIMIT_NOFILE),
        may_come_first: favoured.zip(limit).map(|(favoured, limit)| favoured || limit),
        ungated: None,
        read_only_sysctls: sysctls_are_read_only(),
    }
}

/// Opens a sysctl without writing to it. Unlike the mount's flags, that also shows a denial by AppArmor.
fn sysctls_are_read_only() -> bool {
    let opened = File::options().write(true).open("/proc/sys/net/ipv4/conf/all/arp_ignore");
    opened.is_err_and(|error| {
        error.kind() == ErrorKind::ReadOnlyFilesystem
            || (error.kind() == ErrorKind::PermissionDenied && geteuid().is_root())
    })
}

/// `CapEff: 000001ffffffffff` (proc_pid_status(5)).
fn effective(status: &str) -> Option<u64> {
    let set = status.lines().find_map(|line| line.strip_prefix("CapEff:"))?;
    u64::from_str_radix(set.trim(), 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_are_read_from_the_status() {
        assert_eq!(effective("Name:\tx\nCapEff:\t0000008000003000\n"), Some(0x80_0000_3000));
        assert_eq!(effective(""), None);
        let own = read();
        assert!(own.capabilities.is_some() && own.files > Some(0), "{own:?}");
    }
}
