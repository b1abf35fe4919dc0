//! The observed kernel state, and the record of which parts lvsmesh owns.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::addresses_and_sysctls::{Address, SettingChange, Sysctl};
use super::conntrack::ObservedConntrack;
use super::ipvs_settings::{BACKUP_ONLY, Globals, SyncDaemon, SyncRole, Timeout};
use super::ipvs_table::{ServiceKey, Table};
use super::{firewall_marks, forwarding};

/// The state read from one machine's kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The IPVS table. `None` if the kernel has no IPVS, or if the table was not read because the node is not a
    /// director and owns no service.
    pub table: Option<Table>,
    /// Every IPv4 and IPv6 address, by interface.
    pub addresses: BTreeSet<Address>,
    /// Values of the sysctls that plans name.
    pub sysctls: BTreeMap<Sysctl, i64>,
    /// The sysctls that make this machine forward the plan's NAT replies. They follow from its routes and its kernel.
    pub reply_sysctls: BTreeSet<Sysctl>,
    /// The global IPVS settings. `None` if the kernel has no IPVS or they were not read.
    pub globals: Option<Globals>,
    /// Tunnel endpoints and NAT return routes.
    pub paths: forwarding::ObservedPaths,
    /// The nftables rules that set firewall marks.
    pub marks: firewall_marks::ObservedMarks,
    /// The nftables rules for `notrack` and source NAT.
    pub conntrack: ObservedConntrack,
}

impl Observed {
    /// Whether `backup_only` is in effect, so that packets pass IPVS whatever its table has.
    #[must_use]
    pub fn ignores_ipvs_table(&self) -> bool {
        let mut daemons = self.globals.iter().flat_map(|it| &it.daemons);
        daemons.any(|it| it.role == SyncRole::Backup)
            && self.sysctls.get(&Sysctl(BACKUP_ONLY.to_owned())) == Some(&1)
    }
}

impl Owned {
    /// Whether lvsmesh has started this running sync daemon.
    #[must_use]
    pub fn includes_daemon(&self, running: &SyncDaemon) -> bool {
        running.is_for_copy() || self.daemons.iter().any(|it| it.matches_running(running))
    }
}

/// The ownership record: the kernel objects that lvsmesh manages. Each is recorded on disk *before* it is created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owned {
    /// IPVS services, including all their destinations.
    pub services: BTreeSet<ServiceKey>,
    /// Pairs of interface name and address.
    pub addresses: BTreeSet<(String, IpAddr)>,
    /// Sysctls that were changed.
    pub sysctls: BTreeMap<Sysctl, SettingChange>,
    /// IPVS timeouts that were changed, in seconds.
    pub timeouts: BTreeMap<Timeout, SettingChange>,
    /// Sync daemons that lvsmesh started, with the requested settings.
    pub daemons: BTreeSet<SyncDaemon>,
    /// Tunnel endpoints and NAT return routes.
    pub paths: forwarding::OwnedPaths,
    /// Whether lvsmesh owns the nftables table of firewall marks.
    pub marks: bool,
    /// Whether lvsmesh owns the nftables table for `notrack` and source NAT.
    pub conntrack: bool,
    pub found: Found,
}

/// What other programs had created before lvsmesh needed it (ADR 0007). The marks outlast a reboot, because those
/// programs may start after the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// IPVS services that are left to another VRRP daemon.
    pub services: BTreeSet<ServiceKey>,
    /// Found services that lvsmesh has taken over. They are handed back if the daemon serves again.
    pub taken: BTreeSet<ServiceKey>,
    /// VIPs on `lo`. They are added if they are missing, but never removed.
    pub addresses: BTreeSet<IpAddr>,
}
