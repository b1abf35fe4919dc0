//! What a machine's kernel has, and what of that is ours.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::addresses_and_sysctls::{Address, Raised, Sysctl};
use super::ipvs_settings::{Globals, SyncDaemon, Timeout};
use super::ipvs_table::{ServiceKey, Table};
use super::{firewall_marks, forwarding};

/// What was read from one machine's kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The IPVS table; `None` if this kernel has no IPVS, or it was not asked because the node is no director and the owner record
    /// names no service.
    pub table: Option<Table>,
    /// Every IPv4 and IPv6 address, by interface.
    pub addresses: BTreeSet<Address>,
    /// Values of the sysctls that plans name.
    pub sysctls: BTreeMap<Sysctl, i64>,
    /// What belongs to IPVS as a whole; `None` if there is no IPVS or it was not asked.
    pub globals: Option<Globals>,
    /// Tunnels' ends and ways back.
    pub paths: forwarding::Seen,
    /// Firewall marks.
    pub marks: firewall_marks::Seen,
}

/// What lvsmesh put into this machine's kernel, as recorded on its disk *before* it was put there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owned {
    /// Services, with all their destinations.
    pub services: BTreeSet<ServiceKey>,
    /// Addresses: interface and address.
    pub addresses: BTreeSet<(String, IpAddr)>,
    /// Sysctls that were changed.
    pub sysctls: BTreeMap<Sysctl, Raised>,
    /// IPVS timeouts that were changed, in seconds.
    pub timeouts: BTreeMap<Timeout, Raised>,
    /// Synchronisation daemons that were started, as they were asked for.
    pub daemons: BTreeSet<SyncDaemon>,
    /// Tunnels' ends and ways back.
    pub paths: forwarding::Ours,
    /// The nftables table of marks.
    pub marks: bool,
}
