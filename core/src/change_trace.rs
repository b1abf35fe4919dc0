//! How a change came about: what each node remembers of it, put together.
//!
//! *In*: steps, each with the one that caused it, by the clocks of the nodes that took them. *Out*: the same in the order in which they caused each other.

use std::collections::{BTreeMap, BTreeSet};

/// Something that a node did for a change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// Different for each.
    pub id: u64,
    /// The step that caused it, on whatever node; 0: none.
    pub parent: u64,
    /// Name of the node.
    pub node: String,
    /// `kernel.perform`.
    pub name: String,
    /// What exactly, in one line.
    pub what: String,
    /// Why it failed; empty if it did not.
    pub error: String,
    /// The revision that it put into force, if it did.
    pub revision: Option<u64>,
    /// By the clock of whoever asks, in microseconds since 1970.
    pub begun_us: u64,
    /// For how long it went on.
    pub took_us: u64,
}

/// How far a node's clock is from that of whoever asks it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offset {
    /// Microseconds that the node's clock is ahead; below 0: behind.
    pub ahead_us: i64,
    /// It may be that much more or less.
    pub error_us: u64,
}

impl Offset {
    /// From a question that left at `asked_us` and was answered by `answered_us`, both by the clock of whoever asks. The node read its own meanwhile.
    #[must_use]
    pub fn measured(asked_us: u64, node_us: u64, answered_us: u64) -> Self {
        let error_us = answered_us.saturating_sub(asked_us) / 2;
        let ahead_us = signed(node_us).saturating_sub(signed(asked_us + error_us));
        Self { ahead_us, error_us }
    }

    /// A time of the node by the clock of whoever asks. A difference that the way there explains is none.
    #[must_use]
    pub fn correct(self, node_us: u64) -> u64 {
        match self.is_known() {
            true => node_us.saturating_add_signed(self.ahead_us.saturating_neg()),
            false => node_us,
        }
    }

    /// Whether the clocks differ by more than the error.
    #[must_use]
    pub const fn is_known(self) -> bool {
        self.ahead_us.unsigned_abs() > self.error_us
    }
}

fn signed(us: u64) -> i64 {
    i64::try_from(us).unwrap_or(i64::MAX)
}

/// The steps that led to a revision or came of it, each with its depth. Causes come first, and what has one cause is in the order of time. A trace may have other
/// revisions too, of a script for instance: these are left out.
#[must_use]
pub fn story(steps: Vec<Step>, revision: u64) -> Vec<(u32, Step)> {
    let steps: BTreeMap<u64, Step> = steps.into_iter().map(|step| (step.id, step)).collect();
    let mut caused: BTreeMap<u64, Vec<&Step>> = BTreeMap::new();
    let mut first = Vec::new();
    for step in steps.values() {
        // A node that does not answer may have the cause.
        if step.parent != step.id && steps.contains_key(&step.parent) {
            caused.entry(step.parent).or_default().push(step);
        } else {
            first.push(step);
        }
    }
    let by_time = |step: &&Step| (step.begun_us, step.id);
    first.sort_by_key(by_time);
    caused.values_mut().for_each(|steps| steps.sort_by_key(by_time));

    let mut story = Vec::new();
    let mut told = BTreeSet::new();
    for root in first {
        let mut part = Vec::new();
        let mut next = vec![(0, root)];
        while let Some((depth, step)) = next.pop() {
            if told.insert(step.id) {
                part.push((depth, step.clone()));
                let caused = caused.get(&step.id).into_iter().flatten().rev();
                next.extend(caused.map(|step| (depth + 1, *step)));
            }
        }
        if part.iter().any(|(_, step)| step.revision == Some(revision)) {
            story.append(&mut part);
        }
    }
    story
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(id: u64, parent: u64, begun_us: u64, revision: Option<u64>) -> Step {
        Step { id, parent, begun_us, revision, ..Step::default() }
    }

    fn told(steps: &[Step], revision: u64) -> Vec<(u32, u64)> {
        let story = story(steps.to_vec(), revision);
        story.into_iter().map(|(depth, step)| (depth, step.id)).collect()
    }

    #[test]
    fn causes_come_before_what_they_caused_and_other_revisions_are_left_out() {
        let steps = [
            step(1, 9, 10, None),
            step(2, 1, 12, Some(7)),
            step(3, 1, 11, None),
            step(4, 2, 13, None),
            // Its cause is on a node that does not answer.
            step(5, 8, 12, Some(7)),
            // The next change of the same script.
            step(6, 9, 20, Some(8)),
        ];
        assert_eq!(told(&steps, 7), [(0, 1), (1, 3), (1, 2), (2, 4), (0, 5)]);
        assert_eq!(told(&steps, 8), [(0, 6)]);
        assert!(told(&steps, 9).is_empty());
    }

    #[test]
    fn steps_that_claim_to_have_caused_each_other_do_no_harm() {
        assert!(told(&[step(1, 2, 1, Some(1)), step(2, 1, 2, None)], 1).is_empty());
        assert_eq!(told(&[step(1, 1, 1, Some(1))], 1), [(0, 1)]);
    }

    #[test]
    fn a_clock_that_is_off_is_told_from_a_slow_way() {
        let ahead = Offset::measured(1000, 51_100, 1200);
        assert_eq!(ahead, Offset { ahead_us: 50_000, error_us: 100 });
        assert_eq!(ahead.correct(51_100), 1100);
        let behind = Offset::measured(10_000, 1000, 10_200);
        assert_eq!((behind.ahead_us, behind.correct(1000)), (-9100, 10_100));
        let slow = Offset::measured(1000, 1150, 1200);
        assert_eq!((slow.is_known(), slow.correct(1150)), (false, 1150));
    }
}
