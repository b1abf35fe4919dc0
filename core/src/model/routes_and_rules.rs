//! Routes and policy rules that the holder of a VIP group installs.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

/// The number of the routing table `main`.
pub const MAIN_TABLE: u32 = 254;

/// An entry of `vips[].routes`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VipRoute {
    /// The destination; `0.0.0.0/0` for a default route.
    pub to: IpNet,
    /// The gateway.
    pub via: Option<IpAddr>,
    /// The outgoing interface. If `None`, the kernel derives it from the gateway.
    pub interface: Option<String>,
    /// The preferred source address.
    pub source: Option<IpAddr>,
    /// 0 uses the kernel's default.
    pub metric: u32,
    pub table: u32,
    /// Whether matching packets are dropped.
    pub blackhole: bool,
    /// Whether the gateway counts as directly reachable on the interface, although no subnet there contains it.
    pub onlink: bool,
}

impl VipRoute {
    /// Creates a route in the table `main`, without a next hop.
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
            onlink: false,
        }
    }
}

/// Formats the route in the syntax of `ip route` and keepalived.
impl fmt::Display for VipRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.blackhole { "blackhole " } else { "" }, self.to)?;
        write_option(f, "via", self.via)?;
        write_option(f, "dev", self.interface.as_ref())?;
        write_option(f, "src", self.source)?;
        write_option(f, "metric", Some(self.metric).filter(|metric| *metric > 0))?;
        write_option(f, "table", Some(self.table).filter(|table| *table != MAIN_TABLE))?;
        f.write_str(if self.onlink { " onlink" } else { "" })
    }
}

/// An entry of `vips[].rules`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VipRule {
    /// Rule priority, 1 to 32765.
    pub priority: u32,
    /// The source network, which also determines the rule's IP version.
    pub from: IpNet,
    pub to: Option<IpNet>,
    pub fwmark: Option<u32>,
    /// The incoming interface.
    pub interface: Option<String>,
    /// The table in which matching packets are looked up.
    pub table: u32,
}

impl VipRule {
    /// Returns the `from` network that matches any source. It is IPv4 unless the destination is IPv6.
    #[must_use]
    pub fn any_source(to: Option<IpNet>) -> IpNet {
        match to {
            Some(IpNet::V6(_)) => IpNet::V6(ipnet::Ipv6Net::default()),
            Some(IpNet::V4(_)) | None => IpNet::default(),
        }
    }
}

/// Formats the rule in the syntax of `ip rule` and keepalived.
impl fmt::Display for VipRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {}", self.from)?;
        write_option(f, "to", self.to)?;
        write_option(f, "fwmark", self.fwmark)?;
        write_option(f, "iif", self.interface.as_ref())?;
        write!(f, " table {} priority {}", self.table, self.priority)
    }
}

fn write_option(
    f: &mut fmt::Formatter<'_>,
    keyword: &str,
    value: Option<impl fmt::Display>,
) -> fmt::Result {
    value.map_or(Ok(()), |value| write!(f, " {keyword} {value}"))
}
