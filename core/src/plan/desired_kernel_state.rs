//! What one node's kernel should look like: [`crate::kernel_planner`] works it out, and [`diff`](super::diff()) compares it with what is there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::addresses_and_sysctls::{Sysctl, Want};
use super::firewall_marks::Marks;
use super::forwarding::{GuePort, Paths, Route, Rule, Tunnel};
use super::ipvs_settings::WantedGlobals;
use super::ipvs_table::{ServiceKey, Table};
use crate::model::Vip;

/// What one node's kernel should look like.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodePlan {
    /// The revision it comes from.
    pub revision: u64,
    /// The IPVS table, empty on a node that is no director. A dual-role node has services only of VIP groups that it holds.
    pub table: Table,
    /// The realserver side.
    pub real_server: RealServerSide,
    /// What a director needs beside the table; nothing on a node that is none.
    pub director: DirectorSide,
    /// The VIP groups that this node would claim as holder: on a director all that are not routed, none elsewhere.
    pub vips: Vec<Vip>,
}

/// What a node needs in order to answer as a real server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RealServerSide {
    /// VIPs that must be on `lo`.
    pub addresses: BTreeSet<IpAddr>,
    /// Sysctls that must have at least this value, before any address is added (`arp_ignore` 1 and `arp_announce` 2, on `all` and `lo`).
    /// Empty where no address is needed.
    pub sysctls: BTreeMap<Sysctl, i64>,
    /// The ends of tunnels, and ways back through the director.
    pub paths: Paths,
}

/// What a director needs of its machine beside the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirectorSide {
    /// Timeouts and the synchronisation daemon.
    pub globals: WantedGlobals,
    /// Sysctls: those below `net/ipv4/vs/`, what lets translated connections pass, and what keeps the kernel quiet about [`addresses`](Self::addresses).
    pub sysctls: BTreeMap<Sysctl, Want>,
    /// Firewall marks that it gives.
    pub marks: Marks,
    /// VIPs that must be on `lo`, whether this node holds or not: those that an agent answers for instead of the kernel. One through which this node's
    /// own answers go back as a real server's is among them only while it holds.
    pub addresses: BTreeSet<IpAddr>,
    /// By routed VIP group: the addresses that this node has a table for, each with its services.
    pub routed: BTreeMap<String, BTreeMap<IpAddr, BTreeSet<ServiceKey>>>,
}

impl DirectorSide {
    /// The services of routed VIP groups.
    pub fn routed_services(&self) -> impl Iterator<Item = &ServiceKey> {
        self.routed.values().flat_map(BTreeMap::values).flatten()
    }
}

impl RealServerSide {
    /// A number that two sides share if and only if (but for a chance of 2^-64) they are equal: FNV-1a over their canonical bytes. Part of
    /// log entries, so it never changes its meaning.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut hash = Fnv1a::new();
        hash.update(b"lvsmesh real server side 1");
        for address in &self.addresses {
            hash.address(*address);
        }
        for (name, least) in &self.sysctls {
            hash.update(b"s");
            hash.update(name.0.as_bytes());
            hash.update(&[0]);
            hash.update(&least.to_be_bytes());
        }
        // What came later adds nothing where it is empty: sides that need none of it keep the digest that they had.
        let Paths { tunnels, ports, rules, routes } = &self.paths;
        for (name, Tunnel { kind, local, number: _, checksum, ipv4, ipv6 }) in tunnels {
            hash.update(b"t");
            hash.update(name.as_bytes());
            hash.update(&[0]);
            hash.update(kind.name().as_bytes());
            hash.update(&[0]);
            hash.address(*local);
            hash.update(&[u8::from(*checksum), u8::from(*ipv4), u8::from(*ipv6)]);
        }
        for GuePort { ipv6, port } in ports {
            hash.update(b"g");
            hash.update(&[u8::from(*ipv6)]);
            hash.update(&port.to_be_bytes());
        }
        for Rule { source, protocol, first, last, table } in rules {
            hash.update(b"r");
            hash.address(*source);
            hash.update(&[protocol.number()]);
            hash.update(&first.to_be_bytes());
            hash.update(&last.to_be_bytes());
            hash.update(&table.to_be_bytes());
        }
        for Route { table, gateway } in routes {
            hash.update(b"d");
            hash.update(&table.to_be_bytes());
            hash.address(*gateway);
        }
        hash.0
    }

    /// The side's independent parts: each VIP, each IP version of a tunnel, each port, rule and route. A part comes with what else it needs, and with
    /// a key that is the same in every side that has it. Keys are part of log entries.
    #[must_use]
    pub fn items(&self) -> Vec<(u64, Self)> {
        let of = |paths: Paths| Self { paths, ..Self::default() };
        let mut items = Vec::new();
        let mut add = |bare: Self, complete: &dyn Fn(&mut Self)| {
            let (key, mut item) = (bare.digest(), bare);
            complete(&mut item);
            items.push((key, item));
        };
        for address in &self.addresses {
            let bare = Self { addresses: [*address].into(), ..Self::default() };
            add(bare, &|item| {
                if address.is_ipv4() {
                    item.sysctls.clone_from(&self.sysctls);
                }
            });
        }
        let Paths { tunnels, ports, rules, routes } = &self.paths;
        for (name, tunnel) in tunnels {
            let versions = [Tunnel { ipv6: false, ..*tunnel }, Tunnel { ipv4: false, ..*tunnel }];
            for one in versions.into_iter().filter(|one| one.ipv4 || one.ipv6) {
                add(
                    of(Paths { tunnels: [(name.clone(), one)].into(), ..Paths::default() }),
                    &|_| {},
                );
            }
        }
        for port in ports {
            add(of(Paths { ports: [*port].into(), ..Paths::default() }), &|_| {});
        }
        for rule in rules {
            let leads = routes.iter().filter(|route| route.table == rule.table);
            add(of(Paths { rules: [*rule].into(), ..Paths::default() }), &|item| {
                item.paths.routes.extend(leads.clone());
            });
        }
        for route in routes {
            add(of(Paths { routes: [*route].into(), ..Paths::default() }), &|_| {});
        }
        items
    }

    /// Whether everything that `part` needs is in it, sysctls aside, which follow from the addresses.
    pub(crate) fn covers(&self, part: &Self) -> bool {
        self.addresses.is_superset(&part.addresses) && self.paths.covers(&part.paths)
    }
}

/// Fowler, Noll and Vo's hash 1a of 64 bits: no secret, the same on every machine and in every version.
pub(crate) struct Fnv1a(pub(crate) u64);

impl Fnv1a {
    pub(crate) const fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    fn address(&mut self, address: IpAddr) {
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
