//! What `HTTP_GET` and `SSL_GET` ask for.

use lvsmesh_core::model::{Check, CheckKind, HttpCheck, Statuses};
use regex_lite::Regex;

use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// A check for each page, with the statement that names it. `above`: the name that the real or virtual server says.
pub(super) fn page_checks(
    kind: CheckKind,
    block: &Node,
    above: Option<&str>,
    outcomes: &mut Outcomes,
) -> Vec<(Check, usize)> {
    let named = |block: &Node, word: &str| {
        let node = block.children.iter().find(|node| node.keyword() == word);
        node.and_then(|node| node.value(1)).map(str::to_owned)
    };
    let host = named(block, "sni_name")
        .or_else(|| named(block, "virtualhost"))
        .or_else(|| above.map(str::to_owned));
    // keepalived looks at no certificate.
    let usual = Check { host, verify: !kind.is_encrypted(), ..Check::new(kind) };
    let urls = block.children.iter().filter(|node| node.keyword() == "url");
    let mut found: Vec<(Check, usize)> = urls
        .map(|url| {
            let host = named(url, "virtualhost").or_else(|| usual.host.clone());
            (Check { host, page: Some(page(url, outcomes)), ..usual.clone() }, url.id)
        })
        .collect();
    if found.is_empty() {
        found.push((usual, block.id));
    }
    found
}

fn page(url: &Node, outcomes: &mut Outcomes) -> HttpCheck {
    let mut found = HttpCheck::default();
    let inverted = url.children.iter().any(|node| node.keyword() == "regex_no_match");
    for node in &url.children {
        let value = node.value(1).unwrap_or_default();
        match node.keyword() {
            "path" if value.starts_with('/') => value.clone_into(&mut found.path),
            "path" => {
                outcomes.wrong(node.id, format!("invalid path `{value}`: it must start with `/`"));
            }
            "status_code" => match statuses(&node.words[1..]) {
                Some(statuses) => found.status = statuses,
                None => outcomes
                    .wrong(node.id, "invalid status: expected a value such as `200` or `200-299`"),
            },
            "digest" => found.digest = Some(value.to_ascii_lowercase()),
            "regex" if inverted => {
                outcomes.unsupported(
                    node.id,
                    "negated matches are not supported: `check.body` must match",
                );
            }
            "regex" => match Regex::new(value) {
                Ok(_) => found.body = Some(value.to_owned()),
                Err(error) => outcomes.unsupported(node.id, format!("`check.body`: {error}")),
            },
            _ => {}
        }
    }
    found
}

fn statuses(words: &[String]) -> Option<Vec<Statuses>> {
    let all = words.iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty());
    let range = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        let range = Statuses { first: first.parse().ok()?, last: last.parse().ok()? };
        (100 <= range.first && range.first <= range.last && range.last <= 599).then_some(range)
    };
    let found: Option<Vec<_>> = all.map(range).collect();
    found.filter(|found| !found.is_empty())
}
