//! `lvsctl node remove`: removes a node from the fleet, unless the remaining voters would lose their majority.

use std::time::Duration;

use lvsmesh_core::command::{Command, Outcome};
use lvsmesh_core::failover::{FleetView, Hold, Loss, Outage, SetOutage};
use lvsmesh_core::model::{Member, NoQuorum, NodeId, Pool};
use lvsmesh_core::routed_vips::is_last;
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use tokio::time::{Instant, timeout_at};
use tonic::Request;

use crate::api::traffic::set_failover;
use crate::controllers::vip_handover;
use crate::controllers::vip_handover::Handover;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::fleet_view::all_set_views;
use crate::fleet::sets::held_sets::sets_without_voter;
use crate::raft::RaftStatus;

/// Time that the leader waits for responses from the remaining voters before a removal.
const VOTER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time for a node to hand over its named sets before it is removed, and then again for its leadership.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    Normal,
    Forced,
}

pub(crate) async fn remove_node(
    handover: &Handover,
    request: Request<v1::RemoveNodeRequest>,
    removal: Removal,
) -> Result<v1::RemoveNodeResponse, CallError> {
    let forced = removal == Removal::Forced;
    let context = CallContext::for_non_idempotent_call(&request);
    let message = request.into_inner();
    let name = message.name.clone();
    let on_leader = || async {
        refuse_removing_last_announcer(&handover.fleet, &name).await?;
        if !forced {
            refuse_removal_without_successor(&handover.fleet, &name).await?;
        }
        prepare_removal(handover, &name, &context).await?;
        let pools = pools_listing_node(&handover.fleet.applied_state(), &name);
        let still_announced = groups_still_announced(&handover.fleet, &name).await;
        let policy_before = handover.fleet.applied_state().no_quorum();
        let command = Command::Remove { name: name.clone(), vacates: true };
        let description = format!("node remove {name}");
        let outcome = handover.fleet.propose_audited(&context, description, command).await?;
        let Outcome::Removed { id } = outcome else {
            return Err(CallError::unexpected_outcome(&outcome));
        };
        tracing::info!(%name, %id, author = context.author, "node removed");
        wait_for_raft_removal(&handover.fleet, id, context.deadline).await?;
        let policy = handover.fleet.applied_state().no_quorum();
        Ok(v1::RemoveNodeResponse {
            ends_strict: (policy_before, policy) == (NoQuorum::Strict, NoQuorum::VrrpFallback),
            id: id.0,
            pools,
            keeps_traffic: false,
            still_announced,
        })
    };
    handover
        .fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            if forced {
                leader.force_remove_node(request).await
            } else {
                leader.remove_node(request).await
            }
        })
        .await
}

/// Like [`remove_node`], but can also remove the dead node of a two-voter fleet, or a holder without a successor.
pub(crate) async fn force_remove_node(
    handover: &Handover,
    request: Request<v1::RemoveNodeRequest>,
) -> Result<v1::RemoveNodeResponse, CallError> {
    let member = handover.fleet.applied_state().member_by_name(&request.get_ref().name).cloned();
    let fleet = &handover.fleet;
    if let Some(member) = member
        && fleet.raft.status.borrow().voters.len() <= 2
    {
        if !fleet.is_responding(&member).await {
            if fleet.raft.force_sole_voter(member.id).await {
                tracing::warn!(
                    node = member.name,
                    "forced removal: this node is now the only voter"
                );
            }
        } else if fleet.raft.status.borrow().leader.is_none()
            && fleet.raft.status.borrow().voters.len() == 1
        {
            let reason = format!(
                "the agent of {} is still running; stop it before forcing its removal",
                member.name
            );
            return Err(CallError::Field { field: "name", reason });
        }
    }
    remove_node(handover, request, Removal::Forced).await
}

/// Removes an unreachable member from the voters if there are only two. Returns whether it was removed.
pub(crate) async fn exclude_unreachable_voter(fleet: &FleetHandle, member: &Member) -> bool {
    let is_pair = fleet.raft.status.borrow().voters.len() == 2;
    let excluded =
        is_pair && !fleet.is_responding(member).await && fleet.raft.exclude(member.id).await;
    if excluded {
        tracing::warn!(
            node = member.name,
            "removed the other voter; this node is now the only voter"
        );
    }
    excluded
}

/// Refuses a removal that would withdraw the last route of a routed VIP group. An unreachable director can be removed,
/// so that it can be replaced.
async fn refuse_removing_last_announcer(fleet: &FleetHandle, name: &str) -> Result<(), CallError> {
    let state = fleet.applied_state();
    let Some(member) = state.member_by_name(name) else { return Ok(()) };
    let group = state.document().routed().find(|vip| is_last(&state, vip, member));
    match group {
        Some(vip) if fleet.query_status(member).await.is_ok() => {
            Err(CallError::LastDirector { name: name.to_owned(), group: vip.name.clone() })
        }
        _ => Ok(()),
    }
}

/// Refuses to remove the holder of a failover set if no standby could take over.
async fn refuse_removal_without_successor(
    fleet: &FleetHandle,
    name: &str,
) -> Result<(), CallError> {
    let state = fleet.applied_state();
    let Some(member) = state.member_by_name(name) else { return Ok(()) };
    let unheld = sets_without_voter(&state, None);
    if let Some(set) =
        sets_without_voter(&state, Some(member.id)).iter().find(|set| !unheld.contains(set))
    {
        let reason = format!("no other director that votes may hold failover set {set}");
        return Err(CallError::Indispensable { name: name.to_owned(), reason });
    }
    let may_hold_named_set = member.is_director() && state.document().named_sets().next().is_some();
    if member.id != fleet.identity.id && !may_hold_named_set {
        return Ok(());
    }
    let (voters, reports) = fleet.query_voters().await;
    let views = all_set_views(&state, &voters, &reports);
    match removal_outage(&state, &views, fleet.identity.id, member.id) {
        None => Ok(()),
        Some(outage) => {
            Err(CallError::Indispensable { name: name.to_owned(), reason: outage.to_string() })
        }
    }
}

/// Returns the worst outage in the sets that node `id` holds. A fleet's only director can be removed.
fn removal_outage(
    state: &State,
    views: &[FleetView],
    leader: NodeId,
    id: NodeId,
) -> Option<SetOutage> {
    let voters = views.first()?.voters.iter().filter_map(|voter| state.member(*voter));
    let is_redundant = voters.filter(|voter| voter.is_director()).count() > 1;
    let is_held = |view: &&FleetView| match view.set.is_default() {
        true => id == leader,
        false => view.nodes.get(&id).is_some_and(|node| node.hold != Hold::No),
    };
    let outages = views
        .iter()
        .filter(is_held)
        .filter_map(|view| Some((view.outage(id, Loss::Stop)?, &view.set)));
    // `prepare_removal` checks the remaining voters.
    let outages = outages.filter(|(outage, _)| is_redundant && *outage != Outage::NoMajority);
    SetOutage::worst(state.document(), outages)
}

/// Returns the node's routed VIP groups if its agent is unreachable and thus cannot withdraw them.
async fn groups_still_announced(fleet: &FleetHandle, name: &str) -> Vec<String> {
    let state = fleet.applied_state();
    let Some(member) = state.member_by_name(name) else { return Vec::new() };
    let routed = state.document().routed().filter(|vip| vip.routed.includes(member));
    let groups: Vec<String> = routed.map(|vip| vip.name.clone()).collect();
    if groups.is_empty() || fleet.query_status(member).await.is_ok() { Vec::new() } else { groups }
}

/// Returns the names of the pools that list an address of the node, if it is a real server.
fn pools_listing_node(state: &State, name: &str) -> Vec<String> {
    let Some(member) = state.member_by_name(name).filter(|member| member.is_real_server()) else {
        return Vec::new();
    };
    let lists_node = |pool: &&Pool| {
        state
            .real_servers(pool)
            .iter()
            .filter(|real_server| state.removal(&pool.name, real_server.socket_addr()).is_none())
            .any(|real_server| member.addresses.contains(&real_server.address))
    };
    state.document().pools.iter().filter(lists_node).map(|pool| pool.name.clone()).collect()
}

/// Refuses to remove a voter if the others would have no majority, and otherwise has it hand over its named sets. If
/// the node to remove is this leader, also hands over the leadership and returns `NotLeader`, so that the request goes
/// to the successor.
async fn prepare_removal(
    handover: &Handover,
    name: &str,
    context: &CallContext,
) -> Result<(), CallError> {
    let deadline = context.deadline;
    let state = handover.fleet.applied_state();
    let Some(member) = state.member_by_name(name) else { return Ok(()) };
    let mut status_rx = handover.fleet.raft.status.clone();
    // A new leader has not yet received responses from all voters.
    let dispensable =
        status_rx.wait_for(|status| !status.leading || keeps_majority_without(status, member.id));
    let dispensable =
        timeout_at(deadline.min(Instant::now() + VOTER_RESPONSE_TIMEOUT), dispensable)
            .await
            .is_ok();
    let status = handover.fleet.raft.status.borrow().clone();
    if !status.leading {
        return Err(CallError::NotLeader);
    }
    if !dispensable {
        let unreachable = status.voters.difference(&status.heard);
        let unreachable = unreachable.filter(|id| **id != member.id);
        let names = unreachable
            .map(|id| state.member(*id).map_or_else(|| id.to_string(), |m| m.name.clone()));
        let silent = names.collect::<Vec<_>>().join(", ");
        return Err(CallError::Needed { name: name.to_owned(), silent });
    }
    let handover_deadline = deadline.min(Instant::now() + HANDOVER_TIMEOUT);
    let handover_context = CallContext { deadline: handover_deadline, ..context.clone() };
    set_failover::hand_over_before_removal(&handover.fleet, &handover_context, member).await;
    if status.voters.len() < 2 || member.id != status.id {
        return Ok(());
    }
    vip_handover::before_stop(handover, deadline.min(Instant::now() + HANDOVER_TIMEOUT)).await;
    Err(CallError::NotLeader)
}

/// Waits until the node is no longer in the Raft configuration.
async fn wait_for_raft_removal(
    fleet: &FleetHandle,
    id: NodeId,
    deadline: Instant,
) -> Result<(), CallError> {
    let mut status = fleet.raft.status.clone();
    let removed =
        status.wait_for(|status| !status.voters.contains(&id) && !status.learners.contains(&id));
    match timeout_at(deadline, removed).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(CallError::Unconfirmed { quorum: true }),
    }
}

/// Whether the fleet keeps a majority without the node, because it has no vote or a majority of the other voters is
/// reachable. The state machine rejects the removal of the last voter.
fn keeps_majority_without(status: &RaftStatus, id: NodeId) -> bool {
    let is_one_of_several_voters = status.voters.len() > 1 && status.voters.contains(&id);
    !is_one_of_several_voters || status.configuration().can_spare(id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, active_active};

    #[test]
    fn only_director_of_a_named_set_can_be_removed_only_if_it_is_down() {
        let outage = |directors: &[&str], is_running: bool| {
            let mut document = active_active::document();
            document.vips[1].directors = directors.iter().map(|&name| name.to_owned()).collect();
            let state = TestFleet::with_document(document).state;
            let mut responses = active_active::responses(active_active::statuses());
            responses.retain(|id, _| *id == LVS_1 || is_running);
            let views = all_set_views(&state, &[LVS_1, LVS_2].into(), &responses);
            removal_outage(&state, &views, LVS_1, LVS_2).map(|outage| outage.to_string())
        };
        assert_eq!(outage(&[], true), None);
        assert_eq!(
            outage(&["lvs-2"], true).as_deref(),
            Some("in failover set db, no other director can hold the VIPs")
        );
        assert_eq!(outage(&["lvs-2"], false), None);
    }
}
