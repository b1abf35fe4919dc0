//! Operator certificates that name no role, and so lose their rights when the upgrade is finalized.

use std::collections::BTreeSet;

use super::finding::{Check, Finding};
use crate::state::State;
use crate::version::Feature;

const PROBLEM: &str = "an operator certificate that names no role is an admin's now, and a viewer's from cluster \
                       version 11";
const REMEDY: &str = "before you raise the cluster version, issue such certificates again with a URI such as \
                      lvsmesh:role/admin";

/// Returns a finding while the fleet accepts such certificates as an admin's. `callers` are the operators who have
/// presented one to this agent.
#[must_use]
pub fn check_roleless_operators(state: &State, callers: &BTreeSet<String>) -> Option<Finding> {
    if !may_have_implied_admins(state) {
        return None;
    }
    if callers.is_empty() {
        return Some(Finding::note(Check::Certificate, PROBLEM, REMEDY));
    }
    let names: Vec<&str> = callers.iter().map(String::as_str).collect();
    let problem = format!("{PROBLEM}; these operators have used one here: {}", names.join(", "));
    Some(Finding::warning(Check::Certificate, problem, REMEDY))
}

/// Returns the warning for whoever is about to raise the cluster version.
#[must_use]
pub fn roleless_operators_warning(state: &State) -> Option<String> {
    may_have_implied_admins(state).then(|| format!("{PROBLEM}; {REMEDY}"))
}

/// The built-in CA always names a role.
fn may_have_implied_admins(state: &State) -> bool {
    !state.allows(Feature::VIEWER_BY_DEFAULT) && state.join_tokens().are_unused()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Severity;
    use crate::model::NodeId;
    use crate::pki::join_tokens::JoinTokens;
    use crate::state::Parts;

    fn state_at(version: u32) -> State {
        State::from_parts(Parts { version, ..Parts::default() }).unwrap()
    }

    #[test]
    fn only_a_fleet_with_its_own_ca_is_told_and_only_before_version_11() {
        let (nobody, callers) = (BTreeSet::new(), BTreeSet::from(["ada".to_owned()]));
        let named = check_roleless_operators(&state_at(10), &callers).unwrap();
        assert_eq!(named.severity, Severity::Warning);
        assert!(named.what.ends_with("here: ada"), "{named:?}");
        let general = check_roleless_operators(&state_at(10), &nobody).unwrap();
        assert_eq!(general.severity, Severity::Note);
        assert!(roleless_operators_warning(&state_at(10)).is_some());

        assert_eq!(check_roleless_operators(&state_at(11), &callers), None);
        assert_eq!(roleless_operators_warning(&state_at(11)), None);
        let mut join_tokens = JoinTokens::default();
        join_tokens.record_key(NodeId(1), [0; 32]);
        let with_builtin_ca = state_at(10).with_join_tokens(join_tokens);
        assert_eq!(check_roleless_operators(&with_builtin_ca, &nobody), None);
    }
}
