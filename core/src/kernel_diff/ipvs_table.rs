//! The kernel's representation of an IPVS table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::model::{Encapsulation, Protocol, TunnelChecksum, service_ports};

/// An IPVS table: services with their destinations.
pub type Table = BTreeMap<ServiceKey, VirtualService>;

/// Identifies a virtual service. Sorts like ipvsadm's listing: address services first, firewall marks last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServiceKey {
    /// Protocol, address and port.
    Address {
        protocol: Protocol,
        address: IpAddr,
        /// The port. 0 matches all ports and requires persistence.
        port: u16,
    },
    /// A firewall mark.
    Mark {
        /// Whether the service is for IPv6.
        ipv6: bool,
        /// The mark, not 0.
        mark: u32,
    },
}

impl ServiceKey {
    /// Formats the service's name as keepalived does.
    #[must_use]
    pub fn keepalived_name(&self) -> String {
        match self {
            Self::Address { protocol, address, port } => {
                format!("[{address}]:{}:{port}", protocol.name())
            }
            Self::Mark { mark, .. } => format!("FWM {mark}"),
        }
    }

    /// Returns whether the service is for IPv6.
    #[must_use]
    pub const fn is_ipv6(&self) -> bool {
        match self {
            Self::Address { address, .. } => address.is_ipv6(),
            Self::Mark { ipv6, .. } => *ipv6,
        }
    }

    /// Returns the destination that a pool's real server has in this service: port 0 becomes the service's port.
    #[must_use]
    pub const fn destination(self, real_server: SocketAddr) -> SocketAddr {
        match self {
            Self::Address { port, .. } => service_ports::destination(real_server, port),
            Self::Mark { .. } => real_server,
        }
    }

    /// Returns the addresses under which a pool can list a `destination` of this service.
    pub fn listed_as(self, destination: SocketAddr) -> impl Iterator<Item = SocketAddr> {
        let without_port = SocketAddr::new(destination.ip(), 0);
        let has_alias =
            without_port != destination && self.destination(without_port) == destination;
        std::iter::once(destination).chain(has_alias.then_some(without_port))
    }
}

impl std::fmt::Display for ServiceKey {
    /// Formats the key as `tcp 192.0.2.1:80`, `fwmark 7` or `fwmark 7 ipv6`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Self::Address { protocol, address, port } => {
                write!(f, "{} {}", protocol.name(), SocketAddr::new(address, port))
            }
            Self::Mark { ipv6: false, mark } => write!(f, "fwmark {mark}"),
            Self::Mark { ipv6: true, mark } => write!(f, "fwmark {mark} ipv6"),
        }
    }
}

/// Settings of a virtual service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceSpec {
    pub scheduler: String,
    /// `IP_VS_SVC_F_*` flags without `HASHED` (0x2): 0x1 is persistent, 0x4 is one-packet, and 0x8, 0x10 and 0x20 are
    /// scheduler-specific.
    pub flags: u32,
    /// Persistence timeout in seconds; 0 without persistence.
    pub timeout: u32,
    /// Persistence granularity: an IPv4 mask in host byte order or an IPv6 prefix length. `0xffff_ffff` and 128 mean
    /// per client.
    pub netmask: u32,
    /// Persistence engine (`sip`).
    pub engine: Option<String>,
}

impl ServiceSpec {
    /// `IP_VS_SVC_F_PERSISTENT`.
    pub const PERSISTENT: u32 = 0x1;
    /// `IP_VS_SVC_F_ONEPACKET`.
    pub const ONE_PACKET: u32 = 0x4;
}

impl std::fmt::Display for ServiceSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.scheduler)?;
        if self.flags & Self::PERSISTENT != 0 {
            write!(f, ", persistent {} s", self.timeout)?;
        }
        if self.flags & !Self::PERSISTENT != 0 {
            write!(f, ", flags {:#x}", self.flags & !Self::PERSISTENT)?;
        }
        if let Some(engine) = &self.engine {
            write!(f, ", engine {engine}")?;
        }
        Ok(())
    }
}

/// An IPVS virtual service with its real servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualService {
    pub spec: ServiceSpec,
    pub destinations: BTreeMap<SocketAddr, Destination>,
    /// The weights that `mh` hashes with for real servers of weight 0. The kernel does not report them. See
    /// [`super::hash_schedulers::RestingWeights`].
    pub resting: BTreeMap<SocketAddr, u32>,
}

/// The IPVS settings of a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Destination {
    /// The scheduling weight. A real server with weight 0 gets no new connections.
    pub weight: u32,
    pub method: Method,
    /// Upper connection threshold, above which the real server gets no new connections. 0 means no limit.
    pub upper: u32,
    /// Lower connection threshold, below which new connections resume. 0 means three quarters of `upper`.
    pub lower: u32,
}

/// `IP_VS_CONN_F_*` forwarding methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Method {
    /// NAT (0). ipvsadm prints `Masq`.
    Masq,
    /// Local delivery (1). ipvsadm prints `Local`.
    Local,
    /// Tunnelling (2). ipvsadm prints `Tunnel`.
    Tunnel(Encapsulation),
    /// Direct routing (3). ipvsadm prints `Route`.
    Route,
    /// Bypass (4). ipvsadm prints `Bypass`.
    Bypass,
}

impl std::fmt::Display for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "weight {}, {}", self.weight, self.method)?;
        if (self.upper, self.lower) != (0, 0) {
            write!(f, ", thresholds {} and {}", self.upper, self.lower)?;
        }
        Ok(())
    }
}

impl std::fmt::Display for Method {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Masq => "masq",
            Self::Local => "local",
            Self::Tunnel(Encapsulation::Ipip) => "tunnel",
            Self::Tunnel(encapsulation) => return fmt_tunnel(f, *encapsulation),
            Self::Route => "route",
            Self::Bypass => "bypass",
        })
    }
}

/// Formats a tunnel method, such as `tunnel gue port 6080` or `tunnel gre csum`.
fn fmt_tunnel(f: &mut std::fmt::Formatter<'_>, encapsulation: Encapsulation) -> std::fmt::Result {
    write!(f, "tunnel {}", encapsulation.name())?;
    let checksum = match encapsulation {
        Encapsulation::Ipip => TunnelChecksum::None,
        Encapsulation::Gue { port, checksum } => {
            write!(f, " port {port}")?;
            checksum
        }
        Encapsulation::Gre { checksum } => checksum,
    };
    if checksum == TunnelChecksum::None { Ok(()) } else { write!(f, " {}", checksum.name()) }
}

/// The kernel's connection counters for a destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Connections in an active state.
    pub active: u32,
    /// Connections in an inactive state.
    pub inactive: u32,
    /// Persistence templates.
    pub persistent: u32,
    /// Connections scheduled since the counters were zeroed.
    pub connections: u64,
}

/// A selection of the services in an IPVS table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extent {
    All,
    /// Only the services with these keys. A key need not exist in the table.
    Only(BTreeSet<ServiceKey>),
}

impl Extent {
    /// Selects no services.
    pub const NONE: Self = Self::Only(BTreeSet::new());

    /// Extends the selection to include `other`.
    pub fn add(&mut self, other: Self) {
        match (&mut *self, other) {
            (Self::All, _) => {}
            (Self::Only(_), Self::All) => *self = Self::All,
            (Self::Only(keys), Self::Only(others)) => keys.extend(others),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::NONE
    }
}
