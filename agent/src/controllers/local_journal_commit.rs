//! Keeps the served state in step with the log, and commits what the holder has decided without it.
//!
//! *In*: the applied state, and the journal of [`Serving`](crate::fleet::served_state::ServedState). *Out*: its commands, in order and with their original
//! times. If another node leads by then, only drains and overrides are sent there.

use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::state::{Journal, Pending, is_operators};
use lvsmesh_proto::convert::{decode_entry, encode_entry_at};
use lvsmesh_proto::internal::v1::MergeRequest;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::transport::channels::one_line;

/// Between two attempts.
const RETRY: Duration = Duration::from_millis(100);

/// Runs until `shutdown` is cancelled.
pub async fn run(fleet: FleetHandle, shutdown: CancellationToken) {
    let follow = async {
        let mut applied = fleet.raft.state.clone();
        applied.mark_changed();
        while applied.changed().await.is_ok() {
            fleet.serving.refresh();
        }
    };
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        _ = async { tokio::join!(follow, commit(&fleet)) } => {}
    }
}

async fn commit(fleet: &FleetHandle) {
    let serving = &fleet.serving;
    let mut view = serving.subscribe();
    loop {
        view.mark_unchanged();
        let Some(pending) = serving.first() else {
            if view.changed().await.is_err() {
                return;
            }
            continue;
        };
        let number = pending.number;
        match offer(fleet, pending).await {
            Ok(()) => serving.amend(|journal| journal.committed(number)),
            Err(reason) => {
                tracing::trace!(
                    reason,
                    "a change applied only on this node is not yet committed to the Raft log, retrying"
                );
                sleep(RETRY).await;
            }
        }
    }
}

async fn offer(
    fleet: &FleetHandle,
    Pending { unix_ms, command, .. }: Pending,
) -> Result<(), String> {
    if fleet.serving.commits() {
        // A new leader is detached for a moment longer, and then drops some of its results.
        if fleet.serving.is_detached() && matches!(command, Command::Health(_)) {
            return Err("this director's Raft log has only just recovered".to_owned());
        }
        return fleet
            .raft
            .propose_at(unix_ms, command)
            .await
            .map(drop)
            .map_err(|error| error.to_string());
    }
    let known = fleet.raft.status.borrow().leader;
    let leader = match fleet.raft.fault() {
        _ if fleet.serving.serves_alone() => None,
        // Raft's status stands still with the log.
        Some(_) => fleet.holder().await,
        None => known,
    };
    let leader = leader.filter(|leader| *leader != fleet.identity.id);
    let address =
        leader.and_then(|id| Some(fleet.applied().member(id)?.grpc)).ok_or("no leader")?;
    if !is_operators(&command) {
        fleet.serving.amend(Journal::forget_observations);
        return Ok(());
    }
    let request = MergeRequest {
        from: fleet.identity.id.0,
        entry: encode_entry_at(unix_ms, &command, "", 0, 0),
    };
    let answer = timeout(fleet.timeouts.leader, fleet.channels.peer(address).merge(request)).await;
    answer.map_err(|_| "no response")?.map(drop).map_err(|status| one_line(&status))
}

/// Commits a drain or an override that a former holder has taken.
pub(crate) async fn accept(fleet: &FleetHandle, request: &MergeRequest) -> Result<(), CallError> {
    let invalid = |field, reason: &str| CallError::Field { field, reason: reason.to_owned() };
    let sender = lvsmesh_core::model::NodeId(request.from);
    if !fleet.applied().member(sender).is_some_and(|member| member.is_director()) {
        return Err(invalid("from", "expected a director"));
    }
    let entry = decode_entry(&request.entry).ok().filter(|entry| is_operators(&entry.command));
    let entry = entry.ok_or_else(|| invalid("entry", "expected a drain or an override"))?;
    fleet.leader.propose(entry.command).await.map(drop)
}
