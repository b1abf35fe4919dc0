//! Batches real servers' readiness reports into log entries, because all of them report at once after a document
//! change.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lvsmesh_core::command::{Command, Readiness};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::handle::FleetHandle;

/// Minimum time to collect reports for one batch.
const MIN_BATCH_WINDOW: Duration = Duration::from_millis(50);

/// The batch window grows with the number of members, because every entry is replicated to all of them.
const BATCH_WINDOW_PER_MEMBER: Duration = Duration::from_millis(1);

/// In a fleet of at most this many members, each report is proposed immediately.
const MAX_UNBATCHED_MEMBERS: usize = 8;

const MAX_REPORTS_PER_ENTRY: usize = 1000;

type ResultSender = oneshot::Sender<Result<(), String>>;

/// Collects readiness reports, so that several are committed in one log entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadinessBatcher(Arc<Mutex<Vec<(Readiness, ResultSender)>>>);

impl ReadinessBatcher {
    /// Submits a report and waits until it is committed.
    pub(crate) async fn submit(
        &self,
        fleet: &FleetHandle,
        readiness: Readiness,
    ) -> Result<(), CallError> {
        let state = fleet.applied_state();
        if state.members().len() <= MAX_UNBATCHED_MEMBERS {
            return fleet.leader.propose(Command::Ready(readiness)).await.map(drop);
        }
        let fleet = fleet.clone();
        let propose = move |command| {
            let fleet = fleet.clone();
            async move {
                let proposed = fleet.leader.propose(command).await;
                proposed.map(drop).map_err(|error| error.to_string())
            }
        };
        let members = u32::try_from(state.members().len()).unwrap_or(u32::MAX);
        let window = MIN_BATCH_WINDOW.max(BATCH_WINDOW_PER_MEMBER * members);
        self.submit_batched(readiness, window, propose).await
    }

    /// Batches a report with those that arrive within `window` of the batch's first report.
    async fn submit_batched<P, F>(
        &self,
        readiness: Readiness,
        window: Duration,
        propose: P,
    ) -> Result<(), CallError>
    where
        P: Fn(Command) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), String>> + Send,
    {
        let (result_tx, result_rx) = oneshot::channel();
        let is_first = {
            let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            waiting.push((readiness, result_tx));
            waiting.len() == 1
        };
        if is_first {
            let batcher = self.clone();
            tokio::spawn(async move {
                sleep(window).await;
                batcher.flush(propose).await;
            });
        }
        match result_rx.await {
            Ok(Ok(())) => Ok(()),
            // The node will send the report again to the then current leader.
            Ok(Err(_)) | Err(_) => Err(CallError::NotLeader),
        }
    }

    async fn flush<F: Future<Output = Result<(), String>>>(&self, propose: impl Fn(Command) -> F) {
        let waiting = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let mut waiting = waiting.into_iter().peekable();
        while waiting.peek().is_some() {
            let (reports, senders): (Vec<_>, Vec<_>) =
                waiting.by_ref().take(MAX_REPORTS_PER_ENTRY).unzip();
            let outcome = propose(Command::Reports(reports)).await;
            for sender in senders {
                // A node that stopped waiting will send its report again.
                let _sent = sender.send(outcome.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::NodeId;

    use super::*;

    #[tokio::test]
    async fn reports_share_a_log_entry_only_when_they_arrive_within_batch_window() {
        let (reports, entries) = (ReadinessBatcher::default(), Arc::new(Mutex::new(Vec::new())));
        let report = async |node| {
            let entries = Arc::clone(&entries);
            let readiness = Readiness { node: NodeId(node), digest: 0, fault: None, items: None };
            let propose = move |command| {
                let Command::Reports(reports) = command else { panic!("{command:?}") };
                entries.lock().unwrap().push(reports.len());
                async { Ok(()) }
            };
            reports.submit_batched(readiness, MIN_BATCH_WINDOW, propose).await.unwrap();
        };
        // The fourth report is sent only after the first three are committed.
        tokio::join!(report(1), report(2), report(3));
        report(4).await;
        assert_eq!(*entries.lock().unwrap(), [3, 1]);
    }
}
