//! The nftables rules on directors that adapt connection tracking to IPVS: `notrack` and source NAT.
//!
//! They have a table of their own, which is replaced as a whole. It is read back as a digest and not as rules, because
//! versions of `nft` list connection tracking expressions differently.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use super::addresses_and_sysctls::Sysctl;
use super::desired_kernel_state::Fnv1a;
use super::ipvs_table::ServiceKey;
use crate::model::{PortRange, Protocol};

/// Name of the nftables table, in the `inet` family.
pub const CONNTRACK_TABLE: &str = "lvsmesh_conntrack";

/// The sysctl that makes IPVS keep the connection tracking entries of the packets that it forwards.
pub const CONNTRACK_SYSCTL: &str = "net/ipv4/vs/conntrack";

/// The rules of the table. If there are none, the table does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConntrackRules {
    /// Packets to these addresses that connection tracking considers invalid count as untracked. It sees only one
    /// direction of a connection with direct routing or a tunnel, so that includes every FIN and reset.
    pub notrack: BTreeSet<IpAddr>,
    pub source_nat: BTreeSet<SourceNatRule>,
}

/// Masquerades the connections to one address of a service, after IPVS has translated their destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceNatRule {
    /// The address that the client connected to.
    pub address: IpAddr,
    pub selector: Selector,
    /// The IPVS service that needs the rule.
    pub service: ServiceKey,
}

/// Selects connections to an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selector {
    /// By the port that the client connected to. There is at least one range, and ranges do not overlap.
    Ports(Protocol, BTreeSet<PortRange>),
    /// By a firewall mark that the operator's own rules set.
    Mark(u32),
}

/// The observed state of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ObservedConntrack {
    /// The table was not queried.
    #[default]
    Unasked,
    /// The table cannot be read. Contains a one-line reason.
    Unable(String),
    /// Reading the table took too long.
    TimedOut,
    Absent,
    Present {
        /// The [digest](ConntrackRules::digest) of its rules, or `None` if another program has changed the table.
        digest: Option<u64>,
    },
}

/// A change to the table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConntrackAction {
    /// Creates or replaces the table in one transaction. Open connections keep their translation.
    Set(ConntrackRules),
    /// Deletes the table.
    Clear,
}

impl ConntrackRules {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.notrack.is_empty() && self.source_nat.is_empty()
    }

    /// Returns a hash of the rules. The version in it must change with the way in which they are written for `nft`, so
    /// that an upgraded agent replaces the table.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut hash = Fnv1a::new();
        hash.update(format!("version 1: {self}").as_bytes());
        hash.0
    }

    #[must_use]
    pub fn are_in_place(&self, observed: &ObservedConntrack) -> bool {
        matches!(observed, ObservedConntrack::Present { digest } if *digest == Some(self.digest()))
    }

    /// Returns the services that cannot work because their source NAT rules are not in place.
    #[must_use]
    pub fn broken_services(&self, observed: &ObservedConntrack) -> Vec<ServiceKey> {
        if self.are_in_place(observed) {
            return Vec::new();
        }
        self.source_nat.iter().map(|rule| rule.service).collect()
    }

    /// Whether `sysctl` must not be set before these rules are in place. Source NAT makes IPVS track all connections.
    /// Without the `notrack` rules, a firewall would then drop the last packet of each handshake with direct routing.
    pub(crate) fn must_precede(&self, sysctl: &Sysctl) -> bool {
        !self.source_nat.is_empty() && sysctl.0 == CONNTRACK_SYSCTL
    }
}

fn join<T: ToString>(items: &BTreeSet<T>) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for ConntrackRules {
    /// Formats the rules as `notrack for 192.0.2.1; source NAT for tcp 80 of 192.0.2.1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if !self.notrack.is_empty() {
            parts.push(format!("notrack for {}", join(&self.notrack)));
        }
        for SourceNatRule { address, selector, service: _ } in &self.source_nat {
            parts.push(match selector {
                Selector::Ports(protocol, ports) => {
                    format!("source NAT for {} {} of {address}", protocol.name(), join(ports))
                }
                Selector::Mark(mark) => format!("source NAT for mark {mark} of {address}"),
            });
        }
        f.write_str(&parts.join("; "))
    }
}

impl fmt::Display for ConntrackAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set(rules) => write!(f, "set nftables table inet {CONNTRACK_TABLE}: {rules}"),
            Self::Clear => write!(f, "remove nftables table inet {CONNTRACK_TABLE}"),
        }
    }
}
