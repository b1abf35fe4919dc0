//! What this node may do without a quorum.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use lvsmesh_core::failover::Posture;
use lvsmesh_core::model::{NodeId, Vip};
use lvsmesh_core::vrrp::no_quorum_fallback::{Policy, Stance, Terms, patience, priority};

use crate::lease::sockets::Segment;

/// The same for every VIP group of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeTerms {
    pub(crate) policy: Policy,
    /// Position among the directors.
    pub(crate) rank: u8,
    /// The other directors that vote.
    pub(crate) directors: BTreeSet<NodeId>,
    /// How long there must have been no sign of a majority.
    pub(crate) patience: Duration,
    /// This node could hold.
    pub(crate) fit: bool,
    /// Except for these groups.
    pub(crate) down: BTreeSet<String>,
    pub(crate) voters: usize,
    pub(crate) posture: Posture,
}

impl NodeTerms {
    /// While nothing is known of the fleet. `promise`: how long a promise lasts.
    pub(crate) fn unknown(promise: Duration) -> Self {
        Self {
            policy: Policy::Strict,
            rank: u8::MAX,
            directors: BTreeSet::new(),
            patience: patience(0, promise),
            fit: false,
            down: BTreeSet::new(),
            voters: 0,
            posture: Posture::default(),
        }
    }

    /// The advert priority of this node while it is unfit.
    pub(super) fn lowered(&self, vip: &Vip) -> Option<u8> {
        self.posture.penalty.priority(vip.vrrp.priority).filter(|_| self.policy == Policy::Vrrp)
    }

    pub(super) fn stance(&self, vip: &Vip) -> Stance {
        let stance = self.posture.stance(
            &vip.name,
            vip.vrrp.priority,
            !vip.arbiters.is_empty(),
            self.voters,
        );
        Stance { addressless: vip.addresses.is_empty(), ..stance }
    }

    pub(super) fn for_group(&self, vip: &Vip, segment: Option<&Segment>) -> Terms {
        let interface = segment.map(|segment| &segment.interface);
        Terms {
            policy: self.policy,
            patience: self.patience,
            priority: self.lowered(vip).unwrap_or(priority(vip.vrrp.priority, self.rank)),
            rank: self.rank,
            interval: vip.vrrp.advert_interval,
            source: interface
                .map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |interface| interface.source),
            arbiters: interface.is_some_and(|interface| !interface.arbiters.is_empty()),
        }
    }
}
