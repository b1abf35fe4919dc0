//! Imports the output of `ipvsadm -S`, and shell scripts that call `ipvsadm`.

mod shell_script;

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::document::limits;
use lvsmesh_core::model::Timeouts;

use super::Import;
use super::behaviour_differences::standby_remark;
use super::build_document::{ImportSettings, assemble};
use super::ipvs_table::{ServiceRow, build_draft};
use super::ldirectord;
use super::live_ipvs_table::service_to_row;
use super::report::{Outcome, Place, Report};
use super::statement_results::Outcomes;
use crate::ipvsadm::normalize::{self, Rule};
use crate::ipvsadm::{Added, DUPLICATE_SERVICE, Rules};

/// Imports ipvsadm rules. `name` is the file name shown in the report.
pub fn import(name: &str, text: &str, settings: &ImportSettings) -> Import {
    if let Some(refusal) = ldirectord::refuse(name, text) {
        return refusal;
    }
    let file: Arc<str> = name.into();
    let mut outcomes = Outcomes::default();
    let mut report = Report::default();
    let mut timeouts = Timeouts::default();
    let rows = parse_rows(text, &mut timeouts, &mut outcomes);
    let mut draft = build_draft(&rows, &mut outcomes);
    draft.fleet.ipvs.timeouts = timeouts;
    let document = assemble(draft, settings, &mut outcomes, &mut report);
    report.prepend_remarks(standby_remark(&document));
    for (number, line) in numbered_lines(text) {
        let (outcome, note) = outcomes.get(number).unwrap_or((Outcome::Taken, ""));
        let place = Place::new(&file, number);
        if outcome.is_loss() && adds_service(line) && note != DUPLICATE_SERVICE {
            report.add_line_error(&place, line, note);
        }
        report.add(place, line, outcome, note);
    }
    Import { document, report, agents: Vec::new() }
}

/// Whether a rule, or a line of a script, adds a service. The `-A` of iptables differs in that a chain follows it.
fn adds_service(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    words.iter().any(|word| ["--add-service", "-At", "-Au", "-Af"].contains(word))
        || words.array_windows().any(|[option, next]| *option == "-A" && next.starts_with('-'))
}

/// Returns the lines that are neither empty nor comments, numbered from 1.
fn numbered_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let numbered = text.lines().enumerate().map(|(index, line)| (index + 1, line.trim()));
    numbered.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Applies the arguments of `--set TCP TCPFIN UDP`, which are seconds. As in ipvsadm, 0 keeps a timeout.
fn set_timeouts(arguments: &str, timeouts: &mut Timeouts) -> Result<(), String> {
    let max = limits::IPVS_TIMEOUT.end().as_secs();
    let parse = |word: &str| word.parse().ok().filter(|seconds| *seconds <= max);
    let values: Option<Vec<u64>> = arguments.split_whitespace().map(parse).collect();
    let Some(&[tcp, tcp_fin, udp]) = values.as_deref() else {
        return Err(format!("invalid `--set`: expected three timeouts of 0 to {max} seconds"));
    };
    for (timeout, seconds) in
        [(&mut timeouts.tcp, tcp), (&mut timeouts.tcp_fin, tcp_fin), (&mut timeouts.udp, udp)]
    {
        if seconds > 0 {
            *timeout = Some(Duration::from_secs(seconds));
        }
    }
    Ok(())
}

/// Parses rules into services and `timeouts`. Invalid lines are reported and skipped.
fn parse_rows(text: &str, timeouts: &mut Timeouts, outcomes: &mut Outcomes) -> Vec<ServiceRow> {
    let mut rules = Rules::default();
    // For each service, its line number and those of its destinations.
    let mut origins: Vec<(usize, Vec<usize>)> = Vec::new();
    for (number, line) in
        shell_script::extract_rules(&numbered_lines(text).collect::<Vec<_>>(), outcomes)
    {
        let added = match normalize::rule(&line) {
            Rule::Command(line) => match line.strip_prefix("--set ") {
                Some(arguments) => {
                    let Err(reason) = set_timeouts(arguments, timeouts) else { continue };
                    Err(reason)
                }
                None => rules.add(&line),
            },
            Rule::Clear => {
                outcomes.mark_not_needed(number, "the document always describes the whole table");
                continue;
            }
            Rule::Named(fault) => Err(fault),
        };
        match added {
            Ok(Added::Service) => origins.push((number, Vec::new())),
            Ok(Added::Server(service_index)) => origins[service_index].1.push(number),
            Err(reason) => outcomes.mark_invalid(number, reason),
        }
    }
    let mut rows = Vec::new();
    for (service, (origin, destinations)) in rules.services.iter().zip(&origins) {
        match service_to_row(service, *origin, destinations) {
            Ok(row) => rows.push(row),
            Err(reason) => outcomes.mark_unsupported(*origin, reason),
        }
    }
    rows
}

#[cfg(test)]
mod tests;
