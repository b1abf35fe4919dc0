//! Adds this director's own health check failures to the state that its kernel follows.
//!
//! *In*: the served state, and the results of this director's probes of routed pools. *Out*: both in one state. Events, notifications and service
//! registration speak for the whole fleet, and do not see these failures.

use std::sync::Arc;

use lvsmesh_core::health::LocalFailures;
use lvsmesh_core::health_probes::RoutedResults;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::raft::Applied;

/// The state with these failures.
pub(crate) fn overlay(mut served: Applied, failures: &Arc<LocalFailures>) -> Applied {
    if !failures.is_empty() {
        Arc::make_mut(&mut served.state).set_local_failures(Arc::clone(failures));
    }
    served
}

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(
    mut served: watch::Receiver<Applied>,
    mut results: watch::Receiver<RoutedResults>,
    onward: watch::Sender<Applied>,
    shutdown: CancellationToken,
) {
    loop {
        let failures = Arc::clone(&results.borrow_and_update().failures);
        let next = served.borrow_and_update().clone();
        onward.send_replace(overlay(next, &failures));
        let other = async { results.wait_for(|it| it.failures != failures).await.is_ok() };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            Ok(()) = served.changed() => {}
            true = other => {}
        }
    }
}
