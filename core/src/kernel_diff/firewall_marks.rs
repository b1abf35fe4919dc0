//! Firewall mark rules on directors. Packets to a service's ports on a VIP group get the service's mark, so that one
//! IPVS entry covers all those ports.
//!
//! The rules are in lvsmesh's own nftables table, `inet lvsmesh`, which is replaced as a whole in one transaction. A
//! table with that name that is not in the ownership record is left alone, or adopted if it already has the desired
//! rules.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::model::{PortRange, Protocol};

/// Name of lvsmesh's nftables table, in the `inet` family.
pub const TABLE: &str = "lvsmesh";

/// The rules of lvsmesh's nftables table.
pub type Marks = BTreeSet<MarkRule>;

/// A rule that marks packets by destination address and port. It runs in the `prerouting` hook at mangle priority
/// (-150), before IPVS sees the packets on local input (`ip_vs_in_hook`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MarkRule {
    /// The firewall mark. Never 0.
    pub mark: u32,
    /// Destination addresses: at least one, all of the same IP version.
    pub addresses: BTreeSet<IpAddr>,
    pub protocol: Protocol,
    /// Destination ports: at least one range. Ranges neither overlap nor touch.
    pub ports: BTreeSet<PortRange>,
}

/// The observed state of lvsmesh's nftables table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ObservedMarks {
    /// The table was not queried.
    #[default]
    Unasked,
    /// This machine cannot mark packets. Contains a one-line reason.
    Unable(String),
    /// The table does not exist.
    Absent,
    Present {
        /// The table's rules, or `None` if it contains anything that lvsmesh does not write.
        rules: Option<Marks>,
    },
}

impl std::fmt::Display for MarkRule {
    /// Formats the rule as `mark 7 for tcp 80, 1000-1999 of 192.0.2.1`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ports: Vec<_> = self.ports.iter().map(ToString::to_string).collect();
        let addresses: Vec<_> = self.addresses.iter().map(ToString::to_string).collect();
        let (mark, protocol) = (self.mark, self.protocol.name());
        write!(f, "mark {mark} for {protocol} {} of {}", ports.join(", "), addresses.join(", "))
    }
}
