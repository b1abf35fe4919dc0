//! A virtual service.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::keywords::keyword_enum;
use super::{Forwarding, RealServer, Vip, service_ports};

/// A service, which becomes one IPVS virtual service per address, or per address family if it uses a firewall mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// 1 to 63 characters of `[a-z0-9-]`, unique among services.
    pub name: String,
    /// Name of the VIP group.
    pub vip: String,
    /// The group's [served](Vip::served) addresses that the service listens on. Empty selects all.
    pub addresses: Vec<IpAddr>,
    pub listen: Listen,
    pub scheduler: Scheduler,
    /// Scheduler flags, each of which must be valid for `scheduler`.
    pub flags: BTreeSet<SchedulerFlag>,
    /// One-packet scheduling (`IP_VS_SVC_F_ONEPACKET`), which keeps no connection entry. Only for UDP and firewall
    /// marks.
    pub one_packet: bool,
    /// The forwarding method for real servers that do not override it.
    pub forwarding: Forwarding,
    /// For [`Forwarding::Nat`]: name of the VIP group that real servers with an agent use as their return route. It
    /// is in the failover set of `vip`, so replies always pass through the holder. If `None`, the real servers' own
    /// routes must lead to the holder.
    pub gateway: Option<String>,
    /// For [`Forwarding::Nat`]: whether the director replaces the client's address with its own, so that replies reach
    /// it without a return route.
    pub source_nat: bool,
    pub persistence: Persistence,
    /// Name of the pool.
    pub pool: String,
    /// Whether another director tests the service end to end, through the director that forwards it.
    pub probe: bool,
    /// Whether real servers are reported when new TCP connections to them stay half-open.
    pub passive_check: bool,
}

impl Service {
    /// The largest pool that `mh` is the default for. Each real server then has at least ten of its 4,093 slots.
    pub const MAX_HASHED_SERVERS: usize = 400;

    /// Returns the protocol, which is unknown if the operator's own firewall rules mark the packets.
    pub(crate) const fn protocol(&self) -> Option<Protocol> {
        match &self.listen {
            Listen::Port { protocol, .. } => Some(*protocol),
            Listen::Mark { marking: Some(marking), .. } => Some(marking.protocol),
            Listen::Mark { marking: None, .. } => None,
        }
    }

    /// Returns whether the service can receive UDP. A firewall mark matches all protocols.
    pub(crate) const fn may_be_udp(&self) -> bool {
        self.is_udp() || matches!(self.listen, Listen::Mark { .. })
    }

    /// Whether the service is known to use UDP.
    #[must_use]
    pub const fn is_udp(&self) -> bool {
        matches!(self.protocol(), Some(Protocol::Udp))
    }

    /// Whether the service is known to use TCP.
    #[must_use]
    pub const fn is_tcp(&self) -> bool {
        matches!(self.protocol(), Some(Protocol::Tcp))
    }

    /// Whether directors with equal tables pick the same real server for a connection, without connection sync. A
    /// persistent client stays where its first connection went, which with `mh-port` depends on that connection's port.
    #[must_use]
    pub fn hashes_alike(&self) -> bool {
        self.scheduler == Scheduler::Mh
            && (self.persistence.timeout.is_zero() || !self.flags.contains(&SchedulerFlag::MhPort))
    }

    /// Creates a TCP service with default settings.
    #[must_use]
    pub fn new(name: &str, vip: &str, port: u16, pool: &str) -> Self {
        Self {
            name: name.to_owned(),
            vip: vip.to_owned(),
            addresses: Vec::new(),
            listen: Listen::Port { protocol: Protocol::Tcp, port },
            scheduler: Scheduler::default(),
            flags: BTreeSet::new(),
            one_packet: false,
            probe: true,
            passive_check: true,
            forwarding: Forwarding::default(),
            gateway: None,
            source_nat: false,
            persistence: Persistence::default(),
            pool: pool.to_owned(),
        }
    }

    /// Returns the addresses of `vip` that the service listens on.
    pub fn served<'a>(&'a self, vip: &'a Vip) -> impl Iterator<Item = IpAddr> + 'a {
        vip.served().filter(|address| self.addresses.is_empty() || self.addresses.contains(address))
    }

    /// Returns the service's port if it has a single one, and 0 otherwise.
    #[must_use]
    pub const fn port(&self) -> u16 {
        if let Listen::Port { port, .. } = self.listen { port } else { 0 }
    }

    /// Returns the IPVS destination of a real server, which has the service's port in place of port 0.
    #[must_use]
    pub const fn destination(&self, real_server: SocketAddr) -> SocketAddr {
        service_ports::destination(real_server, self.port())
    }

    /// Returns the forwarding method for a real server.
    #[must_use]
    pub fn forwarding_to(&self, real_server: &RealServer) -> Forwarding {
        real_server.forwarding.unwrap_or(self.forwarding)
    }

    /// Returns the protocol and source ports of the NAT replies of a real server with `server_port`. Document
    /// validation ensures that they are known if the service has a gateway.
    pub(crate) fn reply_ports(&self, server_port: u16) -> Vec<(Protocol, PortRange)> {
        let single_port = |port| PortRange { first: port, last: port };
        match &self.listen {
            Listen::Port { protocol, port } => {
                let port = if server_port == 0 { *port } else { server_port };
                if port == 0 { vec![] } else { vec![(*protocol, single_port(port))] }
            }
            Listen::Mark { marking: Some(Marking { protocol, ports }), .. } => {
                if server_port == 0 {
                    ports.iter().map(|range| (*protocol, *range)).collect()
                } else {
                    vec![(*protocol, single_port(server_port))]
                }
            }
            Listen::Mark { marking: None, .. } => vec![],
        }
    }
}

/// The packets that a service matches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Listen {
    /// Packets of one protocol to one port of the VIPs.
    Port {
        protocol: Protocol,
        /// 1 to 65535, or 0 for all ports. Port 0 requires persistence, because the kernel schedules such a service
        /// only by persistence templates.
        port: u16,
    },
    /// Packets with a firewall mark.
    Mark {
        /// 1 to 2^32-1. Unique in the document, because the mark alone identifies the service.
        mark: u32,
        /// The packets that lvsmesh marks with nftables on the directors. If `None`, the operator's own rules set the
        /// mark.
        marking: Option<Marking>,
    },
}

/// The protocol and ports of the packets to a service's addresses that a director marks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Marking {
    pub protocol: Protocol,
    /// At least one range, in ascending order and disjoint.
    pub ports: Vec<PortRange>,
}

/// An inclusive range of ports within 1 to 65535, with `first <= last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl std::fmt::Display for PortRange {
    /// Formats as `80` or `8000-8099`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

/// Persistence settings, which keep a client on one real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Persistence {
    /// Time after a client's last connection, in whole seconds up to 31 days (ipvsadm's `MAX_TIMEOUT`). Zero disables
    /// persistence.
    pub timeout: Duration,
    /// Netmask that groups IPv4 clients. Default `255.255.255.255`.
    pub netmask: Ipv4Addr,
    /// Prefix length that groups IPv6 clients, 1 to 128. Default 128.
    pub prefix: u8,
    /// Persistence engine, which identifies clients by something other than their address.
    pub engine: Option<Engine>,
}

impl Default for Persistence {
    fn default() -> Self {
        Self { timeout: Duration::ZERO, netmask: Ipv4Addr::BROADCAST, prefix: 128, engine: None }
    }
}

keyword_enum!(
    /// Persistence engines by the names of their modules (`ip_vs_pe_NAME`), Linux 6.1.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Engine as "persistence engine" {
        /// The Call-ID of SIP over UDP.
        Sip = "sip",
    }
);

keyword_enum!(
    /// Transport protocols that IPVS balances.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Protocol as "protocol" {
        Tcp = "tcp",
        Udp = "udp",
        Sctp = "sctp",
    }
);

impl Protocol {
    /// IP protocol number.
    #[must_use]
    pub const fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }
}

keyword_enum!(
    /// IPVS schedulers by the names of their modules (`ip_vs_NAME`), Linux 6.1. They are in ipvsadm's order.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Scheduler as "scheduler" {
        Rr = "rr",
        Wrr = "wrr",
        Lc = "lc",
        #[default]
        Wlc = "wlc",
        Lblc = "lblc",
        Lblcr = "lblcr",
        Dh = "dh",
        Sh = "sh",
        Mh = "mh",
        Sed = "sed",
        Nq = "nq",
        Fo = "fo",
        Ovf = "ovf",
    }
);

keyword_enum!(
    /// Scheduler flags, named as in ipvsadm. The kernel has three bits (`IP_VS_SVC_F_SCHED1` to `3`), which each
    /// scheduler interprets differently.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum SchedulerFlag as "scheduler flag" {
        /// `sh`: falls back to another real server if the chosen one is unavailable.
        ShFallback = "sh-fallback",
        /// `sh`: includes the client's port in the hash.
        ShPort = "sh-port",
        /// `mh`: falls back to another real server if the chosen one is unavailable.
        MhFallback = "mh-fallback",
        /// `mh`: includes the client's port in the hash.
        MhPort = "mh-port",
        /// The first bit, for schedulers other than `sh` and `mh`.
        Flag1 = "flag-1",
        /// The second bit, for schedulers other than `sh` and `mh`.
        Flag2 = "flag-2",
        /// The third bit, for any scheduler.
        Flag3 = "flag-3",
    }
);

impl SchedulerFlag {
    /// The kernel's bit: `IP_VS_SVC_F_SCHED1` 0x8, `2` 0x10, `3` 0x20.
    #[must_use]
    pub const fn bit(self) -> u32 {
        match self {
            Self::ShFallback | Self::MhFallback | Self::Flag1 => 0x8,
            Self::ShPort | Self::MhPort | Self::Flag2 => 0x10,
            Self::Flag3 => 0x20,
        }
    }

    /// Whether the flag is valid for `scheduler`.
    #[must_use]
    pub const fn is_valid_for(self, scheduler: Scheduler) -> bool {
        match self {
            Self::ShFallback | Self::ShPort => matches!(scheduler, Scheduler::Sh),
            Self::MhFallback | Self::MhPort => matches!(scheduler, Scheduler::Mh),
            Self::Flag1 | Self::Flag2 => !matches!(scheduler, Scheduler::Sh | Scheduler::Mh),
            Self::Flag3 => true,
        }
    }
}
