//! Parses the `authentication` blocks of an instance.

use lvsmesh_core::document::limits;
use lvsmesh_core::model::{Auth, VrrpVersion};

use super::takeover;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Returns the password that keepalived sends, and whether it uses AH instead.
pub(super) fn parse(
    instance: &Node,
    version: VrrpVersion,
    is_strict: bool,
    outcomes: &mut Outcomes,
) -> (Option<Auth>, bool) {
    let blocks = || instance.children.iter().filter(|node| node.keyword() == "authentication");
    let find = |keyword| {
        let node = blocks().rev().find_map(|block| block.child(keyword))?;
        Some((node.id, node.value(1).filter(|value| !value.is_empty())?))
    };
    let reason = match (find("auth_type"), find("auth_pass")) {
        _ if is_strict => {
            "strict mode has no authentication since 2.0.0; for 1.2.24 to 1.4.5, set `vrrp.auth`"
        }
        _ if version == VrrpVersion::V3 => "version 3 has no authentication",
        (Some((_, "PASS")), Some((id, password))) => {
            return (Some(truncate_password(id, password, outcomes)), false);
        }
        (Some((type_id, "AH")), Some((password_id, _))) => {
            takeover::report_obstacle(type_id, "adverts lose the protection of AH", outcomes);
            outcomes.mark_changed(password_id, "not used without AH");
            return (None, true);
        }
        _ => "authentication needs both `auth_type` and `auth_pass`",
    };
    for node in blocks().flat_map(|block| &block.children) {
        outcomes.mark_corrected(node.id, format!("keepalived ignores it: {reason}"));
    }
    (None, false)
}

/// Returns the first eight bytes, which are all that keepalived sends.
fn truncate_password(id: usize, text: &str, outcomes: &mut Outcomes) -> Auth {
    let end = text.floor_char_boundary(*limits::PASS.end());
    if end < text.len() {
        outcomes.mark_changed(id, "truncated to 8 bytes, as in keepalived");
    }
    Auth::Pass(text[..end].to_owned())
}
