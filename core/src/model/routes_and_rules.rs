//! Routes and policy rules that the holder of a VIP group has.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

/// The number of the routing table `main`.
pub const MAIN_TABLE: u32 = 254;

/// One of `vips[].routes`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VipRoute {
    /// The destination; `0.0.0.0/0` for a default route.
    pub to: IpNet,
    /// The gateway.
    pub via: Option<IpAddr>,
    /// The outgoing interface; without one the kernel finds it by the gateway.
    pub interface: Option<String>,
    /// The preferred source address.
    pub source: Option<IpAddr>,
    /// 0: the kernel's default.
    pub metric: u32,
    /// The routing table.
    pub table: u32,
    /// Packets are dropped.
    pub blackhole: bool,
}

impl VipRoute {
    /// A route in the table `main`, as yet without a next hop.
    #[must_use]
    pub const fn new(to: IpNet) -> Self {
        Self {
            to,
            via: None,
            interface: None,
            source: None,
            metric: 0,
            table: MAIN_TABLE,
            blackhole: false,
        }
    }
}

/// As `ip route` and keepalived take it.
impl fmt::Display for VipRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.blackhole { "blackhole " } else { "" }, self.to)?;
        option(f, "via", self.via)?;
        option(f, "dev", self.interface.as_ref())?;
        option(f, "src", self.source)?;
        option(f, "metric", Some(self.metric).filter(|metric| *metric > 0))?;
        option(f, "table", Some(self.table).filter(|table| *table != MAIN_TABLE))
    }
}

/// One of `vips[].rules`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VipRule {
    /// Its place among the rules: 1 to 32765.
    pub priority: u32,
    /// The source, which also decides the rule's IP version.
    pub from: IpNet,
    /// The destination.
    pub to: Option<IpNet>,
    /// The firewall mark.
    pub fwmark: Option<u32>,
    /// The incoming interface.
    pub interface: Option<String>,
    /// The table in which matching packets are looked up.
    pub table: u32,
}

impl VipRule {
    /// `from` of a rule for every source: IPv4, unless the destination is IPv6.
    #[must_use]
    pub fn any_source(to: Option<IpNet>) -> IpNet {
        match to {
            Some(IpNet::V6(_)) => IpNet::V6(ipnet::Ipv6Net::default()),
            Some(IpNet::V4(_)) | None => IpNet::default(),
        }
    }
}

/// As `ip rule` and keepalived take it.
impl fmt::Display for VipRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {}", self.from)?;
        option(f, "to", self.to)?;
        option(f, "fwmark", self.fwmark)?;
        option(f, "iif", self.interface.as_ref())?;
        write!(f, " table {} priority {}", self.table, self.priority)
    }
}

fn option(f: &mut fmt::Formatter<'_>, word: &str, value: Option<impl fmt::Display>) -> fmt::Result {
    value.map_or(Ok(()), |value| write!(f, " {word} {value}"))
}
