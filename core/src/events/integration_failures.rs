//! Debounces failures and recoveries of discovery sources, registries and notification targets into [`Fact`]s.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::leader_observation::{Fact, MonitoredComponent};
use crate::time::Mono;

/// How long a failure or recovery must persist, so that one failed attempt creates no event.
const DEBOUNCE_PERIOD: Duration = Duration::from_secs(5);

/// Time during which a new leader reports no recovery, because its first attempt may not have timed out yet.
const FIRST_ATTEMPT_GRACE: Duration = Duration::from_secs(40);

/// Debounces the failures and recoveries of components such as discovery sources, registries and webhooks.
#[derive(Clone, Debug, Default)]
pub struct FailureTracker {
    started_at: Option<Mono>,
    /// Since when each component's observed state has differed from its recorded state.
    unrecorded_change_since: BTreeMap<MonitoredComponent, Mono>,
    /// Components that this node has itself observed failing.
    observed_failing: BTreeSet<MonitoredComponent>,
}

impl FailureTracker {
    /// Compares the currently `failing` components with those `recorded` as failing, and returns the changes to record.
    pub fn debounce_changes(
        &mut self,
        now: Mono,
        failing: &BTreeMap<MonitoredComponent, String>,
        recorded: &BTreeSet<MonitoredComponent>,
    ) -> Vec<Fact> {
        let is_grace_over = now.since(*self.started_at.get_or_insert(now)) >= FIRST_ATTEMPT_GRACE;
        self.observed_failing.retain(|partner| recorded.contains(partner));
        self.observed_failing.extend(failing.keys().cloned());
        let previous = std::mem::take(&mut self.unrecorded_change_since);
        let mut facts = Vec::new();
        let failing_now: BTreeSet<MonitoredComponent> = failing.keys().cloned().collect();
        for partner in failing_now.symmetric_difference(recorded).cloned() {
            let since = previous.get(&partner).copied().unwrap_or(now);
            self.unrecorded_change_since.insert(partner.clone(), since);
            match failing.get(&partner) {
                _ if now.since(since) < DEBOUNCE_PERIOD => {}
                Some(reason) => facts.push(Fact::Fails { partner, why: reason.clone() }),
                None if is_grace_over || self.observed_failing.contains(&partner) => {
                    facts.push(Fact::Works(partner));
                }
                None => {}
            }
        }
        facts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono(0).after(Duration::from_secs(seconds))
    }

    #[test]
    fn failure_and_recovery_are_reported_after_debounce() {
        let partner = MonitoredComponent::Source("web".into());
        let (failing, healthy) =
            ([(partner.clone(), "refused".to_owned())].into(), BTreeMap::new());
        let (none, recorded) = (BTreeSet::new(), [partner.clone()].into());
        let mut tracker = FailureTracker::default();
        for (second, observed) in [(0, &failing), (4, &healthy), (5, &failing), (9, &failing)] {
            assert_eq!(tracker.debounce_changes(at(second), observed, &none), []);
        }
        let fails = Fact::Fails { partner: partner.clone(), why: "refused".into() };
        assert_eq!(tracker.debounce_changes(at(10), &failing, &none), [fails]);
        assert_eq!(tracker.debounce_changes(at(11), &failing, &recorded), []);
        assert_eq!(tracker.debounce_changes(at(12), &healthy, &recorded), []);
        assert_eq!(tracker.debounce_changes(at(17), &healthy, &recorded), [Fact::Works(partner)]);
    }

    #[test]
    fn new_leader_reports_no_recovery_during_grace_period() {
        let partner = MonitoredComponent::Target("mail".into());
        let (mut tracker, recorded) = (FailureTracker::default(), [partner.clone()].into());
        assert_eq!(tracker.debounce_changes(at(0), &BTreeMap::new(), &recorded), []);
        assert_eq!(tracker.debounce_changes(at(39), &BTreeMap::new(), &recorded), []);
        assert_eq!(
            tracker.debounce_changes(at(40), &BTreeMap::new(), &recorded),
            [Fact::Works(partner)]
        );
    }
}
