//! Policy rules and routes that send NAT replies back through the director.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;

use crate::kernel_diff::addresses_and_sysctls::{Address, LOOPBACK, Sysctl};
use crate::model::Protocol;

/// Routing table IDs that lvsmesh uses, one for each VIP group that is a gateway.
pub const TABLES: RangeInclusive<u32> = 7400..=8399;

/// Priority of lvsmesh's policy rules: after the `local` table (0) and before `main` (32766).
pub const PRIORITY: u32 = 7400;

/// A policy rule that sends a real server's replies for one service to a return routing table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rule {
    /// The source address of the replies, which is the real server's address.
    pub source: IpAddr,
    pub protocol: Protocol,
    /// The lowest source port of the replies.
    pub first: u16,
    /// The highest source port of the replies.
    pub last: u16,
    /// The routing table to look up, within [`TABLES`].
    pub table: u32,
}

/// The default route of a return routing table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Route {
    /// The routing table, within [`TABLES`]. IPv4 and IPv6 tables are separate.
    pub table: u32,
    /// The next hop: the director's VIP on the real servers' network.
    pub gateway: IpAddr,
}

impl std::fmt::Display for Rule {
    /// Formats the rule like `ip rule`: `from 192.0.2.3 ipproto tcp sport 80 lookup 7400`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "from {} ipproto {} sport {}", self.source, self.protocol.name(), self.first)?;
        if self.last != self.first {
            write!(f, "-{}", self.last)?;
        }
        write!(f, " lookup {}", self.table)
    }
}

impl std::fmt::Display for Route {
    /// Formats the route like `ip route`: `default via 192.0.2.1 table 7400`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "default via {} table {}", self.gateway, self.table)
    }
}

/// Returns the `accept_redirects` sysctls that must be 0: one for each interface whose network contains an [IPv6 return
/// route endpoint](super::Paths::ipv6_ends).
///
/// A director sends a redirect when it forwards a reply out of the interface it arrived on, and IPv6 has no setting to
/// prevent that. Linux accepts a redirect from any sender if it quotes an open connection (`tcp_v6_err`), and its
/// replies then bypass the director. The `all` setting has no effect.
#[must_use]
pub fn redirect_sysctls(
    endpoints: &BTreeSet<IpAddr>,
    addresses: &BTreeSet<Address>,
) -> BTreeSet<Sysctl> {
    let contains_endpoint = |local: &&Address| {
        IpNet::new(local.address, local.prefix)
            .is_ok_and(|network| endpoints.iter().any(|endpoint| network.contains(endpoint)))
    };
    addresses
        .iter()
        .filter(|local| local.interface != LOOPBACK)
        .filter(contains_endpoint)
        .map(|local| Sysctl(format!("net/ipv6/conf/{}/accept_redirects", local.interface)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_return_route_interfaces_ignore_redirects() {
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
