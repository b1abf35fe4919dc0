//! A minimal parser for the Markdown that the manual uses.

use std::collections::BTreeSet;

/// Returns the contents of the fenced code blocks, optionally only those of one language.
pub(crate) fn fenced_blocks(text: &str, language: Option<&str>) -> Vec<String> {
    let mut found = Vec::new();
    let mut open: Option<(bool, String)> = None;
    for line in text.lines() {
        match (line.strip_prefix("```"), open.as_mut()) {
            (Some(_), Some(_)) => {
                let closed = open.take().filter(|(wanted, _)| *wanted);
                found.extend(closed.map(|(_, block)| block));
            }
            (Some(name), None) => {
                open = Some((language.is_none_or(|language| language == name), String::new()));
            }
            (None, Some((_, block))) => {
                block.push_str(line);
                block.push('\n');
            }
            (None, None) => {}
        }
    }
    found
}

/// Returns the text after `heading`, up to the next heading of the same or a higher level.
pub(crate) fn section<'a>(text: &'a str, heading: &str) -> Option<&'a str> {
    let level = |line: &str| line.bytes().take_while(|byte| *byte == b'#').count();
    let start = format!("\n{text}").find(&format!("\n{heading}\n"))? + heading.len() + 1;
    let rest = &text[start..];
    let (mut end, mut fenced) = (0, false);
    for line in rest.split_inclusive('\n') {
        fenced ^= line.starts_with("```");
        if !fenced && (1..=level(heading)).contains(&level(line)) {
            break;
        }
        end += line.len();
    }
    Some(&rest[..end])
}

/// Returns the lines outside fenced blocks.
fn prose_lines(text: &str) -> impl Iterator<Item = &str> {
    let mut fenced = false;
    text.lines().filter(move |line| {
        let fence = line.starts_with("```");
        fenced ^= fence;
        !fenced && !fence
    })
}

/// Returns the code spans outside fenced blocks. A span may cross a line break.
pub(crate) fn code_spans(text: &str) -> Vec<String> {
    let text: Vec<_> = prose_lines(text).collect();
    let paragraphs = text.join("\n");
    let spans = paragraphs
        .split("\n\n")
        .flat_map(|paragraph| paragraph.split('`').skip(1).step_by(2).map(str::to_owned));
    spans.map(|span| span.replace('\n', " ")).collect()
}

/// Splits a table row into cells. A bar in a code span is escaped as `\|`.
pub(crate) fn table_cells(row: &str) -> Vec<String> {
    let row = row.trim().trim_start_matches('|').trim_end_matches('|').replace("\\|", "\0");
    row.split('|').map(|cell| cell.trim().replace('\0', "|")).collect()
}

pub(crate) fn link_targets(text: &str) -> Vec<String> {
    let text: Vec<_> = prose_lines(text).collect();
    let links = text.join("\n");
    links
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split_once(')'))
        .map(|(link, _)| link.to_owned())
        .collect()
}

/// Returns the anchors that GitHub generates for the headings.
pub(crate) fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose_lines(text).filter(|line| line.starts_with('#'));
    headings
        .map(|line| {
            let kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
            let title: String = line.trim_start_matches('#').trim().chars().filter(kept).collect();
            title.to_lowercase().replace(' ', "-")
        })
        .collect()
}

#[test]
fn spans_blocks_links_anchors_sections_and_cells_are_parsed() {
    let text = "# One\n\n## A `b_c`, d\n\n`x` and `y\nz` [l](m.md#n)\n\n```sh\n## no heading `s`\n```\n### Deeper\n| a | b \\| c |\n## Next\n";
    assert_eq!(code_spans(text), ["b_c", "x", "y z"]);
    assert_eq!(fenced_blocks(text, Some("sh")), ["## no heading `s`\n"]);
    assert_eq!((fenced_blocks(text, Some("yaml")).len(), fenced_blocks(text, None).len()), (0, 1));
    assert_eq!(link_targets(text), ["m.md#n"]);
    assert!(anchors(text).contains("a-b_c-d") && !anchors(text).contains("no-heading-s"));
    let inside = section(text, "## A `b_c`, d").expect("it is there");
    assert!(inside.contains("### Deeper") && !inside.contains("## Next"));
    assert_eq!(table_cells("| a | b \\| c |"), ["a", "b | c"]);
}
