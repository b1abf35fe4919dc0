//! Translates the `regex` of a `url` block, which is for PCRE2, into `check.body`.

use std::collections::BTreeSet;

use lvsmesh_core::body_pattern::validate;
use regex::{Captures, Regex};

use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

const INLINE_FLAGS: [(&str, char); 4] =
    [("caseless", 'i'), ("multiline", 'm'), ("dotall", 's'), ("extended", 'x')];

/// Options that can change whether a page matches, and have no flag. The remaining ones only tune the search.
const UNSUPPORTED_OPTIONS: [&str; 7] = [
    "allow_empty_class",
    "alt_bsux",
    "alt_circumflex",
    "firstline",
    "match_unset_backref",
    "ucp",
    "utf",
];

/// Statements that only modify a `regex`.
const MODIFIERS: [&str; 4] =
    ["regex_options", "regex_no_match", "regex_min_offset", "regex_max_offset"];

pub(super) fn parse_regex(url: &Node, outcomes: &mut Outcomes) -> Option<String> {
    let Some(node) = url.child("regex") else {
        for modifier in url.children.iter().filter(|it| MODIFIERS.contains(&it.keyword())) {
            outcomes.mark_not_needed(modifier.id, "no `regex` is imported");
        }
        return None;
    };
    if url.child("regex_no_match").is_some() {
        let note = "negated matches are not supported: `check.body` must match";
        outcomes.mark_unsupported(node.id, note);
        return None;
    }
    let pattern = parse_flags(url, outcomes) + node.value(1).unwrap_or_default();
    let pattern =
        if validate(&pattern).is_ok() { pattern } else { escape_literal_braces(&pattern) };
    match validate(&pattern) {
        Ok(()) => Some(pattern),
        Err(error) => {
            outcomes.mark_unsupported(node.id, format!("`check.body`: {error}"));
            None
        }
    }
}

/// Returns the `regex_options` as a group such as `(?i)`, or nothing.
fn parse_flags(url: &Node, outcomes: &mut Outcomes) -> String {
    let mut flags = BTreeSet::new();
    for node in url.children.iter().filter(|it| it.keyword() == "regex_options") {
        for option in &node.words[1..] {
            flags.extend(INLINE_FLAGS.iter().filter(|(name, _)| name == option).map(|it| it.1));
            if UNSUPPORTED_OPTIONS.contains(&option.as_str()) {
                let note = format!("`check.body` has no option `{option}`: it is omitted");
                outcomes.mark_behaviour_change(node.id, note);
            }
        }
    }
    if flags.is_empty() { String::new() } else { format!("(?{})", String::from_iter(flags)) }
}

/// Escapes each `{` that starts no repetition. PCRE2 takes it literally, as in `{"status":"up"}`.
fn escape_literal_braces(pattern: &str) -> String {
    let braces = Regex::new(r"(\\.|\{[0-9])|\{").expect("the expression is valid");
    let escape = |found: &Captures<'_>| found.get(1).map_or(r"\{", |it| it.as_str()).to_owned();
    braces.replace_all(pattern, escape).into_owned()
}
