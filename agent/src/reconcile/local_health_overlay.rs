//! Adds this director's local health check failures to the state that the reconciler applies.
//!
//! The failures come from this director's probes for routed groups and failover sets. Events, notifications and service
//! registration describe the whole fleet, so they do not see these failures.

use std::sync::Arc;

use lvsmesh_core::health::LocalFailures;
use lvsmesh_core::probes::RoutedResults;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::raft::Applied;

/// Returns the replicated state with this director's own health check failures added.
pub(crate) fn with_local_failures(mut served: Applied, failures: &Arc<LocalFailures>) -> Applied {
    if !failures.is_empty() {
        Arc::make_mut(&mut served.state).set_local_failures(Arc::clone(failures));
    }
    served
}

/// Republishes the state with the local failures on every change, until `shutdown` is cancelled.
pub(crate) async fn run(
    mut served: watch::Receiver<Applied>,
    mut results: watch::Receiver<RoutedResults>,
    output: watch::Sender<Applied>,
    shutdown: CancellationToken,
) {
    loop {
        let failures = Arc::clone(&results.borrow_and_update().failures);
        let next = served.borrow_and_update().clone();
        output.send_replace(with_local_failures(next, &failures));
        let failures_changed =
            async { results.wait_for(|it| it.failures != failures).await.is_ok() };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            Ok(()) = served.changed() => {}
            true = failures_changed => {}
        }
    }
}
