//! The outputs of the VIP engine.

use std::net::IpAddr;

use super::heartbeat::Heartbeat;
use super::input::{AddressClaim, GroupId};
use super::set_move::MoveError;
use super::tenure::Tenure;
use crate::lease;
use crate::model::{NodeId, SetName};
use crate::vrrp::foreign_master_coexistence::State;
use crate::vrrp::{Advert, Mismatch};

/// An action for the caller, which must perform a step's effects in order and before the next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// An effect of the lease state machine. Those that claim and release are only for logs and metrics, because the
    /// groups' own effects follow.
    Lease(lease::Effect),
    Group(GroupId, GroupEffect),
    /// Whether VIPs of any failover set may now be claimed. The guard and the next run need to know.
    Holding(bool),
    /// A failover set's tenure has changed. The reconciler programs and removes the IPVS table accordingly.
    Tenure(SetName, Tenure),
    /// Send an authenticated heartbeat to this director.
    Heartbeat(NodeId, Heartbeat),
    /// The result of [`Input::MoveSet`](super::input::Input::MoveSet).
    MoveEnded {
        set: SetName,
        to: NodeId,
        result: Result<(), MoveError>,
    },
    /// The reported state of a group has changed.
    StatusChanged,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupEffect {
    /// Register the group with the guard and the egress filter, and start to receive ARP and NDP requests. It is
    /// repeated after a change of the configuration.
    Claim,
    /// Stop answering, and remove the addresses. Those that the egress filter fences may be removed later.
    Release,
    /// Keep the kernel from answering for the addresses until the next [`Self::Claim`].
    Mute,
    /// [`Group::is_fenced`](super::group::Group::is_fenced) has changed.
    UpdateFence,
    /// [`Group::may_multicast`](super::group::Group::may_multicast) has changed on a claimed group.
    UpdateAdvertDestinations,
    /// [`Group::is_advertiser`](super::group::Group::is_advertiser) or the virtual router's addresses have changed on a
    /// claimed group.
    UpdateAdvertiser,
    /// Add the address to the interface, where it may be missing. Needs permission to emit.
    AddAddress(IpAddr),
    /// Like [`Self::AddAddress`], but only to extend the lifetime. It may be skipped while enough of that is left.
    RenewAddress(IpAddr),
    /// Remove the address from the interface, if this agent has added it.
    RemoveAddress(IpAddr),
    /// Send a gratuitous ARP or an unsolicited neighbour advertisement. Needs permission to emit.
    Announce(IpAddr),
    Advertise(Advert, AdvertKind),
    /// Send an ARP or NDP probe, which claims nothing.
    Probe(IpAddr),
    ProbeArbiters,
    /// Log or count an event.
    Report(Event),
}

/// The purpose of an advert, which determines the permission that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdvertKind {
    /// The advert of a claimed group. Needs permission to emit, and comes from the virtual MAC if there is one.
    Holder,
    /// Makes another master yield before a claim. Needs a valid lease.
    Contest,
    /// Preempts another master without a lease, or tells the other routers that this node leaves. Needs no permission.
    Notice,
}

/// Something that operators may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The group is held without a lease.
    HeldWithoutLease {
        priority: u8,
        /// Whether this node has taken the group over, rather than kept it.
        is_takeover: bool,
    },
    ReleasedWithoutLease {
        reason: &'static str,
    },
    /// The holder has woken late, and probes whether another node has taken over.
    WokeLate,
    /// A lease was won, but a foreign master is active.
    BlockedByForeignMaster(State),
    YieldedToForeignMaster,
    Preempted,
    /// The group is released for a foreign backup, after `vip yield` or the rollback of a takeover.
    HandedBack,
    PriorityChanged(u8),
    ForeignAdvert {
        source: IpAddr,
        priority: u8,
    },
    InvalidAdvert {
        source: IpAddr,
        fault: AdvertFault,
        description: String,
    },
    /// Another host has claimed a VIP, other than in reply to a standby's test probe.
    AddressClaimed,
    AddressDefended(AddressClaim),
}

/// What is wrong with a received advert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdvertFault {
    Malformed,
    Ttl,
    Mismatch(Mismatch),
}
