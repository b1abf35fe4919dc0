//! The inputs of the VIP engine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::effect::GroupEffect;
use super::heartbeat::Heartbeat;
use crate::failover::Posture;
use crate::failover::{PeerSenders, SetConfig};
use crate::lease;
use crate::model::{NodeId, SetName, Vip};
use crate::packet::arp::Mac;
use crate::time::Mono;
use crate::vip_engine::hand_back_requests::HandBacks;
use crate::vrrp::DecodeError;
use crate::vrrp::no_quorum_fallback::Policy;
use crate::vrrp::packet::Received;

/// Identifies a VIP group in inputs and effects. The caller chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupId(pub usize);

/// Addresses on this machine, as (interface name, address) pairs.
pub type LocalAddresses = BTreeSet<(String, IpAddr)>;

#[derive(Clone, Debug)]
pub enum Input {
    /// Runs the timers and schedules what is due. The caller sends it after each batch of other inputs, and at
    /// [`Engine::deadline`](super::engine::Engine::deadline).
    Timer {
        /// Every packet that arrived before this time has been passed to the engine.
        polled_at: Mono,
    },
    /// The additions, renewals and announcements of the last step for which the caller had no time or no permission.
    /// Send it before any other input. The next timer continues with them.
    Withheld(Vec<(GroupId, GroupEffect)>),
    /// An input for the lease state machine.
    Lease(lease::Input),
    Packet(GroupId, Packet),
    /// Adds a group, or changes its configuration or its link. Without a link, the group cannot be claimed.
    SetGroup {
        id: GroupId,
        vip: Box<Vip>,
        link: Option<Link>,
    },
    RemoveGroup(GroupId),
    /// The fleet's `no_quorum` policy, this node's position among the directors, and the other voting directors.
    NoQuorumPolicy {
        policy: Policy,
        rank: u8,
        other_directors: BTreeSet<NodeId>,
    },
    /// The advert priority penalty and takeover rules from a set's failover controller. Ignored if the set is unknown.
    Posture(SetName, Posture),
    /// The named failover sets. A set must be configured before its groups. One that is no longer listed lasts until
    /// its groups have left it.
    NamedSets(BTreeMap<SetName, SetConfig>),
    /// The document revision whose groups have all been passed to the engine.
    Revision(u64),
    /// The IPVS table is programmed for this tenure of a set.
    TableReady {
        set: SetName,
        epoch: u64,
    },
    /// An authenticated heartbeat from another director.
    Heartbeat(Heartbeat),
    /// Hands a named set over. [`Effect::MoveEnded`](super::effect::Effect::MoveEnded) follows.
    MoveSet {
        set: SetName,
        to: NodeId,
    },
    /// The groups that this node cannot currently serve.
    DownGroups(BTreeSet<String>),
    /// All IP addresses of all members.
    MemberAddresses(BTreeSet<IpAddr>),
    /// The senders of the other directors whose fitness reports arrive.
    PeerSenders(PeerSenders),
    /// The MAC addresses of all interfaces of this machine.
    OwnMacs(BTreeSet<Mac>),
    /// The VIPs that other programs have configured on the groups' interfaces.
    LocalAddresses(LocalAddresses),
    /// Whether another VRRP daemon runs on this machine.
    LocalVrrpDaemon(bool),
    /// The groups whose IPVS services are left to such a daemon. A claim waits until its group is no longer listed.
    FoundGroups(BTreeSet<String>),
    /// The requests that belong to the following [`Self::SetGroup`] inputs. Send an empty map after the last of them.
    HandBackRequests(HandBacks),
    /// The claimed groups whose routes and rules are installed or refused.
    RoutesInstalled(BTreeSet<String>),
    /// The interfaces of the named groups have received frames since the given time.
    FramesReceived(BTreeSet<String>, Mono),
    /// Another director has reported that it held the default set at the same time as this node.
    OtherMaster,
    /// A silent director answers again on the segments of the named groups.
    SegmentRepaired(BTreeSet<String>),
    /// The named interface has another MAC address or switch port.
    LinkMoved(String),
    /// Another program has removed a VIP from its interface.
    AddressRemoved,
    /// Another voter's agent has restarted.
    PeerRestarted {
        /// When the last lease datagram of its previous run arrived.
        last_heard_at: Mono,
    },
    /// The machine was suspended, or its clock went back.
    Suspended,
    /// Release everything, and claim nothing without a lease again.
    Stop,
}

/// The properties of a group's network interface that decisions depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    pub ifindex: u32,
    /// Unspecified if the group has a separate advert interface that cannot be used.
    pub advert_source: IpAddr,
    /// Whether the advert interface has an address of its own.
    pub is_numbered: bool,
    /// Whether there are arbiters or gateways to probe.
    pub has_arbiters: bool,
}

/// A packet from another host on a group's segment.
#[derive(Clone, Debug)]
pub enum Packet {
    /// A VRRP packet with the group's VRID.
    Advert(ReceivedAdvert),
    /// An ARP packet or neighbour advertisement from one of the group's addresses.
    AddressClaim(AddressClaim),
    /// An ARP packet or neighbour advertisement from one of the group's arbiters.
    FromArbiter,
}

#[derive(Clone, Debug)]
pub struct ReceivedAdvert {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub ttl: u8,
    /// Whether the packet has the ECN mark of an agent's adverts.
    pub marked: bool,
    pub decoded: Result<Received, DecodeError>,
}

/// Another host's use of a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressClaim {
    pub address: IpAddr,
    pub mac: Mac,
    /// Whether the packet is only an ARP request for another address. Linux sends those from any local address, even
    /// from one that it does not answer for.
    pub is_request: bool,
}
