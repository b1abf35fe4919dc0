//! Addresses and sysctls of a machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

/// The interface that carries VIPs for which the kernel must not answer ARP or neighbour solicitations.
pub const LOOPBACK: &str = "lo";

/// One address on one interface.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    pub interface: String,
    pub address: IpAddr,
    /// Prefix length.
    pub prefix: u8,
    /// Whether the address has lvsmesh's protocol mark (`IFA_PROTO`, Linux 5.18 and later).
    pub marked: bool,
}

/// A sysctl below `/proc/sys/`, with slashes: `net/ipv4/conf/all/arp_ignore`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sysctl(pub String);

impl std::fmt::Display for Sysctl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The desired value of a sysctl.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Want {
    /// A lower bound, for settings where a higher value is safer.
    AtLeast(i64),
    Exactly(i64),
}

impl Want {
    /// Whether `value` satisfies the requirement.
    #[must_use]
    pub const fn accepts(self, value: i64) -> bool {
        match self {
            Self::AtLeast(min) => value >= min,
            Self::Exactly(desired) => value == desired,
        }
    }

    /// Returns the value to write if the current value is not accepted.
    #[must_use]
    pub const fn value(self) -> i64 {
        match self {
            Self::AtLeast(value) | Self::Exactly(value) => value,
        }
    }
}

impl std::fmt::Display for Want {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AtLeast(min) => write!(f, "at least {min}"),
            Self::Exactly(value) => value.fmt(f),
        }
    }
}

/// Records a sysctl or IPVS timeout that lvsmesh changed, so that the change can be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SettingChange {
    /// The original value, restored when lvsmesh no longer needs the setting.
    pub before: i64,
    /// The value that lvsmesh wrote. If another program has changed it since, the original value is not restored.
    pub ours: i64,
}

/// Sysctls that stop the kernel from answering ARP for a VIP on `lo` and from using the VIP as the sender of ARP
/// requests (`ip-sysctl.rst`, Linux 6.1). The kernel uses the maximum of the `all` and per-interface values.
const ARP_SYSCTLS: [(&str, i64); 4] = [
    ("net/ipv4/conf/all/arp_announce", 2),
    ("net/ipv4/conf/all/arp_ignore", 1),
    ("net/ipv4/conf/lo/arp_announce", 2),
    ("net/ipv4/conf/lo/arp_ignore", 1),
];

/// Returns the minimum sysctl values required before `addresses` are added to `lo`. IPv6 needs none, because the kernel
/// answers neighbour solicitations only for addresses of the receiving interface (`ndisc_recv_ns`, net/ipv6/ndisc.c).
pub(crate) fn arp_sysctls(addresses: &BTreeSet<IpAddr>) -> impl Iterator<Item = (Sysctl, i64)> {
    let needed = if addresses.iter().any(IpAddr::is_ipv4) { &ARP_SYSCTLS[..] } else { &[] };
    needed.iter().map(|&(name, min)| (Sysctl(name.to_owned()), min))
}

/// Whether the sysctl suppresses ARP for a VIP on `lo`.
pub(super) fn is_arp_sysctl(name: &Sysctl) -> bool {
    name.0.ends_with("/arp_ignore") || name.0.ends_with("/arp_announce")
}
