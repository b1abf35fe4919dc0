//! Reverts the routes and rules of an unconfirmed change on this director if its deadline has passed without a rollback
//! in the Raft log. Those routes and rules may be what disconnects this director from the other voters.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::change::auto_rollback::{Countdown, CountdownAction, with_reverted_routing};
use lvsmesh_core::command::Command;
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use lvsmesh_proto::internal::v1::ReportRevertRequest;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::raft::Applied;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Publishes the state for routes and rules, reverted if a change is not confirmed in time. Ends when Raft exits.
pub(crate) async fn run(
    fleet: FleetHandle,
    routing: watch::Sender<Applied>,
    reverted_revision: watch::Sender<Option<u64>>,
) {
    tokio::select! {
        () = publish_routing_state(&fleet, &routing, &reverted_revision) => {}
        () = report_reverts(&fleet, reverted_revision.subscribe()) => {}
    }
}

async fn publish_routing_state(
    fleet: &FleetHandle,
    routing: &watch::Sender<Applied>,
    reverted_revision: &watch::Sender<Option<u64>>,
) {
    let (mut applied, mut countdown) = (fleet.raft.state.clone(), Countdown::default());
    // The revision whose deadline passed while this node held a set, and the state to route by instead.
    let mut overdue: Option<(u64, Option<Arc<_>>)> = None;
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        let (revision, awaits_confirmation) = (state.revision(), state.pending_change().is_some());
        overdue = overdue.filter(|(overdue, _)| awaits_confirmation && *overdue == revision);
        let expired = matches!(
            countdown.poll(raw_now(), state.pending_change(), None),
            Some(CountdownAction::Back(_))
        );
        if expired && overdue.is_none() && !fleet.held_sets().is_empty() {
            overdue = Some((revision, with_reverted_routing(&state).map(Arc::new)));
        }
        let reverted_state =
            overdue.as_ref().and_then(|(_, reverted_state)| reverted_state.clone());
        let reverted = reverted_state.is_some().then_some(revision);
        if reverted_revision.send_if_modified(|it| std::mem::replace(it, reverted) != reverted)
            && reverted_state.is_some()
        {
            tracing::warn!(
                revision,
                "the change was not confirmed; reverting its routes and rules on this director"
            );
        }
        routing
            .send_replace(Applied { state: reverted_state.unwrap_or(state), ..Applied::default() });
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            () = sleep(CHECK_INTERVAL), if awaits_confirmation => {}
        }
    }
}

/// Reports a local revert to the leader, because a restarted leader restarts its countdown and would still accept a
/// confirmation.
async fn report_reverts(fleet: &FleetHandle, mut reverted_revision: watch::Receiver<Option<u64>>) {
    while reverted_revision.wait_for(Option::is_some).await.is_ok() {
        // A leader that can commit usually rolls back by itself meanwhile.
        sleep(CHECK_INTERVAL * 2).await;
        let Some(revision) = *reverted_revision.borrow() else { continue };
        let context = CallContext::for_node(&fleet.identity.name);
        let request = ReportRevertRequest { id: fleet.identity.id.0, revision };
        let call = fleet.leader.call(
            &context,
            || handle_revert_report(fleet, request),
            async |channels, address| {
                channels.peer_client(address).report_revert(request).await.map(drop)
            },
        );
        if let Err(error) = call.await {
            tracing::debug!(%error, "cannot report the reverted routes and rules, retrying");
        }
    }
}

/// On the leader: rolls the revision back, unless it is no longer awaiting confirmation.
pub(crate) async fn handle_revert_report(
    fleet: &FleetHandle,
    request: ReportRevertRequest,
) -> Result<(), CallError> {
    let state = fleet.applied_state();
    let name = state.member(NodeId(request.id)).map_or("", |member| member.name.as_str());
    let reason = format!("it was not confirmed in time, and {name} reverted its routes and rules");
    let decision = CountdownAction::Back(reason).into_update(format!("node/{name}"), unix_ms());
    let command = Command::Confirmation { revision: request.revision, update: decision };
    fleet.leader.propose(command).await.map(drop)
}
