//! Runs a real server's health checks once, outside their schedule. The result changes no state.

use std::net::SocketAddr;

use futures_util::future::join_all;
use lvsmesh_core::health_probes::queries;
use lvsmesh_core::state::State;
use tokio::sync::{mpsc, oneshot, watch};

use super::checks::Checks;
use super::connect::ProbeResult;
use super::probe::run_probe;

/// Maximum number of requests that are queued, and of those that are running.
pub(super) const MAX_REQUESTS: usize = 64;

/// Passes requests to the health checks that this node runs as the leader or a holder. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct OnDemandChecks(watch::Sender<Option<mpsc::Sender<CheckRequest>>>);

impl OnDemandChecks {
    /// Runs all checks of a real server, and returns the first failure.
    pub(crate) async fn check(&self, pool: &str, real_server: SocketAddr) -> Result<(), String> {
        let result = self.check_if_started(pool, real_server).await;
        result.unwrap_or_else(|| Err("the health checks have not started yet".to_owned()))
    }

    /// Returns `None` if this node does not run the health checks.
    pub(crate) async fn check_if_started(
        &self,
        pool: &str,
        real_server: SocketAddr,
    ) -> Option<Result<(), String>> {
        let queue = self.0.borrow().clone()?;
        let (reply, result) = oneshot::channel();
        queue.send(CheckRequest { pool: pool.to_owned(), real_server, reply }).await.ok()?;
        result.await.ok()
    }

    pub(super) fn open_queue(&self) -> mpsc::Receiver<CheckRequest> {
        let (sender, receiver) = mpsc::channel(MAX_REQUESTS);
        self.0.send_replace(Some(sender));
        receiver
    }
}

#[derive(Debug)]
pub(super) struct CheckRequest {
    pool: String,
    real_server: SocketAddr,
    reply: oneshot::Sender<Result<(), String>>,
}

impl CheckRequest {
    /// Returns the task that runs the probes and replies.
    pub(super) fn prepare(
        self,
        checks: &Checks,
        state: &State,
    ) -> impl Future<Output = ()> + use<> {
        let mut probes = Vec::new();
        for query in queries(state, &self.pool, self.real_server).unwrap_or_default() {
            let (probe, hedged) =
                (run_probe(checks.build_probe(&query)), checks.second_opinion(&query));
            probes.push(async move {
                let result = match hedged {
                    Some(hedged) => hedged.run(probe).await,
                    None => probe.await,
                };
                match result {
                    ProbeResult::Healthy | ProbeResult::Weighted(_) => Ok(()),
                    ProbeResult::Failed(fault) => Err(format!("its health check fails: {fault}")),
                    ProbeResult::NotRun(reason) => {
                        Err(format!("its health check cannot run: {reason}"))
                    }
                }
            });
        }
        async move {
            let _sent = self.reply.send(join_all(probes).await.into_iter().collect());
        }
    }
}
