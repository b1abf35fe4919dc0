//! Flags that real servers inherit from their virtual server and may override: `alpha` and `inhibit_on_failure`.

use crate::import::keepalived::syntax_tree::Node;

/// A flag such as `alpha` that real servers inherit from their virtual server and may override.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct InheritedFlag {
    pub enabling_statement_ids: Vec<usize>,
    pub is_on_for_all_real_servers: bool,
}

/// Reads the flag `keyword` from a virtual server and its real servers.
pub(super) fn parse_inherited_flag(server: &Node, keyword: &str) -> InheritedFlag {
    let mut flag =
        InheritedFlag { enabling_statement_ids: Vec::new(), is_on_for_all_real_servers: true };
    let inherited = server.children.iter().rfind(|node| node.keyword() == keyword);
    flag.enabling_statement_ids.extend(inherited.filter(|node| is_on(node)).map(|node| node.id));
    for real_server in server.children.iter().filter(|node| node.keyword() == "real_server") {
        let mut overrides = Vec::new();
        collect_nested_statements(real_server, keyword, &mut overrides);
        flag.enabling_statement_ids
            .extend(overrides.iter().filter(|node| is_on(node)).map(|node| node.id));
        flag.is_on_for_all_real_servers &= match overrides.as_slice() {
            [] => inherited.is_some_and(is_on),
            overrides => overrides.iter().any(|node| is_on(node)),
        };
    }
    flag
}

/// Collects `keyword` statements recursively, because a real server may set the flag inside its checks.
fn collect_nested_statements<'a>(block: &'a Node, keyword: &str, found: &mut Vec<&'a Node>) {
    for node in &block.children {
        if node.keyword() == keyword {
            found.push(node);
        }
        collect_nested_statements(node, keyword, found);
    }
}

/// Whether a flag statement enables the flag. A flag without a value is on.
pub(super) fn is_on(node: &Node) -> bool {
    !matches!(node.value(1), Some("off" | "no" | "false"))
}
