//! Pure functions that render gRPC responses as text.

pub(crate) mod auth;
mod causes;
pub(crate) mod certificates;
pub(crate) mod colour;
pub(crate) mod context;
mod directors;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod explain_vip;
pub(crate) mod history;
pub(crate) mod node;
pub(crate) mod node_description;
pub(crate) mod operator_certificates;
pub(crate) mod pending_change;
pub(crate) mod plan;
pub(crate) mod pools;
pub(crate) mod probe;
pub(crate) mod routed_vips;
pub(crate) mod service_health;
pub(crate) mod simulation;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod trace;
pub(crate) mod upgrade;
pub(crate) mod vip;
mod vip_holder;

use std::fmt::Display;

pub(crate) use lvsmesh_core::model::text::time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Align {
    Left,
    Right,
}

/// Formats a number with a noun whose plural ends in `s`, such as `1 change` or `2 changes`.
pub(crate) fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    if count == N::from(1) { format!("1 {noun}") } else { format!("{count} {noun}s") }
}

/// Returns the first `max` of `items`, followed by `and N more` if there are others.
pub(crate) fn abridged(items: &[impl ToString], max: usize) -> Vec<String> {
    let listed = items.iter().take(max).map(ToString::to_string);
    let omitted = items.len().saturating_sub(max);
    listed.chain((omitted > 0).then(|| format!("and {omitted} more"))).collect()
}

/// Escapes control characters in untrusted text, so that a line break cannot start a new row.
fn escape_to_one_line(text: &str) -> String {
    lvsmesh_core::model::text::printable(text, &[])
}

/// Aligns `rows` under `headings`, with two spaces between columns and no trailing spaces. Widths are counted in
/// characters.
fn format_columns<const N: usize>(headings: [(&str, Align); N], rows: &[[String; N]]) -> String {
    format_rows(&headings, rows)
}

/// Like [`format_columns`], but returns an empty string if there are no rows.
fn format_optional_columns<const N: usize>(
    headings: [(&str, Align); N],
    rows: &[[String; N]],
) -> String {
    if rows.is_empty() { String::new() } else { format_columns(headings, rows) }
}

/// Like [`format_columns`], for a number of columns that is known only at run time.
fn format_rows(headings: &[(&str, Align)], rows: &[impl AsRef<[String]>]) -> String {
    let mut lines: Vec<Vec<String>> =
        vec![headings.iter().map(|(heading, _)| (*heading).to_owned()).collect()];
    for row in rows {
        lines.push(row.as_ref().iter().map(|cell| escape_to_one_line(cell)).collect());
    }
    let mut widths = vec![0_usize; headings.len()];
    for cells in &lines {
        for (width, cell) in widths.iter_mut().zip(cells) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let line = |cells: &Vec<String>| {
        let mut text = String::new();
        for ((cell, &width), (_, align)) in cells.iter().zip(&widths).zip(headings) {
            text += &match align {
                Align::Left => format!("{cell:<width$}  "),
                Align::Right => format!("{cell:>width$}  "),
            };
        }
        format!("{}\n", text.trim_end())
    };
    lines.iter().map(line).collect()
}

/// Formats `ADDRESS:PORT`, with an IPv6 address in brackets.
pub(crate) fn format_endpoint(address: &str, port: u32) -> String {
    if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
}

/// Returns `text`, or `-` if it is empty, because a blank cell looks like an error.
fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

/// Formats Unix milliseconds, or returns `-` for 0, which means unknown.
fn time_or_dash(unix_ms: u64) -> String {
    if unix_ms == 0 { "-".to_owned() } else { time(unix_ms) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_without_trailing_spaces() {
        let headings = [("NAME", Align::Left), ("N", Align::Right), ("NOTE", Align::Left)];
        let rows = [
            ["a".to_owned(), "1000".to_owned(), String::new()],
            ["längst".to_owned(), "0".to_owned(), "x".to_owned()],
        ];
        insta::assert_snapshot!(format_columns(headings, &rows), @r"
        NAME       N  NOTE
        a       1000
        längst     0  x
        ");
    }
}
