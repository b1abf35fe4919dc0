//! Finds tracked processes in `/proc`, using blocking I/O.

use std::fs;
use std::io::Read as _;
use std::time::Duration;

use crate::config::Process;

/// Maximum length in bytes of a process name in the kernel.
const MAX_COMM_LEN: usize = 15;

/// Minimum time between two scans of `/proc` for an item that has failed.
pub(super) const FAILED_SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the PIDs of matching processes. Without an upper limit, it returns only as many as the quorum needs, and
/// skips the scan of `/proc` while `known_pids` has them.
pub(crate) fn find_matching(wanted: &Process, mut known_pids: Vec<u32>) -> Vec<u32> {
    let mut needed = usize::MAX;
    if *wanted.quorum.end() == u32::MAX {
        needed = usize::try_from(*wanted.quorum.start()).unwrap_or(usize::MAX);
        known_pids.retain(|pid| process_matches(wanted, *pid));
        if known_pids.len() >= needed {
            return known_pids;
        }
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| process_matches(wanted, *pid))
        .take(needed)
        .collect()
}

/// Uses a single read, because a scan calls it for every process.
fn has_name(pid: u32, name: &[u8]) -> bool {
    let mut buffer = [0; 64];
    let length =
        fs::File::open(format!("/proc/{pid}/comm")).and_then(|mut it| it.read(&mut buffer));
    length.is_ok_and(|length| {
        buffer[..length].trim_ascii_end() == &name[..name.len().min(MAX_COMM_LEN)]
    })
}

fn process_matches(wanted: &Process, pid: u32) -> bool {
    let read = |file: &str| fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
    if !wanted.full_command && !has_name(pid, wanted.name.as_bytes()) {
        return false;
    }
    let line = String::from_utf8_lossy(&read("cmdline")).into_owned();
    let argv: Vec<&str> = line.split_terminator('\0').collect();
    let Some((program, arguments)) = argv.split_first() else {
        // Kernel threads, such as nfsd, and zombies have no command line.
        return !wanted.full_command
            && has_arguments(wanted, &[])
            && is_alive(&String::from_utf8_lossy(&read("stat")));
    };
    (!wanted.full_command || *program == wanted.name) && has_arguments(wanted, arguments)
}

/// Whether a `/proc/PID/stat` line shows a process that is not a zombie or dead. The state follows the name, which may
/// itself contain parentheses.
fn is_alive(stat: &str) -> bool {
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
}

fn has_arguments(wanted: &Process, actual: &[&str]) -> bool {
    let Some(arguments) = &wanted.arguments else { return true };
    let (actual, arguments) = (actual.join("\0"), arguments.join("\0"));
    match (actual.strip_prefix(&arguments), wanted.matching.as_str()) {
        (None, _) => false,
        (Some(rest), "exact") => rest.is_empty(),
        (Some(rest), "initial") => rest.is_empty() || rest.starts_with('\0'),
        (Some(_), _) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_matches_by_name_and_arguments_until_it_is_a_zombie() {
        let mut child =
            std::process::Command::new("sleep").args(["600.731", "12"]).spawn().unwrap();
        let finds = |pid: u32, arguments: &[&str], matching: &str| {
            let arguments = Some(arguments.iter().map(|&it| it.to_owned()).collect());
            let wanted = Process {
                name: "sleep".into(),
                full_command: false,
                arguments,
                matching: matching.into(),
                quorum: 1..=9,
            };
            find_matching(&wanted, Vec::new()).contains(&pid)
        };
        let pid = child.id();
        let wait_until_found_is = |found: bool| {
            (0..500).any(|_| {
                std::thread::sleep(Duration::from_millis(10));
                finds(pid, &["600.731", "12"], "exact") == found
            })
        };
        assert!(wait_until_found_is(true));
        assert!(!finds(pid, &["600.731"], "exact") && finds(pid, &["600.731"], "initial"));
        assert!(!finds(pid, &["600.7"], "initial") && finds(pid, &["600.7"], "partial"));
        child.kill().unwrap();
        assert!(wait_until_found_is(false));
        child.wait().unwrap();
    }

    #[test]
    fn kernel_thread_is_not_treated_as_zombie() {
        assert_eq!(["9 (nfsd) S 2", "9 (a) S) Z 1", ""].map(is_alive), [true, false, false]);
        let wanted = Process {
            name: "kthreadd".into(),
            full_command: false,
            arguments: None,
            matching: "exact".into(),
            quorum: 1..=1,
        };
        // A PID namespace shows no kernel threads.
        assert_eq!(
            process_matches(&wanted, 2),
            fs::read_to_string("/proc/2/comm").is_ok_and(|name| name == "kthreadd\n")
        );
    }

    #[test]
    fn only_an_upper_quorum_needs_all_processes() {
        let argument = format!("60.{}", std::process::id());
        let spawn = |()| std::process::Command::new("sleep").arg(&argument).spawn().unwrap();
        let children = [(); 4].map(spawn);
        let count = |quorum| {
            let wanted = Process {
                name: "sleep".into(),
                full_command: false,
                arguments: Some(vec![argument.clone()]),
                matching: "exact".into(),
                quorum,
            };
            find_matching(&wanted, vec![u32::MAX]).len()
        };
        assert!((0..500).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            count(1..=2) == 4
        }));
        assert_eq!([1, 3, 9].map(|lower| count(lower..=u32::MAX)), [1, 3, 4]);
        for mut child in children {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}
