//! Doctor findings, their severity, and the names of the checks.

use std::fmt;

use crate::model::keyword_enum;

keyword_enum!(
    /// The severity of a finding, worst first.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Severity {
        /// The problem stops lvsmesh from working.
        Fault = "fault",
        /// The problem may cause trouble later or in some situations.
        Warning = "warning",
        /// Worth knowing, but the machine is healthy.
        Note = "note",
    }
);

macro_rules! checks {
    ($($(#[$about:meta])* $check:ident $name:literal,)*) => {
        /// The doctor check that produced a finding.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Check {
            $($(#[$about])* $check,)*
        }

        impl Check {
            pub const ALL: &[Self] = &[$(Self::$check),*];

            /// Returns the stable name, which scripts may rely on.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$check => $name,)*
                }
            }
        }
    };
}

checks! {
    /// A node does not respond.
    Unreachable "unreachable",
    /// Whether the machine is a node of the fleet.
    Membership "membership",
    /// `agent.toml`, or the fleet data that the agent has stored.
    Configuration "configuration",
    Certificate "certificate",
    /// The Raft log.
    Log "log",
    /// Whether the replicated state equals that of other nodes.
    State "state",
    /// The process's Linux capabilities.
    Capabilities "capabilities",
    /// Kernel modules.
    Module "module",
    /// Listen addresses and ports.
    Port "port",
    /// Interfaces of VIP groups.
    Interface "interface",
    /// Operations of the agent that the kernel rejects.
    Kernel "kernel",
    /// VIPs that another program has configured.
    Vip "vip",
    /// Another program that runs VRRP on this machine.
    Vrrp "vrrp",
    /// Another router that uses a VRID of the fleet.
    Vrid "vrid",
    /// The eBPF egress filter.
    Gate "gate",
    /// Sysctl files that conflict with lvsmesh's settings.
    Sysctl "sysctl",
    /// Other programs that change kernel state that lvsmesh manages.
    Drift "drift",
    /// Reverse-path filtering.
    RpFilter "rp-filter",
    /// Whether the MTU leaves room for tunnel headers, and full-size packets reach the voters.
    Mtu "mtu",
    /// Whether a director can forward to the real servers.
    Forwarding "forwarding",
    /// Clock offsets between members.
    Clock "clock",
    /// Free space for the agent's data.
    Space "space",
    /// The disk's fsync latency.
    Fsync "fsync",
    /// Whether `run_dir` is on a tmpfs.
    RunDir "run-dir",
    /// The limit of open files.
    OpenFiles "open-files",
    /// Whether the lease thread has scheduling priority over other programs.
    Priority "priority",
    /// The failure of one node would take the VIPs down.
    Redundancy "redundancy",
    /// The routing daemon that announces routed VIP groups.
    Bgp "bgp",
    /// A tracked item fails.
    Tracking "tracking",
    /// A director's firewall drops packets of connections that it has accepted.
    Firewall "firewall",
    /// One of the two paths to another voter does not work.
    Path "path",
    /// Large receive offload on an interface that receives the clients' packets.
    Offload "offload",
    /// A problem that `lvsctl status` reports, and that no other check covers.
    Status "status",
}

impl Check {
    /// Whether the check's warnings are unrelated to what `lvsctl status` reports about a node in other words.
    #[must_use]
    pub const fn is_doctor_only(self) -> bool {
        matches!(
            self,
            Self::Membership
                | Self::Redundancy
                | Self::Mtu
                | Self::Sysctl
                | Self::Drift
                | Self::RpFilter
                | Self::Clock
                | Self::Space
                | Self::Fsync
                | Self::RunDir
                | Self::OpenFiles
                | Self::Priority
                | Self::Offload
        )
    }
}

/// One problem that the doctor found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub check: Check,
    pub severity: Severity,
    /// A description of the problem, with the observed values.
    pub what: String,
    /// How to fix the problem. May be empty.
    pub remedy: String,
}

impl Finding {
    /// Creates a finding for a problem that stops lvsmesh from working.
    #[must_use]
    pub fn fault(check: Check, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check, severity: Severity::Fault, what: problem.into(), remedy: remedy.into() }
    }

    /// Creates a finding for a problem that may cause trouble later.
    #[must_use]
    pub fn warning(check: Check, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::fault(check, problem, remedy) }
    }

    /// Creates a finding that does not make the machine unhealthy.
    #[must_use]
    pub fn note(check: Check, fact: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { severity: Severity::Note, ..Self::fault(check, fact, advice) }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, "; {}", self.remedy) }
    }
}
