//! Runs a real server's health checks once, outside their schedule. The result changes no state.

use std::net::SocketAddr;

use futures_util::future::join_all;
use lvsmesh_core::probes::queries;
use lvsmesh_core::state::State;
use tokio::sync::{mpsc, oneshot, watch};

use super::checks::Checks;
use super::connect::{ProbeResult, is_refusal};
use super::probe::run_probe;

/// Maximum number of requests that are queued, and of those that are running.
pub(super) const MAX_REQUESTS: usize = 64;

/// Why a real server's checks did not pass.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CheckFailure {
    /// Nothing listens on the port.
    #[error("its health check fails: {0}")]
    Refused(String),
    /// Any other failure, such as a timeout or a wrong answer. A working server has these now and then.
    #[error("its health check fails: {0}")]
    Failed(String),
    #[error("its health check cannot run: {0}")]
    NotRun(String),
}

/// Passes requests to the health checks that this node runs as the leader or a holder. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct OnDemandChecks(watch::Sender<Option<mpsc::Sender<CheckRequest>>>);

impl OnDemandChecks {
    /// Runs all checks of a real server, and returns the first failure.
    pub(crate) async fn check(&self, pool: &str, real_server: SocketAddr) -> Result<(), String> {
        let Some(failures) = self.check_if_started(pool, real_server).await else {
            return Err("the health checks have not started yet".to_owned());
        };
        failures.first().map_or(Ok(()), |failure| Err(failure.to_string()))
    }

    /// Returns all failures, or `None` if this node does not run the health checks.
    pub(crate) async fn check_if_started(
        &self,
        pool: &str,
        real_server: SocketAddr,
    ) -> Option<Vec<CheckFailure>> {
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
    reply: oneshot::Sender<Vec<CheckFailure>>,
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
                    ProbeResult::Healthy | ProbeResult::Weighted(_) => None,
                    ProbeResult::Failed(fault) if is_refusal(&fault) => {
                        Some(CheckFailure::Refused(fault))
                    }
                    ProbeResult::Failed(fault) => Some(CheckFailure::Failed(fault)),
                    ProbeResult::NotRun(reason) => Some(CheckFailure::NotRun(reason)),
                }
            });
        }
        async move {
            let _sent = self.reply.send(join_all(probes).await.into_iter().flatten().collect());
        }
    }
}
