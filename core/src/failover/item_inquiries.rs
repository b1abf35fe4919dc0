//! Asks and answers whether the failure of a tracked item is shared.

use std::collections::BTreeMap;
use std::time::Duration;

use super::controller::TICK;
use super::inquiry::{Inquiries, Inquiry, Question, Subject, questions_of};
use crate::failover::director_ranking::CONFIRM_DELAY;
use crate::lease::wire::fleet_hash;
use crate::model::NodeId;
use crate::time::Mono;

/// The raw results of one tracked item, before `fall` and `rise`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ItemRecord {
    /// When the item's effect on the ranking last got worse. `None` if it has improved since.
    pub worsened_at: Option<Mono>,
    /// Whether the item is an interface, so that its failure is a cut.
    pub is_link: bool,
    /// When the first of the consecutive failed checks ended.
    failing_since: Option<Mono>,
    /// When the latest finished check began.
    checked_at: Mono,
    /// Until then, a pass may only mean that a shared fault has just ended.
    doubted_until: Mono,
}

impl ItemRecord {
    /// Records a check that ran from `began_at` until `now`, of an item with this `interval` and `fall`.
    pub fn record(
        &mut self,
        (began_at, now): (Mono, Mono),
        has_passed: bool,
        interval: Duration,
        fall: u32,
    ) {
        self.checked_at = began_at;
        self.failing_since = (!has_passed).then(|| self.failing_since.unwrap_or(now));
        if !has_passed {
            self.doubted_until = now.after(interval.saturating_mul(fall.saturating_add(1)));
        }
    }

    fn may_be_shorter_cut_than(&self, promise: Duration) -> bool {
        self.is_link
            && self.failing_since.is_none_or(|since| self.checked_at.since(since) < promise)
    }

    /// Whether a check that began at or after `time` has finished.
    #[must_use]
    pub fn is_checked_since(&self, time: Mono) -> bool {
        self.checked_at >= time
    }
}

/// One director's state for the questions about tracked items.
#[derive(Clone, Debug, Default)]
pub struct ItemInquiries {
    /// When each open question of another director arrived.
    asked_at: BTreeMap<(NodeId, Question), Mono>,
}

impl ItemInquiries {
    /// Returns this director's questions about `items`, and its answers to `others`.
    pub fn step(
        &mut self,
        now: Mono,
        (track_interval, promise): (Duration, Duration),
        items: &BTreeMap<String, ItemRecord>,
        others: &Inquiries,
    ) -> Inquiry {
        let subject = |name: &str| Subject::Item(fleet_hash(name));
        let asked = questions_of(others)
            .filter(|(_, question)| matches!(question.subject, Subject::Item(_)));
        self.asked_at =
            asked.map(|key| (key, self.asked_at.get(&key).copied().unwrap_or(now))).collect();
        let is_confirmed = |question: &Question, asked_at: Mono| {
            let passes = |item: &ItemRecord| {
                item.is_checked_since(asked_at) && item.doubted_until <= asked_at
            };
            let same_name = items.iter().find(|(name, _)| subject(name) == question.subject);
            same_name.map_or_else(|| items.values().all(passes), |(_, item)| passes(item))
        };
        let confirmed =
            self.asked_at.iter().filter(|((_, question), at)| is_confirmed(question, **at));
        // After this time, the holder moves without an answer.
        let is_recent = |since: &Mono| now.since(*since) < CONFIRM_DELAY + track_interval + TICK;
        // A move needs the answers about all failing items, so none is asked about without the others.
        let is_too_early = items.values().any(|item| {
            item.worsened_at.as_ref().is_some_and(is_recent)
                && item.may_be_shorter_cut_than(promise)
        });
        let questions = items.iter().filter(|_| !is_too_early).filter_map(|(name, item)| {
            Some(Question { since: item.worsened_at.filter(is_recent)?, subject: subject(name) })
        });
        Inquiry {
            questions: questions.collect(),
            confirmed: confirmed.map(|(key, _)| *key).collect(),
            ..Inquiry::default()
        }
    }

    /// Returns when the latest open question arrived. It needs checks that begin after that.
    #[must_use]
    pub fn last_asked_at(&self) -> Option<Mono> {
        self.asked_at.values().max().copied()
    }
}
