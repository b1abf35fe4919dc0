//! Status warnings about addresses that do not fit the members' machines.

use lvsmesh_core::doctor::internal::UnmanagedServers;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::Severity;

use super::warnings::Warnings;
use crate::fleet::member_interfaces::{MemberInterfaces, Misplacement};

/// Adds warnings about VIPs on the wrong interface, and real servers at a member's unregistered address.
pub(super) fn add_document_warnings(
    warnings: &mut Warnings,
    state: &State,
    members: &MemberInterfaces<'_>,
) {
    let document = state.document();
    for Misplacement { line, command } in
        document.held().flat_map(|it| members.misplacements(document, it))
    {
        warnings.set_context(Severity::Trouble, command);
        warnings.push(line);
    }
    for (name, finding) in members.unregistered_servers(&UnmanagedServers::new(state, document)) {
        warnings.set_context(Severity::Trouble, format!("lvsctl doctor {name}"));
        warnings.push(finding.what);
    }
}
