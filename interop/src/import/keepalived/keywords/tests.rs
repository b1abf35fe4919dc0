use std::collections::BTreeSet;

use super::definition::Availability;
use super::*;
use crate::import::report::Outcome;

/// Collects the values of equal keys, in the order in which the keys first appear.
fn group<K: PartialEq, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}

/// Renders `docs/reference/keepalived.md` from the keyword table. Keywords that several blocks share are listed once,
/// and those with the same result and note share a row.
fn render_reference_page() -> String {
    let blocks_by_keywords = group(Context::ALL.into_iter().flat_map(|context| {
        context.keyword_groups().iter().map(move |keywords| (*keywords, context.title()))
    }));
    let sections =
        group(blocks_by_keywords.into_iter().map(|(keywords, blocks)| (blocks, keywords)));
    let mut page = String::from(PREFACE);
    for (blocks, keywords) in sections {
        page += &format!(
            "\n### {}\n\n| keywords | result | note |\n|---|---|---|\n",
            blocks.join(", ")
        );
        let rows = group(keywords.into_iter().flatten().map(|keyword| {
            // Nobody has to act on these notes, and the report has them.
            let note = if keyword.default_outcome == Outcome::Idle { "" } else { keyword.note };
            let versions = match keyword.supported_versions {
                Availability::Current => "",
                Availability::OlderVersionsOnly => " (old)",
                Availability::NewerVersionsOnly => " (newer)",
                Availability::ForksOnly => " (fork)",
            };
            ((keyword.default_outcome, note), format!("`{}`{versions}", keyword.name))
        }));
        for ((outcome, note), names) in rows {
            let note = note.replace('|', "\\|");
            page += &format!("| {} | {} | {note} |\n", names.join(", "), outcome.label());
        }
    }
    page
}

/// The text before the keyword tables in `docs/reference/keepalived.md`.
const PREFACE: &str = include_str!("preface.txt");

#[test]
fn reference_page_matches_keyword_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/keepalived.md");
    let on_disk = std::fs::read_to_string(path).unwrap_or_default();
    let generated = render_reference_page();
    if on_disk != generated && std::env::var_os("LVSMESH_UPDATE").is_some() {
        std::fs::write(path, &generated).unwrap();
        return;
    }
    assert!(
        on_disk == generated,
        "docs/reference/keepalived.md is not what the table says: run this test with LVSMESH_UPDATE=1"
    );
}

#[test]
fn keywords_are_unique_per_context_and_have_a_note_unless_imported() {
    for context in Context::ALL {
        let mut seen = BTreeSet::new();
        for keyword in context.keyword_groups().iter().copied().flatten() {
            assert!(seen.insert(keyword.name), "{} has {} twice", context.title(), keyword.name);
            let lacks_note = keyword.note.is_empty() && keyword.default_outcome != Outcome::Taken;
            assert!(!lacks_note, "{}: {} says nothing", context.title(), keyword.name);
            assert!(
                !matches!(keyword.default_outcome, Outcome::Unknown | Outcome::Wrong),
                "{}",
                keyword.name
            );
        }
    }
}

#[test]
fn every_context_is_reachable_from_top_level() {
    let mut reached = BTreeSet::from([Context::Top]);
    loop {
        let nested: BTreeSet<Context> = reached
            .iter()
            .flat_map(|context| context.keyword_groups().iter().copied().flatten())
            .filter_map(|keyword| match keyword.block_content {
                BlockContent::Keywords(context) => Some(context),
                BlockContent::NoBlock | BlockContent::List => None,
            })
            .collect();
        let before = reached.len();
        reached.extend(nested);
        if reached.len() == before {
            break;
        }
    }
    assert_eq!(reached, Context::ALL.into_iter().collect());
}

#[test]
fn table_has_every_keyword_of_keepalived_2_2_7() {
    let text = include_str!("../../../../../tests/data/keepalived-2.2.7-words.txt");
    let mut count = 0;
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let (block, words) = line.split_once(": ").unwrap();
        let context = match block {
            "top" => Context::Top,
            "HTTP_GET" | "SSL_GET" => Context::Http,
            "host" => Context::SmtpHost,
            block => Context::ALL.into_iter().find(|context| context.title() == block).unwrap(),
        };
        for name in words.split(' ') {
            let keyword = context.find_keyword(name);
            let is_current =
                keyword.is_some_and(|keyword| keyword.supported_versions == Availability::Current);
            assert!(is_current, "{block}: {name}: {keyword:?}");
            count += 1;
        }
    }
    assert!(count > 400, "only {count} words were read");
}
