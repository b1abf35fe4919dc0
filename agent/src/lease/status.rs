//! The state that the lease thread publishes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::failover::GroupView;
use lvsmesh_core::failover::Rival;
use lvsmesh_core::failover::SenderId;
use lvsmesh_core::model::SetName;
use lvsmesh_core::node_fault::NodeFault;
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

    pub(crate) fn named(name: &str) -> Option<Self> {
        [Self::Sticky, Self::Vrrp].into_iter().find(|policy| policy.name() == name)
    }
}

/// A VRRP master outside the fleet, whose adverts arrive on a VIP group's interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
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

/// The state of one VIP group on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    pub claim: Claim,
    /// Who serves the group.
    pub master: Master,
    /// What this node has yet to see of the group. The lease thread does not know `awaits_first_probe`.
    pub view: GroupView,
    /// Whether the egress filter protects the group.
    pub is_gated: bool,
    /// Why the group cannot be claimed.
    pub unclaimable: Option<NodeFault>,
    /// Why the group can be claimed, but not with all its addresses.
    pub incomplete: Option<NodeFault>,
    /// Why the group is not claimed, although this node has the lease and sees no other master.
    pub blocked: Option<String>,
    /// The MAC address that answers for a blocked group, if that is no director's.
    pub occupant: Option<[u8; 6]>,
    /// Whether the group has changed its failover set, and its previous holder still advertises it.
    pub awaits_previous_holder: bool,
    /// Why an address of the claimed group is not served, such as an address conflict.
    pub unserved_address: Option<String>,
    /// Describes another host that uses an address of the claimed group.
    pub address_conflict: Option<String>,
    /// Whether another program on this machine has configured one of the addresses.
    pub has_local_conflict: bool,
    /// Whether adverts have recently arrived from another member.
    pub hears_member: bool,
    /// The currently active master outside the fleet.
    pub foreign: Option<Foreign>,
    /// Why that master cannot accept this node's adverts.
    pub advert_rejection: Option<String>,
    /// A router that shares the group's VRID but none of its addresses.
    pub neighbour: Option<Foreign>,
}

impl GroupStatus {
    pub(crate) const fn is_claimed(&self) -> bool {
        matches!(self.claim, Claim::Held(_))
    }
}

/// The status of the lease thread and its VIP groups, for operators and controllers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// The groups that the thread has opened, by name.
    pub groups: BTreeMap<String, GroupStatus>,
    /// This node's state in each named failover set.
    pub(crate) sets: BTreeMap<SetName, SetStatus>,
    /// Warnings about the groups and the lease, for example that an interface is missing.
    pub faults: Vec<NodeFault>,
    /// A note about the promise, if it has grown.
    pub lengthened_promise: Option<String>,
    /// VIPs that the thread has added to interfaces. A VIP leaves this set *before* it is removed from its interface.
    pub attached: BTreeSet<IpAddr>,
    /// VIPs for which the thread, and not the kernel, answers ARP requests and neighbour solicitations.
    pub answering: BTreeSet<IpAddr>,
    /// VIPs in `attached` that the thread has just removed and added again, to change their labels.
    pub relabelled: BTreeSet<IpAddr>,
    /// All addresses of the groups whose claim has yet to add the last one.
    pub(crate) partly_claimed: BTreeSet<IpAddr>,
    /// The distinct reasons why the egress filter does not protect some groups.
    pub gate_faults: BTreeSet<FilterFault>,
    /// Why this agent has no egress filter at all. It is known before there are groups.
    pub(crate) filter_load_fault: Option<FilterFault>,
    /// The policy under which this node holds the default failover set without a lease, if it does.
    pub unleased: Option<Unleased>,
    /// The highest advert priority among the groups of the default failover set that are held without a lease.
    pub(crate) unleased_priority: Option<u8>,
    /// How the strongest other member that advertises below a default group's configured priority compares.
    pub rival: Option<Rival>,
    /// Whether adverts for the default failover set have recently arrived from another member.
    pub hears_member: bool,
    /// Whether this node has the lease but yields a group's VIPs to another host.
    pub yielding: bool,
    /// Whether a group of the default failover set is claimed.
    pub(crate) claims_default_group: bool,
    /// Whether the wait after a restart, during which this node does not vote, has not ended.
    pub is_waiting_to_vote: bool,
    /// The MAC addresses and advert sources of the groups' interfaces.
    pub(crate) senders: BTreeSet<SenderId>,
}

impl LeaseStatus {
    /// Whether the removal of `address` from its interface was the work of another program.
    pub(crate) fn is_removal_drift(&self, address: IpAddr) -> bool {
        self.attached.contains(&address) && !self.relabelled.contains(&address)
    }

    pub(crate) fn claimed_groups(&self) -> impl Iterator<Item = &String> {
        self.groups_where(GroupStatus::is_claimed)
    }

    /// Returns the names of the groups that satisfy `predicate`.
    pub(crate) fn groups_where(
        &self,
        predicate: impl Fn(&GroupStatus) -> bool,
    ) -> impl Iterator<Item = &String> {
        self.groups.iter().filter(move |(_, group)| predicate(group)).map(|(name, _)| name)
    }

    pub(crate) fn has_group_where(&self, predicate: impl Fn(&GroupStatus) -> bool) -> bool {
        self.groups.values().any(predicate)
    }

    /// Returns an optional `field` of each group that has it, by the group's name.
    pub(crate) fn by_group<V>(
        &self,
        field: impl Fn(&GroupStatus) -> Option<V>,
    ) -> BTreeMap<String, V> {
        let values = self.groups.iter().filter_map(|(name, group)| Some((name, field(group)?)));
        values.map(|(name, value)| (name.clone(), value)).collect()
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
