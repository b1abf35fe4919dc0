//! What the agent's process may do.

use super::finding::{Check, Finding};

/// What to do where the kernel refuses for lack of rights.
pub const PRIVILEGES: &str = "lvs-agent needs CAP_NET_ADMIN and CAP_NET_RAW in the host's user namespace, and a writable /proc/sys/net: run it as root, keep the systemd unit's `CapabilityBoundingSet=`, and in a container grant both capabilities";
/// What the gate needs.
pub const GATE: &str = "the filter needs Linux 5.8 or later, and CAP_BPF and `SystemCallFilter=bpf` in the \
    systemd unit, or in a container a seccomp profile that allows `bpf`; `beat.gate = false` in agent.toml disables it";
/// What lets the lease come first.
pub const PRIORITY: &str = "set `LimitNICE=-20` in the systemd unit";

/// Bits of capabilities(7) that the agent cannot do without.
const NEEDED: [(u32, &str); 2] = [(12, "CAP_NET_ADMIN"), (13, "CAP_NET_RAW")];

/// Descriptors for other agents, clients and the disk. Probes may take as many again as there are real servers.
const FILES: u64 = 1024;

/// What a process may do. `None`: not known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// Its effective capabilities, a bit each.
    pub capabilities: Option<u64>,
    /// How many files it may have open.
    pub files: Option<u64>,
    /// Whether it may put threads before those of other programs.
    pub may_come_first: Option<bool>,
    /// Why the gate is not in force, if it should be.
    pub ungated: Option<String>,
    /// `/proc/sys/net` is read-only, or AppArmor denies writing to it, as in a container.
    pub read_only_sysctls: bool,
}

impl Process {
    pub(super) fn judge(&self, probed: usize) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Some(capabilities) = self.capabilities {
            let lacks = |(bit, _): &&(u32, &str)| capabilities & (1 << bit) == 0;
            let missing: Vec<&str> = NEEDED.iter().filter(lacks).map(|(_, name)| *name).collect();
            if !missing.is_empty() {
                let what = format!("this process lacks {}", missing.join(" and "));
                findings.push(Finding::fault(Check::Capabilities, what, PRIVILEGES));
            }
        }
        if self.read_only_sysctls {
            let what = "/proc/sys/net is read-only, so only VIPs with `attach: address` and no service work";
            findings.push(Finding::warning(
                Check::Capabilities,
                what,
                "start the container with `--security-opt apparmor=unconfined`, and with \
                 `--security-opt unmask=/proc/sys` (podman) or `--security-opt systempaths=unconfined` (Docker)",
            ));
        }
        if let Some(reason) = &self.ungated {
            let what = format!(
                "the eBPF egress filter is not active, so the kernel cannot block VIP announcements from a hung holder whose lease has expired: {reason}"
            );
            findings.push(Finding::warning(Check::Gate, what, GATE));
        }
        let probes = u64::try_from(probed).unwrap_or(u64::MAX);
        let wanted = FILES.saturating_add(probes.saturating_mul(2));
        if let Some(files) = self.files.filter(|files| *files < wanted) {
            let what = format!(
                "the open file limit is {files}, but the agent needs {wanted} for peers, clients and the health checks of {probed} real servers"
            );
            let remedy = format!("set `LimitNOFILE={wanted}` or more in the systemd unit");
            findings.push(Finding::warning(Check::OpenFiles, what, remedy));
        }
        if self.may_come_first == Some(false) {
            let what =
                "the lease thread runs at normal CPU priority, so high load can cause a failover";
            findings.push(Finding::warning(Check::Priority, what, PRIORITY));
        }
        findings
    }
}
