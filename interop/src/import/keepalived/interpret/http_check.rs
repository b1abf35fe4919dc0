//! Parses `HTTP_GET` and `SSL_GET` checks.

use std::net::IpAddr;

use lvsmesh_core::model::{Check, CheckKind, Header, HeaderValue, HttpCheck};

use super::body_regex::parse_regex;
use super::inherited_flags::is_on;
use crate::import::keepalived::parser_rules::parse_status_range;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// The `virtualhost` of the blocks that enclose a check.
#[derive(Clone, Copy, Debug)]
pub(super) struct InheritedHosts<'a> {
    pub virtual_server: Option<&'a str>,
    pub real_server: Option<&'a str>,
}

/// Returns one check per `url` block, with its statement ID.
pub(super) fn parse_http_checks(
    kind: CheckKind,
    block: &Node,
    inherited: InheritedHosts<'_>,
    outcomes: &mut Outcomes,
) -> Vec<(Check, usize)> {
    let urls = block.children.iter().filter(|node| node.keyword() == "url");
    let checks: Vec<(Check, usize)> =
        urls.map(|url| (parse_url(kind, block, url, inherited, outcomes), url.id)).collect();
    if checks.is_empty() {
        outcomes.mark_unsupported(block.id, "none of its `url` blocks is imported");
    }
    checks
}

fn parse_url(
    kind: CheckKind,
    block: &Node,
    url: &Node,
    inherited: InheritedHosts<'_>,
    outcomes: &mut Outcomes,
) -> Check {
    let mut page = HttpCheck {
        digest: parse_digest(block, url, outcomes),
        body: parse_regex(url, outcomes),
        ..HttpCheck::default()
    };
    let status_lines = url.children.iter().filter(|node| node.keyword() == "status_code");
    let status_words = status_lines.flat_map(|node| &node.words[1..]);
    let statuses: Vec<_> = status_words.filter_map(|word| parse_status_range(word)).collect();
    if !statuses.is_empty() {
        page.status = statuses;
    }
    // If `path` could not be imported, the empty one reduces the check to a test of the port.
    let url_host;
    (url_host, page.path) = url.child("path").map_or_default(|node| parse_path(node, outcomes));
    let own_host = child_value(url, "virtualhost").or_else(|| child_value(block, "virtualhost"));
    let header = url_host.or(own_host).or(inherited.real_server).or(inherited.virtual_server);
    page.headers.extend(header.map(|value| Header {
        name: "Host".to_owned(),
        value: HeaderValue::Text(value.to_owned()),
    }));
    let host = if kind.is_encrypted() {
        // keepalived 2.2.7 does not use a real server's `virtualhost` here.
        parse_server_name(block, own_host.or(inherited.virtual_server), outcomes)
    } else {
        header.and_then(host_name)
    };
    // keepalived does not verify certificates.
    let verify = !kind.is_encrypted();
    Check { host: host.map(str::to_owned), verify, page: Some(page), ..Check::new(kind) }
}

fn child_value<'a>(block: &'a Node, keyword: &str) -> Option<&'a str> {
    block.child(keyword)?.value(1)
}

fn parse_digest(block: &Node, url: &Node, outcomes: &mut Outcomes) -> Option<String> {
    let node = url.child("digest")?;
    if child_value(block, "http_protocol") == Some("1.1") {
        outcomes.mark_behaviour_change(
            node.id,
            "with HTTP/1.1, keepalived's `digest` of a chunked page includes the chunk sizes: make sure that \
             `check.digest` is what `curl URL | md5sum` prints",
        );
    }
    node.value(1).map(str::to_ascii_lowercase)
}

/// Returns the host, if the statement has a whole URL, and the path in a form that a request can have.
fn parse_path<'a>(node: &'a Node, outcomes: &mut Outcomes) -> (Option<&'a str>, String) {
    let written = node.value(1).unwrap_or_default();
    let (host, rest) = match ["http://", "https://"].iter().find_map(|it| written.strip_prefix(it))
    {
        Some(url) => {
            let (host, rest) = url.split_at(url.find(['/', '?']).unwrap_or(url.len()));
            (Some(host), rest)
        }
        None => (None, written),
    };
    let path = HttpCheck::encode_path(&format!("/{}", rest.trim_prefix('/')));
    if host.is_none() && !written.starts_with('/') {
        let note = format!(
            "keepalived sends this path without a leading slash; the check asks for `{path}`"
        );
        outcomes.mark_behaviour_change(node.id, note);
    } else if path != written {
        outcomes.mark_changed(node.id, format!("the check asks for `{path}`"));
    }
    (host, path)
}

/// Returns the name for the TLS handshake, if keepalived sends one.
fn parse_server_name<'a>(
    block: &'a Node,
    virtual_host: Option<&'a str>,
    outcomes: &mut Outcomes,
) -> Option<&'a str> {
    let (node, written) = match block.child("sni_name") {
        Some(node) => (node, node.value(1)?),
        None => (block.child("enable_sni").filter(|node| is_on(node))?, virtual_host?),
    };
    let name = host_name(written);
    match name {
        None => outcomes.mark_behaviour_change(
            node.id,
            format!("`{written}` is not a host name, so the check sends no SNI"),
        ),
        Some(name) if name != written => {
            outcomes.mark_changed(node.id, format!("the SNI is `{name}`, without the port"));
        }
        Some(_) => {}
    }
    name
}

/// Returns the address or name in the value of a `Host` header, unless a TLS handshake could not have it.
fn host_name(value: &str) -> Option<&str> {
    if value.parse::<IpAddr>().is_ok() {
        return Some(value);
    }
    let with_port = value.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = with_port.map_or(value, |(name, _)| name).trim_matches(['[', ']']);
    Check::is_server_name(name).then_some(name)
}
