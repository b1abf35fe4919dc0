//! Compares a machine's own addresses with its registration, the VIP groups and the pools.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::finding::{Check, Finding};
use crate::fleet::address_report::{MAX_REPORTED_ADDRESSES, is_global};
use crate::kernel_target::Interfaces;
use crate::model::{AllowedDirectors, PoolIndex};
use crate::model::{Document, Member, Role, Vip};
use crate::state::State;

/// Maximum number of addresses that are considered for one interface.
const MAX_ADDRESSES: usize = 256;
/// Maximum number of similar findings.
const MAX_FINDINGS: usize = 5;

/// A network interface of a member's machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnInterface {
    /// The names by which a document can refer to it, the preferred one first.
    pub names: Vec<String>,
    pub has_mac: bool,
    /// Its addresses, except VIPs, loopback addresses and link-local addresses.
    pub addresses: Vec<IpNet>,
}

impl OwnInterface {
    /// Describes the interface that the kernel calls `name`.
    #[must_use]
    pub fn new(
        name: &str,
        has_mac: bool,
        addresses: &[IpNet],
        mapping: &Interfaces,
        vips: &BTreeSet<IpAddr>,
    ) -> Self {
        let aliases = mapping.0.keys().map(String::as_str).filter(|it| *it != name);
        let names = aliases.chain([name]).filter(|it| mapping.local(it) == name);
        let is_own = |it: &IpNet| is_global(it.addr()) && !vips.contains(&it.addr());
        Self {
            names: names.map(str::to_owned).collect(),
            has_mac,
            addresses: addresses.iter().copied().filter(is_own).take(MAX_ADDRESSES).collect(),
        }
    }

    /// Returns the subnet of each of its addresses that has one.
    pub fn subnets(&self) -> impl Iterator<Item = IpNet> {
        self.addresses.iter().filter(|it| it.prefix_len() < it.max_prefix_len()).map(IpNet::trunc)
    }

    fn subnet_of(&self, address: IpAddr) -> Option<IpNet> {
        self.subnets().filter(|it| it.contains(&address)).max_by_key(IpNet::prefix_len)
    }
}

/// Returns those of `addresses` that the machine does not have. Without any interface, nothing is known.
#[must_use]
pub fn missing_addresses(addresses: &[IpAddr], interfaces: &[OwnInterface]) -> Vec<IpAddr> {
    let is_present =
        |address| interfaces.iter().flat_map(|it| &it.addresses).any(|it| it.addr() == address);
    let checked = addresses.iter().copied().filter(|it| is_global(*it) && !interfaces.is_empty());
    checked.filter(|it| !is_present(*it)).collect()
}

/// Returns a finding for each registered address that the machine of node `name` does not have.
#[must_use]
pub fn lost_address_findings(
    name: &str,
    roles: &BTreeSet<Role>,
    addresses: &[IpAddr],
    interfaces: &[OwnInterface],
) -> Vec<Finding> {
    let role_name = |role: &Role| match role {
        Role::Director => "director",
        Role::RealServer => "realserver",
    };
    let roles = roles.iter().map(role_name).collect::<Vec<_>>().join(",");
    let remedy = format!(
        "restore the address. Or run `systemctl stop lvs-agent` on {name}; \
         `lvsctl token create --roles {roles}` on another director; and the printed command on {name}, with \
         `--replace --address NEW`. In a fleet of two nodes, or if all machines have moved, see \
         docs/recovery.md"
    );
    let finding = |address| {
        let problem = format!(
            "this node is registered with address {address}, which this machine does not have"
        );
        Finding::warning(Check::Configuration, problem, remedy.as_str())
    };
    missing_addresses(addresses, interfaces).into_iter().map(finding).collect()
}

/// Returns the interface of a VIP group, if the machine has it.
#[must_use]
pub fn interface_of<'a>(vip: &Vip, interfaces: &'a [OwnInterface]) -> Option<&'a OwnInterface> {
    interfaces.iter().find(|it| it.names.contains(&vip.interface))
}

/// A VIP whose subnet is on another interface than its group's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MisplacedVip<'a> {
    group: &'a str,
    address: IpAddr,
    configured: &'a str,
    matching: &'a str,
    subnet: IpNet,
    /// Whether another address of the group is in a subnet of its interface.
    is_group_mixed: bool,
}

impl<'a> MisplacedVip<'a> {
    /// Returns the group's first such VIP. A missing interface is a fault of its own.
    #[must_use]
    pub fn find(vip: &'a Vip, interfaces: &'a [OwnInterface]) -> Option<Self> {
        let own = interface_of(vip, interfaces)?;
        let mut outside = vip.addresses.iter().filter(|it| own.subnet_of(**it).is_none());
        outside.find_map(|&address| {
            let matches = interfaces
                .iter()
                .filter_map(|it| Some((it.subnet_of(address)?, it.names.first()?)));
            let (subnet, matching) = matches.max_by_key(|(subnet, _)| subnet.prefix_len())?;
            // With a longer prefix of its own, the VIP is in another network than that one.
            let narrower = subnet.prefix_len() + 1..subnet.max_prefix_len();
            if vip.prefixes.get(&address).is_some_and(|it| narrower.contains(it)) {
                return None;
            }
            let is_group_mixed = vip.addresses.iter().any(|it| own.subnet_of(*it).is_some());
            Some(Self {
                group: &vip.name,
                address,
                configured: &vip.interface,
                matching,
                subnet,
                is_group_mixed,
            })
        })
    }

    /// Returns the command that moves the group to the matching interface, unless that would misplace another VIP.
    #[must_use]
    pub fn command(&self) -> Option<String> {
        (!self.is_group_mixed)
            .then(|| format!("lvsctl vip set {} interface={}", self.group, self.matching))
    }

    fn to_finding(&self) -> Finding {
        let remedy = match self.command() {
            Some(command) => format!(
                "run `{command}`; if the directors' interfaces have different names, set `interfaces` at the top of \
                 agent.toml instead"
            ),
            None => format!("move {} to a VIP group on {}", self.address, self.matching),
        };
        Finding::warning(Check::Interface, self.to_string(), remedy)
    }
}

impl fmt::Display for MisplacedVip<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, address, configured, matching, subnet, .. } = self;
        write!(
            f,
            "VIP group {group} uses {configured}, but the subnet of {address} ({subnet}) is on {matching}, so clients \
             there may not reach it"
        )
    }
}

/// Returns a note if a VIP is in no subnet of the machine, although its interface has one of that family.
fn off_subnet_note(vip: &Vip, interfaces: &[OwnInterface]) -> Option<Finding> {
    let own = interface_of(vip, interfaces)?;
    let address = vip.addresses.iter().copied().find(|address| {
        is_global(*address)
            && own.subnets().any(|it| it.addr().is_ipv4() == address.is_ipv4())
            && interfaces.iter().all(|it| it.subnet_of(*address).is_none())
    })?;
    Some(Finding::note(
        Check::Interface,
        format!("{address} of VIP group {} is in no subnet of this machine", vip.name),
        format!("check the address, unless a router sends it to the network of {}", vip.interface),
    ))
}

/// The real servers that need a VIP on their machine, but belong to no member.
#[derive(Debug)]
pub struct UnmanagedServers<'a> {
    /// The first pool of each address.
    pools: BTreeMap<IpAddr, &'a str>,
    state: &'a State,
}

impl<'a> UnmanagedServers<'a> {
    /// Collects those of `document`, which need not be the current one.
    #[must_use]
    pub fn new(state: &'a State, document: &'a Document) -> Self {
        let reported = state.reported_owners();
        let owned: BTreeSet<&IpAddr> =
            state.members().flat_map(|it| &it.addresses).chain(reported.keys()).collect();
        let (mut pools, mut visited) = (BTreeMap::new(), BTreeSet::new());
        let index = PoolIndex::new(document);
        for service in &document.services {
            if !visited.insert((&service.pool, service.forwarding.keeps_ports())) {
                continue;
            }
            for pool in index.tiers(service) {
                for server in state.real_servers(pool) {
                    let needs_vip = service.forwarding_to(server).keeps_ports();
                    if needs_vip && !owned.contains(&server.address) {
                        pools.entry(server.address).or_insert(pool.name.as_str());
                    }
                }
            }
        }
        Self { pools, state }
    }

    /// Returns whether this has an address that `before` has not.
    #[must_use]
    pub fn has_more_than(&self, before: &Self) -> bool {
        self.pools.keys().any(|address| !before.pools.contains_key(address))
    }

    /// Returns a finding for each of them that is on the machine of `member`, and that a report cannot make its own.
    #[must_use]
    pub fn findings(&self, member: &Member, interfaces: &[OwnInterface]) -> Vec<Finding> {
        // IPVS delivers to a local address by itself.
        if member.is_director() && self.state.members().filter(|it| it.is_director()).count() == 1 {
            return Vec::new();
        }
        let own = interfaces.iter().flat_map(|it| &it.addresses).map(IpNet::addr);
        let finding = |address: IpAddr| {
            let pool = self.pools.get(&address)?;
            let (cause, remedy) = self.cause_and_remedy(member, address)?;
            let problem = format!(
                "pool {pool} lists {address}, but {} sets up no VIP for it, because {cause}",
                member.name
            );
            Some(Finding::warning(Check::Configuration, problem, remedy))
        };
        own.filter_map(finding).take(MAX_FINDINGS).collect()
    }

    /// Returns `None` if `member` is about to report `address`, and to set itself up.
    fn cause_and_remedy(&self, member: &Member, address: IpAddr) -> Option<(String, String)> {
        let state = self.state;
        let is_rival = |other: &&Member| {
            other.id != member.id && state.reported_addresses(other.id).contains(&address)
        };
        if let Some(Member { name, .. }) = state.members().find(is_rival) {
            let remedy = format!(
                "remove the address from one of the machines; if {name} is gone, run `lvsctl node remove {name}`"
            );
            return Some((format!("{name} reports that address too"), remedy));
        }
        (state.reported_addresses(member.id).len() >= MAX_REPORTED_ADDRESSES).then(|| {
            let cause = format!("a node reports at most {MAX_REPORTED_ADDRESSES} addresses");
            let remedy = "add it to `addresses` in that node's agent.toml, and rejoin the node (docs/recovery.md)";
            (cause, remedy.to_owned())
        })
    }
}

/// Finds lost addresses, misplaced VIPs and unregistered real servers on the machine of `member`.
#[must_use]
pub fn check_addressing(
    state: &State,
    member: &Member,
    interfaces: &[OwnInterface],
) -> Vec<Finding> {
    let document = state.document();
    let allowed = AllowedDirectors::new(document);
    let groups = || document.held().filter(|vip| allowed.may_hold(&vip.failover_set, member));
    let misplaced =
        groups().filter_map(|vip| Some(MisplacedVip::find(vip, interfaces)?.to_finding()));
    let notes = groups().filter_map(|vip| off_subnet_note(vip, interfaces));
    let servers = UnmanagedServers::new(state, document).findings(member, interfaces);
    let lost = lost_address_findings(&member.name, &member.roles, &member.addresses, interfaces);
    let of_groups = misplaced.take(MAX_FINDINGS).chain(notes.take(MAX_FINDINGS));
    of_groups.chain(servers).chain(lost).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Candidate, Command};
    use crate::model::{Forwarding, NodeId, Pool, RealServer, Service};

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// Returns a machine whose `ens5` is `eth0` in documents, and has the VIP 192.0.2.100.
    fn machine() -> Vec<OwnInterface> {
        let mapping = Interfaces([("eth0".to_owned(), "ens5".to_owned())].into());
        let describe = |(name, addresses): (&str, &str)| {
            let addresses: Vec<IpNet> =
                addresses.split_whitespace().map(|it| it.parse().unwrap()).collect();
            OwnInterface::new(name, true, &addresses, &mapping, &[ip("192.0.2.100")].into())
        };
        let links = [
            ("lo", "127.0.0.1/8"),
            ("ens5", "192.0.2.1/24 fe80::1/64"),
            ("eth1", "198.51.100.1/24 2001:db8::1/64 fe80::2/64 192.0.2.100/24"),
            ("eth2", ""),
        ];
        links.map(describe).into()
    }

    #[test]
    fn vip_is_misplaced_only_if_another_interface_has_its_subnet() {
        #[rustfmt::skip]
        let cases = [
            // interface  address           matching  noted
            ("eth0",      "192.0.2.100",    None,         false),
            ("ens5",      "192.0.2.100",    None,         false),
            ("eth1",      "192.0.2.100",    Some("eth0"), false),
            ("eth2",      "192.0.2.100",    Some("eth0"), false),
            ("eth0",      "2001:db8::100",  Some("eth1"), false),
            ("eth0",      "fe80::100",      None,         false),
            ("eth0",      "203.0.113.100",  None,         true),
            ("eth2",      "203.0.113.100",  None,         false),
            ("missing",   "192.0.2.100",    None,         false),
        ];
        let machine = machine();
        for (interface, address, matching, is_noted) in cases {
            let vip = Vip::new("www", interface, 51, vec![ip(address)]);
            let found = MisplacedVip::find(&vip, &machine).map(|it| it.matching);
            let result = (found, off_subnet_note(&vip, &machine).is_some());
            assert_eq!(result, (matching, is_noted), "{address} on {interface}");
        }
    }

    #[test]
    fn group_is_not_moved_away_from_a_working_vip_or_from_its_own_network() {
        let machine = machine();
        let mut vip = Vip::new("www", "eth1", 51, vec![ip("192.0.2.100")]);
        let command = |vip: &Vip| {
            MisplacedVip::find(vip, &machine).map(|it| it.command().unwrap_or_default())
        };
        assert_eq!(command(&vip).unwrap(), "lvsctl vip set www interface=eth0");
        vip.addresses.push(ip("198.51.100.100"));
        assert_eq!(command(&vip).unwrap(), "");
        vip.prefixes.insert(ip("192.0.2.100"), 28);
        assert_eq!(command(&vip), None);
    }

    #[test]
    fn address_that_another_node_reports_is_a_finding_where_the_server_needs_the_vip() {
        let count = |role: Role, forwarding: Forwarding, server: &str| {
            let own = ip("192.0.2.1");
            let candidate = Candidate {
                name: "node".into(),
                roles: [role].into(),
                addresses: vec![own],
                grpc: (own, 7400).into(),
                lease: (own, 7401).into(),
            };
            let document = Document {
                pools: vec![Pool::new("web", vec![RealServer::new(ip(server), 80, 1)])],
                services: vec![Service { forwarding, ..Service::new("http", "www", 80, "web") }],
                ..Document::default()
            };
            let addresses = vec![ip("192.0.2.2")];
            let roles = [Role::RealServer].into();
            let rival = Candidate { name: "rival".into(), roles, addresses, ..candidate.clone() };
            let mut state = State::init("shop", candidate);
            state.apply(1, Command::Admit(rival));
            for id in [1, 2] {
                let addresses = [ip(server)].into();
                state.apply(1 + id, Command::Addresses { node: NodeId(id), addresses });
            }
            let member = state.member(NodeId(1)).unwrap();
            UnmanagedServers::new(&state, &document).findings(member, &machine()).len()
        };
        let direct = Service::new("http", "www", 80, "web").forwarding;
        assert_eq!(count(Role::RealServer, direct, "198.51.100.1"), 1);
        assert_eq!(count(Role::RealServer, direct, "192.0.2.1"), 0);
        assert_eq!(count(Role::RealServer, direct, "198.51.100.2"), 0);
        assert_eq!(count(Role::RealServer, Forwarding::Nat, "198.51.100.1"), 0);
        assert_eq!(count(Role::Director, direct, "198.51.100.1"), 0);
    }
}
