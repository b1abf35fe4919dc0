//! Output of `lvsctl context list`.

use super::Align::Left;
use super::{format_columns, or_dash};

#[derive(Debug)]
pub(crate) struct ContextRow {
    pub(crate) is_current: bool,
    pub(crate) name: String,
    pub(crate) operator: String,
    pub(crate) role: String,
    pub(crate) expires_at: String,
    pub(crate) endpoints: String,
    pub(crate) fleet: String,
}

/// Renders one row per context, with a star on the current one. The fleet is shown only if `wide`.
pub(crate) fn render_table(contexts: &[ContextRow], wide: bool) -> String {
    let rows: Vec<[String; 7]> = contexts
        .iter()
        .map(|context| {
            [
                if context.is_current { "*" } else { "" }.to_owned(),
                context.name.clone(),
                or_dash(&context.operator),
                or_dash(&context.role),
                or_dash(&context.expires_at),
                or_dash(&context.endpoints),
                if wide { or_dash(&context.fleet) } else { String::new() },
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
    format_columns(headings, &rows)
}
