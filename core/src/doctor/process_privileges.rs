//! Doctor checks for the agent's capabilities and resource limits.

use super::finding::{Check, Finding};

/// The remedy for an operation that the kernel denies for lack of privileges.
pub const PRIVILEGES: &str = "lvs-agent needs CAP_NET_ADMIN and CAP_NET_RAW in the host's user namespace, and a writable /proc/sys/net: run it as root, keep the systemd unit's `CapabilityBoundingSet=`, and in a container grant both capabilities";
/// The remedy for an inactive eBPF egress filter.
pub const GATE: &str = "the filter needs Linux 5.8 or later, no TCX egress program on the interface, and CAP_BPF and \
    `SystemCallFilter=bpf` in the systemd unit, or in a container a seccomp profile that allows `bpf`; \
    `gate = false` under an uncommented `[beat]` in agent.toml disables it";
/// The remedy for a lease thread that cannot raise its scheduling priority.
pub const PRIORITY: &str = "set `LimitNICE=-20` in the systemd unit; a container must also allow that limit, \
    as with `--ulimit nice=40`";

/// The bit number and name of each capability that the agent requires. See capabilities(7).
const REQUIRED_CAPABILITIES: [(u32, &str); 2] = [(12, "CAP_NET_ADMIN"), (13, "CAP_NET_RAW")];

/// File descriptors needed for other agents, clients and the disk. Probes need up to one more per real server.
const BASE_FD_COUNT: u64 = 1024;

/// A process's privileges and limits. A field is `None` if it is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// The effective capabilities, as a bit mask.
    pub capabilities: Option<u64>,
    /// The limit of open files.
    pub files: Option<u64>,
    /// Whether the process may raise a thread's priority to nice -20.
    pub may_come_first: Option<bool>,
    /// The reason why the eBPF egress filter is inactive, if it should be active.
    pub ungated: Option<String>,
    /// Whether `/proc/sys/net` is read-only or AppArmor denies writing to it, as in a container.
    pub read_only_sysctls: bool,
}

impl Process {
    pub(super) fn findings(&self, probed: usize) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Some(capabilities) = self.capabilities {
            let lacks = |(bit, _): &&(u32, &str)| capabilities & (1 << bit) == 0;
            let missing: Vec<&str> =
                REQUIRED_CAPABILITIES.iter().filter(lacks).map(|(_, name)| *name).collect();
            if !missing.is_empty() {
                let problem = format!("this process lacks {}", missing.join(" and "));
                findings.push(Finding::fault(Check::Capabilities, problem, PRIVILEGES));
            }
        }
        if self.read_only_sysctls {
            let problem = "/proc/sys/net is read-only, so only VIPs with `attach: address` and no service work";
            findings.push(Finding::warning(
                Check::Capabilities,
                problem,
                "start the container with `--security-opt apparmor=unconfined`, and with \
                 `--security-opt unmask=/proc/sys` (podman) or `--security-opt systempaths=unconfined` (Docker)",
            ));
        }
        if let Some(reason) = &self.ungated {
            let problem = format!(
                "the eBPF egress filter is not active, so the kernel cannot block VIP announcements from a hung holder whose lease has expired: {reason}"
            );
            findings.push(Finding::warning(Check::Gate, problem, GATE));
        }
        let probes = u64::try_from(probed).unwrap_or(u64::MAX);
        let required = BASE_FD_COUNT.saturating_add(probes.saturating_mul(2));
        if let Some(files) = self.files.filter(|files| *files < required) {
            let problem = format!(
                "the open file limit is {files}, but the agent needs {required} for peers, clients and the health checks of {probed} real servers"
            );
            let remedy = format!("set `LimitNOFILE={required}` or more in the systemd unit");
            findings.push(Finding::warning(Check::OpenFiles, problem, remedy));
        }
        if self.may_come_first == Some(false) {
            let problem =
                "the lease thread runs at normal CPU priority, so high load can cause a failover";
            findings.push(Finding::warning(Check::Priority, problem, PRIORITY));
        }
        findings
    }
}
