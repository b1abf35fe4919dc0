//! keepalived's configuration, of any age.

mod agent_configs;
mod behaviour_differences;
mod interpret;
mod keywords;
mod lex;
mod merge_director_configs;
mod preprocess;
mod script_contents;
mod source_positions;
mod syntax_tree;
mod translate_virtual_servers;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use lex::without_comment;
pub use preprocess::{Files, Text};

use super::Import;
use super::build_document::{Names, assemble};
use super::report::{Outcome, Place, Report};
use super::statement_results::Outcomes;
use keywords::{Context, Inner};
use source_positions::Places;
use syntax_tree::Node;

/// One director's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// As the fleet calls the director, if that is known.
    pub name: Option<String>,
    pub text: Text,
}

/// Turns one configuration, or those of several directors of one cluster, into a document.
///
/// `id` is what keepalived is started with as `--config-id`. Without one it is the director's name, as keepalived takes the host's.
pub fn import(sources: &[Source], files: &dyn Files, id: Option<&str>, names: &Names) -> Import {
    let mut report = Report::default();
    let mut outcomes = Outcomes::default();
    let mut directors = Vec::new();
    let mut trees = Vec::new();
    let mut order: Vec<Arc<str>> = Vec::new();
    let mut next = 0;
    let mut scripts = BTreeSet::new();
    for source in sources {
        let id = id.or(source.name.as_deref());
        let reader = preprocess::Reader::new(files, id, next, &mut report);
        let (nodes, opened, after) = reader.read(&source.text);
        next = after;
        let label: Arc<str> = source.text.name.as_str().into();
        directors.push(interpret::director(source.name.clone(), &label, &nodes, &mut outcomes));
        script_contents::inspect(&nodes, files, &mut scripts, &mut outcomes);
        trees.push(nodes);
        order.extend(opened.into_iter().filter(|file| !order.contains(file)).collect::<Vec<_>>());
    }
    let places = Places::of(&trees);
    agent_configs::track_own_servers(&mut directors, &mut outcomes);
    let checks = agent_configs::name_checks(&mut directors);
    let draft = merge_director_configs::merge(&mut directors, &places, &mut outcomes, &mut report);
    let document = assemble(draft, names, &mut outcomes, &mut report);
    report.lead(behaviour_differences::directors(&directors, &document));
    for nodes in &trees {
        settle(nodes, Inner::Words(Context::Top), None, None, &outcomes, &mut report);
    }
    report.arrange(&order);
    let differences =
        outcomes.differences().into_iter().map(|(id, note)| format!("{}: {note}", places.name(id)));
    report.lead_differences(
        super::behaviour_differences::torn(&document).into_iter().chain(differences).collect(),
    );
    report.lead_losses();
    let agents = agent_configs::files(&directors, &checks, &document);
    Import { document, report, agents }
}

/// Puts every statement into the report: with what was found out about it, else with what its word says, else as unknown.
///
/// `above` is a block's fate that its lines share, unless they have a worse one of their own; `lost` the outermost block around them that was
/// not taken.
fn settle(
    nodes: &[Node],
    inner: Inner,
    above: Option<(Outcome, &str)>,
    lost: Option<&Place>,
    outcomes: &Outcomes,
    report: &mut Report,
) {
    for node in nodes {
        let word = match inner {
            Inner::Words(context) => context.word(node.keyword()),
            Inner::Nothing | Inner::Lines => None,
        };
        let own = outcomes.get(node.id);
        let unknown = match inner {
            Inner::Words(context) if word.is_none() => {
                let meant = context.nearest(node.keyword());
                let meant = meant.map(|word| format!("; did you mean `{word}`?"));
                format!("unknown keepalived keyword here{}", meant.unwrap_or_default())
            }
            Inner::Words(_) | Inner::Nothing | Inner::Lines => String::new(),
        };
        let stated = match (word, inner) {
            (Some(word), _) => (word.fate, word.note),
            (None, Inner::Lines) => (Outcome::Taken, ""),
            (None, Inner::Nothing) => (Outcome::Unknown, "unexpected block"),
            (None, Inner::Words(_)) => (Outcome::Unknown, unknown.as_str()),
        };
        let (fate, note) = match (own, above) {
            (Some(own), None) => own,
            (Some(own), Some(above)) => {
                if own.0 >= above.0 {
                    own
                } else {
                    above
                }
            }
            (None, Some(above)) => {
                if stated.0 >= above.0 {
                    stated
                } else {
                    above
                }
            }
            (None, None) => stated,
        };
        match lost {
            // It may be why the block is lost.
            Some(_) if !unknown.is_empty() => {
                report.add(node.place.clone(), node.text(), stated.0, stated.1);
            }
            Some(_) if own.is_some_and(|own| own.0 == Outcome::Wrong) => {
                report.add(node.place.clone(), node.text(), fate, note);
            }
            Some(block) => report.add_inside(block, node.place.clone(), node.text(), fate, note),
            None => report.add(node.place.clone(), node.text(), fate, note),
        }
        if !node.block {
            continue;
        }
        let inside = word.map_or(Inner::Lines, |word| word.inner);
        let why = format!("belongs to line {}", node.place.line);
        let shared = match inside {
            // Lines of a list have no word of their own that says anything.
            Inner::Lines if fate != Outcome::Taken => Some((fate, note)),
            _ if fate.is_loss() && (own.is_some() || above.is_some() || word.is_none()) => {
                Some((fate, why.as_str()))
            }
            Inner::Lines | Inner::Nothing | Inner::Words(_) => None,
        };
        let lost = lost.or_else(|| fate.is_loss().then_some(&node.place));
        settle(&node.children, inside, shared, lost, outcomes, report);
    }
}

#[cfg(test)]
mod tests;
