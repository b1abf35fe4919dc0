//! The common output of all importers: VIP groups and per-address services, before they get document names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::{
    Fleet, Garp, Pool, RealServer, Service, SetName, VipRoute, VipRule, Vrrp,
};

/// The parsed input of one import, from which the document is built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Draft {
    /// Fleet settings. The name is not set yet.
    pub fleet: Fleet,
    pub groups: Vec<Group>,
    /// Entries that differ only in their statement IDs become one service.
    pub entries: Vec<Entry>,
}

/// A draft VIP group: addresses that fail over together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    /// The name in the source configuration, from which the VIP group's name is derived.
    pub name: String,
    pub interface: String,
    pub vrrp: Vrrp,
    /// The group's addresses, each with the ID of the input statement that lists it.
    pub addresses: Vec<(IpAddr, usize)>,
    /// The subset of `addresses` that adverts omit.
    pub excluded: BTreeSet<IpAddr>,
    /// Prefix lengths by address. May include addresses of other groups.
    pub prefixes: BTreeMap<IpAddr, u8>,
    /// Whether `interface` may have no IP address of its own. Set if keepalived sent no adverts on that interface.
    pub unnumbered: bool,
    pub routes: Vec<VipRoute>,
    pub rules: Vec<VipRule>,
    pub garp: Garp,
    /// Directors, most preferred first.
    pub preference: Vec<String>,
    pub failover_set: SetName,
    /// The only directors that may hold the group. Empty allows all.
    pub directors: Vec<String>,
    /// ID of the statement that defines the group.
    pub origin: usize,
}

impl Group {
    /// Creates a group with default settings and no addresses.
    pub(crate) fn with_defaults(name: &str, interface: &str, vrid: u8, origin: usize) -> Self {
        Self {
            name: name.to_owned(),
            interface: interface.to_owned(),
            vrrp: Vrrp::new(vrid),
            addresses: Vec::new(),
            excluded: BTreeSet::new(),
            prefixes: BTreeMap::new(),
            unnumbered: false,
            routes: Vec::new(),
            rules: Vec::new(),
            garp: Garp::default(),
            preference: Vec::new(),
            failover_set: SetName::DEFAULT,
            directors: Vec::new(),
            origin,
        }
    }

    pub(crate) fn advert_interface(&self) -> &str {
        self.vrrp.interface.as_deref().unwrap_or(&self.interface)
    }
}

/// One service on one address, or for one firewall mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The service's address, or `None` for a fwmark service.
    pub address: Option<IpAddr>,
    /// Whether the service is IPv6. A fwmark service has no address to derive that from.
    pub ipv6: bool,
    /// Service settings. The service, VIP group and pool names are not set yet.
    pub service: Service,
    /// The service's pool. The name is not set yet.
    pub pool: Pool,
    /// ID of the statement that defines the service.
    pub origin: usize,
    /// ID of the statement that lists the address or fwmark: the `virtual_server`, or a `virtual_server_group` line.
    pub listen: usize,
    /// Statement ID of each real server, in the pool's order.
    pub real_servers: Vec<usize>,
    /// The sorry server and its statement ID. `pool.sorry` has the quorum that activates it.
    pub sorry: Option<(RealServer, usize)>,
}
