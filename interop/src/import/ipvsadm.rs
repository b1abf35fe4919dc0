//! What `ipvsadm -S` prints, and scripts that call `ipvsadm`, become a document.

mod shell_script;

use std::sync::Arc;

use super::Import;
use super::build_document::{Names, assemble};
use super::ipvs_table::{Row, draft};
use super::live_ipvs_table::row;
use super::report::{Outcome, Place, Report};
use super::statement_results::Outcomes;
use crate::ipvsadm::normalize::{self, Rule};
use crate::ipvsadm::{Added, Rules};

/// Reads rules and makes a document of them.
pub fn import(name: &str, text: &str, names: &Names) -> Import {
    let file: Arc<str> = name.into();
    let mut outcomes = Outcomes::default();
    let mut report = Report::default();
    let rows = rows(text, &mut outcomes);
    let document = assemble(draft(&rows, &mut outcomes), names, &mut outcomes, &mut report);
    for (number, line) in lines(text) {
        let (fate, note) = outcomes.get(number).unwrap_or((Outcome::Taken, ""));
        report.add(Place::new(&file, number), line, fate, note);
    }
    Import { document, report, agents: Vec::new() }
}

/// Lines with rules, from 1.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let numbered = text.lines().enumerate().map(|(index, line)| (index + 1, line.trim()));
    numbered.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// The services of some rules. What cannot be read is said of its line, and left out.
fn rows(text: &str, outcomes: &mut Outcomes) -> Vec<Row> {
    let mut rules = Rules::default();
    // The line of each service, and those of its destinations.
    let mut origins: Vec<(usize, Vec<usize>)> = Vec::new();
    for (number, line) in shell_script::rules(&lines(text).collect::<Vec<_>>(), outcomes) {
        let added = match normalize::rule(&line) {
            Rule::Command(line) => rules.add(&line),
            Rule::Clear => {
                outcomes.set(
                    number,
                    Outcome::Idle,
                    "the document always describes the whole table",
                );
                continue;
            }
            Rule::Named(fault) => Err(fault),
        };
        match added {
            Ok(Added::Service) => origins.push((number, Vec::new())),
            Ok(Added::Server(place)) => origins[place].1.push(number),
            Err(why) => outcomes.wrong(number, why),
        }
    }
    let mut rows = Vec::new();
    for (service, (origin, destinations)) in rules.services.iter().zip(&origins) {
        match row(service, *origin, destinations) {
            Ok(row) => rows.push(row),
            Err(why) => outcomes.unsupported(*origin, why),
        }
    }
    rows
}

#[cfg(test)]
mod tests;
