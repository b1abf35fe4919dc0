//! The identifiers by which a director's packets on the VIPs' segments are recognized.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::view::FleetView;
use crate::model::NodeId;
use crate::packet::arp::Mac;

/// The FNV-1a hash of a MAC address, or of the source address of adverts. A collision makes another host count as a
/// member, which is the safe error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SenderId(pub u32);

/// The senders of each director that reports them.
pub type PeerSenders = BTreeMap<NodeId, BTreeSet<SenderId>>;

/// Whether `mac` is a VRRP virtual MAC, which belongs to no particular machine.
#[must_use]
pub const fn is_virtual_mac(mac: Mac) -> bool {
    matches!(mac, [0, 0, 0x5e, 0, 1 | 2, _])
}

impl SenderId {
    #[must_use]
    pub fn of_mac(mac: Mac) -> Self {
        Self::hash(&mac)
    }

    #[must_use]
    pub fn of_source(source: IpAddr) -> Self {
        match source {
            IpAddr::V4(source) => Self::hash(&source.octets()),
            IpAddr::V6(source) => Self::hash(&source.octets()),
        }
    }

    fn hash(bytes: &[u8]) -> Self {
        let mix = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        Self(bytes.iter().fold(0x811c_9dc5, mix))
    }
}

impl FleetView {
    /// Returns the senders in the reports of the nodes other than `own_id`.
    #[must_use]
    pub fn peer_senders(&self, own_id: NodeId) -> PeerSenders {
        let others = self.nodes.iter().filter(|(id, _)| **id != own_id);
        others.filter_map(|(id, node)| Some((*id, node.senders.clone()?))).collect()
    }
}
