//! Tunnel endpoints on real servers.

use std::net::{IpAddr, Ipv4Addr};

use crate::kernel_diff::addresses_and_sysctls::Sysctl;
use crate::model::keyword_enum;

/// A tunnel device on a real server.
///
/// The device accepts packets for `local` from any source, because any director may send them. Replies take another
/// path, so the device never sends and no MTU is set. The encapsulation overhead matters on the director, where a
/// packet plus its outer headers must fit the outgoing MTU. Clients size packets by the real server's MSS, so IPVS
/// sends them an ICMP error if a packet is too large (`pmtu_disc`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tunnel {
    pub kind: TunnelKind,
    /// The node's address to which outer packets are sent.
    pub local: IpAddr,
    /// 1-based position of `local` among the node's addresses of that IP version. The device name uses this number
    /// because an address does not fit in 15 bytes.
    pub number: u8,
    /// Whether GRE packets must have a checksum. The kernel drops packets that do not match the device's setting
    /// (`__iptunnel` receive, net/ipv4/ip_tunnel.c).
    pub checksum: bool,
    /// Whether the tunnel carries IPv4.
    pub ipv4: bool,
    /// Whether the tunnel carries IPv6.
    pub ipv6: bool,
}

keyword_enum!(
    /// The kind of a tunnel device, named as in the kernel (`IFLA_INFO_KIND`).
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum TunnelKind {
        /// IPv4 in IPv4.
        Ipip = "ipip",
        /// IPv6 in IPv4.
        Sit = "sit",
        /// IPv4 or IPv6 in GRE over IPv4.
        Gre = "gre",
        /// IPv4 or IPv6 in IPv6.
        Ip6tnl = "ip6tnl",
        /// IPv4 or IPv6 in GRE over IPv6.
        Ip6gre = "ip6gre",
    }
);

/// A UDP port on which the kernel receives GUE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GuePort {
    /// Whether the outer packets are IPv6.
    pub ipv6: bool,
    pub port: u16,
}

impl std::fmt::Display for GuePort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UDP port {} ({})", self.port, if self.ipv6 { "IPv6" } else { "IPv4" })
    }
}

/// A tunnel device as observed in the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenTunnel {
    /// The kind, local address and checksum setting. `None` if the device is not a tunnel, or has a remote address, a
    /// key or another option that lvsmesh never sets.
    pub tunnel: Option<(TunnelKind, IpAddr, bool)>,
    /// `IFF_UP`.
    pub up: bool,
    /// Whether the device's alias is lvsmesh's ownership mark.
    pub marked: bool,
}

impl Tunnel {
    /// Prefix of the names of lvsmesh's tunnel devices.
    pub const PREFIX: &str = "lvs-";

    #[must_use]
    pub(crate) const fn is_gre(&self) -> bool {
        matches!(self.kind, TunnelKind::Gre | TunnelKind::Ip6gre)
    }

    /// The device's name, at most 15 bytes: `lvs-ipip`, and `lvs-ipip2` for the node's second address.
    #[must_use]
    pub fn name(&self) -> String {
        let kind = self.kind.name();
        if self.number <= 1 {
            format!("{}{kind}", Self::PREFIX)
        } else {
            format!("{}{kind}{}", Self::PREFIX, self.number)
        }
    }
}

impl std::fmt::Display for Tunnel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({} to {}", self.name(), self.kind.name(), self.local)?;
        f.write_str(if self.checksum { ", with checksums)" } else { ")" })
    }
}

/// Returns the required sysctls of a tunnel device.
///
/// The kernel uses the higher `rp_filter` of `all` and the device (ip-sysctl.rst). Strict mode (1) fails, because
/// clients are not routed via the tunnel. 0 would be ideal, but has no effect if `all` is 1, and lvsmesh must not lower
/// `all`. Loose mode (2) is the highest value, so it applies whatever `all` is. It requires a route to the client via
/// any interface, which replies need anyway. It also requires an address on the device, [`DUMMY`].
///
/// A device that carries IPv6 must have IPv6 enabled, regardless of `default`.
#[must_use]
pub fn link_sysctls(tunnel: &Tunnel) -> Vec<(Sysctl, i64)> {
    let name = tunnel.name();
    let mut sysctls = Vec::new();
    if tunnel.ipv4 {
        sysctls.push((Sysctl(format!("net/ipv4/conf/{name}/rp_filter")), 2));
    }
    if tunnel.ipv6 {
        sysctls.push((Sysctl(format!("net/ipv6/conf/{name}/disable_ipv6")), 0));
    }
    sysctls
}

/// The address assigned to IPv4 tunnel devices: the dummy address of RFC 7600 §4.8. It is never sent on the wire.
///
/// A device without an IPv4 address fails every reverse-path check, even in loose mode (`__fib_validate_source`,
/// net/ipv4/fib_frontend.c: `no_addr` with `rpf`). The check is enabled whenever `net.ipv4.conf.all.rp_filter` is
/// not 0.
pub const DUMMY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8));
