//! A node's desired kernel state. [`crate::kernel_target`] computes it, and [`diff`](super::diff()) compares it with
//! the observed state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::addresses_and_sysctls::{Sysctl, Want};
use super::conntrack::ConntrackRules;
use super::firewall_marks::Marks;
use super::forwarding::{GuePort, Paths, Route, Rule, Tunnel};
use super::ip_forwarding::NatReplies;
use super::ipvs_settings::WantedGlobals;
use super::ipvs_table::{ServiceKey, Table};
use crate::model::Vip;

/// The desired kernel state of one node. A [`Plan`](super::Plan) has the operations that reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodePlan {
    /// The document revision that the plan was computed from.
    pub revision: u64,
    /// The IPVS table. Empty unless the node is a director. A director that is also a real server for a VIP has that
    /// VIP's services only while it holds the VIP.
    pub table: Table,
    /// The node's network configuration as a real server.
    pub real_server: RealServerConfig,
    /// Director settings other than the IPVS table. Empty unless the node is a director.
    pub director: DirectorSettings,
    /// The VIP groups that this node claims as holder: the non-routed groups that it holds or may hold.
    pub vips: Vec<Vip>,
}

/// The network configuration that a node needs to serve as a real server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RealServerConfig {
    /// VIPs that must be on `lo`.
    pub addresses: BTreeSet<IpAddr>,
    /// Minimum sysctl values, set before any address is added: `arp_ignore` 1 and `arp_announce` 2 on `all` and `lo`.
    /// Empty if no IPv4 address is needed.
    pub sysctls: BTreeMap<Sysctl, i64>,
    /// Tunnel endpoints and NAT return routes.
    pub paths: Paths,
}

/// A director's kernel settings other than the IPVS table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirectorSettings {
    /// IPVS timeouts and the sync daemon.
    pub globals: WantedGlobals,
    /// The `net/ipv4/vs/` sysctls, those that NAT needs, and those that suppress ARP for
    /// [`addresses`](Self::addresses).
    pub sysctls: BTreeMap<Sysctl, Want>,
    pub marks: Marks,
    /// The nftables rules for `notrack` and source NAT.
    pub conntrack: ConntrackRules,
    /// VIPs in responder mode, for which the agent answers ARP instead of the kernel. They must be on `lo` on holders
    /// and standbys. The exception is a VIP that this node uses as its NAT gateway, which is included only while the
    /// node is the holder.
    pub addresses: BTreeSet<IpAddr>,
    /// For each routed VIP group, the addresses that this node forwards and the services on each.
    pub routed: BTreeMap<String, BTreeMap<IpAddr, BTreeSet<ServiceKey>>>,
    /// The NAT replies to forward. Empty if [`sysctls`](Self::sysctls) turn on forwarding for all interfaces.
    pub nat_replies: NatReplies,
}

impl DirectorSettings {
    /// Returns the services of all routed VIP groups.
    pub fn routed_services(&self) -> impl Iterator<Item = &ServiceKey> {
        self.routed.values().flat_map(BTreeMap::values).flatten()
    }
}

impl RealServerConfig {
    /// Returns the 64-bit FNV-1a hash of the configuration's canonical encoding. Equal digests imply equal
    /// configurations, except for a chance of 2^-64. Digests are stored in Raft log entries, so the encoding must never
    /// change.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut hash = Fnv1a::new();
        hash.update(b"lvsmesh real server side 1");
        for address in &self.addresses {
            hash.hash_address(*address);
        }
        for (name, min) in &self.sysctls {
            hash.update(b"s");
            hash.update(name.0.as_bytes());
            hash.update(&[0]);
            hash.update(&min.to_be_bytes());
        }
        // Empty `paths` add no bytes, so that the digests in stored readiness reports stay valid.
        let Paths { tunnels, ports, rules, routes } = &self.paths;
        for (name, Tunnel { kind, local, number: _, checksum, ipv4, ipv6 }) in tunnels {
            hash.update(b"t");
            hash.update(name.as_bytes());
            hash.update(&[0]);
            hash.update(kind.name().as_bytes());
            hash.update(&[0]);
            hash.hash_address(*local);
            hash.update(&[u8::from(*checksum), u8::from(*ipv4), u8::from(*ipv6)]);
        }
        for GuePort { ipv6, port } in ports {
            hash.update(b"g");
            hash.update(&[u8::from(*ipv6)]);
            hash.update(&port.to_be_bytes());
        }
        for Rule { source, protocol, first, last, table } in rules {
            hash.update(b"r");
            hash.hash_address(*source);
            hash.update(&[protocol.number()]);
            hash.update(&first.to_be_bytes());
            hash.update(&last.to_be_bytes());
            hash.update(&table.to_be_bytes());
        }
        for Route { table, gateway } in routes {
            hash.update(b"d");
            hash.update(&table.to_be_bytes());
            hash.hash_address(*gateway);
        }
        hash.0
    }

    /// Splits the configuration into independently checked items: each VIP, each IP version of a tunnel, and each GUE
    /// port, rule and route. An item includes its prerequisites. Its key is the same in every configuration and is
    /// stored in Raft log entries.
    #[must_use]
    pub fn items(&self) -> Vec<(u64, Self)> {
        let with_key = |bare: Self| (bare.digest(), bare);
        let path_item = |paths: Paths| with_key(Self { paths, ..Self::default() });
        let mut items = Vec::new();
        for address in &self.addresses {
            let bare = Self { addresses: [*address].into(), ..Self::default() };
            let (key, mut item) = with_key(bare);
            if address.is_ipv4() {
                item.sysctls.clone_from(&self.sysctls);
            }
            items.push((key, item));
        }
        let Paths { tunnels, ports, rules, routes } = &self.paths;
        for (name, tunnel) in tunnels {
            let versions = [Tunnel { ipv6: false, ..*tunnel }, Tunnel { ipv4: false, ..*tunnel }];
            for single_version in versions.into_iter().filter(|it| it.ipv4 || it.ipv6) {
                let tunnels = [(name.clone(), single_version)].into();
                items.push(path_item(Paths { tunnels, ..Paths::default() }));
            }
        }
        for port in ports {
            items.push(path_item(Paths { ports: [*port].into(), ..Paths::default() }));
        }
        for rule in rules {
            let (key, mut item) = path_item(Paths { rules: [*rule].into(), ..Paths::default() });
            item.paths.routes.extend(routes.iter().filter(|route| route.table == rule.table));
            items.push((key, item));
        }
        for route in routes {
            items.push(path_item(Paths { routes: [*route].into(), ..Paths::default() }));
        }
        items
    }

    /// Whether this configuration includes all of `part`. Ignores sysctls, which follow from the addresses.
    pub(crate) fn covers(&self, part: &Self) -> bool {
        self.addresses.is_superset(&part.addresses) && self.paths.covers(&part.paths)
    }
}

/// The 64-bit FNV-1a hash. It is unkeyed, and stable across machines and versions.
pub(crate) struct Fnv1a(pub(crate) u64);

impl Fnv1a {
    pub(crate) const fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    pub(crate) fn hash_address(&mut self, address: IpAddr) {
        match address {
            IpAddr::V4(address) => {
                self.update(&[4]);
                self.update(&address.octets());
            }
            IpAddr::V6(address) => {
                self.update(&[6]);
                self.update(&address.octets());
            }
        }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
}
