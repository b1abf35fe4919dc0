//! Keeps the results of an ended run of the health checks or of discovery out of the served state.
//!
//! A result builds on the served state: a failed discovery read, for example, repeats the last known real servers. When
//! a split network heals, the node adopts another holder's results and restarts both controllers. Aborting a task does
//! not stop it before its next `await`, so the task could still overwrite what was adopted.

use lvsmesh_core::command::Command;
use tokio::sync::watch;

use super::{ServedState, Servers};
use crate::fleet::changes::leader_task::Proposer;

/// Submits the results of one run of the health checks or of discovery. The run ends at the next recheck.
#[derive(Clone, Debug)]
pub(crate) struct Observer {
    serving: ServedState,
    rechecks: watch::Receiver<Servers>,
}

impl Observer {
    /// Starts a run, which ends with the first recheck that `rechecks` has not seen.
    pub(crate) const fn new(serving: ServedState, rechecks: watch::Receiver<Servers>) -> Self {
        Self { serving, rechecks }
    }

    fn ensure_current(&self) -> Result<(), String> {
        match self.rechecks.has_changed() {
            Ok(false) => Ok(()),
            Ok(true) | Err(_) => Err("the result is older than the last recheck".to_owned()),
        }
    }
}

impl Proposer for Observer {
    async fn propose(&self, command: Command) -> Result<(), String> {
        self.ensure_current()?;
        if let Some(outcome) = self.serving.try_commit(&command).await {
            return outcome.map_err(|error| error.to_string());
        }
        self.serving.refresh();
        // An adoption holds this lock too, so it either sees this result or has already ended the run.
        let mut local = self.serving.lock();
        self.ensure_current()?;
        let outcome = self.serving.append_to_journal(&mut local, command);
        outcome.map(drop).map_err(|error| error.to_string())
    }

    fn is_replicating(&self) -> bool {
        self.serving.is_replicating()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::mpsc;
    use std::time::Duration;

    use lvsmesh_core::command::{Discovered, SourceStatus};
    use lvsmesh_core::model::{Discovery, FileSource, PoolSource, RealServer};
    use lvsmesh_core::state::State;

    use super::*;
    use crate::fixtures::{TestFleet, ip, reference_document};
    use crate::lease::Tenure;
    use crate::raft::RaftHandle;

    const OLD_SERVER: u8 = 3;
    const NEW_SERVER: u8 = 4;

    fn result(status: SourceStatus, server: u8) -> Command {
        Command::Discovered(Discovered {
            pool: "web".to_owned(),
            status,
            real_servers: vec![RealServer::new(ip(server), 80, 1)],
            unhealthy: BTreeSet::new(),
            unlisted: BTreeSet::new(),
            inherited: BTreeSet::new(),
            awaiting_vip: BTreeSet::new(),
        })
    }

    fn failed_read(last_known_server: u8) -> Command {
        result(SourceStatus::Stale("connection refused".to_owned()), last_known_server)
    }

    fn served_result(serving: &ServedState) -> Command {
        Command::Discovered(serving.state().discovered("web").unwrap().clone())
    }

    /// Returns a holder without a leader, and its replicated state, in which pool `web` has the old server.
    fn isolated_holder() -> (ServedState, State) {
        let source = FileSource { path: "/web.json".to_owned(), interval: Duration::from_secs(1) };
        let mut document = reference_document();
        document.pools[0].source = PoolSource::Discovery(Discovery::File(source));
        document.services.clear();
        let mut fleet = TestFleet::with_document(document);
        fleet.apply_command(result(SourceStatus::Synced, OLD_SERVER));
        let (_, tenure) = watch::channel(Tenure::Holding { epoch: 1 });
        (ServedState::new(RaftHandle::without_leader(fleet.applied()), tenure), fleet.state)
    }

    fn start_run(serving: &ServedState) -> Observer {
        Observer::new(serving.clone(), serving.rechecks.subscribe())
    }

    /// Adopts a partner's read of the new server. Calls `meanwhile` first, when the journal is already locked.
    fn adopt_new_server(serving: &ServedState, replicated: &State, meanwhile: impl FnOnce()) {
        let changes = [result(SourceStatus::Synced, NEW_SERVER)];
        serving.modify_journal(|journal| {
            meanwhile();
            let recovered = journal.adopt_results(replicated, 0, &changes, &Servers::new());
            serving.rechecks.send_replace(recovered.unwrap());
        });
    }

    #[tokio::test]
    async fn only_a_run_from_after_an_adoption_replaces_the_adopted_result() {
        let (serving, replicated) = isolated_holder();
        let earlier_run = start_run(&serving);
        earlier_run.propose(failed_read(OLD_SERVER)).await.unwrap();
        assert_eq!(served_result(&serving), failed_read(OLD_SERVER));

        adopt_new_server(&serving, &replicated, || {});
        earlier_run.propose(failed_read(OLD_SERVER)).await.unwrap_err();
        assert_eq!(served_result(&serving), result(SourceStatus::Synced, NEW_SERVER));

        start_run(&serving).propose(failed_read(NEW_SERVER)).await.unwrap();
        assert_eq!(served_result(&serving), failed_read(NEW_SERVER));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn result_that_waits_for_the_journal_during_an_adoption_is_refused() {
        let (serving, replicated) = isolated_holder();
        let run = start_run(&serving);
        let (outcome_tx, outcome) = mpsc::channel();
        adopt_new_server(&serving, &replicated, || {
            tokio::spawn(
                async move { outcome_tx.send(run.propose(failed_read(OLD_SERVER)).await) },
            );
            // The proposal reaches the lock within this time, and cannot pass it.
            outcome.recv_timeout(Duration::from_millis(200)).unwrap_err();
        });
        outcome.recv().unwrap().unwrap_err();
        assert_eq!(served_result(&serving), result(SourceStatus::Synced, NEW_SERVER));
    }
}
