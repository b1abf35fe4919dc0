//! The settings that the VIP groups of a node, or of one failover set, share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::input::{Link, LocalAddresses};
use super::peers::Peers;
use super::route_progress::RouteProgress;
use crate::failover::{Penalty, Posture};
use crate::model::{NodeId, SetName, Vip};
use crate::packet::arp::Mac;
use crate::vip_engine::hand_back_requests::HandBacks;
use crate::vrrp::no_quorum_fallback::{
    FallbackConfig, Policy, TakeoverPolicy, priority, quorum_timeout,
};

/// How long a holder without a lease ignores further ARP conflicts after the first, from the lowest rank to the
/// highest. Each value ends between two announcements of a burst.
const CONFLICT_GRACE_MS: [u64; 4] = [100, 200, 500, 1000];

#[derive(Clone, Debug)]
pub(super) struct SetSettings {
    pub(super) policy: Policy,
    /// This node's position among the directors; 0 is the most preferred.
    pub(super) rank: u8,
    /// The other voting directors.
    pub(super) other_directors: BTreeSet<NodeId>,
    /// Whether this node may hold the set without a lease.
    pub(super) is_eligible: bool,
    pub(super) posture: Posture,
    /// Whether this node holds a named set, and preempts a lower-ranked member that has another of its groups.
    pub(super) gathers_groups: bool,
    /// The promise in the heartbeats of a named set's last other holder.
    pub(super) holder_promise: Duration,
}

impl SetSettings {
    /// Returns the settings to use until the fleet's are known: not eligible.
    pub(super) fn initial(policy: Policy) -> Self {
        Self {
            policy,
            rank: u8::MAX,
            other_directors: BTreeSet::new(),
            is_eligible: false,
            posture: Posture::default(),
            gathers_groups: false,
            holder_promise: Duration::ZERO,
        }
    }

    /// Returns how many standbys of a named set take over before this one.
    pub(super) fn standby_position(&self) -> u8 {
        self.posture.standby_position.unwrap_or(self.rank)
    }
}

#[derive(Clone, Debug)]
pub(super) struct NodeSettings {
    pub(super) default_set: SetSettings,
    pub(super) named_sets: BTreeMap<SetName, SetSettings>,
    /// For a group whose set has not been configured.
    unknown_set: SetSettings,
    pub(super) voters: BTreeSet<NodeId>,
    /// The promise on which the takeover timers are based.
    pub(super) promise: Duration,
    pub(super) is_stopping: bool,
    /// Groups that this node cannot serve even if it is eligible.
    pub(super) down_groups: BTreeSet<String>,
    pub(super) member_addresses: BTreeSet<IpAddr>,
    /// The addresses of all groups.
    pub(super) vips: BTreeSet<IpAddr>,
    pub(super) peers: Peers,
    pub(super) own_macs: BTreeSet<Mac>,
    /// The VIPs that other programs on this machine have.
    pub(super) local_addresses: LocalAddresses,
    pub(super) has_local_vrrp_daemon: bool,
    /// The groups whose IPVS services are left to another VRRP daemon.
    pub(super) found_groups: BTreeSet<String>,
    /// The requests that have arrived with the configuration that is being installed.
    pub(super) hand_back_requests: HandBacks,
    pub(super) routes: RouteProgress,
}

impl NodeSettings {
    /// Returns the settings to use until the fleet's are known: the strict policy, and not eligible.
    pub(super) fn initial(promise: Duration) -> Self {
        Self {
            default_set: SetSettings::initial(Policy::Strict),
            named_sets: BTreeMap::new(),
            unknown_set: SetSettings::initial(Policy::Vrrp),
            voters: BTreeSet::new(),
            promise,
            is_stopping: false,
            down_groups: BTreeSet::new(),
            member_addresses: BTreeSet::new(),
            vips: BTreeSet::new(),
            peers: Peers::default(),
            own_macs: BTreeSet::new(),
            local_addresses: LocalAddresses::new(),
            has_local_vrrp_daemon: false,
            found_groups: BTreeSet::new(),
            hand_back_requests: BTreeMap::new(),
            routes: RouteProgress::default(),
        }
    }

    pub(super) fn of_set(&self, set: &SetName) -> &SetSettings {
        if set.is_default() {
            &self.default_set
        } else {
            self.named_sets.get(set).unwrap_or(&self.unknown_set)
        }
    }

    pub(super) fn of_set_mut(&mut self, set: &SetName) -> Option<&mut SetSettings> {
        if set.is_default() { Some(&mut self.default_set) } else { self.named_sets.get_mut(set) }
    }

    /// Returns the settings of the group's failover set.
    pub(super) fn of(&self, vip: &Vip) -> &SetSettings {
        self.of_set(&vip.failover_set)
    }

    /// Returns the other directors that may hold the group, or may have held it in another set.
    pub(super) fn possible_holders(&self, vip: &Vip) -> impl Iterator<Item = NodeId> {
        let directors = self.default_set.other_directors.union(&self.of(vip).other_directors);
        directors.filter(|id| self.voters.contains(id)).copied()
    }

    /// Whether only a director with a fault advertises `priority`. With a very low `vrrp.priority`, the priorities of
    /// healthy directors overlap the lowered ones.
    pub(super) fn is_unfit_priority(&self, vip: &Vip, advertised: u8) -> bool {
        let last_rank = u8::try_from(self.of(vip).other_directors.len()).unwrap_or(u8::MAX);
        advertised <= Penalty::ceiling(vip.vrrp.priority)
            && advertised < priority(vip.vrrp.priority, last_rank)
    }

    /// Returns how long the holder of a named set may be silent. Its timing profile may be slower than this node's.
    pub(super) fn promise_in(&self, set: &SetName) -> Duration {
        self.promise.max(self.of_set(set).holder_promise)
    }

    /// Returns the reduced advert priority if this node has a fitness penalty and the policy is `vrrp-fallback`.
    fn penalized_priority(&self, vip: &Vip) -> Option<u8> {
        let set = self.of(vip);
        set.posture.penalty.priority(vip.vrrp.priority).filter(|_| set.policy == Policy::Vrrp)
    }

    fn unleased_priority(&self, vip: &Vip) -> u8 {
        self.penalized_priority(vip).unwrap_or(priority(vip.vrrp.priority, self.of(vip).rank))
    }

    /// Returns the priority under a lease. A named set has none, and contests with its only priority.
    pub(super) fn leased_priority(&self, vip: &Vip) -> u8 {
        if vip.failover_set.is_default() {
            self.penalized_priority(vip).unwrap_or(vip.vrrp.priority)
        } else {
            self.unleased_priority(vip)
        }
    }

    pub(super) fn conflict_grace(&self, vip: &Vip) -> Duration {
        let set = self.of(vip);
        let directors_behind = set.other_directors.len().saturating_sub(set.rank.into());
        let step = if self.penalized_priority(vip).is_some() { 0 } else { 1 + directors_behind };
        Duration::from_millis(CONFLICT_GRACE_MS[step.min(CONFLICT_GRACE_MS.len() - 1)])
    }

    pub(super) fn takeover_policy(&self, vip: &Vip) -> TakeoverPolicy {
        let (set, has_arbiters) = (self.of(vip), !vip.arbiters.is_empty());
        let policy = set.posture.takeover_policy(
            &vip.name,
            vip.vrrp.priority,
            has_arbiters,
            self.voters.len(),
        );
        let policy = TakeoverPolicy { addressless: vip.probed().is_empty(), ..policy };
        if vip.failover_set.is_default() {
            return policy;
        }
        TakeoverPolicy {
            gateway_optional: !has_arbiters || policy.gateway_optional,
            standby_position: Some(set.standby_position()),
            ..policy
        }
    }

    pub(super) fn fallback_config(&self, vip: &Vip, link: Option<Link>) -> FallbackConfig {
        let set = self.of(vip);
        FallbackConfig {
            policy: set.policy,
            patience: if vip.failover_set.is_default() {
                quorum_timeout(self.voters.len(), self.promise)
            } else {
                self.promise_in(&vip.failover_set)
            },
            priority: self.unleased_priority(vip),
            rank: set.rank,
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
