//! This node's configuration for holding VIPs without a quorum.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use lvsmesh_core::failover::Posture;
use lvsmesh_core::model::{NodeId, Vip};
use lvsmesh_core::vrrp::no_quorum_fallback::{
    FallbackConfig, Policy, TakeoverPolicy, priority, quorum_timeout,
};

use crate::lease::sockets::Segment;

/// The part of the no-quorum configuration that all VIP groups of this node share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeFallbackConfig {
    pub(crate) policy: Policy,
    /// This node's position among the directors; 0 is the most preferred.
    pub(crate) rank: u8,
    /// The other voting directors.
    pub(crate) other_directors: BTreeSet<NodeId>,
    /// Minimum time without a quorum before this node may take over.
    pub(crate) quorum_timeout: Duration,
    /// Whether this node is eligible to hold VIPs.
    pub(crate) is_eligible: bool,
    /// Groups that this node cannot serve even if it is eligible.
    pub(crate) down_groups: BTreeSet<String>,
    pub(crate) voter_count: usize,
    pub(crate) failover_directives: Posture,
}

impl NodeFallbackConfig {
    /// Returns the configuration to use until the fleet's is known: the strict policy, and not eligible.
    pub(crate) fn initial(promise: Duration) -> Self {
        Self {
            policy: Policy::Strict,
            rank: u8::MAX,
            other_directors: BTreeSet::new(),
            quorum_timeout: quorum_timeout(0, promise),
            is_eligible: false,
            down_groups: BTreeSet::new(),
            voter_count: 0,
            failover_directives: Posture::default(),
        }
    }

    /// Returns the reduced advert priority if this node has a fitness penalty and the policy is `vrrp-fallback`.
    pub(super) fn penalized_advert_priority(&self, vip: &Vip) -> Option<u8> {
        self.failover_directives
            .penalty
            .priority(vip.vrrp.priority)
            .filter(|_| self.policy == Policy::Vrrp)
    }

    pub(super) fn takeover_policy_for(&self, vip: &Vip) -> TakeoverPolicy {
        let stance = self.failover_directives.takeover_policy(
            &vip.name,
            vip.vrrp.priority,
            !vip.arbiters.is_empty(),
            self.voter_count,
        );
        TakeoverPolicy { addressless: vip.addresses.is_empty(), ..stance }
    }

    pub(super) fn fallback_config_for_group(
        &self,
        vip: &Vip,
        segment: Option<&Segment>,
    ) -> FallbackConfig {
        let interface = segment.map(|segment| &segment.interface);
        FallbackConfig {
            policy: self.policy,
            patience: self.quorum_timeout,
            priority: self
                .penalized_advert_priority(vip)
                .unwrap_or(priority(vip.vrrp.priority, self.rank)),
            rank: self.rank,
            interval: vip.vrrp.advert_interval,
            source: interface
                .map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |interface| interface.advert_source),
            arbiters: interface.is_some_and(|interface| !interface.arbiters.is_empty()),
        }
    }
}
