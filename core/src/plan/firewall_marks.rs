//! Firewall marks that directors set: packets to the ports of a VIP group get the mark of the service that takes them, so that IPVS holds one
//! entry for all of them.
//!
//! The marks are rules in one nftables table of our own, `inet lvsmesh`, which is replaced as a whole, in one transaction. A table of that name
//! that is not recorded is left alone, unless it is just what is wanted.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::model::{PortRange, Protocol};

/// The nftables table that is ours, of family `inet`.
pub const TABLE: &str = "lvsmesh";

/// The rules of the table.
pub type Marks = BTreeSet<MarkRule>;

/// Packets to one of these addresses and one of these ports get the mark, in the hook `prerouting` at the priority of mangle (-150): before
/// IPVS looks at them, which it does on their way in to the machine itself (`ip_vs_in_hook`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MarkRule {
    /// Not 0.
    pub mark: u32,
    /// All of one IP version; at least one.
    pub addresses: BTreeSet<IpAddr>,
    /// Transport protocol.
    pub protocol: Protocol,
    /// Destination ports; at least one, apart from one another.
    pub ports: BTreeSet<PortRange>,
}

/// What was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Seen {
    /// Nobody asked.
    #[default]
    Unasked,
    /// This machine cannot mark, and why, in one line.
    Unable(String),
    /// There is no table of our name.
    Absent,
    /// There is one.
    Present {
        /// Its rules; `None` if it has anything that we do not write.
        rules: Option<Marks>,
    },
}

impl std::fmt::Display for MarkRule {
    /// `mark 7 for tcp 80, 1000-1999 of 192.0.2.1`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ports: Vec<_> = self.ports.iter().map(ToString::to_string).collect();
        let addresses: Vec<_> = self.addresses.iter().map(ToString::to_string).collect();
        let protocol = self.protocol.name();
        write!(
            f,
            "mark {} for {protocol} {} of {}",
            self.mark,
            ports.join(", "),
            addresses.join(", ")
        )
    }
}
