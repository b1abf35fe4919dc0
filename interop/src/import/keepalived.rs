//! Imports keepalived configurations of any keepalived version.

mod address_prefixes;
mod agent_configs;
mod behaviour_differences;
mod check_differences;
mod check_sources;
mod director_roles;
mod failover_sets;
mod interface_names;
mod interpret;
mod keywords;
mod lex;
mod lost_services;
mod merge_director_configs;
mod parser_rules;
mod preprocess;
mod routing_ties;
mod script_contents;
mod skipped_statements;
mod source_positions;
mod sources_and_labels;
mod syntax_tree;
mod track_section;
mod translate_checks;
mod translate_virtual_servers;

use std::sync::Arc;

pub use lex::without_comment;
pub use preprocess::{Files, Text};

use super::Import;
use super::behaviour_differences::{conflicting_preferences_remarks, surplus_directors_remark};
use super::build_document::{ImportSettings, assemble};
use super::ldirectord;
use super::report::{Outcome, Place, Report};
use super::statement_results::Outcomes;
use keywords::{BlockContent, Context};
use source_positions::SourcePositions;
use syntax_tree::Node;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The director's node name in the fleet, if known.
    pub name: Option<String>,
    pub text: Text,
}

/// Turns one configuration, or those of several directors of one cluster, into a document.
///
/// `id` is keepalived's `--config-id`. It defaults to the director's name, as keepalived defaults to the host name.
pub fn import(
    sources: &[Source],
    files: &dyn Files,
    id: Option<&str>,
    settings: &ImportSettings,
) -> Import {
    let mut texts = sources.iter().map(|source| &source.text);
    if let Some(refusal) = texts.find_map(|it| ldirectord::refuse(&it.name, &it.text)) {
        return refusal;
    }
    let mut preprocessor_report = Report::default();
    let mut trees = Vec::new();
    let mut file_order: Vec<Arc<str>> = Vec::new();
    let mut next_id = 0;
    for source in sources {
        let id = id.or(source.name.as_deref());
        let reader = preprocess::Reader::new(files, id, next_id, &mut preprocessor_report);
        let (nodes, opened_files, end_id) = reader.read(&source.text);
        next_id = end_id;
        if nodes.is_empty() {
            preprocessor_report.add_error(&format!("{} has no statements", source.text.name));
        }
        trees.push(nodes);
        file_order.extend(
            opened_files.into_iter().filter(|file| !file_order.contains(file)).collect::<Vec<_>>(),
        );
    }
    let positions = SourcePositions::from_trees(&trees);
    let (parsed_trees, parser_outcomes) = parser_rules::apply(&trees);
    let (Import { document, mut report, agents }, outcomes) =
        skipped_statements::import_remaining(parsed_trees, |remaining| {
            import_trees(sources, remaining, &positions, files, settings, parser_outcomes.clone())
        });
    report.lines.extend(preprocessor_report.lines);
    report.errors.extend(preprocessor_report.errors);
    report.differs |= preprocessor_report.differs;
    lost_services::report_errors(&trees, &outcomes, &mut report);
    let top_level = BlockContent::Keywords(Context::Top);
    for nodes in &trees {
        report_statements(nodes, top_level, None, None, &outcomes, &mut report);
    }
    report.sort_lines(&file_order);
    report.prepend_correction_summary();
    let mut differences = conflicting_preferences_remarks(&document);
    differences.extend(surplus_directors_remark(&document, sources.len()));
    for (id, note) in outcomes.behaviour_changes() {
        differences.push(format!("{}: {note}", positions.describe(id)));
    }
    report.prepend_behaviour_differences(differences);
    report.prepend_loss_summary();
    Import { document, report, agents }
}

/// Imports the syntax tree of each source. The report gets only remarks and errors, and no lines.
/// `outcomes` has those of the statements that the parser corrected.
fn import_trees(
    sources: &[Source],
    trees: &[Vec<Node>],
    positions: &SourcePositions,
    files: &dyn Files,
    settings: &ImportSettings,
    mut outcomes: Outcomes,
) -> (Import, Outcomes) {
    let mut report = Report::default();
    let mut directors = Vec::new();
    for (source, nodes) in sources.iter().zip(trees) {
        directors.push(interpret::parse_director_config(source.name.clone(), nodes, &mut outcomes));
    }
    agent_configs::track_local_real_servers(&mut directors, trees, &mut outcomes);
    check_sources::assign_source_networks(&mut directors, &settings.addresses, &mut outcomes);
    let checks = agent_configs::name_check_scripts(&mut directors);
    let draft = merge_director_configs::merge_into_draft(
        &mut directors,
        positions,
        &mut outcomes,
        &mut report,
    );
    track_section::build_track_sections(&mut directors, &mut outcomes);
    directors.iter().for_each(|director| routing_ties::report_ties(director, &mut outcomes));
    let mut document = assemble(draft, settings, &mut outcomes, &mut report);
    sources_and_labels::add_advert_sources(&directors, &mut document, &mut outcomes, &mut report);
    sources_and_labels::add_labels(&directors, &mut document, &mut outcomes, &mut report);
    address_prefixes::keep_prefixes(&directors, &mut document, &mut outcomes, &mut report);
    report.prepend_remarks(behaviour_differences::keepalived_remarks(&directors, &document));
    script_contents::report_script_effects(trees, &document, files, &mut outcomes);
    let roles = director_roles::find_roles(trees, &document);
    report.prepend_remarks(roles.remarks);
    let agents = agent_configs::build_agent_files(
        &directors,
        &roles.is_real_server,
        &checks,
        &document,
        &mut outcomes,
    );
    (Import { document, report, agents }, outcomes)
}

/// Adds every statement to the report. Its outcome is the one recorded in `outcomes`, else its keyword's default, else
/// `Unknown`.
///
/// A statement gets `inherited`, the outcome of its enclosing block, if that is more severe than its own.
/// `skipped_block` is the outermost enclosing block that was not imported.
fn report_statements(
    nodes: &[Node],
    content: BlockContent,
    inherited: Option<(Outcome, &str)>,
    skipped_block: Option<&Place>,
    outcomes: &Outcomes,
    report: &mut Report,
) {
    for node in nodes {
        let keyword = content.find_keyword(node.keyword());
        let recorded = outcomes.get(node.id);
        let unknown_note = match content {
            BlockContent::Keywords(context) if keyword.is_none() => {
                let suggestion = context.suggest_keyword(node.keyword());
                let suggestion = suggestion.map(|keyword| format!("; did you mean `{keyword}`?"));
                format!("unknown keepalived keyword here{}", suggestion.unwrap_or_default())
            }
            BlockContent::Keywords(_) | BlockContent::NoBlock | BlockContent::List => String::new(),
        };
        let default_outcome = match (keyword, content) {
            (Some(keyword), _) => (keyword.default_outcome, keyword.note),
            (None, BlockContent::List) => (Outcome::Taken, ""),
            (None, BlockContent::NoBlock) => (Outcome::Unknown, "unexpected block"),
            (None, BlockContent::Keywords(_)) => (Outcome::Unknown, unknown_note.as_str()),
        };
        let own = recorded.unwrap_or(default_outcome);
        let (outcome, note) = inherited.filter(|(outcome, _)| *outcome > own.0).unwrap_or(own);
        match (skipped_block, recorded.filter(|(outcome, _)| outcome.is_loss())) {
            // Show an unknown keyword or another loss on its own line, because it may be why the block was skipped.
            (Some(_), _) if !unknown_note.is_empty() => {
                report.add(node.place.clone(), node.text(), default_outcome.0, default_outcome.1);
            }
            (Some(_), Some((outcome, note))) => {
                report.add(node.place.clone(), node.text(), outcome, note);
            }
            (Some(block), None) => {
                report.add_inside(block, node.place.clone(), node.text(), outcome, note);
            }
            (None, _) => report.add(node.place.clone(), node.text(), outcome, note),
        }
        if outcomes.follows_keepalived(node.id, outcome) {
            report.mark_last_line_as_following_keepalived();
        }
        if !node.has_block {
            continue;
        }
        let child_content = keyword.map_or(BlockContent::List, |keyword| keyword.block_content);
        let parent_note = format!("belongs to line {}", node.place.line);
        let child_outcome = match child_content {
            // List items are not keywords, so they share the list's outcome and note.
            BlockContent::List if outcome != Outcome::Taken => Some((outcome, note)),
            _ if outcome.is_loss()
                && (recorded.is_some() || inherited.is_some() || keyword.is_none()) =>
            {
                Some((outcome, parent_note.as_str()))
            }
            BlockContent::List | BlockContent::NoBlock | BlockContent::Keywords(_) => None,
        };
        let skipped_block = skipped_block.or_else(|| outcome.is_loss().then_some(&node.place));
        report_statements(
            &node.children,
            child_content,
            child_outcome,
            skipped_block,
            outcomes,
            report,
        );
    }
}

#[cfg(test)]
mod tests;
