//! Which of several machines with one identity is the node.
//!
//! *In*: the random number (incarnation) that each agent draws when it starts and sends with its calls. *Out*: whether that agent is the one that
//! answers at the node's own address. A copied disk brings the name, the key and the certificate, but not the address.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use lvsmesh_core::model::NodeId;

/// An answer other than "it is the node" is asked for again after this.
const STALE: Duration = Duration::from_secs(5);
/// The warning about a copy ends when the copy has been silent for this long.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Runs remembered of one node: the present one, and a few that are refused.
const MOST_RUNS: usize = 4;

/// What asking at the node's own address has shown about a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claimant {
    /// The caller itself answers there.
    Original,
    /// Another machine answers there, so the caller is a copy.
    Copy(SocketAddr),
    /// Nobody answers there, or an older version that sends no incarnation: no reason to refuse the caller.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    incarnation: u64,
    claimant: Claimant,
    at: Instant,
}

/// Runs by node. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct CloneDetector(Arc<Mutex<BTreeMap<NodeId, Vec<Run>>>>);

impl CloneDetector {
    /// What is known of a caller; `None` if the node's address has to be asked (again).
    #[must_use]
    pub fn claimant(&self, node: NodeId, incarnation: u64, now: Instant) -> Option<Claimant> {
        let runs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let run = runs.get(&node)?.iter().find(|run| run.incarnation == incarnation)?;
        let lasts = run.claimant == Claimant::Original || now.duration_since(run.at) < STALE;
        lasts.then_some(run.claimant)
    }

    /// Notes the answer. A new original replaces the one before, which is then asked about again.
    pub fn note(&self, node: NodeId, incarnation: u64, claimant: Claimant, now: Instant) {
        let mut nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let runs = nodes.entry(node).or_default();
        runs.retain(|run| {
            run.incarnation != incarnation
                && !(claimant == Claimant::Original && run.claimant == Claimant::Original)
        });
        runs.push(Run { incarnation, claimant, at: now });
        if runs.len() > MOST_RUNS {
            // Copies go first: the original is noted only once.
            let oldest = runs.iter().position(|run| run.claimant != Claimant::Original);
            runs.remove(oldest.unwrap_or(0));
        }
    }

    /// Nodes of which a copy has called lately, with the address of the original.
    #[must_use]
    pub fn copied(&self, now: Instant) -> BTreeMap<NodeId, SocketAddr> {
        let nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let copies = nodes.iter().flat_map(|(node, runs)| runs.iter().map(move |run| (node, run)));
        copies
            .filter(|(_, run)| now.duration_since(run.at) < REMEMBERED)
            .filter_map(|(node, run)| match run.claimant {
                Claimant::Copy(original) => Some((*node, original)),
                Claimant::Original | Claimant::Unknown => None,
            })
            .collect()
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use CloneDetector as Roster;

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    fn address() -> SocketAddr {
        ([192, 0, 2, 2], 7400).into()
    }

    #[test]
    fn an_original_stays_one_and_every_other_verdict_is_asked_for_again() {
        let (clones, now) = (CloneDetector::default(), Instant::now());
        assert_eq!(clones.claimant(NODE, 7, now), None);
        clones.note(NODE, 7, Claimant::Original, now);
        clones.note(NODE, 8, Claimant::Copy(address()), now);
        clones.note(NODE, 9, Claimant::Unknown, now);
        assert_eq!(clones.claimant(NODE, 8, now), Some(Claimant::Copy(address())));
        assert_eq!(clones.claimant(NODE, 9, now), Some(Claimant::Unknown));
        assert_eq!(clones.copied(now), BTreeMap::from([(NODE, address())]));

        let later = now + STALE;
        assert_eq!(clones.claimant(NODE, 7, later), Some(Claimant::Original));
        assert_eq!(clones.claimant(NODE, 8, later), None);
        assert_eq!(clones.claimant(NODE, 9, later), None);
        assert_eq!(clones.copied(later).len(), 1, "a warning stands for a while");
        assert!(clones.copied(now + REMEMBERED).is_empty());
    }

    #[test]
    fn a_restarted_original_takes_the_place_of_its_predecessor() {
        let (clones, now) = (CloneDetector::default(), Instant::now());
        clones.note(NODE, 7, Claimant::Original, now);
        clones.note(NODE, 8, Claimant::Original, now);
        assert_eq!(clones.claimant(NODE, 7, now), None, "whether it is still there must be asked");
        assert_eq!(clones.claimant(NODE, 8, now), Some(Claimant::Original));
    }

    #[test]
    fn many_copies_do_not_push_the_original_out() {
        let (clones, now) = (CloneDetector::default(), Instant::now());
        clones.note(NODE, 7, Claimant::Original, now);
        for incarnation in 10..30 {
            clones.note(NODE, incarnation, Claimant::Copy(address()), now);
        }
        assert_eq!(clones.claimant(NODE, 7, now), Some(Claimant::Original));
        let runs = clones.0.lock().unwrap();
        assert_eq!(runs[&NODE].len(), MOST_RUNS);
    }
}
