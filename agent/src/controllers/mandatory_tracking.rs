//! Makes a director ineligible while a mandatory tracked item does not pass.

use tokio::sync::watch;

use crate::health::track::results::Tracked;
use crate::reconcile::NodeReport;

/// Forwards the reconciler's reports to `report`, marked ineligible while a mandatory tracked item does not pass. Runs
/// as a separate task, so that a slow reconciliation does not delay the release of the VIPs.
pub(crate) async fn run(
    mut reconciled: watch::Receiver<NodeReport>,
    mut tracked: watch::Receiver<Tracked>,
    report: watch::Sender<NodeReport>,
) {
    loop {
        tokio::select! {
            Ok(()) = reconciled.changed() => {}
            Ok(()) = tracked.changed() => {}
            else => return,
        }
        let mut latest = reconciled.borrow_and_update().clone();
        latest.ineligible = latest.ineligible.or_else(|| tracked.borrow().ineligible_reason());
        report.send_replace(latest);
    }
}
