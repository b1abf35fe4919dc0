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

pub(crate) use lvsmesh_core::model::text::time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Align {
    Left,
    Right,
}

/// Escapes control characters in untrusted text, so that a line break cannot start a new row.
fn escape_to_one_line(text: &str) -> String {
    lvsmesh_core::model::text::printable(text, &[])
}

/// Aligns `rows` under `headings`, with two spaces between columns and no trailing spaces. Widths are counted in
/// characters.
fn format_columns<const N: usize>(
    headings: [(&str, Align); N],
    rows: &[[String; N]],
    indent: &str,
) -> String {
    let rows: Vec<[String; N]> =
        rows.iter().map(|row| row.each_ref().map(|cell| escape_to_one_line(cell))).collect();
    let mut widths = headings.map(|(heading, _)| heading.chars().count());
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let line = |cells: [&str; N]| {
        let mut text = indent.to_owned();
        for ((cell, width), (_, align)) in cells.into_iter().zip(widths).zip(headings) {
            text += &match align {
                Align::Left => format!("{cell:<width$}  "),
                Align::Right => format!("{cell:>width$}  "),
            };
        }
        format!("{}\n", text.trim_end())
    };
    let mut text = line(headings.map(|(heading, _)| heading));
    for row in &rows {
        text += &line(row.each_ref().map(String::as_str));
    }
    text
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
        insta::assert_snapshot!(format_columns(headings, &rows, "  "), @r"
        NAME       N  NOTE
        a       1000
        längst     0  x
        ");
    }
}
