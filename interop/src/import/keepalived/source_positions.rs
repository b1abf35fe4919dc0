//! Where each statement stands.

use std::collections::BTreeMap;

use super::syntax_tree::Node;
use crate::import::report::Place;

/// Places by the statements' numbers.
#[derive(Debug, Default)]
pub(super) struct Places(pub(super) BTreeMap<usize, Place>);

impl Places {
    pub(super) fn of(trees: &[Vec<Node>]) -> Self {
        let mut places = Self::default();
        let mut left: Vec<&Node> = trees.iter().flatten().collect();
        while let Some(node) = left.pop() {
            places.0.insert(node.id, node.place.clone());
            left.extend(&node.children);
        }
        places
    }

    /// `keepalived.conf:12`.
    pub(super) fn name(&self, id: usize) -> String {
        self.0.get(&id).map(ToString::to_string).unwrap_or_default()
    }
}
