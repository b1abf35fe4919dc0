//! Contexts.

use super::Align::Left;
use super::{columns, dash};

/// One line a context: its name, operator, role, end, agents, and if `wide` its fleet. A star marks the one in use.
pub(crate) fn table(contexts: &[(bool, [String; 6])], wide: bool) -> String {
    let rows: Vec<[String; 7]> = contexts
        .iter()
        .map(|(used, [name, operator, role, until, agents, fleet])| {
            let mark = if *used { "*" } else { "" }.to_owned();
            let fleet = if wide { dash(fleet) } else { String::new() };
            [mark, name.clone(), dash(operator), dash(role), dash(until), dash(agents), fleet]
        })
        .collect();
    let headings = [
        ("", Left),
        ("CONTEXT", Left),
        ("OPERATOR", Left),
        ("ROLE", Left),
        ("EXPIRES", Left),
        ("AGENTS", Left),
        (if wide { "FLEET" } else { "" }, Left),
    ];
    columns(headings, &rows, "")
}
