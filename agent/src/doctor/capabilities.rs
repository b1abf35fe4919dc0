//! Reads this process's capabilities and resource limits.

use std::fs::File;
use std::io::ErrorKind;

use lvsmesh_core::doctor::process_privileges::Process;
use nix::sys::resource::{Resource, getrlimit};
use nix::unistd::geteuid;

/// See capabilities(7).
const CAP_SYS_NICE: u64 = 1 << 23;
/// The `RLIMIT_NICE` value that allows nice -20. See getrlimit(2).
const RLIMIT_NICE_HIGHEST: u64 = 40;

pub(super) fn read_process_privileges() -> Process {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    let capabilities = parse_effective_capabilities(&status);
    let hard_limit = |resource| getrlimit(resource).ok().map(|(_, hard_limit)| hard_limit);
    let has_cap_sys_nice = capabilities.map(|set| set & CAP_SYS_NICE != 0);
    let rlimit_allows = hard_limit(Resource::RLIMIT_NICE).map(|it| it >= RLIMIT_NICE_HIGHEST);
    Process {
        capabilities,
        files: hard_limit(Resource::RLIMIT_NOFILE),
        may_come_first: has_cap_sys_nice.zip(rlimit_allows).map(|(cap, rlimit)| cap || rlimit),
        ungated: None,
        read_only_sysctls: sysctls_are_read_only(),
    }
}

/// Tests whether a sysctl opens for writing. Unlike the mount's flags, this also detects a denial by AppArmor.
fn sysctls_are_read_only() -> bool {
    let opened = File::options().write(true).open("/proc/sys/net/ipv4/conf/all/arp_ignore");
    opened.is_err_and(|error| {
        error.kind() == ErrorKind::ReadOnlyFilesystem
            || (error.kind() == ErrorKind::PermissionDenied && geteuid().is_root())
    })
}

/// Parses the effective capabilities from a line such as `CapEff: 000001ffffffffff`. See proc_pid_status(5).
fn parse_effective_capabilities(status: &str) -> Option<u64> {
    let set = status.lines().find_map(|line| line.strip_prefix("CapEff:"))?;
    u64::from_str_radix(set.trim(), 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effective_capabilities_are_parsed_from_proc_status() {
        assert_eq!(
            parse_effective_capabilities("Name:\tx\nCapEff:\t0000008000003000\n"),
            Some(0x80_0000_3000)
        );
        assert_eq!(parse_effective_capabilities(""), None);
        let process = read_process_privileges();
        assert!(process.capabilities.is_some() && process.files > Some(0), "{process:?}");
    }
}
