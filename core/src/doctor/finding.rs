//! What is found, and under which name.

use std::fmt;

/// How much it matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// It keeps lvsmesh from working.
    Fault,
    /// It will hurt later, or in some cases.
    Warning,
}

impl Severity {
    /// `fault`, `warning`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fault => "fault",
            Self::Warning => "warning",
        }
    }
}

macro_rules! checks {
    ($($(#[$about:meta])* $check:ident $name:literal,)*) => {
        /// What is looked at. The names are for scripts, and stay.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Check {
            $($(#[$about])* $check,)*
        }

        impl Check {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$check),*];

            /// Its name.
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
    /// A node does not answer.
    Unreachable "unreachable",
    /// Its version cannot examine itself.
    Outdated "outdated",
    /// Whether the machine is a node of the fleet.
    Membership "membership",
    /// `agent.toml`, or what the agent keeps of the fleet.
    Configuration "configuration",
    /// The node's certificate.
    Certificate "certificate",
    /// The Raft log.
    Log "log",
    /// Whether the replicated state equals that of other nodes.
    State "state",
    /// What the process may do.
    Capabilities "capabilities",
    /// Modules of the kernel.
    Module "module",
    /// Addresses and ports to listen at.
    Port "port",
    /// Interfaces of VIP groups.
    Interface "interface",
    /// What the kernel refuses the agent.
    Kernel "kernel",
    /// VIPs where lvsmesh has not put them.
    Vip "vip",
    /// Another program that takes part in VRRP on this machine.
    Vrrp "vrrp",
    /// Another router that uses a VRID of the fleet.
    Vrid "vrid",
    /// The filter in the packet path.
    Gate "gate",
    /// Files that set sysctls otherwise.
    Sysctl "sysctl",
    /// Others that change what is lvsmesh's.
    Drift "drift",
    /// Reverse-path filtering.
    RpFilter "rp-filter",
    /// Room for tunnels' headers.
    Mtu "mtu",
    /// Whether a director can forward to the real servers.
    Forwarding "forwarding",
    /// Clocks of members.
    Clock "clock",
    /// Free space for the agent's data.
    Space "space",
    /// How long the disk takes.
    Fsync "fsync",
    /// Where `run_dir` is.
    RunDir "run-dir",
    /// The limit of open files.
    OpenFiles "open-files",
    /// Whether the lease comes before other programs.
    Priority "priority",
    /// The failure of one node would take the VIPs down.
    Redundancy "redundancy",
    /// The routing daemon that announces routed VIP groups.
    Bgp "bgp",
    /// A tracked item fails.
    Tracking "tracking",
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What was looked at.
    pub check: Check,
    /// How much it matters.
    pub severity: Severity,
    /// What is wrong, with its values.
    pub what: String,
    /// What to do.
    pub remedy: String,
}

impl Finding {
    /// What keeps lvsmesh from working.
    #[must_use]
    pub fn fault(check: Check, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check, severity: Severity::Fault, what: what.into(), remedy: remedy.into() }
    }

    /// What will hurt later.
    #[must_use]
    pub fn warning(check: Check, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::fault(check, what, remedy) }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, "; {}", self.remedy) }
    }
}
