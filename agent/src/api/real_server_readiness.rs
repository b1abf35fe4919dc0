//! What realservers say of themselves, put into the log together: after a change of the document all of them report within a moment.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lvsmesh_core::command::{Command, Readiness};
use lvsmesh_core::version::Feature;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;

/// So long others are waited for.
const GATHER: Duration = Duration::from_millis(50);

/// In a large fleet they are waited for this long for each member, because every entry is sent to all of them.
const GATHER_PER_MEMBER: Duration = Duration::from_millis(1);

/// In a fleet of up to so many machines each report is an entry of its own, at once.
const FEW: usize = 8;

/// As many fit into one entry.
const MOST: usize = 1000;

type Answer = oneshot::Sender<Result<(), String>>;

/// Reports that wait for others.
#[derive(Clone, Debug, Default)]
pub(super) struct Reports(Arc<Mutex<Vec<(Readiness, Answer)>>>);

impl Reports {
    /// Takes a report, and returns when it is committed.
    pub(super) async fn take(
        &self,
        fleet: &FleetHandle,
        readiness: Readiness,
    ) -> Result<(), CallError> {
        let state = fleet.applied();
        if state.members().len() <= FEW || !state.allows(Feature::Deltas) {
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
        self.gather(readiness, GATHER.max(GATHER_PER_MEMBER * members), propose).await
    }

    /// Puts a report into one entry with those that come within `window` of the first.
    async fn gather<P, F>(
        &self,
        readiness: Readiness,
        window: Duration,
        propose: P,
    ) -> Result<(), CallError>
    where
        P: Fn(Command) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), String>> + Send,
    {
        let (answer, answered) = oneshot::channel();
        let first = {
            let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            waiting.push((readiness, answer));
            waiting.len() == 1
        };
        if first {
            let reports = self.clone();
            tokio::spawn(async move {
                sleep(window).await;
                reports.send(propose).await;
            });
        }
        match answered.await {
            Ok(Ok(())) => Ok(()),
            // The node reports again, to whoever leads then.
            Ok(Err(_)) | Err(_) => Err(CallError::NotLeader),
        }
    }

    async fn send<F: Future<Output = Result<(), String>>>(&self, propose: impl Fn(Command) -> F) {
        let waiting = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let mut waiting = waiting.into_iter().peekable();
        while waiting.peek().is_some() {
            let (reports, answers): (Vec<_>, Vec<_>) = waiting.by_ref().take(MOST).unzip();
            let outcome = propose(Command::Reports(reports)).await;
            for answer in answers {
                // Whoever gave up reports again.
                let _gone = answer.send(outcome.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::NodeId;

    use super::*;

    #[tokio::test]
    async fn those_that_are_ready_together_share_an_entry_and_the_first_does_not_wait_for_the_last()
    {
        let (reports, entries) = (Reports::default(), Arc::new(Mutex::new(Vec::new())));
        let report = async |node| {
            let entries = Arc::clone(&entries);
            let readiness = Readiness { node: NodeId(node), digest: 0, fault: None, items: None };
            let propose = move |command| {
                let Command::Reports(reports) = command else { panic!("{command:?}") };
                entries.lock().unwrap().push(reports.len());
                async { Ok(()) }
            };
            reports.gather(readiness, GATHER, propose).await.unwrap();
        };
        // The last one is ready only after the others are known to be.
        tokio::join!(report(1), report(2), report(3));
        report(4).await;
        assert_eq!(*entries.lock().unwrap(), [3, 1]);
    }
}
