//! Turns failures of discovery sources, registries and notification targets into facts, once they have lasted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::leader_observation::{Fact, Partner};
use crate::time::Mono;

/// One failed attempt makes no event.
const LASTS: Duration = Duration::from_secs(5);

/// A new leader knows of no failure before its own first attempt has timed out.
const FIRST_ATTEMPT: Duration = Duration::from_secs(40);

/// One node's memory, while it is in charge.
#[derive(Clone, Debug, Default)]
pub struct Partners {
    began: Option<Mono>,
    /// Since when each differs from what is recorded.
    differing: BTreeMap<Partner, Mono>,
    /// This node has seen them fail itself.
    failed: BTreeSet<Partner>,
}

impl Partners {
    /// What is news, given what fails now and what is recorded as failing.
    pub fn look(
        &mut self,
        now: Mono,
        failing: &BTreeMap<Partner, String>,
        recorded: &BTreeSet<Partner>,
    ) -> Vec<Fact> {
        let settled = now.since(*self.began.get_or_insert(now)) >= FIRST_ATTEMPT;
        self.failed.retain(|partner| recorded.contains(partner));
        self.failed.extend(failing.keys().cloned());
        let before = std::mem::take(&mut self.differing);
        let mut facts = Vec::new();
        let all: BTreeSet<Partner> = failing.keys().cloned().collect();
        for partner in all.symmetric_difference(recorded).cloned() {
            let since = before.get(&partner).copied().unwrap_or(now);
            self.differing.insert(partner.clone(), since);
            match failing.get(&partner) {
                _ if now.since(since) < LASTS => {}
                Some(why) => facts.push(Fact::Fails { partner, why: why.clone() }),
                None if settled || self.failed.contains(&partner) => {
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
    fn a_failure_and_a_recovery_count_when_they_have_lasted() {
        let partner = Partner::Source("web".into());
        let (failing, fine) = ([(partner.clone(), "refused".to_owned())].into(), BTreeMap::new());
        let (none, recorded) = (BTreeSet::new(), [partner.clone()].into());
        let mut partners = Partners::default();
        for (second, now) in [(0, &failing), (4, &fine), (5, &failing), (9, &failing)] {
            assert_eq!(partners.look(at(second), now, &none), []);
        }
        let fails = Fact::Fails { partner: partner.clone(), why: "refused".into() };
        assert_eq!(partners.look(at(10), &failing, &none), [fails]);
        assert_eq!(partners.look(at(11), &failing, &recorded), []);
        assert_eq!(partners.look(at(12), &fine, &recorded), []);
        assert_eq!(partners.look(at(17), &fine, &recorded), [Fact::Works(partner)]);
    }

    #[test]
    fn a_new_leader_reports_no_recovery_before_it_has_tried() {
        let partner = Partner::Target("mail".into());
        let (mut partners, recorded) = (Partners::default(), [partner.clone()].into());
        assert_eq!(partners.look(at(0), &BTreeMap::new(), &recorded), []);
        assert_eq!(partners.look(at(39), &BTreeMap::new(), &recorded), []);
        assert_eq!(partners.look(at(40), &BTreeMap::new(), &recorded), [Fact::Works(partner)]);
    }
}
