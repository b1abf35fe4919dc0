//! Records whether a takeover has displaced another master, to which its rollback can then return the group.

use crate::model::{Coexist, Vip};
use crate::time::Mono;
use crate::vip_engine::hand_back_requests::is_takeover;

/// Advert intervals for which a silent master still counts. A standby may apply the takeover's revision only after the
/// holder has displaced that master.
const MASTER_DOWN_INTERVALS: u32 = 4;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TakeoverRecord {
    foreign_master_seen_at: Option<Mono>,
    /// Whether there has been a foreign master since just before the latest takeover.
    has_latest_displaced: bool,
    /// The same since the change from `yield`, which further raises of the priority may have followed.
    has_any_displaced: bool,
}

impl TakeoverRecord {
    pub(super) const fn record_foreign_master(&mut self, now: Mono) {
        *self = Self {
            foreign_master_seen_at: Some(now),
            has_latest_displaced: true,
            has_any_displaced: true,
        };
    }

    /// Records a takeover that replaces the settings `old`.
    pub(super) fn begin(&mut self, old: &Vip, is_master_foreign: bool, now: Mono) {
        let is_recent = |at| now.since(at) < old.vrrp.advert_interval * MASTER_DOWN_INTERVALS;
        let continues = old.vrrp.coexist == Coexist::Contest && self.has_any_displaced;
        self.has_latest_displaced =
            is_master_foreign || self.foreign_master_seen_at.is_some_and(is_recent);
        self.has_any_displaced = self.has_latest_displaced || continues;
    }

    /// Whether the change from `current` back to `target` undoes a takeover that has displaced a master.
    pub(super) fn is_undone_by(&self, current: &Vip, target: &Vip) -> bool {
        let has_displaced = match target.vrrp.coexist {
            Coexist::Yield => self.has_any_displaced,
            Coexist::Contest => self.has_latest_displaced,
        };
        has_displaced && is_takeover(target, current)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn group(coexist: Coexist, priority: u8) -> Vip {
        let mut vip = Vip::new("web", "eth0", 51, Vec::new());
        vip.vrrp.coexist = coexist;
        vip.vrrp.priority = priority;
        vip
    }

    fn at(seconds: u64) -> Mono {
        Mono(0).after(Duration::from_secs(seconds))
    }

    #[test]
    fn standby_that_applies_the_takeover_late_remembers_the_displaced_master() {
        let yielding = group(Coexist::Yield, 100);
        for (applied_at, expected) in [(2, true), (60, false)] {
            let mut record = TakeoverRecord::default();
            record.record_foreign_master(at(0));
            record.begin(&yielding, false, at(applied_at));
            assert_eq!(record.is_undone_by(&group(Coexist::Contest, 254), &yielding), expected);
        }
    }

    #[test]
    fn later_raise_of_the_priority_displaces_nobody_and_hides_no_takeover() {
        let yielding = group(Coexist::Yield, 100);
        let taken = group(Coexist::Contest, 200);
        let raised = group(Coexist::Contest, 254);
        let mut record = TakeoverRecord::default();
        record.begin(&yielding, true, at(0));
        record.begin(&taken, false, at(60));
        assert!(record.is_undone_by(&raised, &yielding));
        assert!(!record.is_undone_by(&raised, &taken));
    }
}
