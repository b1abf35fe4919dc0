//! Tells the fleet whether this node is ready as a real server.
//!
//! *In*: the reconciler's reports, and this node's readiness in the replicated state. *Out*: a `Ready` entry, sent to the leader, whenever the two differ.

use std::time::Duration;

use lvsmesh_core::command::{Command, Readiness};
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::chain;
use lvsmesh_proto::internal::v1::ReportRequest;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::reconcile::NodeReport;
use crate::telemetry::propagate;

/// Between attempts, while no leader takes the report.
const RETRY: Duration = Duration::from_millis(500);

/// How long a committed report may take to reach this node's own state before it is sent again.
const REPLICATION: Duration = Duration::from_secs(2);

/// What the readiness report is made of.
#[derive(Clone, Debug)]
pub struct ReadinessReporter {
    pub(crate) fleet: FleetHandle,
    pub(crate) report: watch::Receiver<NodeReport>,
}

/// Runs until `shutdown` is cancelled.
pub async fn run(task: ReadinessReporter, shutdown: CancellationToken) {
    let mut reports = task.report.clone();
    let mut applied = task.fleet.raft.state.clone();
    loop {
        // What changes from here on wakes the wait below.
        reports.mark_unchanged();
        applied.mark_unchanged();
        let due = due(&task);
        let sent = match &due {
            None => true,
            Some(readiness) => {
                tokio::select! {
                    biased;
                    () = shutdown.cancelled() => return,
                    sent = send(&task.fleet, readiness) => sent,
                }
            }
        };
        if let Some(readiness) = due.filter(|_| sent) {
            // Otherwise every earlier entry that arrives would repeat it, and a large fleet would report several times over.
            let arrived = async {
                applied
                    .wait_for(|it| it.state.readiness(readiness.node) == Some(&readiness))
                    .await
                    .is_ok()
            };
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                open = arrived => if !open { return },
                () = sleep(REPLICATION) => {}
            }
            continue;
        }
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = sleep(RETRY), if !sent => {}
            changed = reports.changed() => if changed.is_err() { return },
            changed = applied.changed() => if changed.is_err() { return },
        }
    }
}

/// The readiness to report; `None` if the replicated state has it already, or this node is no real server.
fn due(task: &ReadinessReporter) -> Option<Readiness> {
    // Others refuse the report of a machine that is not a member.
    if task.fleet.membership.non_member().is_some() {
        return None;
    }
    let node = task.fleet.identity.id;
    let state = task.fleet.raft.state.borrow().state.clone();
    if !state.member(node)?.is_real_server() {
        return None;
    }
    let report = task.report.borrow();
    // Before its first round the reconciler knows nothing: its report is the default one.
    if report.digest == 0 {
        return None;
    }
    // A node that has just joined knows the members and no document. An empty report would take its traffic away.
    if state.applied() == 0 || (report.revision == 0 && state.revision() > 0) {
        return None;
    }
    let items = state.allows(Feature::ItemReadiness).then(|| report.items.clone());
    let readiness =
        Readiness { node, digest: report.digest, fault: report.real_server_fault.clone(), items };
    (state.readiness(node) != Some(&readiness)).then_some(readiness)
}

async fn send(fleet: &FleetHandle, readiness: &Readiness) -> bool {
    let span = tracing::info_span!("report.ready", otel.kind = "client");
    propagate::set_parent(&span, &fleet.raft.state.borrow().traceparent);
    let context = CallContext::own(&fleet.identity.name);
    let answer = async {
        let request = ReportRequest {
            readiness: Some(readiness.into()),
            traceparent: propagate::current_traceparent(),
        };
        fleet
            .leader
            .call(
                &context,
                || async {
                    fleet.leader.propose(Command::Ready(readiness.clone())).await.map(drop)
                },
                async |channels, address| {
                    channels
                        .peer_client(address)
                        .report(context.request(request.clone()))
                        .await
                        .map(drop)
                },
            )
            .await
    }
    .instrument(span)
    .await;
    match answer {
        Ok(()) => {
            match &readiness.fault {
                None => {
                    tracing::info!("reported to the leader: this real server is ready");
                }
                Some(fault) => {
                    tracing::info!(%fault, "reported to the leader: this real server is not ready");
                }
            }
            true
        }
        // Without a quorum this would only repeat what Raft's status says.
        Err(CallError::NoQuorum { .. }) => false,
        Err(error) => {
            tracing::warn!(
                error = chain(&error),
                "cannot report readiness to the leader, retrying"
            );
            false
        }
    }
}
