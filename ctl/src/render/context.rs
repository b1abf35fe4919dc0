//! Output of `lvsctl context list`.

use super::Align::Left;
use super::{format_columns, or_dash};

/// Renders one row per context, with a star on the current one. Each entry is `(is current, [name, operator, role,
/// expiry, agents, fleet])`. The fleet is shown only if `wide`.
pub(crate) fn table(contexts: &[(bool, [String; 6])], wide: bool) -> String {
    let rows: Vec<[String; 7]> = contexts
        .iter()
        .map(|(is_current, [name, operator, role, until, agents, fleet])| {
            let mark = if *is_current { "*" } else { "" }.to_owned();
            let fleet = if wide { or_dash(fleet) } else { String::new() };
            [
                mark,
                name.clone(),
                or_dash(operator),
                or_dash(role),
                or_dash(until),
                or_dash(agents),
                fleet,
            ]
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
    format_columns(headings, &rows, "")
}
