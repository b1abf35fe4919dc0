//! Schedules a claimed group's address refreshes, adverts and announcements. The caller checks the lease for each.

use std::time::Duration;

use lvsmesh_core::model::Garp;
use lvsmesh_core::time::Mono;

/// Times after a claim at which announcements (gratuitous ARP, unsolicited neighbour advertisements) are sent. The
/// first are close together, because clients reach the new holder only after one arrives. Another waits out Linux's
/// one-second lock on a neighbour entry (`neigh/default/locktime`). The last are for hosts that were absent earlier.
const ANNOUNCEMENT_OFFSETS: [Duration; 9] = [
    Duration::ZERO,
    Duration::from_millis(20),
    Duration::from_millis(60),
    Duration::from_millis(150),
    Duration::from_millis(300),
    Duration::from_millis(700),
    Duration::from_millis(1200),
    Duration::from_millis(2500),
    Duration::from_secs(5),
];

/// Interval of further announcements, if a group's `repeat` exceeds the length of [`ANNOUNCEMENT_OFFSETS`].
const EXTRA_ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(1);

const ADDRESS_REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// Lifetime of a VIP address, in whole seconds. It can last a second longer, as the kernel checks once a second.
pub(super) const ADDRESS_LIFETIME: Duration = Duration::from_secs(2);

/// The actions that are due. Perform them in field order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DueActions {
    pub(super) refresh: bool,
    pub(super) advert: bool,
    pub(super) announcement: bool,
}

/// The send schedule of one claimed VIP group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    /// The time from which [`ANNOUNCEMENT_OFFSETS`] count.
    started_at: Mono,
    announcement_count: u8,
    refresh_at: Mono,
    advert_at: Mono,
    announce_at: Mono,
    advert_interval: Duration,
    garp: Garp,
    /// Whether the VIPs are on the interface, so that their lifetime must be renewed.
    needs_address_refresh: bool,
}

impl Schedule {
    /// Creates the schedule for a claim at `now`. All actions are due immediately.
    pub(super) fn new(
        now: Mono,
        advert_interval: Duration,
        garp: Garp,
        needs_address_refresh: bool,
    ) -> Self {
        Self {
            started_at: now,
            announcement_count: 0,
            refresh_at: if needs_address_refresh { now } else { Mono(u64::MAX) },
            advert_at: now,
            announce_at: now,
            advert_interval,
            garp,
            needs_address_refresh,
        }
    }

    /// Makes all actions due and restarts the announcements, after a foreign claim or a lost address or link.
    pub(super) fn restart(&mut self, now: Mono) {
        *self = Self::new(now, self.advert_interval, self.garp, self.needs_address_refresh);
    }

    /// Makes the next advert due now, without announcements.
    pub(super) const fn advertise_now(&mut self, now: Mono) {
        self.advert_at = now;
    }

    /// Returns when the next action is due. While `announcing`, the next announcement waits for the current one.
    pub(super) fn deadline(&self, announcing: bool) -> Mono {
        let next = self.refresh_at.min(self.advert_at);
        if announcing { next } else { next.min(self.announce_at) }
    }

    /// Returns when the next announcement of the initial burst is due, or `None` if the burst is over.
    pub(super) fn next_burst_announcement_at(&self) -> Option<Mono> {
        if self.announcement_count >= self.garp.repeat {
            return None;
        }
        let index = usize::from(self.announcement_count);
        let offset = ANNOUNCEMENT_OFFSETS.get(index).copied().unwrap_or_else(|| {
            let extra_count = index.saturating_sub(ANNOUNCEMENT_OFFSETS.len()) + 1;
            ANNOUNCEMENT_OFFSETS[ANNOUNCEMENT_OFFSETS.len() - 1]
                + EXTRA_ANNOUNCEMENT_INTERVAL * u32::try_from(extra_count).unwrap_or(u32::MAX)
        });
        Some(self.started_at.after(offset))
    }

    /// Returns the actions that are due, and schedules their next occurrence. Missed adverts are skipped.
    pub(super) fn take_due(&mut self, now: Mono, announcing: bool) -> DueActions {
        let due = DueActions {
            refresh: self.refresh_at <= now,
            advert: self.advert_at <= now,
            announcement: self.announce_at <= now && !announcing,
        };
        if due.refresh {
            self.refresh_at = now.after(ADDRESS_REFRESH_INTERVAL);
        }
        if due.advert {
            // Count from the due time so that delays do not accumulate, unless the advert is late by a whole interval.
            let next = self.advert_at.after(self.advert_interval);
            self.advert_at = if next > now { next } else { now.after(self.advert_interval) };
        }
        if due.announcement {
            while self.next_burst_announcement_at().is_some_and(|at| at <= now) {
                self.announcement_count = self.announcement_count.saturating_add(1);
            }
            self.announce_at = match self.next_burst_announcement_at() {
                Some(at) => at,
                None if self.garp.refresh.is_zero() => Mono(u64::MAX),
                None => now.after(self.garp.refresh),
            };
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T0: Mono = Mono(1_000_000_000);

    fn at(ms: u64) -> Mono {
        T0.after(Duration::from_millis(ms))
    }

    fn default_schedule() -> Schedule {
        Schedule::new(T0, Duration::from_secs(1), Garp::default(), true)
    }

    /// Runs a schedule from deadline to deadline. Returns the times (ms) at which the selected action was due.
    fn due_times(until: u64, garp: Garp, select: fn(DueActions) -> bool) -> Vec<u64> {
        let mut schedule = Schedule::new(T0, Duration::from_secs(1), garp, true);
        let mut times = vec![];
        loop {
            let now = schedule.deadline(false);
            if now > at(until) {
                return times;
            }
            let due = schedule.take_due(now, false);
            assert_ne!(
                due,
                DueActions::default(),
                "a deadline at which nothing is due would make the thread spin"
            );
            assert!(schedule.deadline(false) > now, "a deadline that stays in the past would, too");
            if select(due) {
                times.push(u64::try_from(now.since(T0).as_millis()).unwrap());
            }
        }
    }

    #[test]
    fn a_claim_makes_everything_due_at_once() {
        let mut schedule = default_schedule();
        assert_eq!(
            schedule.take_due(T0, false),
            DueActions { refresh: true, advert: true, announcement: true }
        );
        assert_eq!(schedule.take_due(T0, false), DueActions::default());
    }

    #[test]
    fn address_is_not_refreshed_in_responder_mode() {
        let mut schedule = Schedule::new(T0, Duration::from_secs(1), Garp::default(), false);
        let due = DueActions { refresh: false, advert: true, announcement: true };
        assert_eq!(schedule.take_due(T0, false), due);
        schedule.restart(at(10));
        assert_eq!(schedule.take_due(at(10), false), due);
        assert!(!schedule.take_due(at(100_000), false).refresh);
        assert!(schedule.deadline(false) < Mono(u64::MAX));
    }

    #[test]
    fn announcements_are_dense_first_and_rare_later() {
        assert_eq!(
            due_times(70_000, Garp::default(), |due| due.announcement),
            [0, 20, 60, 150, 300, 700, 1200, 2500, 5000, 35_000, 65_000]
        );
    }

    #[test]
    fn garp_repeat_and_refresh_settings_control_the_announcements() {
        let garp = |repeat, refresh| Garp {
            repeat,
            refresh: Duration::from_secs(refresh),
            ..Garp::default()
        };
        assert_eq!(due_times(70_000, garp(2, 0), |due| due.announcement), [0, 20]);
        assert_eq!(
            due_times(30_000, garp(1, 10), |due| due.announcement),
            [0, 10_000, 20_000, 30_000]
        );
        let many = due_times(70_000, garp(11, 0), |due| due.announcement);
        assert_eq!(many[8..], [5000, 6000, 7000]);
    }

    #[test]
    fn announcement_waits_until_the_previous_one_finishes() {
        let mut schedule = default_schedule();
        assert!(schedule.take_due(T0, false).announcement);
        assert_eq!(schedule.deadline(false), at(20));
        assert_eq!(schedule.deadline(true), at(500), "the next refresh");
        assert!(!schedule.take_due(at(30), true).announcement);
        assert!(schedule.take_due(at(40), false).announcement);
    }

    #[test]
    fn adverts_and_refreshes_keep_their_interval() {
        assert_eq!(due_times(3_000, Garp::default(), |due| due.advert), [0, 1000, 2000, 3000]);
        assert_eq!(
            due_times(2_000, Garp::default(), |due| due.refresh),
            [0, 500, 1000, 1500, 2000]
        );
    }

    #[test]
    fn actions_missed_during_a_stall_are_sent_only_once() {
        let mut schedule = default_schedule();
        schedule.take_due(T0, false);
        assert_eq!(
            schedule.take_due(at(4_200), false),
            DueActions { refresh: true, advert: true, announcement: true }
        );
        assert_eq!(schedule.take_due(at(4_201), false), DueActions::default());
        assert_eq!(schedule.deadline(false), at(4_700), "the next refresh");
        assert!(!schedule.take_due(at(5_199), false).advert);
        assert!(schedule.take_due(at(5_200), false).advert);
    }

    #[test]
    fn advert_delays_do_not_accumulate() {
        let mut schedule = default_schedule();
        schedule.take_due(T0, false);
        assert!(schedule.take_due(at(1_030), false).advert);
        assert!(!schedule.take_due(at(1_999), false).advert);
        assert!(schedule.take_due(at(2_000), false).advert);
    }

    #[test]
    fn restart_makes_all_actions_due_again() {
        let mut schedule = default_schedule();
        schedule.take_due(at(10_000), false);
        schedule.restart(at(10_100));
        assert_eq!(
            schedule.take_due(at(10_100), false),
            DueActions { refresh: true, advert: true, announcement: true }
        );
        assert_eq!(schedule.deadline(false), at(10_120));
    }
}
