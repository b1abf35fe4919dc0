//! Answers become text: pure, from messages to `String`.

pub(crate) mod auth;
pub(crate) mod certificates;
pub(crate) mod colour;
pub(crate) mod context;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod history;
pub(crate) mod node;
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

/// How a column stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Align {
    /// Words.
    Left,
    /// Numbers.
    Right,
}

/// Text of others, where a line end would make a row of its own.
fn one_line(text: &str) -> String {
    lvsmesh_core::model::text::printable(text, &[])
}

/// Rows below their headings, two blanks between columns, none at the end of a line. Widths are counted in characters.
fn columns<const N: usize>(
    headings: [(&str, Align); N],
    rows: &[[String; N]],
    indent: &str,
) -> String {
    let rows: Vec<[String; N]> =
        rows.iter().map(|row| row.each_ref().map(|cell| one_line(cell))).collect();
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

/// A dash where there is nothing to say: an empty cell looks like a mistake.
fn dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_end_without_blanks() {
        let headings = [("NAME", Align::Left), ("N", Align::Right), ("NOTE", Align::Left)];
        let rows = [
            ["a".to_owned(), "1000".to_owned(), String::new()],
            ["längst".to_owned(), "0".to_owned(), "x".to_owned()],
        ];
        insta::assert_snapshot!(columns(headings, &rows, "  "), @r"
        NAME       N  NOTE
        a       1000
        längst     0  x
        ");
    }
}
