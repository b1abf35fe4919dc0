//! Parses `HTTP_GET` and `SSL_GET` checks.

use lvsmesh_core::model::{Check, CheckKind, HttpCheck, Statuses};
use regex_lite::Regex;

use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Returns one check per `url` block, with its statement ID. `inherited_host` is the enclosing `virtualhost`.
pub(super) fn parse_http_checks(
    kind: CheckKind,
    block: &Node,
    inherited_host: Option<&str>,
    outcomes: &mut Outcomes,
) -> Vec<(Check, usize)> {
    let child_value = |block: &Node, keyword: &str| {
        let node = block.children.iter().find(|node| node.keyword() == keyword);
        node.and_then(|node| node.value(1)).map(str::to_owned)
    };
    let host = child_value(block, "sni_name")
        .or_else(|| child_value(block, "virtualhost"))
        .or_else(|| inherited_host.map(str::to_owned));
    // keepalived does not verify certificates.
    let base_check = Check { host, verify: !kind.is_encrypted(), ..Check::new(kind) };
    let urls = block.children.iter().filter(|node| node.keyword() == "url");
    let checks: Vec<(Check, usize)> = urls
        .map(|url| {
            let host = child_value(url, "virtualhost").or_else(|| base_check.host.clone());
            (
                Check { host, page: Some(parse_url_block(url, outcomes)), ..base_check.clone() },
                url.id,
            )
        })
        .collect();
    if checks.is_empty() {
        outcomes.mark_invalid(block.id, "no usable url: keepalived ignores a check without one");
    }
    checks
}

fn parse_url_block(url: &Node, outcomes: &mut Outcomes) -> HttpCheck {
    let mut page = HttpCheck::default();
    let is_negated = url.children.iter().any(|node| node.keyword() == "regex_no_match");
    for node in &url.children {
        let value = node.value(1).unwrap_or_default();
        match node.keyword() {
            "path" if value.starts_with('/') => value.clone_into(&mut page.path),
            "path" => {
                outcomes.mark_invalid(
                    node.id,
                    format!("invalid path `{value}`: it must start with `/`"),
                );
            }
            "status_code" => match parse_status_codes(&node.words[1..]) {
                Some(statuses) => page.status = statuses,
                None => outcomes.mark_invalid(
                    node.id,
                    "invalid status: expected a value such as `200` or `200-299`",
                ),
            },
            "digest" => page.digest = Some(value.to_ascii_lowercase()),
            "regex" if is_negated => {
                outcomes.mark_unsupported(
                    node.id,
                    "negated matches are not supported: `check.body` must match",
                );
            }
            "regex" => match Regex::new(value) {
                Ok(_) => page.body = Some(value.to_owned()),
                Err(error) => outcomes.mark_unsupported(node.id, format!("`check.body`: {error}")),
            },
            _ => {}
        }
    }
    page
}

fn parse_status_codes(words: &[String]) -> Option<Vec<Statuses>> {
    let items = words.iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty());
    let range = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        let range = Statuses { first: first.parse().ok()?, last: last.parse().ok()? };
        (100 <= range.first && range.first <= range.last && range.last <= 599).then_some(range)
    };
    let ranges: Option<Vec<_>> = items.map(range).collect();
    ranges.filter(|ranges| !ranges.is_empty())
}
