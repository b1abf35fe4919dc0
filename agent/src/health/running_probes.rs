//! The probes that are under way: starts those that are due, and records what they find.

use lvsmesh_core::health_probes::{Change, Query};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::checks::Checks;
use super::connect::ProbeResult;
use super::probe::{Probe, finished, made};
use super::tcp_probe::TcpConnect;

/// Dropping it ends them all.
pub(super) struct InFlight {
    /// So many at once; others that are due wait.
    most: usize,
    tasks: JoinSet<(Query, ProbeResult)>,
    /// Those of the last batch that only connect. On a LAN they are answered before the next batch starts; the rest then become tasks.
    knocks: Vec<(Query, Probe, TcpConnect)>,
    /// When the knocks are looked at, if there are any.
    look: Option<Instant>,
}

impl InFlight {
    pub(super) fn new(most: usize) -> Self {
        Self { most, tasks: JoinSet::new(), knocks: Vec::new(), look: None }
    }

    /// Waits until a probe is due or has ended, and deals with it. Returns the real servers of which there is news. Cancelling it loses nothing.
    pub(super) async fn step(&mut self, checks: &mut Checks) -> Vec<Change> {
        let wake = self.look.or_else(|| checks.deadline().filter(|_| self.tasks.len() < self.most));
        let mut changes = Vec::new();
        tokio::select! {
            biased;
            Some(probed) = self.tasks.join_next() => match probed {
                Ok((query, found)) => changes = checks.record(&query, found),
                Err(error) => tracing::error!(%error, "a health check task panicked"),
            },
            () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {
                self.collect(checks, &mut changes);
                self.start(checks, &mut changes);
            }
            else => std::future::pending().await,
        }
        changes
    }

    fn collect(&mut self, checks: &mut Checks, changes: &mut Vec<Change>) {
        if self.knocks.is_empty() {
            return;
        }
        let answers = TcpConnect::answers(self.knocks.iter().map(|(.., knock)| knock));
        for ((query, probe, knock), answer) in
            std::mem::take(&mut self.knocks).into_iter().zip(answers)
        {
            match answer {
                Some(found) => changes.extend(self.settle(checks, query, found)),
                None => self.spawn(checks, query, finished(probe, knock)),
            }
        }
    }

    fn start(&mut self, checks: &mut Checks, changes: &mut Vec<Change>) {
        for (query, probe) in checks.start(self.most - self.tasks.len()) {
            if !probe.only_connects() {
                self.spawn(checks, query, made(probe));
                continue;
            }
            match TcpConnect::at(&probe.target) {
                Ok(knock) => self.knocks.push((query, probe, knock)),
                Err(found) => changes.extend(self.settle(checks, query, found)),
            }
        }
        self.look = (!self.knocks.is_empty()).then(|| checks.batch(checks.now()));
    }

    /// Records a result that took no task, unless it is a failure that needs a second opinion.
    fn settle(&mut self, checks: &mut Checks, query: Query, found: ProbeResult) -> Vec<Change> {
        if matches!(found, ProbeResult::Failed(_)) && checks.second_opinion(&query).is_some() {
            self.spawn(checks, query, std::future::ready(found));
            return Vec::new();
        }
        checks.record(&query, found)
    }

    fn spawn(
        &mut self,
        checks: &Checks,
        query: Query,
        probe: impl Future<Output = ProbeResult> + Send + 'static,
    ) {
        match checks.second_opinion(&query) {
            Some(second) => self.tasks.spawn(async move { (query, second.beside(probe).await) }),
            None => self.tasks.spawn(async move { (query, probe.await) }),
        };
    }
}
