//! Starts the probes that are due, and records their results.

use lvsmesh_core::probes::{Change, Query};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::checks::Checks;
use super::connect::ProbeResult;
use super::probe::{Probe, finish_tcp_probe, run_probe};
use super::tcp_probe::TcpConnect;

/// The probes in flight. Dropping the value cancels them.
pub(super) struct InFlight {
    /// Maximum number of concurrent probes. Further due probes wait.
    max_in_flight: usize,
    tasks: JoinSet<(Query, ProbeResult)>,
    /// Plain TCP connects of the last batch. On a LAN they complete before the next batch starts. Any that are
    /// still pending then become tasks.
    tcp_connects: Vec<(Query, Probe, TcpConnect)>,
    /// When to poll `tcp_connects`. `None` if there are none.
    poll_connects_at: Option<Instant>,
}

impl InFlight {
    pub(super) fn new(max_in_flight: usize) -> Self {
        Self {
            max_in_flight,
            tasks: JoinSet::new(),
            tcp_connects: Vec::new(),
            poll_connects_at: None,
        }
    }

    /// Waits until a probe is due or finishes, handles that event, and returns the health changes. Cancel-safe.
    pub(super) async fn process_next_event(&mut self, checks: &mut Checks) -> Vec<Change> {
        let wake_at = self
            .poll_connects_at
            .or_else(|| checks.next_batch_at().filter(|_| self.tasks.len() < self.max_in_flight));
        let mut changes = Vec::new();
        tokio::select! {
            biased;
            Some(first) = self.tasks.join_next() => {
                // Probes finish in batches, and each return makes the caller register all its wakers and timers anew.
                let others = std::iter::from_fn(|| self.tasks.try_join_next());
                for joined in std::iter::once(first).chain(others) {
                    match joined {
                        Ok((query, result)) => changes.extend(checks.record_result(&query, result)),
                        Err(error) => tracing::error!(%error, "a health check task panicked"),
                    }
                }
            }
            () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {
                self.poll_tcp_connects(checks, &mut changes);
                self.start_due_probes(checks, &mut changes);
            }
            else => std::future::pending().await,
        }
        changes
    }

    fn poll_tcp_connects(&mut self, checks: &mut Checks, changes: &mut Vec<Change>) {
        if self.tcp_connects.is_empty() {
            return;
        }
        let results =
            TcpConnect::poll_all(self.tcp_connects.iter().map(|(.., tcp_connect)| tcp_connect));
        let connects = std::mem::take(&mut self.tcp_connects);
        for ((query, probe, tcp_connect), polled) in connects.into_iter().zip(results) {
            match polled {
                Some(result) => changes.extend(self.record_inline_result(checks, query, result)),
                None => self.spawn_probe_task(checks, query, finish_tcp_probe(probe, tcp_connect)),
            }
        }
    }

    fn start_due_probes(&mut self, checks: &mut Checks, changes: &mut Vec<Change>) {
        for (query, probe) in checks.take_due_probes(self.max_in_flight - self.tasks.len()) {
            if !probe.is_plain_tcp() {
                self.spawn_probe_task(checks, query, run_probe(probe));
                continue;
            }
            match TcpConnect::start(&probe.target) {
                Ok(tcp_connect) => self.tcp_connects.push((query, probe, tcp_connect)),
                Err(result) => changes.extend(self.record_inline_result(checks, query, result)),
            }
        }
        self.poll_connects_at =
            (!self.tcp_connects.is_empty()).then(|| checks.batch_start(checks.now()));
    }

    /// Records a result obtained without a task. A failure that needs a second opinion spawns a task instead.
    fn record_inline_result(
        &mut self,
        checks: &mut Checks,
        query: Query,
        result: ProbeResult,
    ) -> Vec<Change> {
        if matches!(result, ProbeResult::Failed(_)) && checks.second_opinion(&query).is_some() {
            self.spawn_probe_task(checks, query, std::future::ready(result));
            return Vec::new();
        }
        checks.record_result(&query, result)
    }

    fn spawn_probe_task(
        &mut self,
        checks: &Checks,
        query: Query,
        probe: impl Future<Output = ProbeResult> + Send + 'static,
    ) {
        match checks.second_opinion(&query) {
            Some(hedged) => self.tasks.spawn(async move { (query, hedged.run(probe).await) }),
            None => self.tasks.spawn(async move { (query, probe.await) }),
        };
    }
}
