//! Kernel objects that tunnel and NAT services need on a real server: tunnel endpoints, GUE ports and return routes
//! through the director.
//!
//! - A tunnel real server decapsulates packets with a device whose `local` is its own address and whose remote is any.
//!   `local` distinguishes the device from the module's fallback device, which has neither address. The device only
//!   receives, so its MTU is irrelevant (see [`Tunnel`]). Replies use the machine's normal routes, with the VIP as
//!   their source.
//! - A NAT real server must reply through the director, or the client gets replies from the wrong address. One policy
//!   rule per address, protocol and port of a service sends only these replies to a dedicated routing table, whose
//!   default gateway is the inside VIP. Other traffic keeps its routes.

mod return_routes;
mod tunnels;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub use return_routes::{PRIORITY, Route, Rule, TABLES, redirect_sysctls};
pub use tunnels::{DUMMY, GuePort, SeenTunnel, Tunnel, TunnelKind, link_sysctls};

/// The tunnel endpoints and NAT return routes that a real server needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    /// Tunnel devices by name.
    pub tunnels: BTreeMap<String, Tunnel>,
    /// UDP ports on which GUE is received.
    pub ports: BTreeSet<GuePort>,
    /// Policy rules for the replies of NAT services.
    pub rules: BTreeSet<Rule>,
    /// Default routes of the tables that `rules` select.
    pub routes: BTreeSet<Route>,
}

/// The tunnel devices, GUE ports, policy rules and routes observed in the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedPaths {
    /// Devices whose names start with [`Tunnel::PREFIX`], by name.
    pub tunnels: BTreeMap<String, SeenTunnel>,
    /// Foo-over-UDP ports, each with whether it receives GUE. `None` if the kernel lacks Foo-over-UDP or was not
    /// queried.
    pub ports: Option<BTreeMap<GuePort, bool>>,
    /// Rules with the form and priority that lvsmesh uses, each with whether it has lvsmesh's ownership mark.
    pub rules: BTreeMap<Rule, bool>,
    /// Default routes via a gateway in [`TABLES`], each with whether it has lvsmesh's ownership mark.
    pub routes: BTreeMap<Route, bool>,
}

/// The tunnel devices, GUE ports, policy rules and routes in the ownership record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnedPaths {
    /// Names of tunnel devices.
    pub tunnels: BTreeSet<String>,
    pub ports: BTreeSet<GuePort>,
    /// Policy rules, all with priority [`PRIORITY`].
    pub rules: BTreeSet<Rule>,
    /// Default routes in [`TABLES`].
    pub routes: BTreeSet<Route>,
}

impl Paths {
    /// Returns the endpoints of the IPv6 return routes: real server addresses and gateways.
    #[must_use]
    pub fn ipv6_ends(&self) -> BTreeSet<IpAddr> {
        let sources = self.rules.iter().map(|rule| rule.source);
        sources
            .chain(self.routes.iter().map(|route| route.gateway))
            .filter(IpAddr::is_ipv6)
            .collect()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds everything in `other`. If two tunnels have the same name, the existing `checksum` setting wins.
    /// [`covers`](Self::covers) detects that conflict.
    pub fn merge(&mut self, other: Self) {
        for (name, tunnel) in other.tunnels {
            let existing = self.tunnels.entry(name).or_insert(tunnel);
            existing.ipv4 |= tunnel.ipv4;
            existing.ipv6 |= tunnel.ipv6;
        }
        self.ports.extend(other.ports);
        self.rules.extend(other.rules);
        self.routes.extend(other.routes);
    }

    /// Whether `self` includes everything in `part`.
    #[must_use]
    pub fn covers(&self, part: &Self) -> bool {
        let tunnels = part.tunnels.iter().all(|(name, required)| {
            self.tunnels.get(name).is_some_and(|existing| {
                Tunnel { ipv4: required.ipv4, ipv6: required.ipv6, ..*existing } == *required
                    && existing.ipv4 >= required.ipv4
                    && existing.ipv6 >= required.ipv6
            })
        });
        tunnels
            && self.ports.is_superset(&part.ports)
            && self.rules.is_superset(&part.rules)
            && self.routes.is_superset(&part.routes)
    }
}

impl OwnedPaths {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
