//! Keeps the statements that the report calls not imported out of the document.
//!
//! Such statements are removed from the syntax trees, and the rest is imported again until nothing more is skipped. The
//! document therefore comes from trees without them, whatever the code for a single keyword does.

use std::collections::BTreeMap;

use super::keywords::{BlockContent, Context};
use super::syntax_tree::Node;
use crate::import::Import;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

pub(super) const MISSING_BRACE_NOTE: &str =
    "missing `{`: keepalived reads everything up to the next `}` as its block";

/// Maximum number of passes for each director's configuration. A loss spreads by one block or reference in each pass,
/// so only many repetitions of one invalid definition need more.
const MAX_PASSES_PER_DIRECTOR: usize = 16;

/// Parameters that keepalived evaluates when it starts.
const RUN_TIME_PARAMETERS: [&str; 2] = ["${_ENV", "${_RANDOM"];

/// The outcome and note of each skipped statement, by ID.
type Losses = BTreeMap<usize, (Outcome, String)>;

/// Calls `import` until it skips no statement. Returns its last result, with the outcomes of the skipped statements.
pub(super) fn import_remaining(
    mut trees: Vec<Vec<Node>>,
    import: impl Fn(&[Vec<Node>]) -> (Import, Outcomes),
) -> (Import, Outcomes) {
    let mut losses = Losses::new();
    // Other losses stay for one pass, because they can affect their neighbours, as `regex_no_match` does.
    remove_from_trees(&mut trees, |node, content| {
        let is_unknown =
            content != BlockContent::List && content.find_keyword(node.keyword()).is_none();
        if !is_unknown {
            losses.extend(syntax_loss(node, content).map(|loss| (node.id, loss)));
        }
        is_unknown
    });
    let mut passes_left = MAX_PASSES_PER_DIRECTOR * trees.len();
    loop {
        let (mut imported, mut outcomes) = import(&trees);
        outcomes.resolve_copies();
        outcomes.resolve_partial_losses();
        for (id, outcome, note) in outcomes.losses() {
            losses.entry(id).or_insert_with(|| (outcome, note.to_owned()));
        }
        let has_removed = remove_from_trees(&mut trees, |node, content| {
            let keyword = content.find_keyword(node.keyword());
            let is_unsupported = keyword.is_some_and(|it| it.default_outcome.is_loss());
            losses.contains_key(&node.id) || (is_unsupported && outcomes.get(node.id).is_none())
        });
        if has_removed {
            if passes_left > 0 {
                passes_left -= 1;
                continue;
            }
            imported.report.add_error(
                "too many errors depend on each other: correct the reported lines, and import again",
            );
        }
        for (id, (outcome, note)) in losses {
            outcomes.replace(id, outcome, note);
        }
        return (imported, outcomes);
    }
}

/// Returns why a statement cannot be imported, whatever it means.
fn syntax_loss(node: &Node, content: BlockContent) -> Option<(Outcome, String)> {
    let keyword = content.find_keyword(node.keyword());
    if !node.has_block && keyword.is_some_and(|it| it.block_content != BlockContent::NoBlock) {
        return Some((Outcome::Wrong, MISSING_BRACE_NOTE.to_owned()));
    }
    let is_used = |parameter: &&str| node.words.iter().any(|word| word.contains(*parameter));
    let parameter = RUN_TIME_PARAMETERS.into_iter().find(is_used)?;
    let note =
        format!("`{parameter}}}` has a value only while keepalived runs: write the value out");
    Some((Outcome::Unsupported, note))
}

/// Removes each statement that `is_skipped` selects, with its block. Returns whether there was any.
fn remove_from_trees(
    trees: &mut [Vec<Node>],
    mut is_skipped: impl FnMut(&Node, BlockContent) -> bool,
) -> bool {
    let mut has_removed = false;
    let mut blocks: Vec<(&mut Vec<Node>, BlockContent)> =
        trees.iter_mut().map(|nodes| (nodes, BlockContent::Keywords(Context::Top))).collect();
    while let Some((nodes, content)) = blocks.pop() {
        let count = nodes.len();
        nodes.retain(|node| !is_skipped(node, content));
        has_removed |= nodes.len() < count;
        for node in nodes {
            let keyword = content.find_keyword(node.keyword());
            let child_content = keyword.map_or(BlockContent::List, |it| it.block_content);
            blocks.push((&mut node.children, child_content));
        }
    }
    has_removed
}
