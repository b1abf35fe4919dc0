//! The settings that all VIP groups of a node share.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::input::{Link, LocalAddresses};
use crate::failover::Posture;
use crate::model::{NodeId, Vip};
use crate::vrrp::no_quorum_fallback::{
    FallbackConfig, Policy, TakeoverPolicy, priority, quorum_timeout,
};

/// How long a holder without a lease ignores further ARP conflicts after the first, from the lowest rank to the
/// highest. Each value ends between two announcements of a burst.
const CONFLICT_GRACE_MS: [u64; 4] = [100, 200, 500, 1000];

#[derive(Clone, Debug)]
pub(super) struct NodeSettings {
    pub(super) policy: Policy,
    /// This node's position among the directors; 0 is the most preferred.
    pub(super) rank: u8,
    /// The other voting directors.
    pub(super) other_directors: BTreeSet<NodeId>,
    pub(super) voters: BTreeSet<NodeId>,
    /// The longest promise that this node may request.
    pub(super) promise: Duration,
    /// Whether this node may hold VIPs without a lease.
    pub(super) is_eligible: bool,
    pub(super) is_stopping: bool,
    /// Groups that this node cannot serve even if it is eligible.
    pub(super) down_groups: BTreeSet<String>,
    pub(super) posture: Posture,
    pub(super) member_addresses: BTreeSet<IpAddr>,
    /// The VIPs that other programs on this machine have.
    pub(super) local_addresses: LocalAddresses,
    pub(super) has_local_vrrp_daemon: bool,
}

impl NodeSettings {
    /// Returns the settings to use until the fleet's are known: the strict policy, and not eligible.
    pub(super) fn initial(promise: Duration) -> Self {
        Self {
            policy: Policy::Strict,
            rank: u8::MAX,
            other_directors: BTreeSet::new(),
            voters: BTreeSet::new(),
            promise,
            is_eligible: false,
            is_stopping: false,
            down_groups: BTreeSet::new(),
            posture: Posture::default(),
            member_addresses: BTreeSet::new(),
            local_addresses: LocalAddresses::new(),
            has_local_vrrp_daemon: false,
        }
    }

    /// Returns the reduced advert priority if this node has a fitness penalty and the policy is `vrrp-fallback`.
    fn penalized_priority(&self, vip: &Vip) -> Option<u8> {
        self.posture.penalty.priority(vip.vrrp.priority).filter(|_| self.policy == Policy::Vrrp)
    }

    pub(super) fn leased_priority(&self, vip: &Vip) -> u8 {
        self.penalized_priority(vip).unwrap_or(vip.vrrp.priority)
    }

    pub(super) fn conflict_grace(&self, vip: &Vip) -> Duration {
        let directors_behind = self.other_directors.len().saturating_sub(self.rank.into());
        let step = if self.penalized_priority(vip).is_some() { 0 } else { 1 + directors_behind };
        Duration::from_millis(CONFLICT_GRACE_MS[step.min(CONFLICT_GRACE_MS.len() - 1)])
    }

    pub(super) fn takeover_policy(&self, vip: &Vip) -> TakeoverPolicy {
        let has_arbiters = !vip.arbiters.is_empty();
        let policy = self.posture.takeover_policy(
            &vip.name,
            vip.vrrp.priority,
            has_arbiters,
            self.voters.len(),
        );
        TakeoverPolicy { addressless: vip.addresses.is_empty(), ..policy }
    }

    pub(super) fn fallback_config(&self, vip: &Vip, link: Option<Link>) -> FallbackConfig {
        FallbackConfig {
            policy: self.policy,
            patience: quorum_timeout(self.voters.len(), self.promise),
            priority: self
                .penalized_priority(vip)
                .unwrap_or(priority(vip.vrrp.priority, self.rank)),
            rank: self.rank,
            interval: vip.vrrp.advert_interval,
            source: link.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |link| link.advert_source),
            arbiters: link.is_some_and(|link| link.has_arbiters),
        }
    }

    /// Whether another program on this machine has `address` on the group's interface.
    pub(super) fn is_used_locally(&self, vip: &Vip, address: IpAddr) -> bool {
        self.local_addresses.contains(&(vip.interface.clone(), address))
    }
}
