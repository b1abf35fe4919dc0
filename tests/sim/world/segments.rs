//! The client networks. Delivers adverts, probes and announcements to the fallback and coexistence state machines of
//! each VIP group.

use std::time::Duration;

use lvsmesh_core::failover::{Penalty, Posture, Rival};
use lvsmesh_core::lease::Loss;
use lvsmesh_core::model::{self, VrrpVersion};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::foreign_master_coexistence::{self as leased, Coexist, Foreign};
use lvsmesh_core::vrrp::no_quorum_fallback::{
    self, Effect, Fallback, FallbackConfig, Input, Policy,
};

use super::{MS, Time, World};
use crate::fleet;
use crate::site::{Accident, NETWORK_COUNT, Site};

const ADVERT_INTERVAL: Time = 1000 * MS;
const ADVERT_INTERVAL_DURATION: Duration = Duration::from_nanos(ADVERT_INTERVAL);
const PRIORITY: u8 = 200;

/// One VIP group on one node.
pub(super) struct Group {
    fallback: Fallback,
    coexist: Coexist,
    lowered_priority: Option<u8>,
    next_advert_at: Time,
    announcement_pending: bool,
}

impl Group {
    pub(super) fn new(site: &Site, node: usize, promise: Duration, now: Mono) -> Self {
        let (rank, source) = (u8::try_from(node).unwrap(), fleet::node_address(node));
        let terms = FallbackConfig {
            policy: site.policy,
            patience: no_quorum_fallback::quorum_timeout(site.voters, promise),
            priority: no_quorum_fallback::priority(PRIORITY, rank),
            rank,
            interval: ADVERT_INTERVAL_DURATION,
            source,
            arbiters: true,
        };
        let coexist = Coexist::new(
            model::Coexist::Yield,
            PRIORITY,
            VrrpVersion::V2,
            ADVERT_INTERVAL_DURATION,
            source,
        );
        Self {
            fallback: Fallback::new(terms, now),
            coexist,
            lowered_priority: None,
            next_advert_at: 0,
            announcement_pending: false,
        }
    }

    pub(super) fn is_claimed(&self, has_lease: bool) -> bool {
        self.fallback.is_master() || (has_lease && self.coexist.state() == leased::State::Active)
    }

    pub(super) fn is_yielding(&self) -> bool {
        self.coexist.state() == leased::State::Yielding
    }

    pub(super) fn foreign_vrrp_master(&self, now: Mono) -> Option<Rival> {
        Some(Rival::classify(
            self.coexist.foreign(now)?.priority,
            PRIORITY,
            self.coexist.outranked(now),
        ))
    }

    fn advert_priority(&self) -> u8 {
        if self.coexist.state() == leased::State::NoLease {
            self.fallback.config().priority
        } else {
            self.lowered_priority.unwrap_or(PRIORITY)
        }
    }

    const fn schedule_advert_and_announcement(&mut self) {
        (self.next_advert_at, self.announcement_pending) = (0, true);
    }
}

impl World {
    pub(super) fn local_time(&self, node: usize) -> Mono {
        self.machines[node].clock.local_time(self.now)
    }

    fn group_mut(&mut self, node: usize, network: usize) -> &mut Group {
        &mut self.tasks_mut(node).groups[network]
    }

    pub(super) fn step_all_fallbacks(&mut self, node: usize, input: Input) {
        if self.liveness_state.is_some() {
            (0..NETWORK_COUNT).for_each(|network| self.step_fallback(node, network, input));
        }
    }

    pub(super) fn on_lease_acquired(&mut self, node: usize) {
        let Some(liveness_state) = &self.liveness_state else { return };
        let (now, lease) =
            (self.local_time(node), &self.machines[node].agent.as_ref().expect("it runs").lease);
        let promised =
            |other: usize| other == node || lease.has_promised(self.machines[other].id, now);
        let alone = liveness_state.site.policy == Policy::Strict
            || (0..liveness_state.site.directors).all(promised);
        self.tasks_mut(node).next_step_at = 0;
        for network in 0..NETWORK_COUNT {
            let group = self.group_mut(node, network);
            if group.fallback.is_master() {
                group.coexist.mark_already_active();
            }
            group.coexist.require_probes();
            let alone = alone && group.foreign_vrrp_master(now).is_none();
            self.step_fallback(node, network, Input::Lease);
            self.step_coexistence(node, network, leased::Input::Acquired { alone });
        }
    }

    pub(super) fn on_lease_lost(&mut self, node: usize, reason: Loss) {
        for network in 0..if self.liveness_state.is_some() { NETWORK_COUNT } else { 0 } {
            self.tasks_mut(node).next_step_at = 0;
            let claimed = self.group_mut(node, network).is_claimed(true);
            self.step_coexistence(node, network, leased::Input::Lost);
            if claimed && reason == Loss::Expired {
                self.step_fallback(node, network, Input::Expired);
            } else if claimed && reason == Loss::Abdicated {
                self.send_advert(node, network, 0);
            }
        }
    }

    pub(super) fn apply_takeover_policy(&mut self, node: usize, posture: &Posture, eligible: bool) {
        let (now, voters) = (self.local_time(node), self.liveness_state().site.voters);
        for network in 0..NETWORK_COUNT {
            let (group, lowered) =
                (self.group_mut(node, network), posture.penalty.priority(PRIORITY));
            if std::mem::replace(&mut group.lowered_priority, lowered) != lowered {
                let terms = *group.fallback.config();
                let priority =
                    lowered.unwrap_or(no_quorum_fallback::priority(PRIORITY, terms.rank));
                let _claim = group.fallback.reconfigure(now, FallbackConfig { priority, ..terms });
                group.coexist.set_priority(lowered.unwrap_or(PRIORITY));
                group.next_advert_at = 0;
            }
            let stance = posture.takeover_policy(&network.to_string(), PRIORITY, false, voters);
            self.step_fallback(node, network, Input::Stance(stance));
            self.step_fallback(
                node,
                network,
                Input::Fit(eligible && self.liveness_state().site.has_carrier(node, network)),
            );
            // Clients keep sending.
            if self.liveness_state().site.can_receive(node, network) {
                self.step_fallback(
                    node,
                    network,
                    Input::Received(now.before(Duration::from_millis(400))),
                );
            }
        }
    }

    pub(super) fn step_groups(&mut self, node: usize) {
        let (now, has_lease) = (self.now, self.has_lease(node));
        for network in 0..NETWORK_COUNT {
            self.step_fallback(node, network, if has_lease { Input::Lease } else { Input::Timer });
            self.step_coexistence(node, network, leased::Input::Timer);
            let group = self.group_mut(node, network);
            if now < group.next_advert_at || !group.is_claimed(has_lease) {
                continue;
            }
            group.next_advert_at = now + ADVERT_INTERVAL;
            let (priority, should_announce) =
                (group.advert_priority(), std::mem::take(&mut group.announcement_pending));
            self.send_advert(node, network, priority);
            for other in
                self.directors_receiving_from(node, network).into_iter().filter(|_| should_announce)
            {
                self.on_other_holder_seen(other, network);
            }
        }
    }

    fn step_fallback(&mut self, node: usize, network: usize, input: Input) {
        let now = self.local_time(node);
        let Some(effect) = self.group_mut(node, network).fallback.step(now, input) else { return };
        if matches!(effect, Effect::Claim | Effect::Silence) {
            self.trace_event(node, || {
                format!("network {network}, without a lease: {effect:?} after {input:?}")
            });
        }
        match effect {
            Effect::Silence | Effect::Ask { addresses: false } => {}
            Effect::Claim | Effect::Reassert => {
                self.group_mut(node, network).schedule_advert_and_announcement();
            }
            Effect::Ask { addresses: true } | Effect::Preempt => {
                self.step_fallback(node, network, Input::Ready);
                self.send_probe(node, network, effect == Effect::Preempt);
            }
        }
        if matches!(effect, Effect::Ask { .. })
            && self.liveness_state().site.reaches_gateway(node, network)
        {
            self.step_fallback(node, network, Input::Arbiter);
        }
    }

    fn step_coexistence(&mut self, node: usize, network: usize, input: leased::Input) {
        let now = self.local_time(node);
        match self.group_mut(node, network).coexist.step(now, input) {
            None | Some(leased::Effect::Silence) => {}
            Some(leased::Effect::Claim | leased::Effect::Reassert) => {
                self.group_mut(node, network).schedule_advert_and_announcement();
            }
            Some(leased::Effect::Ask { advert }) => self.send_probe(node, network, advert),
        }
    }

    fn directors_receiving_from(&self, node: usize, network: usize) -> Vec<usize> {
        let site = &self.liveness_state().site;
        (0..site.directors)
            .filter(|it| {
                *it != node && site.can_send(node, network) && site.can_receive(*it, network)
            })
            .collect()
    }

    fn send_probe(&mut self, node: usize, network: usize, with_advert: bool) {
        if with_advert {
            let priority = self.group_mut(node, network).advert_priority();
            self.send_advert(node, network, priority);
        }
        let answers = |other: &usize| {
            self.claims_group(*other, network)
                && self.directors_receiving_from(*other, network).contains(&node)
        };
        if self.directors_receiving_from(node, network).iter().any(answers) {
            self.on_other_holder_seen(node, network);
        }
    }

    fn on_other_holder_seen(&mut self, node: usize, network: usize) {
        self.step_coexistence(node, network, leased::Input::Sighted);
        self.step_fallback(node, network, Input::Sighted);
    }

    pub(super) fn send_advert(&mut self, sender: usize, network: usize, priority: u8) {
        let source = fleet::node_address(sender);
        for node in self.directors_receiving_from(sender, network) {
            if self.liveness_state().site.has_accident(Accident::AdvertsBlocked { node }) {
                continue;
            }
            if (1..PRIORITY).contains(&priority) {
                let member =
                    Foreign { priority, source, interval: ADVERT_INTERVAL_DURATION, member: true };
                self.step_coexistence(node, network, leased::Input::Heard(member));
            } else {
                let now = self.local_time(node);
                self.group_mut(node, network).coexist.forget_member(now, source);
            }
            let input = match priority {
                0 => Input::Goodbye,
                _ if priority <= Penalty::ceiling(PRIORITY) => {
                    Input::HeardUnfit { priority, source }
                }
                _ => Input::Heard { priority, source },
            };
            self.step_fallback(node, network, input);
        }
    }
}
