//! Reads the latest results of a real server's health checks. The replicated state has only the changes of health.

use lvsmesh_core::time::millis;
use lvsmesh_proto::internal::v1::{LastCheck, LastChecksRequest, LastChecksResponse};
use tokio::sync::{mpsc, oneshot, watch};

use super::checks::Checks;

/// Maximum number of queued requests. Further ones get no result, so that they cannot delay the probes.
const MAX_REQUESTS: usize = 16;

/// Passes requests to the health checks that this node runs as the leader or a holder. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastChecks(watch::Sender<Option<mpsc::Sender<ResultRequest>>>);

impl LastChecks {
    /// Returns no results if this node does not run the health checks.
    pub(crate) async fn read(&self, request: LastChecksRequest) -> LastChecksResponse {
        let Some(queue) = self.0.borrow().clone() else { return LastChecksResponse::default() };
        let (reply, results) = oneshot::channel();
        // A request that is not queued is dropped, which ends the wait.
        drop(queue.try_send(ResultRequest { request, reply }));
        LastChecksResponse { checks: results.await.unwrap_or_default() }
    }

    pub(super) fn open_queue(&self) -> mpsc::Receiver<ResultRequest> {
        let (sender, receiver) = mpsc::channel(MAX_REQUESTS);
        self.0.send_replace(Some(sender));
        receiver
    }
}

#[derive(Debug)]
pub(super) struct ResultRequest {
    request: LastChecksRequest,
    reply: oneshot::Sender<Vec<LastCheck>>,
}

impl ResultRequest {
    pub(super) fn answer(self, checks: &Checks) {
        let Ok(address) = self.request.real_server.parse() else { return };
        let server_checks = checks.scheduler.checks_of(&self.request.pool, address);
        let results = server_checks.iter().filter_map(|(query, check)| {
            let (at, result) = check.last_result()?;
            Some(LastCheck {
                kind: query.settings.kind.name().to_owned(),
                age_ms: millis(checks.now().since(*at)),
                failure: result.clone().err(),
            })
        });
        let _sent = self.reply.send(results.collect());
    }
}
