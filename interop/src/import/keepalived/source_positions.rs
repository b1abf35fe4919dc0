//! Looks up the file and line of a statement.

use std::collections::BTreeMap;

use super::syntax_tree::Node;
use crate::import::report::Place;

/// Source positions by statement ID.
#[derive(Debug, Default)]
pub(super) struct SourcePositions(pub(super) BTreeMap<usize, Place>);

impl SourcePositions {
    pub(super) fn from_trees(trees: &[Vec<Node>]) -> Self {
        let mut positions = Self::default();
        let mut stack: Vec<&Node> = trees.iter().flatten().collect();
        while let Some(node) = stack.pop() {
            positions.0.insert(node.id, node.place.clone());
            stack.extend(&node.children);
        }
        positions
    }

    /// Formats the position of statement `id`, such as `keepalived.conf:12`.
    pub(super) fn describe(&self, id: usize) -> String {
        self.0.get(&id).map_or_default(ToString::to_string)
    }
}
