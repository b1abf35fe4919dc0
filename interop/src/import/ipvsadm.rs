//! What `ipvsadm -S` prints, and scripts that call `ipvsadm`, become a document.

mod shell;

use std::sync::Arc;

use super::Import;
use super::assemble::{Names, assemble};
use super::ipvs_table::{Row, draft};
use super::live_table::row;
use super::outcomes::Fates;
use super::report::{Fate, Place, Report};
use crate::ipvsadm::normalize::{self, Rule};
use crate::ipvsadm::{Added, Rules};

/// Reads rules and makes a document of them.
pub fn import(name: &str, text: &str, names: &Names) -> Import {
    let file: Arc<str> = name.into();
    let mut fates = Fates::default();
    let mut report = Report::default();
    let rows = rows(text, &mut fates);
    let document = assemble(draft(&rows, &mut fates), names, &mut fates, &mut report);
    for (number, line) in lines(text) {
        let (fate, note) = fates.get(number).unwrap_or((Fate::Taken, ""));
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
fn rows(text: &str, fates: &mut Fates) -> Vec<Row> {
    let mut rules = Rules::default();
    // The line of each service, and those of its destinations.
    let mut origins: Vec<(usize, Vec<usize>)> = Vec::new();
    for (number, line) in shell::rules(&lines(text).collect::<Vec<_>>(), fates) {
        let added = match normalize::rule(&line) {
            Rule::Command(line) => rules.add(&line),
            Rule::Clear => {
                fates.set(number, Fate::Idle, "the document is the whole table anyway");
                continue;
            }
            Rule::Named(fault) => Err(fault),
        };
        match added {
            Ok(Added::Service) => origins.push((number, Vec::new())),
            Ok(Added::Server(place)) => origins[place].1.push(number),
            Err(why) => fates.wrong(number, why),
        }
    }
    let mut rows = Vec::new();
    for (service, (origin, destinations)) in rules.services.iter().zip(&origins) {
        match row(service, *origin, destinations) {
            Ok(row) => rows.push(row),
            Err(why) => fates.unsupported(*origin, why),
        }
    }
    rows
}

#[cfg(test)]
mod tests;
