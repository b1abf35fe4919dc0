//! Keeps the served state up to date with the Raft log, and commits the changes that the holder applied only locally.
//!
//! The commands in the journal of [`ServedState`](crate::fleet::changes::served_state::ServedState) are committed in
//! one entry with their original timestamps. If another node is the leader by then, only drains and overrides are sent
//! to it, and it fetches the good results and the moves.

mod healed_split;

use std::time::Duration;

use lvsmesh_core::command::{Command, LocalChange, Merge};
use lvsmesh_core::model::Member;
use lvsmesh_core::state::{Journal, is_drain_or_override};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::convert::{decode_entry, encode_entry_at};
use lvsmesh_proto::internal::v1::MergeRequest;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::node_status::uncommitted_discovery;
use crate::transport::channels::one_line;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(fleet: FleetHandle, shutdown: CancellationToken) {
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
        _ = async { tokio::join!(follow, commit_journal(&fleet), healed_split::run(&fleet)) } => {}
    }
}

async fn commit_journal(fleet: &FleetHandle) {
    let serving = &fleet.serving;
    let mut view = serving.subscribe();
    loop {
        view.mark_unchanged();
        if serving.oldest_uncommitted_change().is_none() {
            if view.changed().await.is_err() {
                return;
            }
            continue;
        }
        if let Err(reason) = commit_next_entry(fleet).await {
            tracing::trace!(
                reason,
                "a change applied only on this node is not yet committed to the Raft log, retrying"
            );
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the entry that commits the local journal, and the changes in it.
fn next_entry_to_commit(fleet: &FleetHandle) -> Option<(Command, Vec<LocalChange>)> {
    let merge = fleet.serving.pending_merge();
    (!merge.changes.is_empty()).then(|| (Command::Merge(merge.clone()), merge.changes))
}

async fn commit_next_entry(fleet: &FleetHandle) -> Result<(), String> {
    let mark_committed = |changes: &[LocalChange]| {
        fleet.serving.modify_journal(|journal| {
            changes.iter().for_each(|change| journal.committed(change.number));
        });
    };
    if fleet.serving.can_commit() {
        if *fleet.serving.has_served_alone.borrow() {
            return Err("the other directors may have better results".to_owned());
        }
        let Some((command, changes)) = next_entry_to_commit(fleet) else { return Ok(()) };
        // A new leader stays detached for a moment, and then discards some of its health check results.
        if fleet.serving.is_detached()
            && changes
                .iter()
                .any(|it| matches!(it.command, Command::Health(_) | Command::Suspect(_)))
        {
            return Err("this director's Raft log has only just recovered".to_owned());
        }
        fleet.raft.propose(command).await.map_err(|error| error.to_string())?;
        mark_committed(&changes);
        return Ok(());
    }
    let known_leader = fleet.raft.status.borrow().leader;
    let leader = match fleet.raft.fault() {
        _ if fleet.serving.may_apply_locally() => None,
        // The Raft status is stale while the log has failed.
        Some(_) => fleet.find_holder().await,
        None => known_leader,
    };
    let leader = leader.filter(|leader| *leader != fleet.identity.id);
    let leader =
        leader.and_then(|id| fleet.applied_state().member(id).cloned()).ok_or("no leader")?;
    if fleet.serving.has_uncommitted_discovery() && !has_fresh_discovery(fleet, &leader).await {
        return Err("the leader has not committed its own discovery results".to_owned());
    }
    let Some((command, changes)) = next_entry_to_commit(fleet) else { return Ok(()) };
    if !changes.iter().all(|change| is_drain_or_override(&change.command)) {
        let is_offering = *fleet.serving.has_served_alone.borrow();
        if is_offering && !fleet.query_status(&leader).await.is_ok_and(|it| !it.has_served_alone) {
            return Err("the leader has not fetched this node's results".to_owned());
        }
        fleet.serving.has_served_alone.send_replace(false);
        fleet.serving.modify_journal(Journal::forget_observations);
        return Ok(());
    }
    let request = MergeRequest {
        from: fleet.identity.id.0,
        entry: encode_entry_at(unix_ms(), &command, "", 0, 0),
    };
    let response =
        timeout(fleet.timeouts.leader, fleet.channels.peer_client(leader.grpc).merge(request))
            .await;
    response.map_err(|_| "no response")?.map_err(|status| one_line(&status))?;
    if let Some(last) = changes.last() {
        // Wait until this node has applied the entry. Otherwise its kernel would briefly revert these changes.
        let _applied =
            timeout(fleet.timeouts.leader, fleet.serving.wait_for_merge(last.number)).await;
    }
    mark_committed(&changes);
    Ok(())
}

/// Whether `leader` has read every discovery source, and this node has applied the results or never will.
async fn has_fresh_discovery(fleet: &FleetHandle, leader: &Member) -> bool {
    fleet.query_status(leader).await.is_ok_and(|it| {
        let is_applied = fleet.raft.status.borrow().applied >= it.applied;
        it.has_read_sources
            && uncommitted_discovery(&it).next().is_none()
            && (is_applied || fleet.raft.fault().is_some())
    })
}

/// On the leader: commits the drains and overrides that a former holder applied locally.
pub(crate) async fn handle_merge_request(
    fleet: &FleetHandle,
    request: &MergeRequest,
) -> Result<(), CallError> {
    let is_valid = |command: &Command| {
        matches!(command, Command::Merge(Merge { changes, .. })
            if changes.iter().all(|change| is_drain_or_override(&change.command)))
    };
    let entry = decode_entry(&request.entry).ok().filter(|entry| is_valid(&entry.command));
    let reason = "expected drains and overrides".to_owned();
    let entry = entry.ok_or(CallError::Field { field: "entry", reason })?;
    fleet.leader.propose(entry.command).await.map(drop)
}
