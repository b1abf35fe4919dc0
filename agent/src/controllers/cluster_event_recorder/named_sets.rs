//! Observes the holders of named failover sets, which are elected without the leader.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::future::join_all;
use lvsmesh_core::events::{Fact, Leadership, NodeMonitor};
use lvsmesh_core::failover::{FleetView, Hold};
use lvsmesh_core::model::{Member, NodeId, SetName};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::raw_now;

use super::{EventMonitor, last_reason};
use crate::fleet::handle::FleetHandle;

/// Returns the facts about named sets, without reasons. The leader reports all sets, and a holder without a leader only
/// its own.
pub(super) fn holder_facts(
    monitor: &EventMonitor,
    node_monitor: &mut NodeMonitor,
    leads: Leadership,
) -> Vec<Fact> {
    let (fleet, state) = (&monitor.fleet, monitor.fleet.serving.state());
    fleet.set_handovers.forget_finished(&state, Instant::now());
    let holders: BTreeMap<SetName, Option<NodeId>> = {
        let failover = monitor.observer.failover_state.borrow();
        failover
            .named_views()
            .map(|view| (view.set.clone(), holder_to_record(&state, view)))
            .collect()
    };
    if leads == Leadership::Own {
        return node_monitor.derive_set_facts(raw_now(), holders);
    }
    let (node, may_record) = (fleet.identity.id, fleet.serving.may_apply_locally());
    let own = holders.into_iter().filter(|(_, holder)| may_record && *holder == Some(node));
    own.map(|(set, _)| Fact::HoldsSet { set, node, why: String::new() }).collect()
}

/// Returns the set's holder. Of several, the recorded one stays, so that a split causes no stream of events.
fn holder_to_record(state: &State, view: &FleetView) -> Option<NodeId> {
    let recorded = state.events().reported_state().current_holder(&view.set);
    let recorded = recorded.and_then(|name| state.member_by_name(name)).map(|member| member.id);
    let holders = view.nodes.iter().filter(|(_, node)| node.hold != Hold::No);
    holders.map(|(id, _)| *id).min_by_key(|id| Some(*id) != recorded)
}

/// Returns why `set` moved to node `to`, or an empty string if it had no other holder.
pub(super) async fn move_reason(
    fleet: &FleetHandle,
    state: &State,
    set: &SetName,
    to: NodeId,
) -> String {
    let previous = state.member_by_name(state.events().reported_state().last_holder(set));
    let Some(previous) = previous.filter(|previous| previous.id != to) else {
        return last_reason(state, set, to);
    };
    // A withdrawn notice has no reason.
    if let Some(reason) = fleet.set_handovers.reason(set, to).filter(|it| !it.is_empty()) {
        return reason;
    }
    query_obstacle(fleet, state, set, previous).await.unwrap_or_else(|| last_reason(state, set, to))
}

/// Returns why each director does not hold `set`.
pub(super) async fn no_holder_reason(fleet: &FleetHandle, state: &State, set: &SetName) -> String {
    let directors: Vec<&Member> =
        state.members().filter(|it| state.document().may_hold(set, it)).collect();
    let queries: Vec<_> =
        directors.into_iter().map(|it| query_obstacle(fleet, state, set, it)).collect();
    join_all(queries).await.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Returns what keeps `director` from holding `set`, if anything.
async fn query_obstacle(
    fleet: &FleetHandle,
    state: &State,
    set: &SetName,
    director: &Member,
) -> Option<String> {
    let name = &director.name;
    let response = match fleet.query_status(director).await {
        Ok(response) => response,
        Err(reason) => return Some(format!("{name} is unreachable: {reason}")),
    };
    if let Some(reason) = response.ineligibility(set) {
        return Some(format!("{name} is not eligible: {reason}"));
    }
    let groups = || state.document().groups_in(set).map(|vip| &vip.name);
    let fault =
        response.tracking_failure(set).or_else(|| groups().find_map(|it| response.unclaimable(it)));
    let yields = groups().any(|group| response.groups[group].external_priority.is_some());
    fault
        .map(|fault| format!("{name}: {fault}"))
        .or_else(|| yields.then(|| format!("{name} yields to another VRRP router")))
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::Command;
    use lvsmesh_core::failover::NodeView;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, document_with_named_set};

    #[test]
    fn recorded_holder_stays_while_it_still_holds() {
        let (mut fleet, set) =
            (TestFleet::with_document(document_with_named_set()), SetName::new("db"));
        let held = Fact::HoldsSet { set: set.clone(), node: LVS_2, why: String::new() };
        fleet.apply_command(Command::Observed(vec![held]));
        let holder_among = |ids: &[NodeId]| {
            let nodes = ids
                .iter()
                .map(|id| (*id, NodeView { hold: Hold::Unleased, ..NodeView::default() }));
            holder_to_record(
                &fleet.state,
                &FleetView { set: set.clone(), nodes: nodes.collect(), ..FleetView::default() },
            )
        };
        assert_eq!(holder_among(&[LVS_1, LVS_2]), Some(LVS_2));
        assert_eq!(holder_among(&[LVS_1]), Some(LVS_1));
        assert_eq!(holder_among(&[]), None);
    }
}
