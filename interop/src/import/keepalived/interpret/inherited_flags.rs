//! Switches that a virtual server sets for all its real servers, and each of them for itself: `alpha`, `inhibit_on_failure`.

use crate::import::keepalived::syntax_tree::Node;

/// Who wants it so.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct InheritedFlag {
    /// The statements that say so; none: nobody does.
    pub origins: Vec<usize>,
    /// Every real server does.
    pub everywhere: bool,
}

/// What a virtual server and its real servers say about that switch.
pub(super) fn wish(server: &Node, word: &str) -> InheritedFlag {
    let mut found = InheritedFlag { origins: Vec::new(), everywhere: true };
    let above = server.children.iter().rfind(|node| node.keyword() == word);
    found.origins.extend(above.filter(|node| is_on(node)).map(|node| node.id));
    for real in server.children.iter().filter(|node| node.keyword() == "real_server") {
        let mut own = Vec::new();
        within(real, word, &mut own);
        found.origins.extend(own.iter().filter(|node| is_on(node)).map(|node| node.id));
        found.everywhere &= match own.as_slice() {
            [] => above.is_some_and(is_on),
            own => own.iter().any(|node| is_on(node)),
        };
    }
    found
}

/// A real server may leave it to its checks.
fn within<'a>(block: &'a Node, word: &str, found: &mut Vec<&'a Node>) {
    for node in &block.children {
        if node.keyword() == word {
            found.push(node);
        }
        within(node, word, found);
    }
}

/// Without a value it is.
fn is_on(node: &Node) -> bool {
    !matches!(node.value(1), Some("off" | "no" | "false"))
}
