//! Schedules a claimed group's address refreshes, adverts and announcements. The caller checks the lease for each.

use std::time::Duration;

use crate::model::Garp;
use crate::time::Mono;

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

/// The actions that are due. Perform them in field order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DueActions {
    pub(super) refresh_addresses: bool,
    pub(super) send_advert: bool,
    pub(super) send_announcement: bool,
}

/// Postpones what makes clients send their packets to this node.
#[derive(Clone, Copy, Debug)]
struct Delay {
    until: Mono,
    includes_adverts: bool,
}

/// The send schedule of one claimed VIP group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    announcements_started_at: Mono,
    announcement_count: u8,
    next_address_refresh_at: Mono,
    next_advert_at: Mono,
    next_announcement_at: Mono,
    advert_interval: Duration,
    garp_settings: Garp,
    /// Whether the VIPs are on the interface, so that their lifetime must be renewed.
    needs_address_refresh: bool,
    has_refreshed_addresses: bool,
    delay: Option<Delay>,
}

impl Schedule {
    /// Creates the schedule for a claim at `now`. All actions are due immediately.
    pub(super) fn new(
        now: Mono,
        advert_interval: Duration,
        garp_settings: Garp,
        needs_address_refresh: bool,
    ) -> Self {
        Self {
            announcements_started_at: now,
            announcement_count: 0,
            next_address_refresh_at: if needs_address_refresh { now } else { Mono(u64::MAX) },
            next_advert_at: now,
            next_announcement_at: now,
            advert_interval,
            garp_settings,
            needs_address_refresh,
            has_refreshed_addresses: false,
            delay: None,
        }
    }

    /// Makes all actions due and restarts the announcements, after a foreign claim or a lost address or link.
    pub(super) fn restart(&mut self, now: Mono) {
        let new =
            Self::new(now, self.advert_interval, self.garp_settings, self.needs_address_refresh);
        *self = Self { delay: self.delay, ..new };
    }

    /// Postpones the first announcement, and with `includes_adverts` the first advert.
    pub(super) const fn delay_until(&mut self, until: Mono, includes_adverts: bool) {
        self.delay = Some(Delay { until, includes_adverts });
    }

    pub(super) fn end_delay(&mut self, now: Mono) {
        if let Some(delay) = &mut self.delay {
            delay.until = delay.until.min(now);
        }
    }

    fn advert_due_at(&self) -> Mono {
        let delay = self.delay.filter(|it| it.includes_adverts);
        delay.map_or(self.next_advert_at, |it| it.until)
    }

    fn announcement_due_at(&self) -> Mono {
        self.delay.map_or(self.next_announcement_at, |it| it.until)
    }

    pub(super) const fn announcements_started_at(&self) -> Mono {
        self.announcements_started_at
    }

    /// Whether the addresses have been refreshed since the claim or the last restart.
    pub(super) const fn has_refreshed_addresses(&self) -> bool {
        self.has_refreshed_addresses
    }

    /// Counts the offsets of the repeated announcements from `now`, so that addresses that are added late get them all.
    pub(super) fn postpone_repeated_announcements(&mut self, now: Mono) {
        self.announcements_started_at = now;
        self.announcement_count = self.announcement_count.min(1);
        if let Some(at) = self.next_burst_announcement_at() {
            self.next_announcement_at = at;
        }
    }

    /// Makes the next advert due now, without announcements.
    pub(super) const fn advertise_now(&mut self, now: Mono) {
        self.next_advert_at = now;
    }

    /// Returns when the next action is due. Ignores announcements while one is still being sent (`announcing`).
    pub(super) fn deadline(&self, announcing: bool) -> Mono {
        let next = self.next_address_refresh_at.min(self.advert_due_at());
        if announcing { next } else { next.min(self.announcement_due_at()) }
    }

    /// Returns when the next announcement of the initial burst is due, or `None` if the burst is over.
    pub(super) fn next_burst_announcement_at(&self) -> Option<Mono> {
        if self.announcement_count >= self.garp_settings.repeat {
            return None;
        }
        let index = usize::from(self.announcement_count);
        let offset = ANNOUNCEMENT_OFFSETS.get(index).copied().unwrap_or_else(|| {
            let extra_count = index.saturating_sub(ANNOUNCEMENT_OFFSETS.len()) + 1;
            ANNOUNCEMENT_OFFSETS[ANNOUNCEMENT_OFFSETS.len() - 1]
                + EXTRA_ANNOUNCEMENT_INTERVAL * u32::try_from(extra_count).unwrap_or(u32::MAX)
        });
        Some(self.announcements_started_at.after(offset))
    }

    /// Returns the actions that are due, and schedules their next occurrence. Missed adverts are skipped.
    pub(super) fn take_due_actions(&mut self, now: Mono, announcing: bool) -> DueActions {
        if self.delay.take_if(|it| it.until <= now).is_some() {
            self.announcements_started_at = now;
        }
        let due = DueActions {
            refresh_addresses: self.next_address_refresh_at <= now,
            send_advert: self.advert_due_at() <= now,
            send_announcement: self.announcement_due_at() <= now && !announcing,
        };
        if due.refresh_addresses {
            self.has_refreshed_addresses = true;
            self.next_address_refresh_at = now.after(ADDRESS_REFRESH_INTERVAL);
        }
        if due.send_advert {
            // Count from the due time so that delays do not accumulate, unless the advert is late by a whole interval.
            let next = self.next_advert_at.after(self.advert_interval);
            self.next_advert_at = if next > now { next } else { now.after(self.advert_interval) };
        }
        if due.send_announcement {
            while self.next_burst_announcement_at().is_some_and(|at| at <= now) {
                self.announcement_count = self.announcement_count.saturating_add(1);
            }
            self.next_announcement_at = match self.next_burst_announcement_at() {
                Some(at) => at,
                None if self.garp_settings.refresh.is_zero() => Mono(u64::MAX),
                None => now.after(self.garp_settings.refresh),
            };
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T0: Mono = Mono(1_000_000_000);

    fn time_at_ms(ms: u64) -> Mono {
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
            if now > time_at_ms(until) {
                return times;
            }
            let due = schedule.take_due_actions(now, false);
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
    fn new_schedule_makes_refresh_advert_and_announcement_due_immediately() {
        let mut schedule = default_schedule();
        assert_eq!(
            schedule.take_due_actions(T0, false),
            DueActions { refresh_addresses: true, send_advert: true, send_announcement: true }
        );
        assert_eq!(schedule.take_due_actions(T0, false), DueActions::default());
    }

    #[test]
    fn address_is_not_refreshed_in_responder_mode() {
        let mut schedule = Schedule::new(T0, Duration::from_secs(1), Garp::default(), false);
        let due =
            DueActions { refresh_addresses: false, send_advert: true, send_announcement: true };
        assert_eq!(schedule.take_due_actions(T0, false), due);
        schedule.restart(time_at_ms(10));
        assert_eq!(schedule.take_due_actions(time_at_ms(10), false), due);
        assert!(!schedule.take_due_actions(time_at_ms(100_000), false).refresh_addresses);
        assert!(schedule.deadline(false) < Mono(u64::MAX));
    }

    #[test]
    fn announcement_interval_grows_after_a_claim() {
        assert_eq!(
            due_times(70_000, Garp::default(), |due| due.send_announcement),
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
        assert_eq!(due_times(70_000, garp(2, 0), |due| due.send_announcement), [0, 20]);
        assert_eq!(
            due_times(30_000, garp(1, 10), |due| due.send_announcement),
            [0, 10_000, 20_000, 30_000]
        );
        let many = due_times(70_000, garp(11, 0), |due| due.send_announcement);
        assert_eq!(many[8..], [5000, 6000, 7000]);
    }

    #[test]
    fn announcement_waits_until_the_previous_one_finishes() {
        let mut schedule = default_schedule();
        assert!(schedule.take_due_actions(T0, false).send_announcement);
        assert_eq!(schedule.deadline(false), time_at_ms(20));
        assert_eq!(schedule.deadline(true), time_at_ms(500), "the next refresh");
        assert!(!schedule.take_due_actions(time_at_ms(30), true).send_announcement);
        assert!(schedule.take_due_actions(time_at_ms(40), false).send_announcement);
    }

    #[test]
    fn adverts_and_address_refreshes_are_due_at_fixed_intervals() {
        assert_eq!(due_times(3_000, Garp::default(), |due| due.send_advert), [0, 1000, 2000, 3000]);
        assert_eq!(
            due_times(2_000, Garp::default(), |due| due.refresh_addresses),
            [0, 500, 1000, 1500, 2000]
        );
    }

    #[test]
    fn actions_missed_during_a_stall_are_sent_only_once() {
        let mut schedule = default_schedule();
        schedule.take_due_actions(T0, false);
        assert_eq!(
            schedule.take_due_actions(time_at_ms(4_200), false),
            DueActions { refresh_addresses: true, send_advert: true, send_announcement: true }
        );
        assert_eq!(schedule.take_due_actions(time_at_ms(4_201), false), DueActions::default());
        assert_eq!(schedule.deadline(false), time_at_ms(4_700), "the next refresh");
        assert!(!schedule.take_due_actions(time_at_ms(5_199), false).send_advert);
        assert!(schedule.take_due_actions(time_at_ms(5_200), false).send_advert);
    }

    #[test]
    fn late_advert_does_not_delay_the_following_adverts() {
        let mut schedule = default_schedule();
        schedule.take_due_actions(T0, false);
        assert!(schedule.take_due_actions(time_at_ms(1_030), false).send_advert);
        assert!(!schedule.take_due_actions(time_at_ms(1_999), false).send_advert);
        assert!(schedule.take_due_actions(time_at_ms(2_000), false).send_advert);
    }

    #[test]
    fn restart_makes_all_actions_due_again() {
        let mut schedule = default_schedule();
        schedule.take_due_actions(time_at_ms(10_000), false);
        assert!(schedule.has_refreshed_addresses());
        schedule.restart(time_at_ms(10_100));
        assert!(!schedule.has_refreshed_addresses(), "they may be missing");
        assert_eq!(
            schedule.take_due_actions(time_at_ms(10_100), false),
            DueActions { refresh_addresses: true, send_advert: true, send_announcement: true }
        );
        assert_eq!(schedule.deadline(false), time_at_ms(10_120));
    }
}
