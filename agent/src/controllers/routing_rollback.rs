//! Reverts the routes and rules of an unconfirmed change on this director when its deadline has passed and the log has
//! not rolled it back: they may be what cuts this director off from the log.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::auto_rollback::{Countdown, CountdownAction, with_reverted_routing};
use lvsmesh_core::command::Command;
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use lvsmesh_proto::internal::v1::ReportRevertRequest;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::node_faults::NodeFaults;
use crate::raft::Applied;

const INTERVAL: Duration = Duration::from_millis(500);

/// Sends to `routing` the state from which routes and rules are installed, until the raft thread ends.
pub(crate) async fn run(
    fleet: FleetHandle,
    routing: watch::Sender<Applied>,
    faults: watch::Sender<NodeFaults>,
) {
    tokio::select! {
        () = follow(&fleet, &routing, &faults) => {}
        () = report(&fleet, faults.subscribe()) => {}
    }
}

async fn follow(
    fleet: &FleetHandle,
    routing: &watch::Sender<Applied>,
    faults: &watch::Sender<NodeFaults>,
) {
    let (mut applied, mut countdown) = (fleet.raft.state.clone(), Countdown::default());
    // The revision whose deadline this node has passed as the holder, and what it routes by instead.
    let mut overdue: Option<(u64, Option<Arc<_>>)> = None;
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        let (revision, pending) = (state.revision(), state.pending_change().is_some());
        overdue = overdue.filter(|(overdue, _)| pending && *overdue == revision);
        let expired = matches!(
            countdown.poll(raw_now(), state.pending_change(), None),
            Some(CountdownAction::Back(_))
        );
        if expired && overdue.is_none() && fleet.serving.holds() {
            overdue = Some((revision, with_reverted_routing(&state).map(Arc::new)));
        }
        let view = overdue.as_ref().and_then(|(_, view)| view.clone());
        let reverted = view.is_some().then_some(revision);
        if faults.send_if_modified(|it| std::mem::replace(&mut it.reverted, reverted) != reverted)
            && view.is_some()
        {
            tracing::warn!(
                revision,
                "the change was not confirmed; reverting its routes and rules on this director"
            );
        }
        routing.send_replace(Applied { state: view.unwrap_or(state), ..Applied::default() });
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            () = sleep(INTERVAL), if pending => {}
        }
    }
}

/// A restarted leader counts down again, and would still accept a confirmation.
async fn report(fleet: &FleetHandle, mut faults: watch::Receiver<NodeFaults>) {
    while faults.wait_for(|faults| faults.reverted.is_some()).await.is_ok() {
        // A leader that can commit usually rolls back by itself meanwhile.
        sleep(INTERVAL * 2).await;
        let Some(revision) = faults.borrow().reverted else { continue };
        let (context, request) = (
            CallContext::own(&fleet.identity.name),
            ReportRevertRequest { id: fleet.identity.id.0, revision },
        );
        let call = fleet.leader.call(
            &context,
            || accept(fleet, request),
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
pub(crate) async fn accept(
    fleet: &FleetHandle,
    request: ReportRevertRequest,
) -> Result<(), CallError> {
    let name = fleet
        .applied()
        .member(NodeId(request.id))
        .map(|member| member.name.clone())
        .unwrap_or_default();
    let why = format!("it was not confirmed in time, and {name} reverted its routes and rules");
    let fate = CountdownAction::Back(why).into_update(format!("node/{name}"), unix_ms());
    fleet.leader.propose(Command::Trial { revision: request.revision, fate }).await.map(drop)
}
