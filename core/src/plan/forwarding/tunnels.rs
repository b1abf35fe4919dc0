//! Ends of tunnels.

use std::net::{IpAddr, Ipv4Addr};

use crate::plan::addresses_and_sysctls::Sysctl;

/// One end of a tunnel, on a real server.
///
/// It takes whatever comes for `local`, from anywhere: every director may send, and the answers take another way. No MTU is set: the
/// device never sends. What a tunnel costs is felt on the director's way out, where a packet that has grown by its outer headers must still fit;
/// IPVS then tells the client (ICMP, `pmtu_disc`), because the client's packets are sized by the real server's own MSS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tunnel {
    /// The kind of device.
    pub kind: TunnelKind,
    /// The node's address that outer packets are for.
    pub local: IpAddr,
    /// Which of the node's addresses of that IP version it is, from 1; part of the name, because names have 15 bytes and addresses do not.
    pub number: u8,
    /// GRE: packets must have a checksum. The kernel drops those that differ from the device in this (`__iptunnel` receive, net/ipv4/ip_tunnel.c).
    pub checksum: bool,
    /// IPv4 comes out of it.
    pub ipv4: bool,
    /// IPv6 comes out of it.
    pub ipv6: bool,
}

/// Kinds of tunnel devices, by the kernel's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TunnelKind {
    /// IPv4 in IPv4.
    Ipip,
    /// IPv6 in IPv4.
    Sit,
    /// Either in GRE in IPv4.
    Gre,
    /// Either in IPv6.
    Ip6tnl,
    /// Either in GRE in IPv6.
    Ip6gre,
}

impl TunnelKind {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Ipip, Self::Sit, Self::Gre, Self::Ip6tnl, Self::Ip6gre];

    /// The kernel's name (`IFLA_INFO_KIND`).
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ipip => "ipip",
            Self::Sit => "sit",
            Self::Gre => "gre",
            Self::Ip6tnl => "ip6tnl",
            Self::Ip6gre => "ip6gre",
        }
    }
}

/// A UDP port on which the kernel takes GUE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GuePort {
    /// Whether the outer packets are IPv6.
    pub ipv6: bool,
    /// Port.
    pub port: u16,
}

impl std::fmt::Display for GuePort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UDP port {} ({})", self.port, if self.ipv6 { "IPv6" } else { "IPv4" })
    }
}

/// A device as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenTunnel {
    /// `None`: no tunnel, or one with a remote end, a key or anything else that ours do not have.
    pub tunnel: Option<(TunnelKind, IpAddr, bool)>,
    /// `IFF_UP`.
    pub up: bool,
    /// Its alias is our mark.
    pub marked: bool,
}

impl Tunnel {
    /// What all names of our devices begin with.
    pub const PREFIX: &str = "lvs-";

    /// Whether it takes GRE.
    #[must_use]
    pub const fn is_gre(&self) -> bool {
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

/// Sysctls of a tunnel device, and what they must be.
///
/// The kernel takes the higher `rp_filter` of `all` and the device's own (ip-sysctl.rst). 1 is wrong: clients do not live behind the tunnel.
/// 0 is what is meant, but is not to be had where `all` is 1, which is not ours to lower. 2, the highest, is what counts whatever `all`
/// says or will say: it asks for a route to the client by any interface, without which no answer would reach it anyway. It needs an
/// address on the device, [`DUMMY`].
///
/// A device that IPv6 comes out of must have IPv6, whatever `default` says.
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

/// The address that a tunnel device for IPv4 gets: the dummy address of RFC 7600 §4.8, never on any wire.
///
/// A device without any IPv4 address fails every reverse-path check, the loose one too (`__fib_validate_source`, net/ipv4/fib_frontend.c:
/// `no_addr` with `rpf`), and the check is on wherever `net.ipv4.conf.all.rp_filter` is not 0.
pub const DUMMY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8));
