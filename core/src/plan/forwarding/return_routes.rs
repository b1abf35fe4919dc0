//! The way back of translated connections.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;

use crate::model::Protocol;
use crate::plan::addresses_and_sysctls::{Address, LOOPBACK, Sysctl};

/// Routing tables of our own: one for each VIP group that is a gateway.
pub const TABLES: RangeInclusive<u32> = 7400..=8399;

/// Priority of our policy rules: after the table `local` (0), before `main` (32766).
pub const PRIORITY: u32 = 7400;

/// Answers of one service of one real server look up a table of ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rule {
    /// The real server's address: what answers come from.
    pub source: IpAddr,
    /// Transport protocol.
    pub protocol: Protocol,
    /// The lowest port that answers come from.
    pub first: u16,
    /// The highest.
    pub last: u16,
    /// Of [`TABLES`].
    pub table: u32,
}

/// The default route of a table of ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Route {
    /// Of [`TABLES`]. IPv4 and IPv6 have tables of their own.
    pub table: u32,
    /// The inside VIP.
    pub gateway: IpAddr,
}

impl std::fmt::Display for Rule {
    /// As `ip rule` has it: `from 192.0.2.3 ipproto tcp sport 80 lookup 7400`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "from {} ipproto {} sport {}", self.source, self.protocol.name(), self.first)?;
        if self.last != self.first {
            write!(f, "-{}", self.last)?;
        }
        write!(f, " lookup {}", self.table)
    }
}

impl std::fmt::Display for Route {
    /// As `ip route` has it: `default via 192.0.2.1 table 7400`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "default via {} table {}", self.gateway, self.table)
    }
}

/// The `accept_redirects` of each interface whose network has one of `ends`, the [two ends of IPv6 ways back](super::Paths::ipv6_ends). They must be 0.
///
/// A director that forwards an answer by the interface that it came in by sends a redirect, and IPv6 cannot be told not to. Linux obeys one that
/// quotes an open connection, whoever sent it (`tcp_v6_err`), and then answers that client past the director. The setting of `all` has no effect.
#[must_use]
pub fn redirect_sysctls(
    ends: &BTreeSet<IpAddr>,
    addresses: &BTreeSet<Address>,
) -> BTreeSet<Sysctl> {
    let has_an_end = |own: &&Address| {
        IpNet::new(own.address, own.prefix)
            .is_ok_and(|network| ends.iter().any(|end| network.contains(end)))
    };
    addresses
        .iter()
        .filter(|own| own.interface != LOOPBACK)
        .filter(has_an_end)
        .map(|own| Sysctl(format!("net/ipv6/conf/{}/accept_redirects", own.interface)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_interfaces_on_the_way_back_ignore_redirects() {
        let addresses = [
            ("lo", "fd00:1::200", 128),
            ("to-gateway", "fd00:1::3", 64),
            ("by-dhcp", "fd00:2::3", 128),
            ("other", "fd00:3::3", 64),
            ("other", "10.0.0.3", 8),
        ]
        .map(|(interface, address, prefix)| Address {
            interface: interface.into(),
            address: address.parse().unwrap(),
            prefix,
            marked: false,
        });
        let ends = ["fd00:1::200", "fd00:2::3"].map(|end| end.parse().unwrap());
        let expected = ["by-dhcp", "to-gateway"]
            .map(|name| Sysctl(format!("net/ipv6/conf/{name}/accept_redirects")));
        assert_eq!(redirect_sysctls(&ends.into(), &addresses.into()), expected.into());
    }
}
