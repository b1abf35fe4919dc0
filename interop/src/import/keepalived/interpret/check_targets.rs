//! The addresses that health checks connect to: `connect_ip`, and the `host` blocks of `SMTP_CHECK`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::import::keepalived::syntax_tree::Node;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

/// The options that apply to one `host`. keepalived applies the others, wherever they are, to the whole `SMTP_CHECK`.
const CONNECTION_OPTIONS: [&str; 8] = [
    "connect_ip",
    "connect_port",
    "connect_timeout",
    "bindto",
    "bind_to",
    "bind_if",
    "bind_port",
    "fwmark",
];

/// Accepts each `connect_ip` that is the real server's own address. Skips each `host` with another address, and
/// the `bindto` of a check with another address.
pub(super) fn report_connect_addresses(real_server: &Node, outcomes: &mut Outcomes) {
    let address_of = |node: &Node| node.value(1).and_then(|text| text.parse::<IpAddr>().ok());
    for check in &real_server.children {
        for block in [check].into_iter().chain(check.children.iter().filter(|it| is_host(it))) {
            for node in block.children.iter().filter(|it| it.keyword() == "connect_ip") {
                if address_of(node) == address_of(real_server) {
                    outcomes.set(node.id, Outcome::Taken, "the real server's own address");
                } else if is_host(block) {
                    outcomes
                        .mark_unsupported(block.id, "a real server is probed at its own address");
                } else {
                    skip_source_addresses(block, outcomes);
                }
            }
        }
    }
}

/// Skips `bindto`, because the real server may not answer an address that was chosen for another destination.
fn skip_source_addresses(check: &Node, outcomes: &mut Outcomes) {
    for node in check.children.iter().filter(|it| matches!(it.keyword(), "bindto" | "bind_to")) {
        outcomes.mark_unsupported(node.id, "belongs to a `connect_ip` that is not imported");
    }
}

/// Returns one checker block for each `host` in `check`. As in keepalived 2.2.7, `check` itself counts too if it has no
/// `host`, or has a connection option.
pub(super) fn split_hosts(check: &Node) -> Vec<Cow<'_, Node>> {
    let hosts: Vec<&Node> = check.children.iter().filter(|it| is_host(it)).collect();
    if hosts.is_empty() {
        return vec![Cow::Borrowed(check)];
    }
    let mut shared: BTreeMap<&str, &Node> = BTreeMap::new();
    for child in &check.children {
        let nodes = if is_host(child) { &child.children[..] } else { std::slice::from_ref(child) };
        let options = nodes.iter().filter(|it| !is_connection_option(it));
        shared.extend(options.map(|it| (it.keyword(), it)));
    }
    shared.extend(check.child("connect_timeout").map(|it| (it.keyword(), it)));
    let is_checked_itself = check.children.iter().any(is_connection_option);
    let mut blocks = Vec::new();
    for block in is_checked_itself.then_some(check).into_iter().chain(hosts) {
        let own = block.children.iter().filter(|it| is_connection_option(it));
        blocks.push(Cow::Owned(Node {
            id: block.id,
            place: block.place.clone(),
            words: check.words.clone(),
            has_block: true,
            children: shared.values().copied().chain(own).cloned().collect(),
        }));
    }
    blocks
}

fn is_host(node: &Node) -> bool {
    node.keyword() == "host"
}

fn is_connection_option(node: &Node) -> bool {
    CONNECTION_OPTIONS.contains(&node.keyword())
}
