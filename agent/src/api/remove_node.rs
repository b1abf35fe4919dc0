//! `lvsctl node remove`: removes a node from the fleet, unless the remaining voters would lose their majority.

use std::time::Duration;

use lvsmesh_core::command::{Command, Outcome};
use lvsmesh_core::failover::{Loss, Outage};
use lvsmesh_core::model::{Member, NodeId, Pool};
use lvsmesh_core::routed_vips::is_last;
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use lvsmesh_proto::v1;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response};

use crate::controllers::vip_handover;
use crate::controllers::vip_handover::Handover;
use crate::fleet::call_error::CallError;
use crate::fleet::fleet_view::from_responses;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::removal_detection::query_incarnation;
use crate::raft::RaftStatus;

/// Time that the leader waits for responses from the remaining voters before a removal.
const VOTER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time for a leader to transfer its leadership before it is removed.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    Normal,
    Forced,
}

pub(super) async fn remove_node(
    handover: &Handover,
    request: Request<v1::RemoveNodeRequest>,
    removal: Removal,
) -> Result<v1::RemoveNodeResponse, CallError> {
    let forced = removal == Removal::Forced;
    let context = CallContext::for_non_idempotent_call(&request);
    let message = request.into_inner();
    let name = message.name.clone();
    handover
        .fleet
        .leader
        .call(
            &context,
            || async {
                refuse_removing_last_announcer(&handover.fleet, &name).await?;
                if !forced {
                    refuse_removal_without_successor(&handover.fleet, &name).await?;
                }
                prepare_removal(handover, &name, context.deadline).await?;
                let pools = pools_listing_node(&handover.fleet.applied_state(), &name);
                let still_announced = groups_still_announced(&handover.fleet, &name).await;
                let vacates = handover.fleet.applied_state().allows(Feature::Vacating);
                let command = Command::Remove { name: name.clone(), vacates };
                let description = format!("node remove {name}");
                let outcome =
                    handover.fleet.propose_audited(&context, description, command).await?;
                let Outcome::Removed { id } = outcome else {
                    return Err(CallError::unexpected_outcome(&outcome));
                };
                tracing::info!(%name, %id, author = context.author, "node removed");
                wait_for_raft_removal(&handover.fleet, id, context.deadline).await?;
                Ok(v1::RemoveNodeResponse {
                    id: id.0,
                    pools,
                    keeps_traffic: !vacates,
                    still_announced,
                })
            },
            async |channels, address| {
                let (mut leader, request) =
                    (channels.control_client(address), context.request(message.clone()));
                // An older leader never refuses to remove a holder, and may not support `ForceRemoveNode`.
                let forced =
                    forced && handover.fleet.applied_state().allows(Feature::FitnessReports);
                let response = if forced {
                    leader.force_remove_node(request).await
                } else {
                    leader.remove_node(request).await
                };
                response.map(Response::into_inner)
            },
        )
        .await
}

/// Like [`remove_node`], but can also remove the dead node of a two-voter fleet, or a holder without a successor.
pub(super) async fn force_remove_node(
    handover: &Handover,
    request: Request<v1::RemoveNodeRequest>,
) -> Result<v1::RemoveNodeResponse, CallError> {
    let member = handover.fleet.applied_state().member_by_name(&request.get_ref().name).cloned();
    let fleet = &handover.fleet;
    if let Some(member) = member
        && fleet.raft.status.borrow().voters.len() <= 2
    {
        if query_incarnation(&fleet.channels, &member, fleet.timeouts.answer).await.is_none() {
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
pub(super) async fn exclude_unreachable_voter(fleet: &FleetHandle, member: &Member) -> bool {
    let is_pair = fleet.raft.status.borrow().voters.len() == 2;
    let excluded = is_pair
        && query_incarnation(&fleet.channels, member, fleet.timeouts.answer).await.is_none()
        && fleet.raft.exclude(member.id).await;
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

/// Refuses to remove the holder if no standby could take over. A fleet's only director can be removed.
async fn refuse_removal_without_successor(
    fleet: &FleetHandle,
    name: &str,
) -> Result<(), CallError> {
    if name != fleet.identity.name {
        return Ok(());
    }
    let (voters, reports) = fleet.query_voters().await;
    let view = from_responses(&fleet.applied_state(), &voters, &reports);
    match view.outage(fleet.identity.id, Loss::Stop).filter(|_| view.directors.len() > 1) {
        // `prepare_removal` checks the remaining voters.
        None | Some(Outage::NoMajority) => Ok(()),
        Some(outage) => {
            Err(CallError::Indispensable { name: name.to_owned(), reason: outage.to_string() })
        }
    }
}

/// Returns the node's routed VIP groups if its agent is unreachable and thus cannot withdraw them.
async fn groups_still_announced(fleet: &FleetHandle, name: &str) -> Vec<String> {
    let state = fleet.applied_state();
    let Some(member) = state.member_by_name(name) else { return Vec::new() };
    let groups: Vec<String> = state
        .document()
        .routed()
        .filter(|vip| vip.routed.includes(member))
        .map(|vip| vip.name.clone())
        .collect();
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
            .any(|real_server| member.addresses.contains(&real_server.address))
    };
    state.document().pools.iter().filter(lists_node).map(|pool| pool.name.clone()).collect()
}

/// Refuses to remove a voter if the others would have no majority. If the node to remove is this leader, hands over the
/// leadership and returns `NotLeader`, so that the request goes to the successor.
async fn prepare_removal(
    handover: &Handover,
    name: &str,
    deadline: Instant,
) -> Result<(), CallError> {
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
        return Err(CallError::Needed {
            name: name.to_owned(),
            silent: names.collect::<Vec<_>>().join(", "),
        });
    }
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
        Ok(Err(_)) => Err(CallError::Stopping),
        Err(_) => Err(CallError::Unconfirmed { quorum: true }),
    }
}

/// Whether the fleet keeps a majority without the node, because it has no vote or a majority of the other voters is
/// reachable. The state machine rejects the removal of the last voter.
fn keeps_majority_without(status: &RaftStatus, id: NodeId) -> bool {
    let is_one_of_several_voters = status.voters.len() > 1 && status.voters.contains(&id);
    !is_one_of_several_voters || status.configuration().can_spare(id)
}
