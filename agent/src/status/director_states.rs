//! Each director's state, such as holder or standby, and the time at which it entered that state.

use lvsmesh_core::events::Kind;
use lvsmesh_core::failover::director_ranking::Programs;
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::internal::status::{DirectorState, TrackResult};
use lvsmesh_proto::v1;
use tokio::sync::watch;

use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::node_status::NodeResponses;

/// Sets the state of each director that may hold a failover set. The time of an unreachable one is left at 0.
pub(super) fn set_states(
    status: &mut v1::StatusResponse,
    state: &State,
    responses: &NodeResponses,
) {
    let (document, all_sets) = (state.document(), state.document().failover_sets());
    for node in &mut status.nodes {
        let Some(member) = state.member(NodeId(node.id)) else { continue };
        let sets: Vec<&SetName> =
            all_sets.iter().copied().filter(|set| document.may_hold(set, member)).collect();
        let is_holder = |response: &MemberReport| {
            status.vips.iter().filter(|vip| vip.routed.is_none()).any(|vip| {
                vip.holder == member.name
                    || (vip.also_on.contains(&member.name)
                        && response.holds(&SetName::new(&vip.failover_set)))
            })
        };
        let (director_state, since) = match responses.get(&member.id) {
            Some(Ok(response)) if is_holder(response) => {
                (DirectorState::Holder, response.hold_changed_unix_ms)
            }
            _ if sets.is_empty() => continue,
            Some(Ok(response)) => standby_state(node, response, &sets, state),
            Some(Err(_)) | None => (DirectorState::Unreachable, 0),
        };
        (node.state, node.state_since_unix_ms) = (director_state.name().to_owned(), since);
    }
}

/// Returns the state of a director that holds none of its `sets`. It is ready only if it could take over each.
fn standby_state(
    node: &v1::NodeStatus,
    response: &MemberReport,
    sets: &[&SetName],
    state: &State,
) -> (DirectorState, u64) {
    let is_unready = |set: &&SetName| {
        // Only the default set waits for the first result of a tracked item.
        let is_pending = set.is_default()
            && response.set(set).is_some_and(|it| it.state.programs == Programs::Unknown);
        is_pending
            || response.tracking_failure(set).is_some()
            || response.ineligibility(set).is_some()
    };
    let is_ready = !sets.iter().any(is_unready) && response.can_claim_all_groups();
    let director_state = DirectorState::of_non_holder(node, response.is_drained, is_ready);
    let failures = node.tracked.iter().filter(|it| it.outcome() == Some(TrackResult::Failing));
    let since = match director_state {
        DirectorState::Drained => state.routes().drains.get(&node.name).map(|it| it.unix_ms),
        DirectorState::NotReady => {
            failures.filter(|it| it.weight == 0).map(|it| it.since_unix_ms).min()
        }
        DirectorState::Holder | DirectorState::Standby => Some(response.hold_changed_unix_ms),
        DirectorState::Unreachable => None,
    };
    (director_state, since.unwrap_or(0))
}

/// Sets the time of each unreachable director from the events of `state`, if they record its loss.
pub(super) fn set_unreachable_times(nodes: &mut [v1::NodeStatus], state: &State) {
    for node in
        nodes.iter_mut().filter(|it| it.director_state() == Some(DirectorState::Unreachable))
    {
        let last = state.events().all().rfind(|event| {
            matches!(event.kind, Kind::NodeLost | Kind::NodeBack) && event.node == node.name
        });
        node.state_since_unix_ms =
            last.filter(|event| event.kind == Kind::NodeLost).map_or(0, |event| event.unix_ms);
    }
}

/// Publishes the time whenever this node gets its first failover set or loses its last. Never returns.
pub(crate) async fn record_hold_changes(fleet: FleetHandle, changed_unix_ms: watch::Sender<u64>) {
    let mut lease = fleet.lease.clone();
    let mut lease_status = fleet.lease.status.clone();
    let mut was_holding = false;
    loop {
        let has_groups = |set: &SetName| {
            !set.is_default() || !fleet.applied_state().document().has_only_named_sets()
        };
        // A holder keeps its VIPs between two tenures, as when it gets its lease back.
        let keeps_vips =
            was_holding && lease_status.borrow_and_update().claimed_groups().next().is_some();
        let is_holding = keeps_vips || lease.held_epochs().keys().any(has_groups);
        if std::mem::replace(&mut was_holding, is_holding) != is_holding {
            changed_unix_ms.send_replace(unix_ms());
        }
        tokio::select! {
            true = lease.tenure_changed() => {}
            Ok(()) = lease_status.changed(), if was_holding => {}
            else => std::future::pending().await,
        }
    }
}
