//! Selects the hosts to probe on an interface, and the source address for each.
//!
//! Probes are sent from the interface's own address, because one from the unspecified address looks like an address
//! conflict to a host that is starting (RFC 5227 §2.1.1, RFC 4862 §5.4.3). Only hosts that the document names are probed
//! from 0.0.0.0, if the interface has no IPv4 address. IPv6 always has a link-local address for that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use lvsmesh_core::failover::{Inquiries, Neighbours};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::state::State;
use lvsmesh_kernel::FrameWatch;
use lvsmesh_kernel::interface::Interface;

/// Maximum number of members, besides the directors, that stand in for a gateway.
const MAX_WITNESSES: usize = 3;
/// With fewer other members on a segment, nobody can tell who is cut off.
const MIN_MEMBERS: usize = 2;

/// The known addresses of the other members.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Members {
    /// The addresses that each director last reported. They stay while it is silent.
    directors: BTreeMap<NodeId, BTreeSet<IpAddr>>,
    /// The addresses with which the remaining members joined.
    others: Vec<Vec<IpAddr>>,
}

impl Members {
    /// Returns whether anything changed.
    pub(super) fn update(&mut self, state: &State, own_id: NodeId, inquiries: &Inquiries) -> bool {
        let mut next = Self::default();
        for member in state.members().filter(|it| it.id != own_id) {
            let reported =
                inquiries.get(&member.id).map(|it| &it.addresses).filter(|it| !it.is_empty());
            match reported.or_else(|| self.directors.get(&member.id)) {
                Some(addresses) => drop(next.directors.insert(member.id, addresses.clone())),
                None => next.others.push(member.addresses.clone()),
            }
        }
        std::mem::replace(self, next) != *self
    }
}

/// The hosts that may show that an interface reaches its network.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Candidates<'a> {
    pub(super) arbiters: &'a [IpAddr],
    /// The default gateways in the kernel.
    pub(super) gateways: &'a [IpAddr],
    /// The gateways of the document's routes.
    pub(super) route_gateways: &'a [IpAddr],
}

/// An interface and the hosts to probe on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) ifindex: u32,
    pub(super) mac: Mac,
    pub(super) neighbours: Neighbours,
    /// Whether the references include gateways of the document's routes. Those may ignore a director that has no
    /// address on the link, so their silence counts only while they answer another director.
    pub(super) has_route_gateway: bool,
    /// The source address of the probes to each neighbour.
    pub(super) sources: BTreeMap<IpAddr, IpAddr>,
    /// The interface's addresses that a packet filter can tell from the VIPs.
    pub(super) own_addresses: Vec<IpAddr>,
}

impl Segment {
    /// Returns `None` if the interface has no MAC address. Without candidates, other members are the references.
    pub(super) fn new(
        link: &Interface,
        vips: &BTreeSet<IpAddr>,
        candidates: Candidates<'_>,
        members: &Members,
    ) -> Option<Self> {
        let own: Vec<&IpNet> =
            link.addresses.iter().filter(|own| !vips.contains(&own.addr())).collect();
        let is_link_local =
            |address: IpAddr| matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
        let source = |target: IpAddr| match target {
            // Use the address with the longest common prefix, because routers ignore requests from other subnets.
            IpAddr::V4(target) => {
                let distance = |own: &IpNet| match own.addr() {
                    IpAddr::V4(own) => Some(own.to_bits() ^ target.to_bits()),
                    IpAddr::V6(_) => None,
                };
                let nearest = own.iter().filter_map(|own| Some((distance(own)?, own.addr()))).min();
                nearest.filter(|(distance, _)| *distance > 0).map(|(_, own)| own)
            }
            IpAddr::V6(_) => own.iter().map(|own| own.addr()).find(|own| is_link_local(*own)),
        };
        let networks = || own.iter().filter(|own| !is_link_local(own.addr()));
        let is_neighbour = |address: &&IpAddr| {
            !vips.contains(*address)
                && networks().any(|it| it.contains(*address))
                && source(**address).is_some()
        };
        let directors: BTreeSet<IpAddr> = members
            .directors
            .values()
            .filter_map(|it| it.iter().find(is_neighbour))
            .copied()
            .collect();
        let lacks_ipv4 = !own.iter().any(|own| own.addr().is_ipv4());
        let any_source = |target: IpAddr| {
            source(target)
                .or((lacks_ipv4 && target.is_ipv4()).then_some(Ipv4Addr::UNSPECIFIED.into()))
        };
        let Candidates { arbiters, gateways, route_gateways } = candidates;
        let uses_routes = arbiters.is_empty() && networks().next().is_none();
        let named = if uses_routes { route_gateways } else { arbiters };
        let mut references: BTreeSet<IpAddr> =
            named.iter().copied().filter(|it| any_source(*it).is_some()).collect();
        let has_route_gateway = uses_routes && !references.is_empty();
        if arbiters.is_empty() {
            references.extend(gateways.iter().filter(|it| source(**it).is_some()));
        }
        let has_gateway = !references.is_empty();
        if arbiters.is_empty() && gateways.is_empty() && !has_gateway {
            let witnesses = members.others.iter().filter_map(|it| it.iter().find(is_neighbour));
            references.extend(witnesses.take(MAX_WITNESSES).chain(&directors));
            if references.len() < MIN_MEMBERS {
                references.clear();
            }
        }
        let sources =
            references.union(&directors).filter_map(|it| Some((*it, any_source(*it)?))).collect();
        let vip_endings: BTreeSet<u32> = vips.iter().map(FrameWatch::compared_bits).collect();
        let is_distinct = |it: &IpAddr| !vip_endings.contains(&FrameWatch::compared_bits(it));
        let own_addresses = own.iter().map(|it| it.addr()).filter(is_distinct).collect();
        let own = networks().map(|own| own.addr()).min_by_key(IpAddr::is_ipv6);
        let neighbours = Neighbours { own, references, has_gateway, directors };
        Some(Self {
            ifindex: link.index,
            mac: link.mac?,
            neighbours,
            has_route_gateway,
            sources,
            own_addresses,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses<T: FromIterator<IpAddr>>(text: &str) -> T {
        text.split_whitespace().map(|it| it.parse().unwrap()).collect()
    }

    fn segment(own: &str, gateways: &str, director: &str, others: &[&str]) -> Segment {
        let own = own.split(' ').map(|it| it.parse().unwrap()).collect();
        let members = Members {
            directors: [(NodeId(2), addresses(director))].into(),
            others: others.iter().map(|it| addresses(it)).collect(),
        };
        let link = Interface { index: 2, mac: Some([2; 6]), addresses: own };
        let gateways: Vec<IpAddr> = addresses(gateways);
        let candidates = Candidates { gateways: &gateways, ..Candidates::default() };
        Segment::new(&link, &addresses("192.0.2.100"), candidates, &members).unwrap()
    }

    #[test]
    fn members_on_the_segment_stand_in_for_a_gateway_unless_only_one_is_there() {
        let references = |gateways: &str, others: &[&str]| {
            segment("192.0.2.100/24 192.0.2.1/24", gateways, "10.0.0.2 192.0.2.2", others)
                .neighbours
                .references
        };
        assert_eq!(references("192.0.2.254", &["192.0.2.3"]), addresses("192.0.2.254"));
        assert_eq!(references("", &["10.0.0.3 192.0.2.3"]), addresses("192.0.2.2 192.0.2.3"));
        assert_eq!(references("", &["10.0.0.3", "192.0.2.100"]), addresses(""));
        assert_eq!(
            references("", &["192.0.2.3", "192.0.2.4", "192.0.2.5", "192.0.2.6"]).len(),
            1 + MAX_WITNESSES
        );
    }

    #[test]
    fn own_addresses_include_none_that_ends_like_a_vip() {
        let found = segment("192.0.2.100/24 192.0.2.1/24 fe80::c000:264/64", "", "192.0.2.2", &[]);
        assert_eq!(found.own_addresses, addresses::<Vec<_>>("192.0.2.1"));
    }

    #[test]
    fn director_is_probed_at_its_global_address_from_an_address_that_is_no_vip() {
        let found = segment(
            "192.0.2.100/24 fe80::1/64 2001:db8::1/64 192.0.2.1/24",
            "fe80::fe",
            "192.0.2.2",
            &[],
        );
        assert_eq!(found.neighbours.own, "192.0.2.1".parse().ok());
        assert_eq!(
            found.sources.into_values().collect::<Vec<_>>(),
            addresses::<Vec<_>>("192.0.2.1 fe80::1")
        );
        let found = segment("fe80::1/64 2001:db8::1/64", "fe80::fe", "fe80::2 2001:db8::2", &[]);
        assert_eq!(
            (found.neighbours.own, found.neighbours.directors),
            ("2001:db8::1".parse().ok(), addresses("2001:db8::2"))
        );
    }

    #[test]
    fn only_hosts_that_the_document_names_are_probed_without_an_own_address() {
        const BARE: &str = "192.0.2.100/24 fe80::1/64";
        const NUMBERED: &str = "192.0.2.1/24";
        #[rustfmt::skip]
        let cases = [
            // own      arbiters     gateways     routes       probes                      from routes
            (BARE,     ["192.0.2.7", "192.0.2.8", "192.0.2.9"], "192.0.2.7 from 0.0.0.0",   false),
            (BARE,     ["",          "192.0.2.8", "192.0.2.9"], "192.0.2.9 from 0.0.0.0",   true),
            (BARE,     ["",          "",          "fe80::9"],   "fe80::9 from fe80::1",     true),
            (BARE,     ["",          "192.0.2.8", ""],          "",                         false),
            ("",       ["fe80::7",   "",          ""],          "",                         false),
            (NUMBERED, ["",          "192.0.2.8", "192.0.2.9"], "192.0.2.8 from 192.0.2.1", false),
            (NUMBERED, ["192.0.2.1", "",          ""],          "",                         false),
        ];
        for (own, hosts, expected, has_route_gateway) in cases {
            let own = own.split_whitespace().map(|it| it.parse().unwrap()).collect();
            let link = Interface { index: 2, mac: Some([2; 6]), addresses: own };
            let [arbiters, gateways, route_gateways] = &hosts.map(addresses::<Vec<_>>);
            let candidates = Candidates { arbiters, gateways, route_gateways };
            let vips = addresses("192.0.2.100");
            let found = Segment::new(&link, &vips, candidates, &Members::default()).unwrap();
            let probes = found.sources.iter().map(|(to, from)| format!("{to} from {from}"));
            assert_eq!(Vec::from_iter(probes).join(", "), expected, "{hosts:?}");
            assert_eq!(found.has_route_gateway, has_route_gateway, "{hosts:?}");
        }
    }
}
