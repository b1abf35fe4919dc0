//! Detects machines that run with a copy of another node's identity.
//!
//! Each agent generates a random number (its incarnation) at startup and sends it with its calls. A caller is the
//! original if the agent at the node's registered address has the same incarnation. A cloned disk has the node's name,
//! key and certificate, but not its address.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use lvsmesh_core::model::NodeId;

/// Time for which a result other than [`Claimant::Original`] is cached.
const RESULT_TTL: Duration = Duration::from_secs(5);
/// Time for which the warning about a clone remains after its last call.
const CLONE_WARNING_TTL: Duration = Duration::from_mins(1);
/// Maximum number of incarnations cached per node: the original and a few rejected ones.
const MAX_INCARNATIONS: usize = 4;

/// Whether a caller is the real node or a clone of it, found by querying the node's registered address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claimant {
    /// The caller is the agent at the registered address.
    Original,
    /// Another agent responds at the registered address, so the caller is a clone.
    Copy(SocketAddr),
    /// The query got no response. The caller is accepted.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct CachedResult {
    incarnation: u64,
    claimant: Claimant,
    checked_at: Instant,
}

/// Cache of clone check results by node and incarnation. All copies of this value share one cache.
#[derive(Clone, Debug, Default)]
pub(crate) struct CloneDetector(Arc<Mutex<BTreeMap<NodeId, Vec<CachedResult>>>>);

impl CloneDetector {
    /// Returns the cached classification of a caller, or `None` if the node's address must be queried.
    #[must_use]
    pub(crate) fn claimant(
        &self,
        node: NodeId,
        incarnation: u64,
        now: Instant,
    ) -> Option<Claimant> {
        let nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = nodes.get(&node)?.iter().find(|cached| cached.incarnation == incarnation)?;
        let is_valid = cached.claimant == Claimant::Original
            || now.duration_since(cached.checked_at) < RESULT_TTL;
        is_valid.then_some(cached.claimant)
    }

    /// Caches a caller's classification. A new original evicts the previous original, which is then checked again.
    pub(crate) fn record(&self, node: NodeId, incarnation: u64, claimant: Claimant, now: Instant) {
        let mut nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let results = nodes.entry(node).or_default();
        results.retain(|cached| {
            cached.incarnation != incarnation
                && !(claimant == Claimant::Original && cached.claimant == Claimant::Original)
        });
        results.push(CachedResult { incarnation, claimant, checked_at: now });
        if results.len() > MAX_INCARNATIONS {
            // Evict clones first, because the original is recorded only once.
            let oldest = results.iter().position(|cached| cached.claimant != Claimant::Original);
            results.remove(oldest.unwrap_or(0));
        }
    }

    /// Drops the results of the nodes that have left the fleet.
    pub(crate) fn retain_members(&self, is_member: impl Fn(NodeId) -> bool) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|node, _| is_member(*node));
    }

    /// Returns the nodes whose clones have called recently, each with the address of the original.
    #[must_use]
    pub(crate) fn cloned_nodes(&self, now: Instant) -> BTreeMap<NodeId, SocketAddr> {
        let nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let copies = nodes
            .iter()
            .flat_map(|(node, results)| results.iter().map(move |cached| (node, cached)));
        copies
            .filter(|(_, cached)| now.duration_since(cached.checked_at) < CLONE_WARNING_TTL)
            .filter_map(|(node, cached)| match cached.claimant {
                Claimant::Copy(original) => Some((*node, original)),
                Claimant::Original | Claimant::Unknown => None,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    fn original_address() -> SocketAddr {
        ([192, 0, 2, 2], 7400).into()
    }

    #[test]
    fn cached_clone_check_expires_unless_caller_is_the_original() {
        let (clones, now) = (CloneDetector::default(), Instant::now());
        assert_eq!(clones.claimant(NODE, 7, now), None);
        clones.record(NODE, 7, Claimant::Original, now);
        clones.record(NODE, 8, Claimant::Copy(original_address()), now);
        clones.record(NODE, 9, Claimant::Unknown, now);
        assert_eq!(clones.claimant(NODE, 8, now), Some(Claimant::Copy(original_address())));
        assert_eq!(clones.claimant(NODE, 9, now), Some(Claimant::Unknown));
        assert_eq!(clones.cloned_nodes(now), BTreeMap::from([(NODE, original_address())]));

        let later = now + RESULT_TTL;
        assert_eq!(clones.claimant(NODE, 7, later), Some(Claimant::Original));
        assert_eq!(clones.claimant(NODE, 8, later), None);
        assert_eq!(clones.claimant(NODE, 9, later), None);
        assert_eq!(clones.cloned_nodes(later).len(), 1, "a warning stands for a while");
        assert!(clones.cloned_nodes(now + CLONE_WARNING_TTL).is_empty());
    }

    #[test]
    fn previous_incarnation_is_evicted_when_original_node_restarts() {
        let (clones, now) = (CloneDetector::default(), Instant::now());
        clones.record(NODE, 7, Claimant::Original, now);
        clones.record(NODE, 8, Claimant::Original, now);
        assert_eq!(clones.claimant(NODE, 7, now), None, "whether it is still there must be asked");
        assert_eq!(clones.claimant(NODE, 8, now), Some(Claimant::Original));
    }

    #[test]
    fn original_node_stays_cached_when_many_clones_call() {
        let (clones, now) = (CloneDetector::default(), Instant::now());
        clones.record(NODE, 7, Claimant::Original, now);
        for incarnation in 10..30 {
            clones.record(NODE, incarnation, Claimant::Copy(original_address()), now);
        }
        assert_eq!(clones.claimant(NODE, 7, now), Some(Claimant::Original));
        let nodes = clones.0.lock().unwrap();
        assert_eq!(nodes[&NODE].len(), MAX_INCARNATIONS);
    }
}
