//! What the lease thread publishes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::failover::Rival;
use lvsmesh_core::notify::hooks::Claim;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

/// By which policy a node holds without a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Unleased {
    /// It held when the quorum was lost, and goes on.
    Sticky,
    /// It took the VIPs when nobody held them any more.
    Vrrp,
}

impl Unleased {
    /// The policy's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sticky => Policy::Sticky.name(),
            Self::Vrrp => Policy::Vrrp.name(),
        }
    }
}

/// Whether this node holds the VIPs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tenure {
    /// It does not.
    #[default]
    None,
    /// The lease is won, and the forwarding table is being put in place. The VIPs are claimed after that.
    Preparing {
        /// Raft term of the tenure.
        epoch: u64,
    },
    /// It holds.
    Holding {
        /// Raft term of the tenure.
        epoch: u64,
    },
}

/// A foreign VRRP master, heard on a VIP's interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// Name of the VIP group.
    pub vip: String,
    /// Its address.
    pub source: IpAddr,
    /// Its priority.
    pub priority: u8,
    /// This node holds the lease, but leaves the VIPs to this master.
    pub yielding: bool,
    /// In what its adverts differ from the group's.
    pub misfit: Option<String>,
}

/// What an operator should know of the lease thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// Why groups cannot be claimed, one line each: a missing interface, for example.
    pub faults: Vec<String>,
    /// Groups that cannot be claimed, each with the reason.
    pub unclaimable: BTreeMap<String, String>,
    /// Groups with multicast adverts of which none was heard for three intervals.
    pub unadvertised: BTreeSet<String>,
    /// Foreign masters that are heard now.
    pub foreign: Vec<Foreign>,
    /// VIPs that the thread has put on their interfaces. It takes a VIP out of here *before* it removes it from the interface.
    pub attached: BTreeSet<IpAddr>,
    /// VIPs for which the thread answers ARP and neighbour solicitations in the kernel's place.
    pub answering: BTreeSet<IpAddr>,
    /// Groups whose packets the kernel stops at the end of the lease.
    pub gated: BTreeSet<String>,
    /// Why it does not do that for the other groups, each reason once.
    pub gate_faults: BTreeSet<Ungated>,
    /// By which policy this node holds without a lease, if it does.
    pub unleased: Option<Unleased>,
    /// By group: whether its addresses are here.
    pub claims: BTreeMap<String, Claim>,
    /// Routers that share a group's VRID but none of its addresses.
    pub neighbours: Vec<Foreign>,
    /// The strongest member that advertises below a group's priority.
    pub rival: Option<Rival>,
    /// Another member's adverts arrive.
    pub hears_member: bool,
    /// This node has the lease, but another machine has the addresses of a group.
    pub yielding: bool,
    /// By claimed group: why one of its addresses is not served.
    pub unserved_addresses: BTreeMap<String, String>,
    /// By group: why it is not claimed although this node has the lease and hears no other master.
    pub blocked: BTreeMap<String, String>,
    /// Groups of which another program on this machine has an address.
    pub local_conflicts: BTreeSet<String>,
}

impl LeaseStatus {
    /// The claimed groups.
    pub(crate) fn held(&self) -> impl Iterator<Item = &String> {
        self.claims
            .iter()
            .filter(|(_, claim)| matches!(claim, Claim::Held(_)))
            .map(|(group, _)| group)
    }
}

/// Why a VIP group has no deadline in the packet path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Ungated {
    /// `agent.toml` turns the filter off.
    #[error("`beat.gate` is false")]
    Disabled,
    /// The filter is being attached to the interface.
    #[error("not attached yet")]
    Attaching,
    /// The group was claimed before the filter was attached.
    #[error("not active yet")]
    Unarmed,
    /// The kernel refused it.
    #[error("{0}")]
    Failed(String),
}
