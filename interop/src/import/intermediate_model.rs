//! What every importer finds, before it has names: VIP groups, and services on addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::{Fleet, Garp, Pool, RealServer, Service, VipRoute, VipRule, Vrrp};

/// Everything that one import found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// Without a name.
    pub fleet: Fleet,
    pub groups: Vec<Group>,
    pub entries: Vec<Entry>,
}

/// Addresses that move together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// As the other program calls it; becomes a name of ours.
    pub name: String,
    pub interface: String,
    pub vrrp: Vrrp,
    /// Each with the statement that names it.
    pub addresses: Vec<(IpAddr, usize)>,
    /// Those of them that adverts do not name.
    pub excluded: BTreeSet<IpAddr>,
    /// The prefix lengths of addresses, perhaps of others too.
    pub prefixes: BTreeMap<IpAddr, u8>,
    /// keepalived sent no adverts on its interface, which so needed no address.
    pub unnumbered: bool,
    pub routes: Vec<VipRoute>,
    pub rules: Vec<VipRule>,
    pub garp: Garp,
    /// Directors, most preferred first.
    pub preference: Vec<String>,
    /// The statement that it comes from.
    pub origin: usize,
}

impl Group {
    /// A group without addresses, with every default.
    pub fn bare(name: &str, interface: &str, vrid: u8, origin: usize) -> Self {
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
            origin,
        }
    }
}

/// One service on one address, or for one firewall mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// `None`: a firewall mark.
    pub address: Option<IpAddr>,
    /// The family, which of a mark nothing else tells.
    pub ipv6: bool,
    /// Its names are empty.
    pub service: Service,
    /// Its name is empty.
    pub pool: Pool,
    /// The statement that it comes from.
    pub origin: usize,
    /// The statement that names the address, where that is another one.
    pub listen: usize,
    /// The statement of each real server, in the pool's order.
    pub real_servers: Vec<usize>,
    /// What stands in for the pool, and its statement; the pool says when.
    pub sorry: Option<(RealServer, usize)>,
}
