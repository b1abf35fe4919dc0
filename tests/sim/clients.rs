//! Simulated clients that change and read the document. A client gives each change a unique name as its idempotency
//! key, and retries at the current leader until it gets a response.
//!
//! [`Clients::check_linearizability`] checks the recorded responses alone, without reference to the Raft log.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::command::{Amend, Apply, AuditRecord, Command, Outcome, UnconfirmedChange};
use lvsmesh_core::model::DocumentDelta;
use lvsmesh_core::state::State;

use crate::fleet;
use crate::rng::Rng;
use crate::world::{MS, Time, Violation};

const CLIENT_COUNT: usize = 3;

const RETRY_TIMEOUT: Time = 120 * MS;

#[derive(Debug)]
pub(crate) struct Clients {
    rng: Rng,
    pending: [Option<PendingChange>; CLIENT_COUNT],
    /// Whether only one client makes changes. Each of its changes awaits confirmation, and the client then pauses
    /// because a further change would confirm it.
    pub(crate) single_client: bool,
    /// Injected bug: each retry uses a new idempotency key.
    rekeys_retries: bool,
    /// Completed operations, in order of completion.
    completed: Vec<CompletedOperation>,
    /// Name of the change that created each revision.
    change_by_revision: BTreeMap<u64, String>,
    change_count: u32,
    pub(crate) retry_count: u64,
}

/// A change that has had no response yet.
#[derive(Clone, Debug)]
struct PendingChange {
    name: String,
    command: Command,
    began_at: Time,
    last_sent_at: Time,
    /// Request IDs under which the change was proposed.
    request_ids: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
struct CompletedOperation {
    began_at: Time,
    ended_at: Time,
    /// The revision that the operation created or read.
    revision: u64,
    /// Name of the change, or empty for a read.
    name: String,
}

impl Clients {
    pub(crate) fn new(seed: u64, rekeys_retries: bool) -> Self {
        Self {
            rng: Rng::new(!seed),
            pending: [const { None }; CLIENT_COUNT],
            single_client: seed.is_multiple_of(4),
            rekeys_retries,
            completed: Vec::new(),
            change_by_revision: BTreeMap::new(),
            change_count: 0,
            retry_count: 0,
        }
    }

    /// Picks a random index among `leader_count` leaders. The chosen leader may already have been deposed.
    pub(crate) fn pick_leader(&mut self, leader_count: usize) -> usize {
        self.rng.index(leader_count)
    }

    /// Returns a random delay until the next client request.
    pub(crate) fn next_request_delay(&mut self) -> Time {
        let max_delay = if self.single_client { 800 * MS } else { 150 * MS };
        self.rng.in_range(50 * MS..max_delay)
    }

    /// Returns the command, if any, that a client now sends to a leader under the ID `request`. An idle client starts a
    /// new change unless `retries_only` is set.
    pub(crate) fn next_command(
        &mut self,
        now: Time,
        state: &State,
        request: u64,
        retries_only: bool,
    ) -> Option<Command> {
        let client = if self.single_client { 0 } else { self.rng.index(CLIENT_COUNT) };
        let is_retry = self.pending[client].is_some();
        if !is_retry && !retries_only {
            self.change_count += 1;
            let name = format!("change-{}", self.change_count);
            let command = self.build_change(&name, state);
            let (began_at, last_sent_at, request_ids) = (now, 0, BTreeSet::new());
            self.pending[client] =
                Some(PendingChange { name, command, began_at, last_sent_at, request_ids });
        }
        let pending = self.pending[client].as_mut()?;
        if is_retry && now < pending.last_sent_at + RETRY_TIMEOUT {
            return None;
        }
        self.retry_count += u64::from(is_retry);
        pending.last_sent_at = now;
        pending.request_ids.insert(request);
        let request = match self.rekeys_retries {
            true => format!("{}-{request}", pending.name),
            false => pending.name.clone(),
        };
        let (author, from, what) = (format!("operator/{client}"), String::new(), String::new());
        let act = AuditRecord { author, from, unix_ms: 0, what, request };
        Some(Command::Audited { record: act, command: Some(Box::new(pending.command.clone())) })
    }

    /// Builds a change with a unique document. Some changes await confirmation.
    fn build_change(&mut self, name: &str, state: &State) -> Command {
        let document = fleet::unique_document(&mut self.rng, self.change_count);
        let (author, message) = ("operator/sim".to_owned(), name.to_owned());
        if !self.single_client && !self.rng.chance_permille(200) {
            let expected_revision = None;
            return Command::Apply(Apply {
                document,
                expected_revision,
                author,
                message,
                unix_ms: 0,
            });
        }
        let amendment = DocumentDelta::between(state.document(), &document);
        let amend = Amend {
            base: state.revision(),
            amendment,
            cleared: Vec::new(),
            drain: lvsmesh_core::command::RemovalDrain::Default,
            author,
            message,
            unix_ms: 0,
        };
        Command::ApplyPending(UnconfirmedChange {
            amend,
            within_ms: self.rng.in_range(100..800),
            healthy_before: Vec::new(),
        })
    }

    /// Records an applied entry. If a client sent it to this node, delivers the response half of the time.
    pub(crate) fn on_entry_applied(
        &mut self,
        now: Time,
        request: Option<u64>,
        outcome: &Outcome,
        state: &State,
    ) -> Result<(), Violation> {
        if let Some(last) = state.history().summaries().next_back() {
            self.change_by_revision.entry(last.revision).or_insert_with(|| last.message.clone());
        }
        let Some(request) = request else { return Ok(()) };
        let sent_request = |it: &&mut Option<PendingChange>| {
            (**it).as_ref().is_some_and(|pending| pending.request_ids.contains(&request))
        };
        let Some(client) = self.pending.iter_mut().find(sent_request) else { return Ok(()) };
        if self.rng.chance_permille(500) {
            return Ok(());
        }
        let Some(PendingChange { name, began_at, .. }) = client.take() else { return Ok(()) };
        match outcome {
            Outcome::Applied { revision } => {
                self.completed.push(CompletedOperation {
                    began_at,
                    ended_at: now,
                    revision: *revision,
                    name,
                });
                Ok(())
            }
            // The change was based on another revision.
            Outcome::Rejected(_) => Ok(()),
            other @ (Outcome::Unchanged { .. }
            | Outcome::Admitted { .. }
            | Outcome::Removed { .. }
            | Outcome::Noted) => Err(Violation::new(format!("{name} came to {other:?}"))),
        }
    }

    /// Records a read of the current revision.
    pub(crate) fn record_read(&mut self, now: Time, state: &State) {
        let (revision, name) = (state.revision(), String::new());
        self.completed.push(CompletedOperation { began_at: now, ended_at: now, revision, name });
    }

    /// Checks that the history is linearizable: each operation took effect at an instant between its start and its end
    /// (Herlihy and Wing). Revisions give the order, so it suffices that they never go back in time and that each
    /// change was applied once.
    pub(crate) fn check_linearizability(&self) -> Result<(), Violation> {
        let mut revision_by_change: BTreeMap<&str, u64> = BTreeMap::new();
        for (revision, name) in
            self.change_by_revision.iter().filter(|(_, name)| name.starts_with("change-"))
        {
            if let Some(before) = revision_by_change.insert(name, *revision) {
                let message = format!("{name} was made twice: revisions {before} and {revision}");
                return Err(Violation::new(message));
            }
        }
        let mut newest = 0;
        let mut by_end = self.completed.iter().peekable();
        let mut by_start: Vec<&CompletedOperation> = self.completed.iter().collect();
        by_start.sort_by_key(|operation| operation.began_at);
        for CompletedOperation { began_at, revision, name, .. } in by_start {
            while let Some(before) = by_end.next_if(|before| before.ended_at < *began_at) {
                newest = newest.max(before.revision);
            }
            let is_write = !name.is_empty();
            if *revision < newest || is_write && *revision == newest {
                let message = if is_write { name.as_str() } else { "a read" };
                return Err(Violation::new(format!(
                    "{message} came to revision {revision}, and began after revision {newest} had been seen"
                )));
            }
            if is_write && self.change_by_revision.get(revision) != Some(name) {
                return Err(Violation::new(format!("revision {revision} is not {name}")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_linearizable_histories_are_detected() {
        let violation_for = |changes: &[&str], operations: &[(Time, Time, u64, &str)]| {
            let mut clients = Clients::new(0, false);
            clients.change_by_revision =
                (1..).zip(changes.iter().map(|&name| name.to_owned())).collect();
            let operations = operations.iter().map(|&(began_at, ended_at, revision, name)| {
                let name = name.to_owned();
                CompletedOperation { began_at, ended_at, revision, name }
            });
            clients.completed = operations.collect();
            clients
                .check_linearizability()
                .map_err(|violation| violation.to_string())
                .err()
                .unwrap_or_default()
        };
        let changes = ["change-1", "change-2"];
        let overlapping = [(1, 4, 2, "change-2"), (2, 5, 1, "change-1"), (6, 6, 2, "")];
        assert_eq!(violation_for(&changes, &overlapping), "");
        #[rustfmt::skip]
        let invalid_cases = [
            // A stale read; changes applied against their real-time order; a duplicate change; another change's
            // revision.
            (&changes,                      [(1, 2, 2, "change-2"), (3, 3, 1, "")],         "a read came to revision 1"),
            (&changes,                      [(1, 2, 2, "change-2"), (3, 4, 1, "change-1")], "change-1 came to revision 1"),
            (&["change-1", "change-1"],  [(1, 2, 1, "change-1"), (3, 3, 2, "")],         "change-1 was made twice"),
            (&changes,                      [(1, 2, 1, "change-2"), (3, 3, 2, "")],         "revision 1 is not change-2"),
        ];
        for (changes, operations, expected) in invalid_cases {
            let message = violation_for(changes, &operations);
            assert!(message.starts_with(expected), "{message}");
        }
    }
}
