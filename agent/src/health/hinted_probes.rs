//! Runs the probes that hints start. [`Suspects`](lvsmesh_core::probes::Suspects) selects them.

use lvsmesh_core::model::NodeId;
use lvsmesh_core::probes::{Hint, HintedProbe};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::checks::Checks;
use super::connect::ProbeResult;
use super::probe::run_probe;

/// The hinted probes in flight. Dropping the value cancels them.
pub(super) struct HintedProbes {
    hints: broadcast::Receiver<(NodeId, Hint)>,
    tasks: JoinSet<(HintedProbe, ProbeResult)>,
}

impl HintedProbes {
    pub(super) fn new(checks: &Checks) -> Self {
        Self { hints: checks.resources.hints.subscribe(), tasks: JoinSet::new() }
    }

    /// Waits for a hint, a result, or the `deadline` of the suspects. Cancel-safe.
    pub(super) async fn next_event(&mut self, deadline: Option<Instant>) -> Event {
        tokio::select! {
            biased;
            Some(Ok((probe, result))) = self.tasks.join_next() => Event::Finished(probe, result),
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => Event::Due,
            received = self.hints.recv() => match received {
                Ok((node, hint)) => Event::Hint(node, hint),
                Err(RecvError::Lagged(_) | RecvError::Closed) => Event::Due,
            },
        }
    }

    pub(super) fn handle(&mut self, event: Event, checks: &mut Checks) {
        match event {
            Event::Hint(node, hint) => checks.suspects.hint(node, hint),
            Event::Finished(probe, ProbeResult::Failed(failure)) => {
                checks.suspects.record_hinted(probe, Some(&failure));
            }
            Event::Finished(probe, _) => checks.suspects.record_hinted(probe, None),
            Event::Due => self.start_due_probes(checks),
        }
    }

    fn start_due_probes(&mut self, checks: &mut Checks) {
        // The regular probes may use half of the file descriptors, and these a quarter.
        let limit = checks.resources.max_in_flight().div_ceil(2).saturating_sub(self.tasks.len());
        let now = checks.now();
        for hinted in checks.suspects.step(&checks.scheduler, now, limit) {
            let probe = run_probe(checks.build_probe(&hinted.query));
            let hedged = checks.second_opinion(&hinted.query);
            self.tasks.spawn(async move {
                match hedged {
                    Some(hedged) => (hinted, hedged.without_head_start().run(probe).await),
                    None => (hinted, probe.await),
                }
            });
        }
    }
}

pub(super) enum Event {
    Hint(NodeId, Hint),
    Finished(HintedProbe, ProbeResult),
    Due,
}
