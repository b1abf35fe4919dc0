//! What packets of tunnelled and translated services need on a machine beside the IPVS table and the VIPs on `lo`: the ends of tunnels, the UDP
//! ports of GUE, and the way back through the director.
//!
//! - A real server behind a tunnel takes the packets out of the outer ones with a tunnel device whose `local` is its address and whose remote is
//!   any. `local` keeps it apart from the module's own fallback device, which has neither. The device only receives: answers leave by
//!   the machine's own routes, with the VIP as their source. Its MTU therefore says nothing; see [`Tunnel`].
//! - A real server behind translation answers through the director or the client gets answers from a stranger. One policy rule for each
//!   address, protocol and port of a service sends just these answers to a routing table of our own, whose default route is the
//!   inside VIP. The machine's other traffic keeps its routes.

mod return_routes;
mod tunnels;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub use return_routes::{PRIORITY, Route, Rule, TABLES, redirect_sysctls};
pub use tunnels::{DUMMY, GuePort, SeenTunnel, Tunnel, TunnelKind, link_sysctls};

/// What should be there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    /// Tunnel devices by name.
    pub tunnels: BTreeMap<String, Tunnel>,
    /// UDP ports on which GUE is received.
    pub ports: BTreeSet<GuePort>,
    /// Policy rules of translated services.
    pub rules: BTreeSet<Rule>,
    /// Where those rules lead.
    pub routes: BTreeSet<Route>,
}

/// What was read from the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Devices whose names could be ours ([`Tunnel::PREFIX`]), by name.
    pub tunnels: BTreeMap<String, SeenTunnel>,
    /// UDP ports of the kernel's Foo-over-UDP, each with whether it takes GUE; `None`: this kernel has no such thing, or it was not asked.
    pub ports: Option<BTreeMap<GuePort, bool>>,
    /// Rules of our form at our priority, each with whether it carries our mark.
    pub rules: BTreeMap<Rule, bool>,
    /// Default routes through a gateway in tables of [`TABLES`], each with whether it carries our mark.
    pub routes: BTreeMap<Route, bool>,
}

/// What is recorded as ours.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ours {
    /// Names of devices.
    pub tunnels: BTreeSet<String>,
    /// UDP ports on which GUE is received.
    pub ports: BTreeSet<GuePort>,
    /// Policy rules, all of [`PRIORITY`].
    pub rules: BTreeSet<Rule>,
    /// Default routes of [`TABLES`].
    pub routes: BTreeSet<Route>,
}

impl Paths {
    /// Where its IPv6 ways back begin and end: the addresses of real servers, and their gateways.
    #[must_use]
    pub fn ipv6_ends(&self) -> BTreeSet<IpAddr> {
        let sources = self.rules.iter().map(|rule| rule.source);
        sources
            .chain(self.routes.iter().map(|route| route.gateway))
            .filter(IpAddr::is_ipv6)
            .collect()
    }

    /// Whether there is nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tunnels.is_empty()
            && self.ports.is_empty()
            && self.rules.is_empty()
            && self.routes.is_empty()
    }

    /// Takes in what another one needs. Of two tunnels with the same name the first one's `checksum` stands; [`covers`](Self::covers) tells.
    pub fn merge(&mut self, other: Self) {
        for (name, tunnel) in other.tunnels {
            let have = self.tunnels.entry(name).or_insert(tunnel);
            have.ipv4 |= tunnel.ipv4;
            have.ipv6 |= tunnel.ipv6;
        }
        self.ports.extend(other.ports);
        self.rules.extend(other.rules);
        self.routes.extend(other.routes);
    }

    /// Whether everything that `part` needs is in it.
    #[must_use]
    pub fn covers(&self, part: &Self) -> bool {
        let tunnels = part.tunnels.iter().all(|(name, want)| {
            self.tunnels.get(name).is_some_and(|have| {
                Tunnel { ipv4: want.ipv4, ipv6: want.ipv6, ..*have } == *want
                    && have.ipv4 >= want.ipv4
                    && have.ipv6 >= want.ipv6
            })
        });
        tunnels
            && self.ports.is_superset(&part.ports)
            && self.rules.is_superset(&part.rules)
            && self.routes.is_superset(&part.routes)
    }
}

impl Ours {
    /// Whether nothing is.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
