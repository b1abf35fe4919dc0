//! A starting standby's probes, by which it learns which addresses the holder serves.
//!
//! Until it knows that, its claim would be a first one, and yield to any stranger. The rounds are limited, because the
//! holder may not serve an address, or a proxy may answer for it.

use std::time::Duration;

use super::survey::REPLY_TIMEOUT;
use super::{Group, GroupState};
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::GroupEffect;
use crate::vip_engine::pacing::Pacing;

const ROUNDS: u8 = 3;
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Learning {
    rounds_left: u8,
    next_index: usize,
    due_at: Mono,
    replies_end_at: Mono,
}

impl Learning {
    /// Records that this standby has sent a probe that the holder will answer.
    pub(super) fn expect_replies(&mut self, now: Mono) {
        self.replies_end_at = now.after(REPLY_TIMEOUT);
    }
}

impl Group {
    /// Whether this standby is still finding out which addresses the holder serves.
    #[must_use]
    pub fn is_learning(&self) -> bool {
        self.learning.rounds_left > 0
            && self.vip.probe
            && self.strangers.served.len() < self.vip.addresses.len()
            && self.state() == GroupState::Standby
    }

    /// Call it whenever the holder's answers may have become recognisable.
    pub(in crate::vip_engine) const fn start_learning(&mut self, now: Mono) {
        (self.learning.rounds_left, self.learning.due_at) = (ROUNDS, now);
    }

    pub(super) fn learning_deadline(&self) -> Option<Mono> {
        self.is_learning().then_some(self.learning.due_at)
    }

    /// Whether a claim may be a reply that only these probes have caused.
    pub(super) fn awaits_learning_reply(&self, now: Mono) -> bool {
        now < self.learning.replies_end_at
            && self.state() == GroupState::Standby
            && !self.fallback.is_testing(now)
    }

    /// Probes the unknown addresses, as fast as `garp.interval` allows.
    pub(super) fn learn_if_due(&mut self, pacing: &mut Pacing, context: &mut Context<'_>) {
        let (now, settings) = (context.now, context.settings);
        if !self.is_learning() {
            self.learning.rounds_left = 0;
        }
        if self.learning_deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        let can_recognize_holder = self.foreign_master(now).is_none()
            && settings.possible_holders(&self.vip).any(|node| settings.peers.is_reporting(node));
        let probe = |address| {
            (can_recognize_holder && !self.strangers.served.contains(&address))
                .then_some(GroupEffect::Probe(address))
        };
        let remaining = self.learning.next_index..self.vip.addresses.len();
        let rest = self.send_paced(remaining, probe, pacing, context);
        let learning = &mut self.learning;
        if can_recognize_holder {
            learning.expect_replies(now);
        }
        learning.rounds_left -= u8::from(rest.is_none());
        (learning.next_index, learning.due_at) =
            rest.map_or((0, now.after(ROUND_INTERVAL)), |it| (it.next_address_index, it.due_at));
    }
}
