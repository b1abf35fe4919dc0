//! The state that the lease thread publishes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::failover::Rival;
use lvsmesh_core::failover::SenderId;
use lvsmesh_core::model::SetName;
use lvsmesh_core::notify::hooks::Claim;
use lvsmesh_core::vip_engine::SetStatus;
pub use lvsmesh_core::vip_engine::Tenure;
use lvsmesh_core::vrrp::Master;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

/// The policy under which a node holds the VIPs without a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Unleased {
    /// The node was the holder when the quorum was lost, and kept the VIPs.
    Sticky,
    /// The node took over VIPs that had no holder.
    Vrrp,
}

impl Unleased {
    /// Returns the policy's name in the document.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sticky => Policy::Sticky.name(),
            Self::Vrrp => Policy::Vrrp.name(),
        }
    }
}

/// A VRRP master outside the fleet, whose adverts arrive on a VIP group's interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// Name of the VIP group.
    pub vip: String,
    /// Source address of the master's adverts.
    pub source: IpAddr,
    /// Priority in the master's adverts.
    pub priority: u8,
    /// Whether this node has the lease but yields the VIPs to this master.
    pub yielding: bool,
    /// How the master's adverts differ from the group's configuration, if they do.
    pub misfit: Option<String>,
    /// Whether the master is an agent that is not a member.
    pub is_agent: bool,
}

/// The status of the lease thread and its VIP groups, for operators and controllers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// One-line warnings about the groups, for example that an interface is missing.
    pub faults: Vec<String>,
    /// A note about the promise, if it has grown.
    pub lengthened_promise: Option<String>,
    /// Groups that cannot be claimed, each with the reason.
    pub unclaimable: BTreeMap<String, String>,
    /// Groups with multicast adverts for which no advert was seen for three intervals.
    pub unadvertised: BTreeSet<String>,
    /// The currently active foreign masters.
    pub foreign: Vec<Foreign>,
    /// VIPs that the thread has added to interfaces. A VIP leaves this set *before* it is removed from its interface.
    pub attached: BTreeSet<IpAddr>,
    /// VIPs for which the thread, and not the kernel, answers ARP requests and neighbour solicitations.
    pub answering: BTreeSet<IpAddr>,
    /// Groups that the egress filter protects.
    pub gated: BTreeSet<String>,
    /// The distinct reasons why the egress filter does not protect the other groups.
    pub gate_faults: BTreeSet<FilterFault>,
    /// The policy under which this node holds the default failover set without a lease, if it does.
    pub unleased: Option<Unleased>,
    /// Whether each group is claimed on this node.
    pub claims: BTreeMap<String, Claim>,
    /// Routers that share a group's VRID but none of its addresses.
    pub neighbours: Vec<Foreign>,
    /// How the strongest other member that advertises below a default group's configured priority compares.
    pub rival: Option<Rival>,
    /// Whether adverts for the default failover set have recently arrived from another member.
    pub hears_member: bool,
    /// The groups of any set for which such adverts have arrived.
    pub(crate) member_adverts: BTreeSet<String>,
    /// Whether this node has the lease but yields a group's VIPs to another host.
    pub yielding: bool,
    /// By name of a claimed VIP group: why one of its addresses is not served, such as an address conflict.
    pub unserved_addresses: BTreeMap<String, String>,
    /// By VIP group name: why the group is not claimed, although this node has the lease and sees no other master.
    pub blocked: BTreeMap<String, String>,
    /// By name of such a group: the MAC address that answers for it, if that is no director's.
    pub(crate) occupants: BTreeMap<String, [u8; 6]>,
    /// Groups with a VIP that another program on this machine has configured.
    pub local_conflicts: BTreeSet<String>,
    /// Groups whose multicast adverts are expected on the interface, where none has been received or sent since the
    /// group was opened.
    pub awaiting_first_advert: BTreeSet<String>,
    /// VIP groups for which this standby is still finding out which addresses the holder serves.
    pub(crate) learning: BTreeSet<String>,
    /// Whether the wait after a restart, during which this node does not vote, has not ended.
    pub is_waiting_to_vote: bool,
    /// VIPs in `attached` that the thread has just removed and added again, to change their labels.
    pub relabelled: BTreeSet<IpAddr>,
    /// The highest advert priority among the groups of the default failover set that are held without a lease.
    pub(crate) unleased_priority: Option<u8>,
    /// Whether a group of the default failover set is claimed.
    pub(crate) claims_default_group: bool,
    /// This node's state in each named failover set.
    pub(crate) sets: BTreeMap<SetName, SetStatus>,
    /// Groups that have changed their failover set, and that their previous holder still advertises.
    pub(crate) awaiting_previous_holder: BTreeSet<String>,
    /// Groups that this node can claim, but not with all their addresses, each with the reason.
    pub(crate) incomplete: BTreeMap<String, String>,
    /// The MAC addresses and advert sources of the groups' interfaces.
    pub(crate) senders: BTreeSet<SenderId>,
    /// Describes, for each claimed group, another host that uses one of its addresses.
    pub(crate) address_conflicts: BTreeMap<String, String>,
    /// By VIP group name: why its foreign master cannot accept this node's adverts.
    pub(crate) advert_rejections: BTreeMap<String, String>,
    /// All addresses of the groups whose claim has yet to add the last one.
    pub(crate) partly_claimed: BTreeSet<IpAddr>,
    /// Why this agent has no egress filter at all. It is known before there are groups.
    pub(crate) filter_load_fault: Option<FilterFault>,
    /// Who serves each VIP group.
    pub(crate) masters: BTreeMap<String, Master>,
}

impl LeaseStatus {
    /// Whether the removal of `address` from its interface was the work of another program.
    pub(crate) fn is_removal_drift(&self, address: IpAddr) -> bool {
        self.attached.contains(&address) && !self.relabelled.contains(&address)
    }

    pub(crate) fn claimed_groups(&self) -> impl Iterator<Item = &String> {
        let held = self.claims.iter().filter(|(_, claim)| matches!(claim, Claim::Held(_)));
        held.map(|(group, _)| group)
    }
}

/// Why the egress filter does not protect a VIP group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum FilterFault {
    /// `agent.toml` turns the filter off.
    #[error("`beat.gate` is false")]
    Disabled,
    /// The filter is being attached to the interface.
    #[error("not attached yet")]
    Attaching,
    /// The group was claimed before the filter was attached.
    #[error("not active yet")]
    Unarmed,
    /// The filter could not be loaded, attached or armed.
    #[error("{0}")]
    Failed(String),
}
