//! Reports each lost service, and each missing brace that may hide one, as an error that names its cause.

use std::collections::BTreeSet;

use super::preprocess::is_include_keyword;
use super::skipped_statements::MISSING_BRACE_NOTE;
use super::syntax_tree::Node;
use crate::import::report::{Line, Report};
use crate::import::statement_results::Outcomes;

/// Adds the errors to `report`, which so far must have only the preprocessor's lines.
pub(super) fn report_errors(trees: &[Vec<Node>], outcomes: &Outcomes, report: &mut Report) {
    let is_lost_service = |line: &&Line| {
        let is_conditional_or_repeated = line.words.starts_with(['@', '~']);
        let may_define_service = line.words.contains("virtual_server")
            || line.words.split_whitespace().any(is_include_keyword);
        is_conditional_or_repeated && line.fate.is_loss() && may_define_service
    };
    let unread: Vec<Line> = report.lines.iter().filter(is_lost_service).cloned().collect();
    for line in unread {
        report.add_line_error(&line.place, &line.words, &line.note);
    }
    for nodes in trees {
        report_block(nodes, None, outcomes, report);
    }
    // Directors may share a file.
    let mut seen = BTreeSet::new();
    report.errors.retain(|error| seen.insert(error.clone()));
}

fn report_block(nodes: &[Node], parent: Option<&Node>, outcomes: &Outcomes, report: &mut Report) {
    for node in nodes {
        if let Some(cause) = find_cause(node, parent, outcomes) {
            report.add_line_error(&node.place, &node.text(), &cause);
        }
        report_block(&node.children, Some(node), outcomes, report);
    }
}

/// Returns why the statement is an error, if it is one.
fn find_cause(node: &Node, parent: Option<&Node>, outcomes: &Outcomes) -> Option<String> {
    let is_virtual_server = node.keyword() == "virtual_server";
    if let Some(parent) = parent.filter(|_| is_virtual_server) {
        let (keyword, place) = (parent.keyword(), &parent.place);
        return Some(format!("missing `}}`: it is inside the block of `{keyword}` at {place}"));
    }
    let note = loss_note(node, outcomes)?;
    let is_group_member = parent.is_some_and(|it| it.keyword() == "virtual_server_group");
    if !is_virtual_server && !is_group_member && note != MISSING_BRACE_NOTE {
        return None;
    }
    // If the service has no real server left, the first one shows why.
    let real_servers = || node.children.iter().filter(|it| it.keyword() == "real_server");
    let first = real_servers().next();
    let first = first.filter(|_| real_servers().all(|it| loss_note(it, outcomes).is_some()));
    Some(match first.and_then(|it| Some((&it.place, loss_note(it, outcomes)?))) {
        Some((place, cause)) => format!("{note} ({place}: {cause})"),
        None => note.to_owned(),
    })
}

/// Returns the note of a statement that was lost, wholly or in part.
fn loss_note<'a>(node: &Node, outcomes: &'a Outcomes) -> Option<&'a str> {
    let (outcome, note) = outcomes.get(node.id)?;
    (outcome.is_loss() || outcomes.is_partly_imported(node.id)).then_some(note)
}
