//! Keeps the served state in step with the log, and commits what the holder has decided without it.
//!
//! *In*: the applied state, and the journal of [`Serving`](crate::fleet::served_state::ServedState). *Out*: its
//! commands in one entry, with their original times; one by one below cluster version 5. If another node leads by then,
//! only drains and overrides are sent there.

use std::time::Duration;

use lvsmesh_core::command::{Command, LocalChange, Merge};
use lvsmesh_core::state::{Journal, is_drain_or_override};
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::unix_ms;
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
        if serving.first().is_none() {
            if view.changed().await.is_err() {
                return;
            }
            continue;
        }
        match offer(fleet).await {
            Ok(()) => {}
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

/// The next entry with its time, and the journal's commands that it contains.
fn next_entry(fleet: &FleetHandle) -> Option<(u64, Command, Vec<LocalChange>)> {
    let merge = fleet.serving.merge();
    let first = merge.changes.first()?.clone();
    Some(match fleet.applied().allows(Feature::JournalMerge) {
        true => (unix_ms(), Command::Merge(merge.clone()), merge.changes),
        false => (first.unix_ms, first.command.clone(), vec![first]),
    })
}

async fn offer(fleet: &FleetHandle) -> Result<(), String> {
    let remove = |changes: &[LocalChange]| {
        fleet
            .serving
            .amend(|journal| changes.iter().for_each(|change| journal.committed(change.number)));
    };
    if fleet.serving.commits() {
        let Some((unix_ms, command, changes)) = next_entry(fleet) else { return Ok(()) };
        // A new leader is detached for a moment longer, and then drops some of its results.
        if fleet.serving.is_detached()
            && changes.iter().any(|it| matches!(it.command, Command::Health(_)))
        {
            return Err("this director's Raft log has only just recovered".to_owned());
        }
        fleet.raft.propose_at(unix_ms, command).await.map_err(|error| error.to_string())?;
        remove(&changes);
        return Ok(());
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
    let Some((unix_ms, command, changes)) = next_entry(fleet) else { return Ok(()) };
    if !changes.iter().all(|change| is_drain_or_override(&change.command)) {
        fleet.serving.amend(Journal::forget_observations);
        return Ok(());
    }
    let request = MergeRequest {
        from: fleet.identity.id.0,
        entry: encode_entry_at(unix_ms, &command, "", 0, 0),
    };
    let answer =
        timeout(fleet.timeouts.leader, fleet.channels.peer_client(address).merge(request)).await;
    answer.map_err(|_| "no response")?.map_err(|status| one_line(&status))?;
    if let (Command::Merge(_), Some(last)) = (&command, changes.last()) {
        // Until this node has applied the entry, its kernel would go back to the state without these changes.
        let _applied = timeout(fleet.timeouts.leader, fleet.serving.merged(last.number)).await;
    }
    remove(&changes);
    Ok(())
}

/// Commits the drains and overrides that a former holder has taken.
pub(crate) async fn accept(fleet: &FleetHandle, request: &MergeRequest) -> Result<(), CallError> {
    let valid = |command: &Command| {
        if let Command::Merge(Merge { changes, .. }) = command {
            changes.iter().all(|change| is_drain_or_override(&change.command))
        } else {
            // A sender that has not applied the new cluster version retries when it has.
            is_drain_or_override(command) && !fleet.applied().allows(Feature::JournalMerge)
        }
    };
    let entry = decode_entry(&request.entry).ok().filter(|entry| valid(&entry.command));
    let reason = "expected drains and overrides".to_owned();
    fleet
        .leader
        .propose(entry.ok_or(CallError::Field { field: "entry", reason })?.command)
        .await
        .map(drop)
}
