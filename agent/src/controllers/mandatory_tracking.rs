//! Makes a director ineligible while a mandatory tracked item does not pass, and blocks its VIPs meanwhile.
//!
//! Runs apart from the reconciler, so that a slow reconciliation does not delay the release of the VIPs.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::failover::TICK;
use lvsmesh_core::kernel_planner::internal::{BlockedVips, Exclusion, blocked_vips};
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::fleet::local_service_health::FailoverState;
use crate::health::track::results::Tracked;
use crate::raft::Applied;
use crate::reconcile::NodeReport;
use crate::reconcile::exclusion_table::ExclusionTable;

/// Interval at which the nftables table is verified, and a failed change is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

const STILL_BLOCKING: &str =
    "it still drops packets to the VIPs because of a mandatory tracked item";

#[derive(Debug)]
pub(crate) struct MandatoryTracking {
    pub(crate) own_id: NodeId,
    pub(crate) tracked: watch::Receiver<Tracked>,
    pub(crate) served: watch::Receiver<Applied>,
    pub(crate) failover_state: watch::Receiver<FailoverState>,
    pub(crate) table: ExclusionTable,
    /// The reconciler's reports.
    pub(crate) reconciled: watch::Receiver<NodeReport>,
    /// Publishes those reports, marked ineligible while this director is excluded or blocks its VIPs.
    pub(crate) report: watch::Sender<NodeReport>,
}

#[derive(Debug, Default)]
struct TableStatus {
    /// Whether the table exists or is being changed. This director must not claim the VIPs meanwhile.
    is_blocking: bool,
    warning: Option<String>,
}

/// Runs until `shutdown` is cancelled, and then removes the nftables table.
pub(crate) async fn run(tracking: MandatoryTracking, shutdown: CancellationToken) {
    let status = watch::Sender::new(TableStatus::default());
    let forward = forward_reports(
        tracking.reconciled.clone(),
        tracking.tracked.clone(),
        status.subscribe(),
        tracking.report.clone(),
    );
    // In one task, so that no report is forwarded between the decision to block and the change of `status`.
    let (_, ()) = tokio::join!(
        shutdown.run_until_cancelled(forward),
        block_while_excluded(tracking, &status, &shutdown)
    );
}

async fn forward_reports(
    mut reconciled: watch::Receiver<NodeReport>,
    mut tracked: watch::Receiver<Tracked>,
    mut status: watch::Receiver<TableStatus>,
    report: watch::Sender<NodeReport>,
) {
    loop {
        tokio::select! {
            Ok(()) = reconciled.changed() => {}
            Ok(()) = tracked.changed() => {}
            Ok(()) = status.changed() => {}
            else => return,
        }
        let mut latest = reconciled.borrow_and_update().clone();
        latest.ineligible = latest
            .ineligible
            .or_else(|| tracked.borrow().ineligible_reason())
            .or_else(|| status.borrow().is_blocking.then(|| STILL_BLOCKING.to_owned()));
        latest.warnings.extend(status.borrow().warning.clone());
        report.send_replace(latest);
    }
}

async fn block_while_excluded(
    tracking: MandatoryTracking,
    status: &watch::Sender<TableStatus>,
    shutdown: &CancellationToken,
) {
    let MandatoryTracking { own_id, mut tracked, mut served, failover_state, mut table, .. } =
        tracking;
    let (mut exclusion, mut desired) = (Exclusion::None, BlockedVips::new());
    let mut next_check_at = Instant::now();
    loop {
        let is_excluded = tracked.borrow_and_update().ineligible_reason().is_some();
        let awaits_takeover = is_excluded && failover_state.borrow().view.awaits_takeover(own_id);
        exclusion = exclusion.step(raw_now(), is_excluded, awaits_takeover);
        let vips = if exclusion == Exclusion::Blocking {
            let state = Arc::clone(&served.borrow_and_update().state);
            blocked_vips(&state, own_id)
        } else {
            BlockedVips::new()
        };
        if vips != desired || Instant::now() >= next_check_at {
            desired = vips;
            update_table(&mut table, &desired, status).await;
            next_check_at = Instant::now() + CHECK_INTERVAL;
        }
        let is_handing_over = matches!(exclusion, Exclusion::HandingOver { .. });
        let needs_check = !desired.is_empty() || table.may_exist();
        tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            Ok(()) = tracked.changed() => {}
            Ok(()) = served.changed(), if exclusion == Exclusion::Blocking => {}
            () = sleep(TICK), if is_handing_over => {}
            () = sleep_until(next_check_at), if needs_check => {}
        }
    }
    update_table(&mut table, &BlockedVips::new(), status).await;
}

/// Makes the table block `vips`, and publishes the outcome. Logs a repeated failure only once.
async fn update_table(
    table: &mut ExclusionTable,
    vips: &BlockedVips,
    status: &watch::Sender<TableStatus>,
) {
    // A table that may not exist counts only until a removal has failed, because `nft` may never work here.
    let is_changing = !vips.is_empty() || (table.may_exist() && status.borrow().warning.is_none());
    if is_changing {
        status.send_if_modified(|status| !std::mem::replace(&mut status.is_blocking, true));
    }
    let warning = table.block_vips(vips).await;
    let is_blocking = table.is_known_to_exist();
    status.send_if_modified(|status| {
        if let Some(warning) = warning.as_deref().filter(|_| warning != status.warning) {
            tracing::warn!(warning, "cannot update the nftables rules of mandatory tracking");
        }
        let has_changed = status.is_blocking != is_blocking || status.warning != warning;
        *status = TableStatus { is_blocking, warning };
        has_changed
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn director_is_ineligible_until_its_vips_are_unblocked() {
        let reconciled =
            watch::Sender::new(NodeReport { ineligible: None, ..NodeReport::default() });
        let tracked = watch::Sender::new(Tracked::default());
        let status = watch::Sender::new(TableStatus::default());
        let (report, mut published) = watch::channel(NodeReport::default());
        let forward = forward_reports(
            reconciled.subscribe(),
            tracked.subscribe(),
            status.subscribe(),
            report,
        );
        let steps = async {
            status.send_replace(TableStatus { is_blocking: true, warning: None });
            published.changed().await.unwrap();
            assert_eq!(published.borrow().ineligible.as_deref(), Some(STILL_BLOCKING));

            status.send_replace(TableStatus { is_blocking: false, warning: Some("no nft".into()) });
            published.changed().await.unwrap();
            assert_eq!(published.borrow().ineligible, None);
            assert_eq!(published.borrow().warnings, ["no nft"]);
        };
        tokio::select! {
            () = forward => panic!("it ended"),
            () = steps => {}
        }
    }
}
