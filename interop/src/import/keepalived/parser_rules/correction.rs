//! A change that keepalived's parser makes to one statement, and how it is reported.

use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

pub(super) struct Correction {
    /// The words that take effect, or `None` if the statement is skipped.
    words: Option<Vec<String>>,
    note: String,
    depends_on_version: bool,
}

impl Correction {
    pub(super) fn skip(note: impl Into<String>) -> Self {
        Self { words: None, note: note.into(), depends_on_version: false }
    }

    /// Replaces the word at `index`, which must exist.
    pub(super) fn replace_word(node: &Node, index: usize, value: &str) -> Self {
        let mut words = node.words.clone();
        let written = std::mem::replace(&mut words[index], value.to_owned());
        let note = format!("keepalived uses {value} instead of `{written}`");
        Self { words: Some(words), note, depends_on_version: false }
    }

    /// Keeps only the first `len` words.
    pub(super) fn truncate(node: &Node, len: usize, note: &str) -> Self {
        let words = node.words.iter().take(len).cloned().collect();
        Self { words: Some(words), note: note.to_owned(), depends_on_version: false }
    }

    /// Keeps only the values that are valid, and skips a statement that has none.
    pub(super) fn retain_values(node: &Node, is_valid: fn(&str) -> bool, note: String) -> Self {
        let values = node.words[1..].iter().filter(|word| is_valid(word));
        let words: Vec<String> = node.words[..1].iter().chain(values).cloned().collect();
        Self { words: (words.len() > 1).then_some(words), note, depends_on_version: false }
    }

    /// Makes the correction fail the import, because the director's keepalived may not have made it.
    pub(super) fn depending_on_version(self) -> Self {
        let note = self.note + "; versions other than 2.2.7 may differ";
        Self { note, depends_on_version: true, ..self }
    }

    /// Corrects and reports `node`. Returns whether it stays in the tree.
    pub(super) fn apply(self, node: &mut Node, outcomes: &mut Outcomes) -> bool {
        let Some(words) = self.words else {
            outcomes.mark_invalid(node.id, self.note);
            if !self.depends_on_version {
                mark_skipped_by_keepalived(node, outcomes);
            }
            return false;
        };
        node.words = words;
        if self.depends_on_version {
            outcomes.mark_behaviour_change(node.id, self.note);
        } else {
            outcomes.mark_corrected(node.id, self.note);
        }
        true
    }
}

/// Records that keepalived skips `node` and its block.
pub(super) fn mark_skipped_by_keepalived(node: &Node, outcomes: &mut Outcomes) {
    outcomes.mark_skipped_by_keepalived(node.id);
    for child in &node.children {
        mark_skipped_by_keepalived(child, outcomes);
    }
}
