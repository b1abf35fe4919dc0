//! `lvsctl node remove`: takes a node out of the fleet, unless the others would lose their majority.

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
use crate::fleet::fleet_view::of_answers;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::removal_detection::whoever_answers;
use crate::raft::RaftStatus;

/// Before a removal, the leader waits this long to hear from the voters that would be left.
const HEARING: Duration = Duration::from_secs(2);
/// A leader that is to be removed itself tries for this long to hand over.
const HANDOVER: Duration = Duration::from_secs(4);

pub(super) async fn remove(
    handover: &Handover,
    request: Request<v1::RemoveNodeRequest>,
    forced: bool,
) -> Result<v1::RemoveNodeResponse, CallError> {
    let context = CallContext::from_call(&request, "", false);
    let message = request.into_inner();
    let name = message.name.clone();
    handover
        .fleet
        .leader
        .call(
            &context,
            || async {
                refuse_last_director(&handover.fleet, &name).await?;
                if !forced {
                    refuse_indispensable_holder(&handover.fleet, &name).await?;
                }
                before_removal(handover, &name, context.deadline).await?;
                let pools = pools_with(&handover.fleet.applied(), &name);
                let still_announced = still_announced(&handover.fleet, &name).await;
                let vacates = handover.fleet.applied().allows(Feature::Vacating);
                let command = Command::Remove { name: name.clone(), vacates };
                let what = format!("node remove {name}");
                let outcome = handover.fleet.propose_for(&context, what, command).await?;
                let Outcome::Removed { id } = outcome else {
                    return Err(CallError::unexpected(&outcome));
                };
                tracing::info!(%name, %id, author = context.author, "node removed");
                forgotten(&handover.fleet, id, context.deadline).await?;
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
                // An older leader refuses no holder, and may not know the other call.
                let forced = forced && handover.fleet.applied().allows(Feature::FitnessReports);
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

/// As [`remove`], also of the dead node of a pair, and of a holder without a successor.
pub(super) async fn force(
    handover: &Handover,
    request: Request<v1::RemoveNodeRequest>,
) -> Result<v1::RemoveNodeResponse, CallError> {
    let member = handover.fleet.applied().member_by_name(&request.get_ref().name).cloned();
    let fleet = &handover.fleet;
    if let Some(member) = member
        && fleet.raft.status.borrow().voters.len() <= 2
    {
        if whoever_answers(&fleet.channels, &member, fleet.timeouts.answer).await.is_none() {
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
    remove(handover, request, true).await
}

/// Takes the vote from that member if it is the other of two voters and does not answer. Returns whether it did.
pub(super) async fn exclude(fleet: &FleetHandle, member: &Member) -> bool {
    let pair = fleet.raft.status.borrow().voters.len() == 2;
    let excluded = pair
        && whoever_answers(&fleet.channels, member, fleet.timeouts.answer).await.is_none()
        && fleet.raft.exclude(member.id).await;
    if excluded {
        tracing::warn!(
            node = member.name,
            "removed the other voter; this node is now the only voter"
        );
    }
    excluded
}

/// Refuses a removal that would withdraw the last route of a routed VIP group. An unreachable director can be removed, so that it can be replaced.
async fn refuse_last_director(fleet: &FleetHandle, name: &str) -> Result<(), CallError> {
    let state = fleet.applied();
    let Some(member) = state.member_by_name(name) else { return Ok(()) };
    let group = state.document().routed().find(|vip| is_last(&state, vip, member));
    match group {
        Some(vip) if fleet.ask(member).await.is_ok() => {
            Err(CallError::LastDirector { name: name.to_owned(), group: vip.name.clone() })
        }
        _ => Ok(()),
    }
}

/// Refuses to remove the holder while its standbys could not serve. The only director can be removed.
async fn refuse_indispensable_holder(fleet: &FleetHandle, name: &str) -> Result<(), CallError> {
    if name != fleet.identity.name {
        return Ok(());
    }
    let (voters, answers) = fleet.voters_answers().await;
    let view = of_answers(&fleet.applied(), &voters, &answers);
    match view.outage(fleet.identity.id, Loss::Stop).filter(|_| view.directors.len() > 1) {
        // `before_removal` counts the voters that remain.
        None | Some(Outage::NoMajority) => Ok(()),
        Some(outage) => {
            Err(CallError::Indispensable { name: name.to_owned(), reason: outage.to_string() })
        }
    }
}

/// The routed VIP groups of that node, if its agent cannot withdraw them.
async fn still_announced(fleet: &FleetHandle, name: &str) -> Vec<String> {
    let state = fleet.applied();
    let Some(member) = state.member_by_name(name) else { return Vec::new() };
    let groups: Vec<String> = state
        .document()
        .routed()
        .filter(|vip| vip.routed.includes(member))
        .map(|vip| vip.name.clone())
        .collect();
    if groups.is_empty() || fleet.ask(member).await.is_ok() { Vec::new() } else { groups }
}

/// Names of the pools that have an address of that node, if it may be a real server.
fn pools_with(state: &State, name: &str) -> Vec<String> {
    let Some(member) = state.member_by_name(name).filter(|member| member.is_real_server()) else {
        return Vec::new();
    };
    let named = |pool: &&Pool| {
        state.real_servers(pool).iter().any(|real| member.addresses.contains(&real.address))
    };
    state.document().pools.iter().filter(named).map(|pool| pool.name.clone()).collect()
}

/// Refuses to remove a voter if the others would not be a majority without it. If this node leads and is the one to be removed, it hands the
/// leadership over and answers "not the leader", so that the call goes to its successor.
async fn before_removal(
    handover: &Handover,
    name: &str,
    deadline: Instant,
) -> Result<(), CallError> {
    let state = handover.fleet.applied();
    let Some(member) = state.member_by_name(name) else { return Ok(()) };
    let mut changes = handover.fleet.raft.status.clone();
    // A new leader has not heard from everybody yet.
    let spared = changes.wait_for(|status| !status.leading || can_spare(status, member.id));
    let spared = timeout_at(deadline.min(Instant::now() + HEARING), spared).await.is_ok();
    let status = handover.fleet.raft.status.borrow().clone();
    if !status.leading {
        return Err(CallError::NotLeader);
    }
    if !spared {
        let silent = status.voters.difference(&status.heard);
        let silent = silent.filter(|id| **id != member.id);
        let names =
            silent.map(|id| state.member(*id).map_or_else(|| id.to_string(), |m| m.name.clone()));
        return Err(CallError::Needed {
            name: name.to_owned(),
            silent: names.collect::<Vec<_>>().join(", "),
        });
    }
    if status.voters.len() < 2 || member.id != status.id {
        return Ok(());
    }
    vip_handover::before_stop(handover, deadline.min(Instant::now() + HANDOVER)).await;
    Err(CallError::NotLeader)
}

/// Waits until Raft's configuration no longer has that node.
async fn forgotten(fleet: &FleetHandle, id: NodeId, deadline: Instant) -> Result<(), CallError> {
    let mut status = fleet.raft.status.clone();
    let gone =
        status.wait_for(|status| !status.voters.contains(&id) && !status.learners.contains(&id));
    match timeout_at(deadline, gone).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(CallError::Stopping),
        Err(_) => Err(CallError::Unconfirmed { quorum: true }),
    }
}

/// Whether the fleet keeps a majority without that node: it has no vote, or a majority of the other voters is heard from. Removing the last voter is
/// refused by the state machine.
fn can_spare(status: &RaftStatus, id: NodeId) -> bool {
    let has_a_say = status.voters.len() > 1 && status.voters.contains(&id);
    !has_a_say || status.configuration().can_spare(id)
}
