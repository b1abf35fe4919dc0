//! Addresses and sysctls of a machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

/// The interface that carries VIPs for which the kernel is to answer nobody.
pub const LOOPBACK: &str = "lo";

/// One address on one interface.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// Interface name.
    pub interface: String,
    /// The address.
    pub address: IpAddr,
    /// Prefix length.
    pub prefix: u8,
    /// Whether it carries lvsmesh's protocol mark (`IFA_PROTO`, Linux 5.18 and later).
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

/// What a sysctl should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Want {
    /// This, or more: settings of which more is safer.
    AtLeast(i64),
    /// This and nothing else.
    Exactly(i64),
}

impl Want {
    /// Whether a value will do.
    #[must_use]
    pub const fn accepts(self, value: i64) -> bool {
        match self {
            Self::AtLeast(least) => value >= least,
            Self::Exactly(wanted) => value == wanted,
        }
    }

    /// What is written where it will not.
    #[must_use]
    pub const fn value(self) -> i64 {
        match self {
            Self::AtLeast(value) | Self::Exactly(value) => value,
        }
    }
}

impl std::fmt::Display for Want {
    /// `at least 1`, `1`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AtLeast(least) => write!(f, "at least {least}"),
            Self::Exactly(value) => value.fmt(f),
        }
    }
}

/// What was done to a sysctl or a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Raised {
    /// The value found there, to be given back.
    pub before: i64,
    /// The value written. If something else is there when the sysctl is given back, somebody wanted it so, and it stays.
    pub ours: i64,
}

/// What keeps a VIP on `lo` from answering ARP, and the machine from asking with it as sender (`ip-sysctl.rst`, Linux 6.1). The kernel takes
/// the highest of `all` and the interface's own.
const ARP_SYSCTLS: [(&str, i64); 4] = [
    ("net/ipv4/conf/all/arp_announce", 2),
    ("net/ipv4/conf/all/arp_ignore", 1),
    ("net/ipv4/conf/lo/arp_announce", 2),
    ("net/ipv4/conf/lo/arp_ignore", 1),
];

/// What these addresses need before they are on `lo`: a kernel that is quiet about those of IPv4. About those of IPv6 every kernel is: it answers
/// solicitations for addresses of the interface that they come in by (`ndisc_recv_ns`, net/ipv6/ndisc.c).
pub(crate) fn arp_sysctls(addresses: &BTreeSet<IpAddr>) -> impl Iterator<Item = (Sysctl, i64)> {
    let needed = if addresses.iter().any(IpAddr::is_ipv4) { &ARP_SYSCTLS[..] } else { &[] };
    needed.iter().map(|&(name, least)| (Sysctl(name.to_owned()), least))
}

/// Whether a sysctl keeps a VIP on `lo` from answering ARP.
pub(super) fn guards_arp(name: &Sysctl) -> bool {
    name.0.ends_with("/arp_ignore") || name.0.ends_with("/arp_announce")
}
