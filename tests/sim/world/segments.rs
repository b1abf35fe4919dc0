//! The client networks: adverts, probes and announcements between the two state machines of each VIP group.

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
use crate::site::{Accident, NETWORKS, Site};

const ADVERT_INTERVAL: Time = 1000 * MS;
const INTERVAL: Duration = Duration::from_nanos(ADVERT_INTERVAL);
const PRIORITY: u8 = 200;

/// One VIP group on one node.
pub(super) struct Group {
    fallback: Fallback,
    coexist: Coexist,
    lowered: Option<u8>,
    advert_at: Time,
    announces: bool,
}

impl Group {
    pub(super) fn new(site: &Site, node: usize, promise: Duration, now: Mono) -> Self {
        let (rank, source) = (u8::try_from(node).unwrap(), fleet::address(node));
        let terms = FallbackConfig {
            policy: site.policy,
            patience: no_quorum_fallback::quorum_timeout(site.voters, promise),
            priority: no_quorum_fallback::priority(PRIORITY, rank),
            rank,
            interval: INTERVAL,
            source,
            arbiters: true,
        };
        let coexist =
            Coexist::new(model::Coexist::Yield, PRIORITY, VrrpVersion::V2, INTERVAL, source);
        Self {
            fallback: Fallback::new(terms, now),
            coexist,
            lowered: None,
            advert_at: 0,
            announces: false,
        }
    }

    pub(super) fn claims(&self, has_lease: bool) -> bool {
        self.fallback.is_master() || (has_lease && self.coexist.state() == leased::State::Active)
    }

    pub(super) fn is_yielding(&self) -> bool {
        self.coexist.state() == leased::State::Yielding
    }

    pub(super) fn rival(&self, now: Mono) -> Option<Rival> {
        Some(Rival::classify(
            self.coexist.foreign(now)?.priority,
            PRIORITY,
            self.coexist.outranked(now),
        ))
    }

    fn priority(&self) -> u8 {
        if self.coexist.state() == leased::State::NoLease {
            self.fallback.config().priority
        } else {
            self.lowered.unwrap_or(PRIORITY)
        }
    }

    const fn reassert(&mut self) {
        (self.advert_at, self.announces) = (0, true);
    }
}

impl World {
    pub(super) fn local(&self, node: usize) -> Mono {
        self.machines[node].clock.local(self.now)
    }

    fn group(&mut self, node: usize, network: usize) -> &mut Group {
        &mut self.tasks(node).groups[network]
    }

    pub(super) fn tell_groups(&mut self, node: usize, input: Input) {
        if self.duties.is_some() {
            (0..NETWORKS).for_each(|network| self.step_fallback(node, network, input));
        }
    }

    pub(super) fn lease_acquired(&mut self, node: usize) {
        let Some(duties) = &self.duties else { return };
        let (now, lease) =
            (self.local(node), &self.machines[node].agent.as_ref().expect("it runs").lease);
        let promised =
            |other: usize| other == node || lease.has_promised(self.machines[other].id, now);
        let alone =
            duties.site.policy == Policy::Strict || (0..duties.site.directors).all(promised);
        self.tasks(node).look_at = 0;
        for network in 0..NETWORKS {
            let group = self.group(node, network);
            if group.fallback.is_master() {
                group.coexist.mark_already_active();
            }
            group.coexist.require_probes();
            let alone = alone && group.rival(now).is_none();
            self.step_fallback(node, network, Input::Lease);
            self.step_leased(node, network, leased::Input::Acquired { alone });
        }
    }

    pub(super) fn lease_lost(&mut self, node: usize, why: Loss) {
        for network in 0..if self.duties.is_some() { NETWORKS } else { 0 } {
            self.tasks(node).look_at = 0;
            let claimed = self.group(node, network).claims(true);
            self.step_leased(node, network, leased::Input::Lost);
            if claimed && why == Loss::Expired {
                self.step_fallback(node, network, Input::Expired);
            } else if claimed && why == Loss::Abdicated {
                self.advertise(node, network, 0);
            }
        }
    }

    pub(super) fn take_posture(&mut self, node: usize, posture: &Posture, eligible: bool) {
        let (now, voters) = (self.local(node), self.duties().site.voters);
        for network in 0..NETWORKS {
            let (group, lowered) = (self.group(node, network), posture.penalty.priority(PRIORITY));
            if std::mem::replace(&mut group.lowered, lowered) != lowered {
                let terms = *group.fallback.config();
                let priority =
                    lowered.unwrap_or(no_quorum_fallback::priority(PRIORITY, terms.rank));
                let _claim = group.fallback.reconfigure(now, FallbackConfig { priority, ..terms });
                group.coexist.set_priority(lowered.unwrap_or(PRIORITY));
                group.advert_at = 0;
            }
            let stance = posture.takeover_policy(&network.to_string(), PRIORITY, false, voters);
            self.step_fallback(node, network, Input::Stance(stance));
            self.step_fallback(
                node,
                network,
                Input::Fit(eligible && self.duties().site.has_carrier(node, network)),
            );
            // Clients keep sending.
            if self.duties().site.receives(node, network) {
                self.step_fallback(
                    node,
                    network,
                    Input::Received(now.before(Duration::from_millis(400))),
                );
            }
        }
    }

    pub(super) fn wake_groups(&mut self, node: usize) {
        let (now, has_lease) = (self.now, self.has_lease(node));
        for network in 0..NETWORKS {
            self.step_fallback(node, network, if has_lease { Input::Lease } else { Input::Timer });
            self.step_leased(node, network, leased::Input::Timer);
            let group = self.group(node, network);
            if now < group.advert_at || !group.claims(has_lease) {
                continue;
            }
            group.advert_at = now + ADVERT_INTERVAL;
            let (priority, announces) = (group.priority(), std::mem::take(&mut group.announces));
            self.advertise(node, network, priority);
            for other in self.listeners(node, network).into_iter().filter(|_| announces) {
                self.sight(other, network);
            }
        }
    }

    fn step_fallback(&mut self, node: usize, network: usize, input: Input) {
        let now = self.local(node);
        let Some(effect) = self.group(node, network).fallback.step(now, input) else { return };
        if matches!(effect, Effect::Claim | Effect::Silence) {
            self.note(node, || {
                format!("network {network}, without a lease: {effect:?} after {input:?}")
            });
        }
        match effect {
            Effect::Silence | Effect::Ask { addresses: false } => {}
            Effect::Claim | Effect::Reassert => self.group(node, network).reassert(),
            Effect::Ask { addresses: true } | Effect::Preempt => {
                self.step_fallback(node, network, Input::Ready);
                self.probe(node, network, effect == Effect::Preempt);
            }
        }
        if matches!(effect, Effect::Ask { .. }) && self.duties().site.reaches_gateway(node, network)
        {
            self.step_fallback(node, network, Input::Arbiter);
        }
    }

    fn step_leased(&mut self, node: usize, network: usize, input: leased::Input) {
        let now = self.local(node);
        match self.group(node, network).coexist.step(now, input) {
            None | Some(leased::Effect::Silence) => {}
            Some(leased::Effect::Claim | leased::Effect::Reassert) => {
                self.group(node, network).reassert();
            }
            Some(leased::Effect::Ask { advert }) => self.probe(node, network, advert),
        }
    }

    /// The directors that receive what this node sends.
    fn listeners(&self, node: usize, network: usize) -> Vec<usize> {
        let site = &self.duties().site;
        (0..site.directors)
            .filter(|it| *it != node && site.sends(node, network) && site.receives(*it, network))
            .collect()
    }

    fn probe(&mut self, node: usize, network: usize, advert: bool) {
        if advert {
            let priority = self.group(node, network).priority();
            self.advertise(node, network, priority);
        }
        let answers = |other: &usize| {
            self.claims(*other, network) && self.listeners(*other, network).contains(&node)
        };
        if self.listeners(node, network).iter().any(answers) {
            self.sight(node, network);
        }
    }

    fn sight(&mut self, node: usize, network: usize) {
        self.step_leased(node, network, leased::Input::Sighted);
        self.step_fallback(node, network, Input::Sighted);
    }

    pub(super) fn advertise(&mut self, sender: usize, network: usize, priority: u8) {
        let source = fleet::address(sender);
        for node in self.listeners(sender, network) {
            if self.duties().site.has(Accident::AdvertsBlocked { node }) {
                continue;
            }
            if (1..PRIORITY).contains(&priority) {
                let member = Foreign { priority, source, interval: INTERVAL, member: true };
                self.step_leased(node, network, leased::Input::Heard(member));
            } else {
                let now = self.local(node);
                self.group(node, network).coexist.forget_member(now, source);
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
