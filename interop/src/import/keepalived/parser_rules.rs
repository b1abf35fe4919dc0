//! Makes the syntax trees hold what keepalived's parser takes from a file, which is not always what is written.
//!
//! The reference is keepalived 2.2.7. Corrections that depend on a whole instance are made in `interpret`.

mod correction;
mod values;

use std::collections::BTreeSet;

use super::keywords::{BlockContent, Context};
use super::preprocess::is_include_keyword;
use super::syntax_tree::Node;
use crate::import::statement_results::Outcomes;
use correction::{Correction, mark_skipped_by_keepalived};
pub(super) use values::parse_status_range;

/// Returns the corrected trees, and the outcomes of the statements that were changed or removed.
pub(super) fn apply(trees: &[Vec<Node>]) -> (Vec<Vec<Node>>, Outcomes) {
    let mut outcomes = Outcomes::default();
    let mut corrected = trees.to_vec();
    for (nodes, original) in corrected.iter_mut().zip(trees) {
        // A file without any keyword is the wrong file, not one with harmless lines.
        if !original.iter().any(has_top_level_keyword) {
            continue;
        }
        let definitions = original.iter().filter_map(definition_key).collect();
        Parser { definitions, outcomes: &mut outcomes }.correct_block(nodes, Context::Top);
    }
    (corrected, outcomes)
}

struct Parser<'a> {
    /// The tracking keyword and the name of each item that the file defines.
    definitions: BTreeSet<(&'a str, &'a str)>,
    outcomes: &'a mut Outcomes,
}

impl Parser<'_> {
    fn correct_block(&mut self, nodes: &mut Vec<Node>, context: Context) {
        if context == Context::VirtualServer {
            self.skip_ineffective_service_settings(nodes);
        }
        let mut seen = BTreeSet::new();
        nodes.retain_mut(|node| {
            let Some(keyword) = context.find_keyword(node.keyword()) else {
                if is_harmless_unknown(node, context) {
                    mark_skipped_by_keepalived(node, self.outcomes);
                }
                return true;
            };
            if node.has_block == (keyword.block_content == BlockContent::NoBlock) {
                return true;
            }
            if !self.correct(values::find_correction(node, context), node) {
                return false;
            }
            let is_repeated = uniqueness_key(node, context).is_some_and(|key| !seen.insert(key));
            if !self.correct(is_repeated.then(|| skip_repetition(node)), node) {
                return false;
            }
            match keyword.block_content {
                BlockContent::Keywords(inner) => self.correct_block(&mut node.children, inner),
                BlockContent::List => self.correct_list(keyword.name, &mut node.children),
                BlockContent::NoBlock => {}
            }
            true
        });
    }

    /// Applies `correction`, and returns whether the statement stays.
    fn correct(&mut self, correction: Option<Correction>, node: &mut Node) -> bool {
        correction.is_none_or(|it| it.apply(node, self.outcomes))
    }

    fn correct_list(&mut self, keyword: &str, lines: &mut Vec<Node>) {
        let mut seen = BTreeSet::new();
        lines.retain_mut(|line| {
            let correction = match keyword {
                _ if line.has_block || line.words.iter().any(|word| word.contains('$')) => None,
                "unicast_peer" => values::strip_address_suffix(line, 0),
                "track_script" | "track_process" | "track_file" | "track_interface" => {
                    self.find_tracking_correction(keyword, line, &mut seen)
                }
                _ => None,
            };
            self.correct(correction, line)
        });
    }

    /// Checks a line of the tracking list `keyword`. `seen` has the names that the list tracks so far.
    fn find_tracking_correction(
        &self,
        keyword: &str,
        line: &Node,
        seen: &mut BTreeSet<String>,
    ) -> Option<Correction> {
        let name = line.keyword();
        if line.value(1).is_some_and(|option| option != "weight") {
            let note =
                "keepalived skips a line with any option but `weight`: list one name on each line";
            return Some(Correction::skip(note).depending_on_version());
        }
        if keyword != "track_interface" && !self.definitions.contains(&(keyword, name)) {
            return Some(Correction::skip("keepalived skips it, because it is not defined"));
        }
        if !seen.insert(name.to_owned()) {
            return Some(skip_repetition(line));
        }
        values::correct_tracking_weight(line)
    }

    /// Skips the settings of a virtual server that have no effect because of another one.
    fn skip_ineffective_service_settings(&mut self, nodes: &mut Vec<Node>) {
        let scheduler = nodes.iter().find(|it| matches!(it.keyword(), "lb_algo" | "lvs_sched"));
        let scheduler_id = scheduler.map(|it| it.id);
        let has_granularity = nodes.iter().any(|it| it.keyword() == "persistence_granularity");
        nodes.retain_mut(|node| {
            let note = match node.keyword() {
                "sh-port" | "sh-fallback" | "mh-port" | "mh-fallback"
                    if Some(node.id) < scheduler_id =>
                {
                    "keepalived skips a flag that precedes its scheduler"
                }
                "persistence_timeout" if has_granularity && node.value(1) == Some("0") => {
                    "keepalived skips 0, and `persistence_granularity` turns persistence on"
                }
                _ => return true,
            };
            Correction::skip(note).apply(node, self.outcomes)
        });
    }
}

fn definition_key(node: &Node) -> Option<(&str, &str)> {
    let tracking_keyword = match node.keyword() {
        "vrrp_script" => "track_script",
        "vrrp_track_process" | "track_process" => "track_process",
        "vrrp_track_file" | "track_file" => "track_file",
        _ => return None,
    };
    Some((tracking_keyword, node.value(1)?))
}

/// Whether keepalived skips an unknown statement without any effect.
///
/// It does not skip an unknown block: it reads the contents as part of the enclosing block, which the `}` then ends.
fn is_harmless_unknown(node: &Node, context: Context) -> bool {
    let may_expand = node.keyword().contains('$') || is_include_keyword(node.keyword());
    !may_expand && (!node.has_block || (context == Context::Top && !has_top_level_keyword(node)))
}

fn has_top_level_keyword(node: &Node) -> bool {
    Context::Top.find_keyword(node.keyword()).is_some()
        || node.children.iter().any(has_top_level_keyword)
}

/// Returns the words that identify a statement of which keepalived uses only the first in a block.
fn uniqueness_key(node: &Node, context: Context) -> Option<Vec<String>> {
    let word_count = match node.keyword() {
        "real_server" => 3,
        "vrrp_instance" | "vrrp_sync_group" => 2,
        "group" | "quorum_up" | "quorum_down" | "digest" | "lvs_sync_daemon" => 1,
        "vrrp_notify_fifo" | "lvs_notify_fifo" => 1,
        "file" | "weight" if context == Context::TrackFile => 1,
        keyword if keyword.starts_with("notify") => 1,
        _ => return None,
    };
    Some(node.words.iter().take(word_count).cloned().collect())
}

fn skip_repetition(node: &Node) -> Correction {
    if node.keyword() == "vrrp_instance" {
        let note =
            "keepalived skips a second instance of this name: rename it if its VIPs are in use";
        return Correction::skip(note).depending_on_version();
    }
    Correction::skip("repeated: keepalived uses only the first")
}
