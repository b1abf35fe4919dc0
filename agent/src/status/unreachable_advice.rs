//! Advice for an unreachable node whose machine does answer, so that the network needs no repair.
//!
//! Errors of TLS handshakes and of remote agents arrive as text, also from older versions, and are recognized by it.

use lvsmesh_core::peer_identity::SECOND_INIT;

/// Parts of the errors for a call that reached another node than the intended one.
const OTHER_NODE: [&str; 3] =
    ["now has the address of node", "answers at that address", "the certificate is not that of"];
/// Parts of the errors for a node that is not accepted as a member.
const REJECTED: [&str; 3] = ["epoch", "was removed from the fleet", "not known as a fleet member"];

/// What to tell the operator about one node.
#[derive(Debug)]
pub(super) struct Advice {
    /// Replaces the node's warning.
    pub(super) what: String,
    pub(super) details: Vec<String>,
    pub(super) next_step: String,
}

/// Returns advice if an agent answers for node `name`, but with the wrong identity. `warning` says why the node is
/// unreachable. `is_half_of_pair` means that no member can be added or removed without this node, except by force.
pub(super) fn for_wrong_identity(
    name: &str,
    warning: &str,
    is_half_of_pair: bool,
) -> Option<Advice> {
    let (subject, error) = warning.split_once(" is unreachable: ")?;
    let remove =
        format!("lvsctl node remove {name}{}", if is_half_of_pair { " --force" } else { "" });
    let mut details = Vec::new();
    let (problem, next_step) = if error.contains(SECOND_INIT) {
        details
            .extend(is_half_of_pair.then(|| format!("{name} can join again only after {remove}")));
        (
            "it seems to belong to another fleet",
            format!(
                "if lvs-agent init ran on {name} again, stop its agent, run lvs-agent leave, and join it"
            ),
        )
    } else if OTHER_NODE.iter().any(|part| error.contains(part)) {
        (
            "another node answers at its address",
            format!("if {name} is gone, run {remove}; if not, restore its address"),
        )
    } else if REJECTED.iter().any(|part| error.contains(part)) {
        details.extend(error.rsplit(": ").next().map(str::to_owned));
        (
            "one node rejects the other",
            "on the rejected node, stop the agent and run lvs-agent join --replace".to_owned(),
        )
    } else {
        return None;
    };
    Some(Advice { what: format!("{subject} is unreachable: {problem}"), details, next_step })
}

/// Returns the next step for one half of a pair whose machine is up but runs no agent, as after a reimage.
pub(super) fn for_stopped_half(name: &str, warning: &str) -> Option<String> {
    warning.to_lowercase().contains("connection refused").then(|| {
        format!(
            "start the agent on {name}; if it was reimaged, run lvsctl node remove {name} --force"
        )
    })
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::NodeId;
    use lvsmesh_core::peer_identity::Mismatch;

    use super::*;

    #[test]
    fn text_of_each_identity_error_is_recognized() {
        let (other_node, rejected) =
            ("another node answers at its address", "one node rejects the other");
        let cases = [
            (Mismatch::OtherFleet, "it seems to belong to another fleet"),
            (Mismatch::Certificate(NodeId(2)), other_node),
            (Mismatch::OtherNode { expected: NodeId(2), found: NodeId(3) }, other_node),
            (Mismatch::Removed(NodeId(2)), rejected),
            (Mismatch::Unassigned, rejected),
            (Mismatch::Superseded(1), rejected),
            (Mismatch::LaterEpoch(2), rejected),
        ];
        for (mismatch, problem) in cases {
            let advice = for_wrong_identity("b", &format!("b is unreachable: {mismatch}"), false);
            assert_eq!(
                advice.map(|it| it.what),
                Some(format!("b is unreachable: {problem}")),
                "{mismatch:?}"
            );
        }
        assert!(
            for_wrong_identity("b", "b is unreachable: no response within 2s", false).is_none()
        );
    }
}
