//! Moves a named failover set for an operator. The call goes to the set's holder, and needs no leader or quorum.

use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::failover::{FleetView, MoveStep};
use lvsmesh_core::membership::missing_vote_reason;
use lvsmesh_core::model::{Member, NodeId, SetName};
use lvsmesh_core::state::State;
use lvsmesh_core::vip_engine::MoveError;
use lvsmesh_proto::v1::{FailoverRequest, FailoverResponse};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use crate::fleet::calls::call_error::{CallError, require_member};
use crate::fleet::calls::leader_forwarding::{CallContext, map_remote_status};
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::fleet_view::set_view;
use crate::fleet::reports::node_status::successful_responses;
use crate::transport::channels::one_line;

/// Maximum wait for the target to apply the holder's revision and restore its priority, or for a repaired link to be
/// tested again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Serves a `Failover` call for a VIP group in the named `set`.
pub(crate) async fn failover(
    fleet: &FleetHandle,
    context: &CallContext,
    set: &SetName,
    request: FailoverRequest,
) -> Result<FailoverResponse, CallError> {
    if let Some(non_member) = fleet.membership.non_member() {
        return Err(CallError::NoMember(non_member));
    }
    if context.forwarded && request.audit_only {
        fleet.record_audit_entry(context, command_line(&request)).await?;
        return Ok(FailoverResponse::default());
    }
    if context.forwarded {
        return move_from_this_node(fleet, context, set, &request).await;
    }
    if request.audit_only || request.for_removal {
        let field = if request.audit_only { "audit_only" } else { "for_removal" };
        return Err(CallError::Field { field, reason: "only agents may set it".to_owned() });
    }
    let (state, responses) = (fleet.applied_state(), fleet.query_directors().await);
    let holders = successful_responses(&responses).filter(|(_, status)| status.holds(set));
    // If the set is split between the target and another director, that one has to move.
    let holder = holders
        .filter_map(|(id, _)| state.member(id))
        .min_by_key(|holder| holder.name == request.to)
        .ok_or_else(|| CallError::NoSetHolder { set: set.to_string() })?;
    let response = call_holder(fleet, context, holder, set, request.clone()).await?;
    record_in_history(fleet, context, FailoverRequest { to: response.to.clone(), ..request }).await;
    Ok(response)
}

/// Has `member` hand over its named sets. One that stays is released with a priority-0 advert when the node loses its
/// vote, so a failure is only logged.
pub(crate) async fn hand_over_before_removal(
    fleet: &FleetHandle,
    context: &CallContext,
    member: &Member,
) {
    let state = fleet.applied_state();
    let document = state.document();
    if !member.is_director() || document.named_sets().next().is_none() {
        return;
    }
    let Ok(status) = fleet.query_status(member).await else { return };
    let mut handovers = Vec::new();
    for set in document.named_sets() {
        let group = document.groups_in(set).next().filter(|_| status.holds(set));
        let Some(vip) = group.map(|vip| vip.name.clone()) else { continue };
        let request = FailoverRequest { vip, for_removal: true, ..FailoverRequest::default() };
        handovers.push(async move {
            if let Err(error) = call_holder(fleet, context, member, set, request).await {
                tracing::warn!(node = member.name, %set, %error, "cannot hand over a failover set before the removal");
            }
        });
    }
    join_all(handovers).await;
}

async fn call_holder(
    fleet: &FleetHandle,
    context: &CallContext,
    holder: &Member,
    set: &SetName,
    request: FailoverRequest,
) -> Result<FailoverResponse, CallError> {
    if holder.id == fleet.identity.id {
        return move_from_this_node(fleet, context, set, &request).await;
    }
    let mut client = fleet.channels.control_client(holder);
    let result = timeout_at(context.deadline, client.failover(context.request(request))).await;
    let status = match result.unwrap_or_else(|_| Err(Status::cancelled("request timed out"))) {
        Ok(response) => return Ok(response.into_inner()),
        Err(status) => status,
    };
    let (name, address, reason) = (holder.name.clone(), holder.grpc, one_line(&status));
    let error = map_remote_status(status);
    Err(if matches!(error, CallError::NotLeader) {
        CallError::Unreachable { name, address, reason }
    } else if matches!(error, CallError::Unconfirmed { .. }) {
        CallError::SetMoveUnconfirmed { set: set.to_string(), holder: name }
    } else {
        error
    })
}

async fn move_from_this_node(
    fleet: &FleetHandle,
    context: &CallContext,
    set: &SetName,
    request: &FailoverRequest,
) -> Result<FailoverResponse, CallError> {
    let from = &fleet.identity.name;
    let no_holder_error = || CallError::NoSetHolder { set: set.to_string() };
    if !fleet.local.status().holds(set) {
        return Err(no_holder_error());
    }
    tracing::info!(%set, to = request.to, author = context.author, "failover requested");
    let handover = async {
        let target = wait_for_target(fleet, set, request).await?;
        fleet.announce_manual_set_move(set, target.id).await;
        if target.id == fleet.identity.id {
            return Ok((target.name, false));
        }
        let reason = match request.for_removal {
            true => format!("{from} is being removed by {}", context.author),
            false => format!("requested by {}", context.author),
        };
        let connections_copied = fleet.hand_over_connections(set, target.id).await;
        match fleet.move_set(set, target.id, reason).await {
            Ok(()) => Ok((target.name, connections_copied)),
            Err(MoveError::NotHolder) => Err(no_holder_error()),
            Err(error) => Err(CallError::Unfit { name: target.name, reason: error.to_string() }),
        }
    };
    let (to, connections_copied) =
        timeout_at(context.deadline, handover).await.unwrap_or_else(|_| {
            Err(CallError::SetMoveUnconfirmed { set: set.to_string(), holder: from.clone() })
        })?;
    Ok(FailoverResponse {
        from: from.clone(),
        to,
        connections_copied,
        failover_set: set.as_str().to_owned(),
        ..FailoverResponse::default()
    })
}

/// Returns the target of the request, once this node can hand the set to it without a gap.
async fn wait_for_target(
    fleet: &FleetHandle,
    set: &SetName,
    request: &FailoverRequest,
) -> Result<Member, CallError> {
    let (own_id, started_at) = (fleet.identity.id, Instant::now());
    loop {
        let (state, voters) = (fleet.applied_state(), fleet.raft.status.borrow().voters.clone());
        let mut queried: Vec<Member> =
            state.members().filter(|it| it.is_director()).cloned().collect();
        queried.retain(|it| request.to.is_empty() || it.id == own_id || it.name == request.to);
        let responses = fleet.query_nodes(queried).await;
        let view = set_view(&state, &voters, set, &responses);
        let target = choose_target(&state, &view, own_id, request)?;
        let has_timed_out = started_at.elapsed() >= CATCH_UP_TIMEOUT;
        match view.next_move_step(own_id, target.id, request.for_removal, has_timed_out) {
            MoveStep::Begin => return Ok(target.clone()),
            MoveStep::Wait => sleep(POLL_INTERVAL).await,
            MoveStep::Refuse => {
                let reason = "it lacks the holder's revision, or exchanges no lease datagrams with the holder";
                return Err(CallError::Unfit {
                    name: target.name.clone(),
                    reason: reason.to_owned(),
                });
            }
        }
    }
}

/// Returns the requested director, or else the best one, if it could hold and keep the set.
fn choose_target<'a>(
    state: &'a State,
    view: &FleetView,
    holder: NodeId,
    request: &FailoverRequest,
) -> Result<&'a Member, CallError> {
    let target = match request.to.as_str() {
        "" => view
            .best_other(holder)
            .and_then(|id| state.member(id))
            .ok_or_else(|| no_target_error(state, view, holder))?,
        name => require_member(state, name)?,
    };
    let objection = view.objection(holder, target.id).filter(|_| !request.for_removal);
    match ineligible_reason(view, target).or(objection.map(|fault| fault.sentence)) {
        Some(reason) => Err(CallError::Unfit { name: target.name.clone(), reason }),
        None => Ok(target),
    }
}

fn ineligible_reason(view: &FleetView, member: &Member) -> Option<String> {
    let reason = match view.nodes.get(&member.id) {
        _ if !member.is_director() => "it is not a director",
        _ if !view.voters.contains(&member.id) => missing_vote_reason(view.voters.len()),
        _ if !view.directors.contains(&member.id) => "it is not in the set's `directors`",
        None => "it is unreachable",
        Some(node) => &node.ineligible.as_ref()?.sentence,
    };
    Some(reason.to_owned())
}

fn no_target_error(state: &State, view: &FleetView, holder: NodeId) -> CallError {
    let others = state.members().filter(|member| member.is_director() && member.id != holder);
    let reasons: Vec<String> = others
        .filter_map(|member| Some(format!("{}: {}", member.name, ineligible_reason(view, member)?)))
        .collect();
    let reason = if reasons.is_empty() {
        "there is no other director".to_owned()
    } else {
        reasons.join("; ")
    };
    CallError::NoEligibleDirector { reason }
}

/// Has the leader record a finished move. Without a working log, the move has no audit entry.
async fn record_in_history(fleet: &FleetHandle, context: &CallContext, request: FailoverRequest) {
    let request = FailoverRequest { audit_only: true, ..request };
    let has_leader = fleet.raft.status.borrow().has_working_leader();
    let deadline = context.deadline.min(Instant::now() + fleet.timeouts.answer);
    let context = CallContext { deadline, ..context.clone() };
    let on_leader = || fleet.record_audit_entry(&context, command_line(&request));
    let record = fleet.leader.call(&context, on_leader, async |channels, address| {
        let forwarded = context.request(request.clone());
        channels.control_client(address).failover(forwarded).await.map(drop)
    });
    if !has_leader || record.await.is_err() {
        let command = command_line(&request);
        tracing::warn!(
            command,
            author = context.author,
            "the failover may be missing from the history"
        );
    }
}

fn command_line(request: &FailoverRequest) -> String {
    format!("failover --vip {} --to {}", request.vip, request.to)
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::failover::NodeView;
    use lvsmesh_core::failover::director_ranking::Programs;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, active_active};
    use lvsmesh_core::node_fault::NodeFault;

    /// Returns the target that `lvs-2` chooses for `db`, or its error, after `change` to the view of `lvs-1`.
    fn choose(to: &str, for_removal: bool, change: fn(&mut NodeView)) -> String {
        let state = TestFleet::with_document(active_active::document()).state;
        let responses = active_active::responses(active_active::statuses());
        let mut view = set_view(&state, &[LVS_1, LVS_2].into(), &SetName::new("db"), &responses);
        change(view.nodes.get_mut(&LVS_1).unwrap());
        let request = FailoverRequest { to: to.into(), for_removal, ..FailoverRequest::default() };
        choose_target(&state, &view, LVS_2, &request)
            .map_or_else(|error| error.to_string(), |it| it.name.clone())
    }

    #[test]
    fn target_must_be_an_eligible_director_of_the_set() {
        assert_eq!(choose("", false, |_| {}), "lvs-1");
        assert_eq!(choose("lvs-2", false, |_| {}), "lvs-2");
        assert_eq!(choose("lvs-9", false, |_| {}), "node `lvs-9` not found");
        assert!(choose("web-1", false, |_| {}).ends_with("it is not a director"));
        let stop =
            |node: &mut NodeView| node.ineligible = Some(NodeFault::unclassified("it is stopping"));
        assert_eq!(
            choose("lvs-1", true, stop),
            "node `lvs-1` cannot hold the VIPs: it is stopping"
        );
        assert_eq!(
            choose("", false, stop),
            "no other director can hold the VIPs: lvs-1: it is stopping"
        );
    }

    #[test]
    fn only_a_removal_moves_a_set_to_a_worse_director() {
        let fail = |node: &mut NodeView| {
            node.fitness.programs = Programs::Fail(NodeFault::unclassified("mysqld is down"));
        };
        assert_eq!(choose("", false, fail), "node `lvs-1` cannot hold the VIPs: mysqld is down");
        assert_eq!(choose("", true, fail), "lvs-1");
    }
}
