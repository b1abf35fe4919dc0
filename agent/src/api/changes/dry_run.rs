//! Previews the kernel operations that a change would cause on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::change::preview::{ProjectedState, dropped_connections, preview_ops};
use lvsmesh_core::command::Command;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::{Counters, NodePlan, Observed, Op, ServiceKey};
use lvsmesh_core::kernel_target::copy_roles::Obstacle;
use lvsmesh_core::kernel_target::{Holdings, plan_node_holding};
use lvsmesh_core::model::{Member, SetName};
use lvsmesh_core::state::State;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::{Kernel as _, KernelError, Linux, Scope, ipvs_missing};
use lvsmesh_proto::convert::decode_entry;
use lvsmesh_proto::v1;
use tokio::time::timeout;

use super::document_jobs;
use crate::blocking::queue;
use crate::fleet::calls::call_error::CallError;
use crate::reconcile::tenures::Tenures;
use crate::status::ipvs_table::{KernelReader, map_kernel_error};

/// Maximum number of kernel operations that a dry run lists per node. Programming an empty kernel can take more.
const MAX_LISTED_OPERATIONS: usize = 1000;

/// Maximum time to wait for this node to apply the requested revision.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

const ACTION_IN_ERROR_MESSAGE: &str = "compute the planned changes";

/// Computes the kernel changes that an encoded log entry would cause on this node, at another node's request. An empty
/// `entry` previews the current state.
pub(crate) async fn preview_entry(
    kernel: &KernelReader,
    entry: &[u8],
    revision: u64,
) -> Result<v1::PlannedNode, CallError> {
    let command = match entry {
        [] => None,
        entry => {
            let decoded = decode_entry(entry);
            let invalid_entry = |error| CallError::Field { field: "entry", reason: chain(&error) };
            Some(decoded.map_err(invalid_entry)?.command)
        }
    };
    preview_command(kernel, command, entry.len(), revision).await
}

/// Computes the kernel changes that `command` would cause on this node, starting from `revision`. `command_len` is
/// its encoded size.
pub(crate) async fn preview_command(
    kernel: &KernelReader,
    command: Option<Command>,
    command_len: usize,
    revision: u64,
) -> Result<v1::PlannedNode, CallError> {
    let internal_error =
        |reason: String| CallError::Internal { doing: ACTION_IN_ERROR_MESSAGE, reason };
    let mut applied = kernel.fleet.raft.state.clone();
    // If this node is still behind after the timeout, the change is rejected as stale.
    let reached = applied.wait_for(|applied| applied.state.revision() >= revision);
    drop(timeout(CATCH_UP_TIMEOUT, reached).await);
    let state = kernel.fleet.applied_state();
    let id = kernel.fleet.identity.id;
    let (document, holdings) =
        (state.document().clone(), Tenures::read(&kernel.fleet.lease).holdings());
    // The node keeps its sets, but releases a group that the change takes out of them.
    let mut copy_host = kernel.fleet.connections.host.borrow().clone();
    // A director without services has not looked for obstacles.
    copy_host.obstacle.take_if(|it| *it == Obstacle::NotReady);
    let has_foreign_services = !kernel.fleet.local.status().status.foreign.is_empty();
    let held_sets = Holdings {
        sets: holdings.sets.clone(),
        copy_host,
        has_foreign_services,
        ..Holdings::default()
    };
    let is_director = state.member(id).is_some_and(Member::is_director);
    let input_len = command_len + document_jobs::estimated_state_len(&state);
    let compute_plans = move || {
        let plan = |state: &State| plan_node_holding(state, id, &held_sets);
        let current_plan = if state.document().routed().next().is_some() {
            plan(&state)
        } else {
            NodePlan::default()
        };
        ProjectedState::new(&state, command)
            .map(|projected| (current_plan, [&projected.next, &projected.settled].map(plan)))
    };
    let (current_plan, plans) = queue::API.run(input_len, compute_plans).await?;

    let owned = kernel.owner_record.load().map_err(|error| internal_error(chain(&error)))?;
    let scope = Scope::for_plan(is_director || !owned.services.is_empty(), &plans[0], &owned);
    let kernel_error = |error| map_kernel_error(&kernel.fleet, ACTION_IN_ERROR_MESSAGE, error);
    let observed =
        Linux::open().map_err(kernel_error)?.observe(&scope).await.map_err(kernel_error)?;
    let preview = preview_ops(&observed, &owned, &plans);
    let mut withheld = preview.first.withheld;
    if observed.table.is_none() && plans.iter().any(|plan| !plan.table.is_empty()) {
        withheld.push(chain(&ipvs_missing()));
    }
    let mut counters = read_connection_counters(&observed).await.map_err(kernel_error)?;
    // The holder counts those.
    let copied = kernel.fleet.connections.received_services();
    counters.retain(|(service, _), _| !copied.contains(service));

    let operation = |op: &Op| v1::PlannedOperation {
        what: op.action.to_string(),
        kind: op.action.kind().to_owned(),
        reason: op.reason.clone(),
        connections_cut: dropped_connections(&op.action, &counters),
        later: false,
    };
    let routed: BTreeSet<&ServiceKey> = current_plan.director.routed_services().collect();
    let (mut routed_connections_cut, mut held_connections_cut) = (0, 0);
    for op in preview.first.ops.iter().chain(&preview.then) {
        let Some(key) = op.action.service() else { continue };
        let dropped = dropped_connections(&op.action, &counters);
        if routed.contains(key) {
            routed_connections_cut += dropped;
        } else if dropped > 0 && holdings.includes_service(&document, key) {
            held_connections_cut += dropped;
        }
    }
    let first = preview.first.ops.iter().map(operation);
    let later = preview.then.iter().map(|op| v1::PlannedOperation { later: true, ..operation(op) });
    let operations: Vec<_> = first.chain(later).collect();
    let named_holdings = holdings
        .sets
        .iter()
        .filter(|set| document.has_named_sets() && document.groups_in(set).next().is_some());
    Ok(v1::PlannedNode {
        node: kernel.fleet.identity.name.clone(),
        fault: String::new(),
        holding: holdings.sets.contains(&SetName::DEFAULT) && !document.has_only_named_sets(),
        held_sets: named_holdings.map(ToString::to_string).collect(),
        held_connections_cut: Some(held_connections_cut),
        routed_connections_cut,
        count: operations.len() as u64,
        connections_cut: operations.iter().map(|operation| operation.connections_cut).sum(),
        operations: operations.into_iter().take(MAX_LISTED_OPERATIONS).collect(),
        withheld,
        foreign: preview.first.foreign.iter().map(ToString::to_string).collect(),
    })
}

type ConnectionCounters = BTreeMap<(ServiceKey, SocketAddr), Counters>;

/// Reads the connection counters of each real server.
async fn read_connection_counters(observed: &Observed) -> Result<ConnectionCounters, KernelError> {
    if observed.table.as_ref().is_none_or(BTreeMap::is_empty) {
        return Ok(ConnectionCounters::new());
    }
    Ok(Ipvs::open().await?.list().await?.counters)
}
