//! Reports the addresses that this machine has besides those with which it joined.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::fleet::address_report::{AddressReporter, MAX_REPORTED_ADDRESSES};
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::machine_addresses;
use lvsmesh_proto::internal::v1::{AddressReport, ReportRequest};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;

/// How often the addresses are read. A new revision has them read at once.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(fleet: FleetHandle, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(report_changes(&fleet)).await;
}

async fn report_changes(fleet: &FleetHandle) {
    let (mut reporter, started_at) = (AddressReporter::default(), Instant::now());
    let mut applied = fleet.raft.state.clone();
    loop {
        let revision = fleet.applied_state().revision();
        let now = Mono::default().after(started_at.elapsed());
        if let Some(addresses) = due_report(fleet, &mut reporter, now).await {
            let report = AddressReport::new(fleet.identity.id, &addresses);
            match submit(fleet, &CallContext::for_node(&fleet.identity.name), &report).await {
                Ok(()) => {
                    reporter.record_report(now);
                    tracing::info!(?addresses, "reported this machine's further addresses");
                }
                // Not logged, because the Raft status already reports the missing quorum.
                Err(CallError::NoQuorum { .. }) => {}
                Err(error) => {
                    tracing::warn!(
                        error = chain(&error),
                        "cannot report this machine's addresses, retrying"
                    );
                }
            }
        }
        let changed = applied.wait_for(|it| it.state.revision() != revision);
        if timeout(POLL_INTERVAL, changed).await.is_ok_and(|changed| changed.is_err()) {
            return;
        }
    }
}

async fn due_report(
    fleet: &FleetHandle,
    reporter: &mut AddressReporter,
    now: Mono,
) -> Option<BTreeSet<IpAddr>> {
    let state = fleet.applied_state();
    // A node that has just joined has the member list, but neither the document nor its earlier report.
    let is_ready = state.applied() > 0 && fleet.membership.non_member().is_none();
    if !is_ready || !state.rules().accepts_address_reports {
        return None;
    }
    // This may wait for the kernel's RTNL lock. A failed read must not withdraw any address.
    let machine = spawn_blocking(machine_addresses).await.ok()?.ok()?;
    // The newest state knows every VIP that the reconciler may have added meanwhile.
    let state = fleet.applied_state();
    let member = state.member(fleet.identity.id)?;
    reporter.update(now, &state, member, machine.iter().map(|(_, address)| address.addr()))
}

/// Has the leader commit the report of this node, or of one whose identity the caller has checked.
pub(crate) async fn submit(
    fleet: &FleetHandle,
    context: &CallContext,
    report: &AddressReport,
) -> Result<(), CallError> {
    let request = ReportRequest { addresses: Some(report.clone()), ..ReportRequest::default() };
    fleet.leader.report(context, request, || commit(fleet, report)).await
}

async fn commit(fleet: &FleetHandle, report: &AddressReport) -> Result<(), CallError> {
    let invalid = |reason: String| CallError::Field { field: "addresses", reason };
    let count = report.addresses.len();
    if count > MAX_REPORTED_ADDRESSES {
        return Err(invalid(format!(
            "{count} addresses exceed the limit of {MAX_REPORTED_ADDRESSES}"
        )));
    }
    let (node, addresses) = report.parse().map_err(|error| invalid(error.to_string()))?;
    // A node that is behind the log repeats its report. A new leader may be behind too.
    fleet.leader.confirm().await?;
    let state = fleet.applied_state();
    if *state.reported_addresses(node) == addresses {
        return Ok(());
    }
    fleet.leader.propose(Command::Addresses { node, addresses }).await.map(drop)
}
