//! What a change would have this node do to its kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::change_preview::{Ahead, cut, foresee};
use lvsmesh_core::command::Command;
use lvsmesh_core::kernel_planner::place;
use lvsmesh_core::model::Member;
use lvsmesh_core::plan::NodePlan;
use lvsmesh_core::plan::{Counters, Observed, Op, ServiceKey};
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::{Kernel as _, KernelError, Linux, Scope, chain, ipvs_missing};
use lvsmesh_proto::convert::decode_entry;
use lvsmesh_proto::v1;
use tokio::time::timeout;

use crate::fleet::call_error::CallError;
use crate::lease::Tenure;
use crate::status::ipvs_table::KernelReader;
use crate::status::ipvs_table::failed;

/// What people read of one node. A kernel that is set up anew has more.
const SHOWN: usize = 1000;

/// An entry that the asking node knows may take so long to get here.
const LATE: Duration = Duration::from_secs(2);

const DOING: &str = "compute the planned changes";

/// Answers another node.
pub(super) async fn asked(
    kernel: &KernelReader,
    entry: &[u8],
    revision: u64,
) -> Result<v1::PlannedNode, CallError> {
    let command = match entry {
        [] => None,
        entry => {
            let read = decode_entry(entry);
            let field = |error| CallError::Field { field: "entry", reason: chain(&error) };
            Some(read.map_err(field)?.command)
        }
    };
    own(kernel, command, revision).await
}

/// Works it out for this node, as of that revision.
pub(super) async fn own(
    kernel: &KernelReader,
    command: Option<Command>,
    revision: u64,
) -> Result<v1::PlannedNode, CallError> {
    let internal = |reason: String| CallError::Internal { doing: DOING, reason };
    let mut applied = kernel.fleet.raft.state.clone();
    // One that is behind for longer says so by refusing the change.
    let reached = applied.wait_for(|applied| applied.state.revision() >= revision);
    drop(timeout(LATE, reached).await);
    let state = kernel.fleet.applied();
    let id = kernel.fleet.identity.id;
    let holding = *kernel.fleet.lease.tenure.borrow() != Tenure::None;
    let director = state.member(id).is_some_and(Member::is_director);
    let ahead = move || {
        let now = if state.document().routed().next().is_some() {
            place(&state, id, holding)
        } else {
            NodePlan::default()
        };
        Ahead::of(&state, command).map(|ahead| (now, ahead.plans(id, holding)))
    };
    let plans =
        tokio::task::spawn_blocking(ahead).await.map_err(|error| internal(chain(&error)))?;
    let (now, plans) = plans?;

    let owned = kernel.owned.load().map_err(|error| internal(chain(&error)))?;
    let scope = Scope::of(director || !owned.services.is_empty(), &plans[0], &owned);
    let refused = |error| failed(&kernel.fleet, DOING, error);
    let observed = Linux::open().map_err(refused)?.observe(&scope).await.map_err(refused)?;
    let foreseen = foresee(&observed, &owned, &plans);
    let mut withheld = foreseen.first.withheld;
    if observed.table.is_none() && plans.iter().any(|plan| !plan.table.is_empty()) {
        withheld.push(chain(&ipvs_missing()));
    }
    let counted = match counted(&observed).await {
        Ok(counted) => counted,
        Err(error) => return Err(refused(error)),
    };

    let operation = |op: &Op, later| v1::PlannedOperation {
        what: op.action.to_string(),
        kind: op.action.kind().to_owned(),
        reason: op.reason.clone(),
        connections_cut: cut(&op.action, &counted),
        later,
    };
    let routed: BTreeSet<&ServiceKey> = now.director.routed_services().collect();
    let of_routed = foreseen
        .first
        .ops
        .iter()
        .chain(&foreseen.then)
        .filter(|op| op.action.service().is_some_and(|key| routed.contains(key)));
    let routed_connections_cut = of_routed.map(|op| cut(&op.action, &counted)).sum();
    let first = foreseen.first.ops.iter().map(|op| operation(op, false));
    let all: Vec<_> = first.chain(foreseen.then.iter().map(|op| operation(op, true))).collect();
    Ok(v1::PlannedNode {
        node: kernel.fleet.identity.name.clone(),
        fault: String::new(),
        holding,
        routed_connections_cut,
        count: all.len() as u64,
        connections_cut: all.iter().map(|operation| operation.connections_cut).sum(),
        operations: all.into_iter().take(SHOWN).collect(),
        withheld,
        foreign: foreseen.first.foreign.iter().map(ToString::to_string).collect(),
    })
}

type Counted = BTreeMap<(ServiceKey, SocketAddr), Counters>;

/// The connections of each real server.
async fn counted(observed: &Observed) -> Result<Counted, KernelError> {
    if observed.table.as_ref().is_none_or(BTreeMap::is_empty) {
        return Ok(Counted::new());
    }
    Ok(Ipvs::open().await?.list().await?.counters)
}
