//! Output of `lvsctl context list`.

use serde::Serialize;

use super::Align::Left;
use super::{format_columns, or_dash};

/// A saved context, as JSON and YAML output has it.
#[derive(Debug, Serialize)]
pub(crate) struct ContextRow {
    pub(crate) name: String,
    pub(crate) in_use: bool,
    pub(crate) fleet: String,
    pub(crate) operator: String,
    pub(crate) role: String,
    pub(crate) until: String,
    pub(crate) endpoints: Vec<String>,
}

/// Renders one row per context, with a star on the current one. The fleet is shown only if `wide`.
pub(crate) fn render_table(contexts: &[ContextRow], wide: bool) -> String {
    let row = |context: &ContextRow| {
        [
            if context.in_use { "*" } else { "" }.to_owned(),
            context.name.clone(),
            or_dash(&context.operator),
            or_dash(&context.role),
            or_dash(&context.until),
            or_dash(&context.endpoints.join(", ")),
            if wide { or_dash(&context.fleet) } else { String::new() },
        ]
    };
    let rows: Vec<[String; 7]> = contexts.iter().map(row).collect();
    let fleet = if wide { "FLEET" } else { "" };
    let headings =
        ["", "CONTEXT", "OPERATOR", "ROLE", "EXPIRES", "AGENTS", fleet].map(|it| (it, Left));
    format_columns(headings, &rows)
}
