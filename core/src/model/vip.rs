//! A VIP group: addresses that move together.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use super::failover_set::SetName;
use super::keywords::keyword_enum;
use super::routed_vips::Routed;
use super::routes_and_rules::{VipRoute, VipRule};

/// A group of addresses that share a VRID, an interface and a holder. A routed group has none of the three.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vip {
    /// 1 to 63 characters of `[a-z0-9-]`, unique among VIP groups.
    pub name: String,
    /// All addresses, at most 255, starting with the advertised ones. IPv4 and IPv6 may be mixed. No address is in two
    /// groups, except a link-local one on different interfaces. Link-local addresses are not [served](Self::served).
    pub addresses: Vec<IpAddr>,
    /// Number of trailing addresses that adverts omit, at most 200. This is the document's `excluded` and keepalived's
    /// `virtual_ipaddress_excluded`.
    pub excluded: usize,
    /// Name of the directors' interface for the addresses: 1 to 15 bytes.
    pub interface: String,
    pub attach: Attach,
    /// Names of directors, most preferred first. Unlisted directors follow in order of ID.
    pub preference: Vec<String>,
    pub garp: Garp,
    pub vrrp: Vrrp,
    /// On-link hosts whose ARP or NDP replies show that this node can reach its clients: at most 8, and no VIPs. A
    /// holder without a quorum needs a reply from one of them. If empty, the interface's default gateways are used, or
    /// only the carrier if there are none.
    pub arbiters: Vec<IpAddr>,
    /// Prefix length of each VIP that has one. The holder installs a route to each such network.
    pub prefixes: BTreeMap<IpAddr, u8>,
    /// Whether the interface may lack an IPv4 address of its own.
    pub unnumbered: bool,
    /// Routes that the holder installs.
    pub routes: Vec<VipRoute>,
    /// Policy rules that the holder installs.
    pub rules: Vec<VipRule>,
    /// Route announcement settings, used only with [`Attach::Routed`].
    pub routed: Routed,
    /// Whether the holder waits to claim the VIPs until no other host answers ARP or NDP for them.
    pub probe: bool,
    /// Kernel labels of IPv4 addresses, such as `eth0:1`: 1 to 15 bytes. Only with [`Attach::Address`].
    pub labels: Vec<(IpAddr, String)>,
    /// The set of groups with which this one moves. Always the default for a routed group.
    pub failover_set: SetName,
    /// Names of the only directors that may hold the group. Empty allows all. A routed group uses
    /// [`Routed::directors`] instead.
    pub directors: Vec<String>,
    /// Whether the fleet only watches the group: no agent claims it, or changes its kernel for it (ADR 0007).
    ///
    /// Such a group is *on trial*, usually beside keepalived. This is unrelated to a change that awaits confirmation.
    pub trial: bool,
    /// Whether one IPv4 VIP in each subnet is added with its prefix length, unless an address of the machine overlaps
    /// that subnet. Only with [`Attach::Address`].
    pub keep_prefix: bool,
}

impl Vip {
    /// Maximum length of an address label in bytes, which the kernel sets.
    pub const MAX_LABEL_LEN: usize = 15;

    /// Creates a group with default settings.
    #[must_use]
    pub fn new(name: &str, interface: &str, vrid: u8, addresses: Vec<IpAddr>) -> Self {
        Self {
            name: name.to_owned(),
            addresses,
            excluded: 0,
            interface: interface.to_owned(),
            attach: Attach::default(),
            preference: Vec::new(),
            garp: Garp::default(),
            vrrp: Vrrp::new(vrid),
            arbiters: Vec::new(),
            prefixes: BTreeMap::new(),
            unnumbered: false,
            probe: true,
            labels: Vec::new(),
            failover_set: SetName::DEFAULT,
            directors: Vec::new(),
            routes: Vec::new(),
            rules: Vec::new(),
            routed: Routed::default(),
            trial: false,
            keep_prefix: false,
        }
    }

    /// Creates a routed group with default settings.
    #[must_use]
    pub fn new_routed(name: &str, addresses: Vec<IpAddr>) -> Self {
        Self { attach: Attach::Routed, ..Self::new(name, "", 0, addresses) }
    }

    /// Whether the group's directors all announce it to a router, instead of one holding it.
    #[must_use]
    pub fn is_routed(&self) -> bool {
        self.attach == Attach::Routed
    }

    /// Formats one of the group's addresses, with its prefix length if it has one.
    #[must_use]
    pub fn format_address(&self, address: IpAddr) -> String {
        self.prefixes
            .get(&address)
            .map_or_else(|| address.to_string(), |length| format!("{address}/{length}"))
    }

    /// Returns the label of one of the group's addresses, if it has one.
    #[must_use]
    pub fn label(&self, address: IpAddr) -> Option<&str> {
        self.labels
            .iter()
            .find(|(labelled, _)| *labelled == address)
            .map(|(_, label)| label.as_str())
    }

    /// Returns the holder's routes in an order in which they can be added. A VIP's network gets no route if
    /// one of `interface_addresses` or an earlier VIP has the same network and prefix length.
    #[must_use]
    pub fn holder_routes(&self, interface_addresses: &[IpNet]) -> Vec<VipRoute> {
        let mut connected: Vec<IpNet> = interface_addresses.iter().map(IpNet::trunc).collect();
        let mut routes = Vec::new();
        for address in self.served() {
            let network =
                self.prefixes.get(&address).and_then(|length| IpNet::new(address, *length).ok());
            if let Some(network) = network.map(|it| it.trunc()).filter(|it| !connected.contains(it))
            {
                connected.push(network);
                let (interface, source) = (Some(self.interface.clone()), Some(address));
                routes.push(VipRoute { interface, source, ..VipRoute::new(network) });
            }
        }
        routes.extend(self.routes.iter().cloned());
        routes.sort_by_key(|route| route.via.is_some());
        routes
    }

    /// The group's virtual MAC address, if it uses one (RFC 9568 §7.3).
    #[must_use]
    pub fn virtual_mac(&self) -> Option<[u8; 6]> {
        let family = if self.is_ipv6_only() { 2 } else { 1 };
        self.vrrp.virtual_mac.then_some([0, 0, 0x5e, 0, family, self.vrrp.vrid])
    }

    /// Returns the addresses that services listen on. Link-local addresses are excluded, because they are valid only on
    /// one link.
    pub fn served(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.addresses.iter().copied().filter(|address| match address {
            IpAddr::V4(_) => true,
            IpAddr::V6(address) => !address.is_unicast_link_local(),
        })
    }

    /// Returns what identifies one of the group's addresses in the document. For a link-local address, that includes
    /// the interface.
    #[must_use]
    pub fn scoped(&self, address: IpAddr) -> (IpAddr, Option<&str>) {
        let is_link_local = matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
        (address, is_link_local.then_some(&self.interface))
    }

    /// Whether a node serves any part of the group. A link-local address proves nothing, because another group may have
    /// it too. For a group without other addresses, the node's claim decides.
    pub fn is_served_by(
        &self,
        has_claim: bool,
        mut has_address: impl FnMut(IpAddr) -> bool,
    ) -> bool {
        match (self.served().next(), self.addresses.as_slice()) {
            (Some(_), _) => self.served().any(has_address),
            (None, []) => has_claim,
            (None, link_local) => has_claim && link_local.iter().any(|it| has_address(*it)),
        }
    }

    /// Returns the addresses that adverts may list.
    #[must_use]
    pub fn advertised(&self) -> &[IpAddr] {
        let count = self.addresses.len().saturating_sub(self.excluded);
        self.addresses.get(..count).unwrap_or_default()
    }

    /// Returns the interface on which the group's adverts are sent and received.
    #[must_use]
    pub fn advert_interface(&self) -> &str {
        self.vrrp.interface.as_deref().unwrap_or(&self.interface)
    }

    /// Returns the advert interface if it is not the group's own.
    #[must_use]
    pub fn separate_advert_interface(&self) -> Option<&str> {
        self.vrrp.interface.as_deref().filter(|name| *name != self.interface)
    }

    /// Returns the addresses that stand for the group: a machine that answers for all of them holds it. There are few,
    /// because their probes are sent at once, and every reply must fit into a socket's buffer.
    #[must_use]
    pub fn representatives(&self) -> &[IpAddr] {
        const MAX_COUNT: usize = 20;
        self.advertised().get(..MAX_COUNT).unwrap_or_else(|| self.advertised())
    }

    /// Returns the VIPs that are probed with ARP or NDP before a claim. If empty, only adverts reveal another master.
    #[must_use]
    pub fn probed(&self) -> &[IpAddr] {
        if self.probe { self.representatives() } else { &[] }
    }

    /// Whether all advertised addresses are IPv6. VRRP then runs over IPv6, whose VRIDs are separate from those of
    /// IPv4.
    #[must_use]
    pub fn is_ipv6_only(&self) -> bool {
        !self.advertised().is_empty() && self.advertised().iter().all(IpAddr::is_ipv6)
    }
}

/// Timing of the holder's gratuitous ARP (RFC 5227 §3) and unsolicited neighbour advertisements (RFC 4861 §7.2.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Garp {
    /// Number of announcements per address after a claim, 1 to 100. The first nine are sent within five seconds at
    /// growing intervals, and the rest one second apart.
    pub repeat: u8,
    /// Interval of the periodic announcements that follow: 1 s to 24 h, default 30 s. Zero disables them.
    pub refresh: Duration,
    /// Minimum gap between two frames on the group's interface, across all groups, for switches that rate-limit them.
    /// Up to 1 s, default zero.
    pub interval: Duration,
}

impl Default for Garp {
    fn default() -> Self {
        Self { repeat: 9, refresh: Duration::from_secs(30), interval: Duration::ZERO }
    }
}

keyword_enum!(
    /// How packets for the addresses reach a director.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub enum Attach as "attach mode" {
        /// The address is always on every director's `lo`, where the kernel does not answer ARP or NDP for it. The
        /// holder's agent answers instead, checking the lease for each reply. A link-local address is not put on `lo`;
        /// it is only answered and announced, for use as a gateway.
        #[default]
        Responder = "responder",
        /// The address is added to the interface on claim and removed on release. The kernel answers ARP and NDP for
        /// it.
        Address = "address",
        /// There is no holder: each director puts the address on a dummy device, and its routing daemon announces it.
        Routed = "routed",
    }
);

/// A group's VRRP settings (RFC 9568, or RFC 3768 for version 2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vrrp {
    /// Virtual router ID, 1 to 255, unique per advert interface and IP version, except as [`Self::interface`] allows.
    pub vrid: u8,
    /// Default 2, as in keepalived. An IPv6-only group must set 3.
    pub version: VrrpVersion,
    /// Version 2: 1 to 255 whole seconds. Version 3: 10 ms to 40.95 s in steps of 10 ms. Default 1 s.
    pub advert_interval: Duration,
    /// 1 to 254, default 200. All directors use the same priority, so that a foreign backup does not see it drop on
    /// failover.
    pub priority: u8,
    /// VRRP authentication; version 2 only.
    pub auth: Option<Auth>,
    /// Version 3 over IPv4 only: whether the checksum covers a pseudo-header.
    pub checksum: Checksum,
    pub coexist: Coexist,
    pub peers: Peers,
    /// Whether the addresses use the virtual router MAC address, which moves with them.
    pub virtual_mac: bool,
    /// The directors' source addresses for adverts: at most 32, of the adverts' family, and no VIPs. Each director uses
    /// the first one that it has, or else an address of the interface.
    pub sources: Vec<IpAddr>,
    /// The interface for adverts, instead of the group's. Groups that set the same one, with the same VRID and IP
    /// version, are one virtual router.
    pub interface: Option<String>,
}

impl Vrrp {
    /// Creates VRRP settings with default values.
    #[must_use]
    pub fn new(vrid: u8) -> Self {
        Self {
            vrid,
            version: VrrpVersion::default(),
            advert_interval: Duration::from_secs(1),
            priority: 200,
            auth: None,
            checksum: Checksum::default(),
            coexist: Coexist::default(),
            peers: Peers::default(),
            virtual_mac: false,
            interface: None,
            sources: Vec::new(),
        }
    }
}

/// The destinations of a group's adverts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Peers {
    /// To every router on the segment.
    #[default]
    Multicast,
    /// To all other directors, at their addresses of the adverts' family, and to the listed non-member routers. The
    /// list has at most 32 unique addresses and no VIPs.
    Unicast(Vec<IpAddr>),
}

impl Peers {
    /// The keywords used in the document.
    pub const WORDS: [&'static str; 2] = ["multicast", "unicast"];

    /// Returns the keyword used in the document.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Multicast => Self::WORDS[0],
            Self::Unicast(_) => Self::WORDS[1],
        }
    }

    /// Returns the listed non-member routers.
    #[must_use]
    pub fn listed(&self) -> &[IpAddr] {
        match self {
            Self::Multicast => &[],
            Self::Unicast(listed) => listed,
        }
    }
}

/// VRRP version on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VrrpVersion {
    /// RFC 3768.
    #[default]
    V2,
    /// RFC 9568.
    V3,
}

impl VrrpVersion {
    /// Returns the version number on the wire.
    #[must_use]
    pub const fn number(self) -> u8 {
        match self {
            Self::V2 => 2,
            Self::V3 => 3,
        }
    }
}

/// VRRPv2 authentication (RFC 2338 §5.3.6). Provides no security, because the password is sent in clear text.
#[derive(Clone, PartialEq, Eq)]
pub enum Auth {
    /// Simple text password, 1 to 8 bytes.
    Pass(String),
}

impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pass(…)")
    }
}

keyword_enum!(
    /// The coverage of the VRRPv3 checksum over IPv4.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Checksum as "checksum" {
        /// The message and an IPv4 pseudo-header. This is the default of keepalived and FRR.
        #[default]
        Pseudo = "pseudo",
        /// The message only, as sent by Cisco and Juniper.
        Plain = "plain",
    }
);

keyword_enum!(
    /// The holder's behaviour when a foreign VRRP master is present.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Coexist as "coexist policy" {
        /// The holder keeps its lease but stays silent while it receives adverts from a foreign master that predates
        /// its claim or wins the RFC 9568 election.
        #[default]
        Yield = "yield",
        /// The holder preempts a foreign master that loses the RFC 9568 election, and otherwise yields. It first sends
        /// only adverts, and claims the VIP once that master is silent and no host answers ARP or NDP for it.
        Contest = "contest",
    }
);
