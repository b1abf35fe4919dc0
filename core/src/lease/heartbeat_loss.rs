//! Measures on the holder how many of its heartbeats to each voter stay unanswered. It only reports, and moves nothing.
//!
//! A heartbeat counts as lost if the voter has answered an earlier and a later one that were sent less than a promise
//! apart. A longer silence is a stall, a reboot or a partition, which other mechanisms report. The times are those of
//! sending, so a late answer is no loss.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::model::NodeId;
use crate::time::Mono;

/// The loss is measured over this many periods of this length.
const PERIOD_COUNT: usize = 6;
const PERIOD: Duration = Duration::from_secs(5);

/// The lowest share of unanswered heartbeats, in percent, at which a link counts as lossy.
const LOSSY_PERCENT: u64 = 10;

/// The loss between this node and one voter in the last half minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkLoss {
    /// The share of the heartbeats that stayed unanswered, rounded down.
    pub percent: u8,
    /// Whether that share is at least a tenth, and not that of one burst.
    pub is_lossy: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    sent: u64,
    lost: u64,
}

#[derive(Clone, Debug)]
struct Link {
    /// The sequence number and the time of sending of the newest heartbeat that was answered.
    newest: (u64, Mono),
    /// Bit `n` is set if the heartbeat `n + 1` before the newest one was counted as lost.
    counted_as_lost: u64,
    current: Counts,
    /// The completed periods, oldest first.
    periods: VecDeque<Counts>,
}

/// The loss on the links to all voters that have answered this node's heartbeats lately.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatLoss {
    links: BTreeMap<NodeId, Link>,
    period_ends_at: Mono,
}

impl HeartbeatLoss {
    /// Records that `voter` has answered the heartbeat `sequence`, which was sent at `sent_at`.
    pub fn record_answer(
        &mut self,
        voter: NodeId,
        sequence: u64,
        sent_at: Mono,
        promise: Duration,
    ) {
        let link = self.links.entry(voter).or_insert_with(|| Link {
            newest: (sequence, sent_at),
            counted_as_lost: 0,
            current: Counts::default(),
            periods: VecDeque::new(),
        });
        link.record_answer(sequence, sent_at, promise);
    }

    /// Ends the current period if it is over, and then returns the loss on each link.
    pub fn poll(&mut self, now: Mono) -> Option<BTreeMap<NodeId, LinkLoss>> {
        if now < self.period_ends_at {
            return None;
        }
        let is_on_time = now.since(self.period_ends_at) < PERIOD;
        self.period_ends_at = if is_on_time { self.period_ends_at } else { now }.after(PERIOD);
        for link in self.links.values_mut() {
            link.periods.push_back(std::mem::take(&mut link.current));
            if link.periods.len() > PERIOD_COUNT {
                link.periods.pop_front();
            }
        }
        self.links.retain(|_, link| link.periods.iter().any(|period| period.sent > 0));
        Some(self.links.iter().map(|(voter, link)| (*voter, link.loss())).collect())
    }
}

impl Link {
    fn record_answer(&mut self, sequence: u64, sent_at: Mono, promise: Duration) {
        let (newest, newest_sent_at) = self.newest;
        let shifted = |bits: u64, by: u64| {
            u32::try_from(by).ok().and_then(|by| bits.checked_shl(by)).unwrap_or(0)
        };
        if sent_at <= newest_sent_at {
            // A copy from the second path, or an answer that a later one has overtaken.
            let bit =
                newest.saturating_sub(sequence).checked_sub(1).map_or(0, |age| shifted(1, age));
            if self.counted_as_lost & bit != 0 {
                self.counted_as_lost &= !bit;
                self.current.lost = self.current.lost.saturating_sub(1);
            }
            return;
        }
        self.newest = (sequence, sent_at);
        let step = sequence.saturating_sub(newest);
        if step == 0 || sent_at.since(newest_sent_at) >= promise {
            self.counted_as_lost = 0;
            return;
        }
        self.current.sent += step;
        self.current.lost += step - 1;
        self.counted_as_lost =
            shifted(self.counted_as_lost, step) | shifted(1, step - 1).wrapping_sub(1);
    }

    fn loss(&self) -> LinkLoss {
        let sent: u64 = self.periods.iter().map(|period| period.sent).sum();
        let lost: u64 = self.periods.iter().map(|period| period.lost).sum();
        let percent = lost * 100 / sent.max(1);
        // With few heartbeats, one period may have no loss by chance.
        let lossy_periods = self.periods.iter().filter(|period| period.lost > 0).count();
        let is_lasting = self.periods.len() == PERIOD_COUNT && lossy_periods >= PERIOD_COUNT - 1;
        LinkLoss {
            percent: u8::try_from(percent).unwrap_or(u8::MAX),
            is_lossy: is_lasting && percent >= LOSSY_PERCENT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTER: NodeId = NodeId(2);
    const PROMISE: Duration = Duration::from_millis(200);
    /// Heartbeats in one second.
    const RATE: u64 = 40;

    /// Sends heartbeats for `seconds`. `answers` returns the heartbeats whose answers arrive after the given one is
    /// sent. Returns the result of each period.
    fn run(seconds: u64, answers: impl Fn(u64) -> Vec<u64>) -> Vec<Option<LinkLoss>> {
        let sent_at = |sequence: u64| Mono(1_000_000_000_000 + sequence * 1_000_000_000 / RATE);
        let mut monitor = HeartbeatLoss::default();
        let mut results = Vec::new();
        for sequence in 0..=seconds * RATE {
            results.extend(monitor.poll(sent_at(sequence)).map(|links| links.get(&VOTER).copied()));
            for answered in answers(sequence) {
                monitor.record_answer(VOTER, answered, sent_at(answered), PROMISE);
            }
        }
        results
    }

    fn answer_unless(is_lost: impl Fn(u64) -> bool) -> impl Fn(u64) -> Vec<u64> {
        move |sequence| Vec::from_iter((!is_lost(sequence)).then_some(sequence))
    }

    fn lossy_seconds(results: &[Option<LinkLoss>]) -> Vec<usize> {
        let lossy = results.iter().enumerate().filter(|(_, it)| it.is_some_and(|it| it.is_lossy));
        lossy.map(|(period, _)| period * 5).collect()
    }

    #[test]
    fn lasting_loss_of_a_tenth_is_reported_after_half_a_minute_until_it_ends() {
        let results = run(80, answer_unless(|it| it < 45 * RATE && it % 7 == 3));
        assert_eq!(lossy_seconds(&results), [30, 35, 40, 45, 50]);
        assert_eq!(results[6], Some(LinkLoss { percent: 14, is_lossy: true }));
        assert_eq!(results.last(), Some(&Some(LinkLoss { percent: 0, is_lossy: false })));
    }

    #[test]
    fn slight_loss_and_one_burst_are_not_reported() {
        assert_eq!(lossy_seconds(&run(80, answer_unless(|it| it % 12 == 3))), []);
        let burst = answer_unless(|it| (30 * RATE..42 * RATE).contains(&it) && it % 4 != 0);
        assert_eq!(lossy_seconds(&run(80, burst)), []);
    }

    #[test]
    fn silence_of_a_promise_or_longer_is_no_loss() {
        let results = run(80, answer_unless(|it| it % 20 >= 13));
        assert!(results.iter().flatten().all(|it| it.percent == 0), "{results:?}");
    }

    #[test]
    fn late_repeated_and_reordered_answers_are_no_loss() {
        let in_batches =
            |it: u64| if it % 20 == 19 { Vec::from_iter(it - 19..=it) } else { Vec::new() };
        let swapped =
            |it: u64| if it % 2 == 1 && it > 1 { vec![it, it - 1, it, it - 1] } else { Vec::new() };
        for results in [run(80, in_batches), run(80, swapped)] {
            assert_eq!(results.last(), Some(&Some(LinkLoss { percent: 0, is_lossy: false })));
        }
    }

    #[test]
    fn voter_that_no_longer_answers_is_forgotten() {
        assert_eq!(run(80, answer_unless(|it| it > 10 * RATE)).last(), Some(&None));
    }
}
