//! Diffs the nftables table for `notrack` and source NAT.

use super::nft_table::{Found, NftTable};
use super::operation_order::Plan;
use crate::kernel_diff::action::{Action, HostAction};
use crate::kernel_diff::conntrack::{
    CONNTRACK_TABLE, ConntrackAction, ConntrackRules, ObservedConntrack,
};

/// Adds the table's operation and ownership to `plan`. The table is written before all other operations and deleted
/// after them, because a connection that begins without its source NAT rule never gets a reply.
pub(super) fn add_to_plan(
    mut plan: Plan,
    observed: &ObservedConntrack,
    desired: &ConntrackRules,
    is_owned: bool,
    source: &str,
) -> Plan {
    let found = match observed {
        ObservedConntrack::Unasked => Found::Unasked,
        ObservedConntrack::Unable(cause) => Found::Unable(cause),
        ObservedConntrack::TimedOut => Found::Unable("`nft` timed out"),
        ObservedConntrack::Absent => Found::Absent,
        ObservedConntrack::Present { .. } => {
            Found::Present { matches: desired.are_in_place(observed) }
        }
    };
    let table = NftTable {
        name: CONNTRACK_TABLE,
        consequence: if desired.source_nat.is_empty() {
            "`notrack` has no effect"
        } else {
            "source NAT does not work"
        },
        set: (!desired.is_empty())
            .then_some(|| Action::from(ConntrackAction::Set(desired.clone()))),
        clear: ConntrackAction::Clear.into(),
    };
    let mut diff = table.diff(found, is_owned, source);
    if !diff.withheld.is_empty() {
        plan.ops.retain(|op| !needs_rules(&op.action, desired));
    }
    if desired.is_empty() {
        plan.ops.append(&mut diff.ops);
    } else if let Some(op) = diff.ops.pop() {
        plan.ops.insert(0, op);
    }
    if desired.source_nat.is_empty() {
        plan.warnings.append(&mut diff.withheld);
    } else {
        plan.withheld.append(&mut diff.withheld);
    }
    (plan.record.conntrack, plan.settled.conntrack) = (diff.record, diff.settled);
    plan
}

/// Whether `action` would do harm while `rules` are not in place.
pub(super) fn needs_rules(action: &Action, rules: &ConntrackRules) -> bool {
    matches!(action, Action::Host(HostAction::SetSysctl { name, .. }) if rules.must_precede(name))
}
