//! The machines and links of a run, and their addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::document::{CLIENT, LVS_1, LVS_2};
use crate::lab::Lab;

pub(super) const DIRECTORS: [(&str, Ipv4Addr); 2] = [LVS_1, LVS_2];

/// The links on which the machines have addresses. The agents use the first.
pub(super) const NUMBERED_LINKS: [Link; 3] = [
    Link { name: "eth0", number: 3 },
    Link { name: "eth1", number: 1 },
    Link { name: "eth2", number: 2 },
];

/// A link on which the machines have only link-local addresses.
pub(super) const BARE_LINK: Link = Link { name: "eth3", number: 5 };

/// A link without VIPs, which fails on the first director.
pub(super) const FAILING_LINK: Link = Link { name: "eth4", number: 4 };

pub(super) const VIP_LINKS: [Link; 4] =
    [NUMBERED_LINKS[0], NUMBERED_LINKS[1], NUMBERED_LINKS[2], BARE_LINK];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Link {
    pub(super) name: &'static str,
    /// Distinguishes the link's subnets.
    number: u8,
}

impl Link {
    /// Returns the subnet of the machines' own addresses.
    pub(super) fn own_subnet(self, is_ipv6: bool) -> Subnet {
        match is_ipv6 {
            true => Subnet::V6([0xfd00, self.number.into(), 0]),
            false if self == NUMBERED_LINKS[0] => Subnet::V4([192, 168, 3]),
            false => Subnet::V4([10, self.number, 0]),
        }
    }

    /// Returns a subnet in which only the VIPs of one instance are.
    pub(super) fn outside_subnet(self, is_ipv6: bool, instance: u8) -> Subnet {
        match is_ipv6 {
            true => Subnet::V6([0xfd01, instance.into(), self.number.into()]),
            false => Subnet::V4([10, 100 + instance, self.number]),
        }
    }
}

/// A /24 or a /64, by its first three octets or groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subnet {
    V4([u8; 3]),
    V6([u16; 3]),
}

impl Subnet {
    /// Returns a subnet that is on no link. Those of one `block` are in one /16 or /32.
    pub(super) fn remote(is_ipv6: bool, block: u8, number: u8) -> Self {
        match is_ipv6 {
            true => Self::V6([0xfd02, block.into(), number.into()]),
            false => Self::V4([172, 16 + block, number]),
        }
    }

    pub(super) fn host(self, number: u8) -> IpAddr {
        match self {
            Self::V4([a, b, c]) => Ipv4Addr::new(a, b, c, number).into(),
            Self::V6([a, b, c]) => Ipv6Addr::new(a, b, c, 0, 0, 0, 0, number.into()).into(),
        }
    }

    pub(super) const fn prefix_len(self) -> u8 {
        match self {
            Self::V4(_) => 24,
            Self::V6(_) => 64,
        }
    }
}

impl std::fmt::Display for Subnet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.host(0), self.prefix_len())
    }
}

/// Returns the last octet of a director's addresses.
pub(super) const fn director_host(director: usize) -> u8 {
    DIRECTORS[director].1.octets()[3]
}

/// Creates two directors that forward packets, and a client that has the addresses of the `gateways`.
pub(super) fn build(gateways: &BTreeSet<(Link, IpAddr)>) -> Lab {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, CLIENT]);
    let added_links = [NUMBERED_LINKS[1], NUMBERED_LINKS[2], BARE_LINK, FAILING_LINK];
    for link in added_links {
        lab.add_network(link.name, [10, link.number, 0]);
    }
    for node in lab.nodes() {
        let mut script = format!("ip -4 address flush dev {}\n", BARE_LINK.name);
        for link in added_links.into_iter().filter(|link| *link != BARE_LINK) {
            let address = link.own_subnet(true).host(node.address.octets()[3]);
            script += &format!("ip address add {address}/64 dev {}\n", link.name);
        }
        lab.run_on(&node.name, &script);
    }
    for (name, _) in DIRECTORS {
        lab.run_on(
            name,
            "cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding",
        );
    }
    let mut script = String::new();
    for (link, gateway) in gateways {
        // An answer to a neighbour solicitation needs a route back.
        let prefix = if gateway.is_ipv6() { "/64" } else { "" };
        script += &format!("ip address add {gateway}{prefix} dev {}\n", link.name);
    }
    lab.run_on(CLIENT.0, &script);
    lab
}
