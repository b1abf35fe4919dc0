//! Assembles the trace of a change from the steps that each node recorded.
//!
//! Each step names its parent and is timed by its node's clock. This module corrects clock offsets and sorts the steps
//! in causal order.

use std::collections::{BTreeMap, BTreeSet};

/// One step that a node performed for a change, like a span in a distributed trace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    pub id: u64,
    /// ID of the step that caused this step, possibly on another node. 0 if there is none.
    pub parent: u64,
    /// Name of the node that performed the step.
    pub node: String,
    /// The span name, such as `kernel.perform`.
    pub name: String,
    /// One-line description of the step.
    pub what: String,
    /// The error message, or empty if the step succeeded.
    pub error: String,
    /// The revision that the step applied, if any.
    pub revision: Option<u64>,
    /// Start time in microseconds since the Unix epoch, by the clock of the node that requested the trace.
    pub begun_us: u64,
    /// Duration in microseconds.
    pub took_us: u64,
}

/// The offset of a node's clock from the requester's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offset {
    /// Microseconds by which the node's clock is ahead. Negative if it is behind.
    pub ahead_us: i64,
    /// Maximum measurement error in either direction, in microseconds.
    pub error_us: u64,
}

impl Offset {
    /// Estimates the offset from one round trip. `sent_us` and `received_us` are by the requester's clock, and
    /// `node_us` is the node's clock reading in between.
    #[must_use]
    pub fn measured(sent_us: u64, node_us: u64, received_us: u64) -> Self {
        let error_us = received_us.saturating_sub(sent_us) / 2;
        let ahead_us =
            to_i64_saturating(node_us).saturating_sub(to_i64_saturating(sent_us + error_us));
        Self { ahead_us, error_us }
    }

    /// Converts a time on the node's clock to the requester's clock. Ignores an offset that is within the measurement
    /// error.
    #[must_use]
    pub fn correct(self, node_us: u64) -> u64 {
        match self.is_significant() {
            true => node_us.saturating_add_signed(self.ahead_us.saturating_neg()),
            false => node_us,
        }
    }

    /// Whether the offset exceeds the measurement error.
    #[must_use]
    pub(crate) const fn is_significant(self) -> bool {
        self.ahead_us.unsigned_abs() > self.error_us
    }
}

fn to_i64_saturating(us: u64) -> i64 {
    i64::try_from(us).unwrap_or(i64::MAX)
}

/// Returns the steps that led to `revision` or resulted from it, each with its depth. Parents precede their children,
/// and siblings are sorted by start time. Omits the trace's other revisions, such as other changes by the same script.
#[must_use]
pub fn steps_for_revision(steps: Vec<Step>, revision: u64) -> Vec<(u32, Step)> {
    let steps: BTreeMap<u64, Step> = steps.into_iter().map(|step| (step.id, step)).collect();
    let mut children: BTreeMap<u64, Vec<&Step>> = BTreeMap::new();
    let mut roots = Vec::new();
    for step in steps.values() {
        // The parent may be missing because its node did not respond.
        if step.parent != step.id && steps.contains_key(&step.parent) {
            children.entry(step.parent).or_default().push(step);
        } else {
            roots.push(step);
        }
    }
    let by_time = |step: &&Step| (step.begun_us, step.id);
    roots.sort_by_key(by_time);
    children.values_mut().for_each(|steps| steps.sort_by_key(by_time));

    let mut ordered = Vec::new();
    let mut visited = BTreeSet::new();
    for root in roots {
        let mut subtree = Vec::new();
        let mut stack = vec![(0, root)];
        while let Some((depth, step)) = stack.pop() {
            if visited.insert(step.id) {
                subtree.push((depth, step.clone()));
                let children = children.get(&step.id).into_iter().flatten().rev();
                stack.extend(children.map(|step| (depth + 1, *step)));
            }
        }
        if subtree.iter().any(|(_, step)| step.revision == Some(revision)) {
            ordered.append(&mut subtree);
        }
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_step(id: u64, parent: u64, begun_us: u64, revision: Option<u64>) -> Step {
        Step { id, parent, begun_us, revision, ..Step::default() }
    }

    fn depths_and_ids(steps: &[Step], revision: u64) -> Vec<(u32, u64)> {
        let ordered = steps_for_revision(steps.to_vec(), revision);
        ordered.into_iter().map(|(depth, step)| (depth, step.id)).collect()
    }

    #[test]
    fn parents_precede_children_and_other_revisions_are_omitted() {
        let steps = [
            sample_step(1, 9, 10, None),
            sample_step(2, 1, 12, Some(7)),
            sample_step(3, 1, 11, None),
            sample_step(4, 2, 13, None),
            // This step's parent is on a node that did not respond.
            sample_step(5, 8, 12, Some(7)),
            // The next change of the same script.
            sample_step(6, 9, 20, Some(8)),
        ];
        assert_eq!(depths_and_ids(&steps, 7), [(0, 1), (1, 3), (1, 2), (2, 4), (0, 5)]);
        assert_eq!(depths_and_ids(&steps, 8), [(0, 6)]);
        assert!(depths_and_ids(&steps, 9).is_empty());
    }

    #[test]
    fn cyclic_parent_links_are_tolerated() {
        assert!(
            depths_and_ids(&[sample_step(1, 2, 1, Some(1)), sample_step(2, 1, 2, None)], 1)
                .is_empty()
        );
        assert_eq!(depths_and_ids(&[sample_step(1, 1, 1, Some(1))], 1), [(0, 1)]);
    }

    #[test]
    fn clock_offset_is_distinguished_from_network_delay() {
        let ahead = Offset::measured(1000, 51_100, 1200);
        assert_eq!(ahead, Offset { ahead_us: 50_000, error_us: 100 });
        assert_eq!(ahead.correct(51_100), 1100);
        let behind = Offset::measured(10_000, 1000, 10_200);
        assert_eq!((behind.ahead_us, behind.correct(1000)), (-9100, 10_100));
        let slow = Offset::measured(1000, 1150, 1200);
        assert_eq!((slow.is_significant(), slow.correct(1150)), (false, 1150));
    }
}
