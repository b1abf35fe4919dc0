//! Released names of methods that have been renamed.

use std::net::IpAddr;
use std::time::Duration;

use crate::director_ranking::{Criterion, Damping};
use crate::failback::{Machine, Observation, Sample, Verdict};
use crate::failover::{Posture, Rival};
use crate::lease::{Span, Timing};
use crate::model::{Failback, NoQuorum, NodeId, Vip};
use crate::time::Mono;
use crate::vrrp::address_conflicts::AddressConflicts;
use crate::vrrp::foreign_master_coexistence::Foreign;
use crate::vrrp::no_quorum_fallback::{Effect, FallbackConfig, Policy, TakeoverPolicy};
use crate::vrrp::{Advert, Coexist, Fallback};

#[doc(hidden)]
impl Damping {
    pub fn look(&mut self, now: Mono, better: Option<(NodeId, Criterion)>) -> bool {
        self.should_move(now, better)
    }
}

#[doc(hidden)]
impl Machine {
    pub fn announce(&mut self, now: Mono) {
        self.announce_manual_move(now)
    }

    pub fn look(
        &mut self,
        now: Mono,
        policy: Failback,
        tenure: u64,
        observations: &[Observation],
        sync_enabled: bool,
    ) -> Verdict {
        self.decide(now, policy, tenure, observations, sync_enabled)
    }

    pub fn compared(&self, to: NodeId, outcome: Result<(), String>) -> Verdict {
        self.on_sync_checked(to, outcome)
    }

    pub fn moved(&mut self, to: NodeId, now: Mono) {
        self.record_move(to, now)
    }

    pub fn failed(&mut self, to: NodeId, now: Mono) {
        self.record_failure(to, now)
    }
}

#[doc(hidden)]
impl Sample {
    pub fn take(&mut self, digest: u64) {
        self.insert(digest)
    }
}

#[doc(hidden)]
impl Rival {
    pub fn of(priority: u8, configured: u8, outranks: bool) -> Self {
        Self::classify(priority, configured, outranks)
    }
}

#[doc(hidden)]
impl Posture {
    pub fn stance(
        &self,
        group: &str,
        configured: u8,
        has_arbiters: bool,
        voter_count: usize,
    ) -> TakeoverPolicy {
        self.takeover_policy(group, configured, has_arbiters, voter_count)
    }
}

#[doc(hidden)]
impl Span {
    pub fn of(promise: Duration) -> Self {
        Self::from_promise(promise)
    }
}

#[doc(hidden)]
impl Timing {
    pub fn of(span: Span) -> Self {
        Self::from_span(span)
    }
}

#[doc(hidden)]
impl AddressConflicts {
    pub fn claimed(&mut self, address: IpAddr, group_addresses: &[IpAddr]) -> bool {
        self.record_claim(address, group_addresses)
    }

    pub fn probed(&mut self) -> bool {
        self.record_probe()
    }
}

#[doc(hidden)]
impl Coexist {
    pub fn succeed(&mut self, old: &Self) {
        self.inherit_from(old)
    }

    pub fn vouched(&mut self, now: Mono) {
        self.record_member_ownership(now)
    }

    pub fn doubt(&mut self) {
        self.require_probes()
    }

    pub fn stands_back(&self) -> bool {
        self.should_hand_back()
    }

    pub fn goes_on(&mut self) {
        self.mark_already_active()
    }

    pub fn unimpressed(&self) -> Option<IpAddr> {
        self.unyielding_master()
    }
}

#[doc(hidden)]
impl Foreign {
    pub fn of(advert: &Advert, source: IpAddr) -> Self {
        Self::from_advert(advert, source)
    }
}

#[doc(hidden)]
impl Policy {
    pub const fn of(policy: NoQuorum, directors: usize) -> Self {
        Self::resolve(policy, directors)
    }
}

#[doc(hidden)]
impl Fallback {
    pub fn terms(&self) -> &FallbackConfig {
        self.config()
    }

    pub fn change(&mut self, now: Mono, config: FallbackConfig) -> Option<Effect> {
        self.reconfigure(now, config)
    }

    pub fn is_orphan(&self, now: Mono) -> bool {
        self.is_quorum_lost(now)
    }

    pub fn listened(&mut self, now: Mono) {
        self.record_poll(now)
    }

    pub fn last_sign(&self) -> Mono {
        self.holder_seen_at()
    }
}

#[doc(hidden)]
impl Advert {
    pub fn of(vip: &Vip) -> Self {
        Self::from_vip(vip)
    }
}
