//! Reports whether this node is ready as a real server.
//!
//! Sends a `Ready` entry to the leader whenever the reconciler's report differs from this node's readiness in the
//! replicated state.

use std::time::Duration;

use lvsmesh_core::command::{Command, Readiness};
use lvsmesh_core::error_chain::chain;
use lvsmesh_proto::internal::v1::ReportRequest;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::reconcile::NodeReport;
use crate::telemetry::propagate;

/// Delay between attempts while no leader accepts the report.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Maximum time for a committed report to reach this node's own state before it is sent again.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Dependencies of the task that reports real server readiness.
#[derive(Clone, Debug)]
pub(crate) struct ReadinessReporter {
    pub(crate) fleet: FleetHandle,
    pub(crate) report: watch::Receiver<NodeReport>,
}

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(task: ReadinessReporter, shutdown: CancellationToken) {
    let mut reports = task.report.clone();
    let mut applied = task.fleet.raft.state.clone();
    loop {
        // Any change after this point wakes the wait below.
        reports.mark_unchanged();
        applied.mark_unchanged();
        let pending = unreported_readiness(&task);
        let sent = match &pending {
            None => true,
            Some(readiness) => {
                tokio::select! {
                    biased;
                    () = shutdown.cancelled() => return,
                    sent = send_readiness_report(&task.fleet, readiness) => sent,
                }
            }
        };
        if let Some(readiness) = pending.filter(|_| sent) {
            // Wait for the report to be applied locally. Otherwise each earlier entry that arrives would trigger a
            // resend, and a large fleet would report several times over.
            let replicated = async {
                applied
                    .wait_for(|it| it.state.readiness(readiness.node) == Some(&readiness))
                    .await
                    .is_ok()
            };
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                is_open = replicated => if !is_open { return },
                () = sleep(REPLICATION_TIMEOUT) => {}
            }
            continue;
        }
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = sleep(RETRY_DELAY), if !sent => {}
            changed = reports.changed() => if changed.is_err() { return },
            changed = applied.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns the readiness to report, or `None` if the replicated state already has it or this node is not a real server.
fn unreported_readiness(task: &ReadinessReporter) -> Option<Readiness> {
    // Other nodes reject reports from a machine that is not a member.
    if task.fleet.membership.non_member().is_some() {
        return None;
    }
    let node = task.fleet.identity.id;
    let state = task.fleet.raft.state.borrow().state.clone();
    if !state.member(node)?.is_real_server() {
        return None;
    }
    let report = task.report.borrow();
    // Before the first reconciliation, the report has only default values.
    if report.digest == 0 {
        return None;
    }
    // A node that has just joined has the member list but no document. An empty report would remove its traffic.
    if state.applied() == 0 || (report.revision == 0 && state.revision() > 0) {
        return None;
    }
    let items = Some(report.items.clone());
    let readiness =
        Readiness { node, digest: report.digest, fault: report.real_server_fault.clone(), items };
    (state.readiness(node) != Some(&readiness)).then_some(readiness)
}

async fn send_readiness_report(fleet: &FleetHandle, readiness: &Readiness) -> bool {
    let span = tracing::info_span!("report.ready", otel.kind = "client");
    propagate::set_parent(&span, &fleet.raft.state.borrow().traceparent);
    let context = CallContext::for_node(&fleet.identity.name);
    let result = async {
        let request = ReportRequest {
            readiness: Some(readiness.into()),
            addresses: None,
            traceparent: propagate::current_traceparent(),
        };
        let commit =
            || async { fleet.leader.propose(Command::Ready(readiness.clone())).await.map(drop) };
        fleet.leader.report(&context, request, commit).await
    }
    .instrument(span)
    .await;
    match (&result, &readiness.fault) {
        (Ok(()), None) => tracing::info!("reported to the leader: this real server is ready"),
        (Ok(()), Some(fault)) => {
            tracing::info!(%fault, "reported to the leader: this real server is not ready");
        }
        // Not logged, because the Raft status already reports the missing quorum.
        (Err(CallError::NoQuorum { .. }), _) => {}
        (Err(error), _) => {
            tracing::warn!(error = chain(error), "cannot report readiness to the leader, retrying");
        }
    }
    result.is_ok()
}
