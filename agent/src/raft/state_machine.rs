//! The replicated state machine, which applies committed entries to the [`State`] and returns their outcomes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::{Command, Outcome};
use lvsmesh_core::state::State;
use lvsmesh_core::version::OLDEST;
use lvsmesh_proto::convert;
use nix::time::ClockId;
use tracing::field::Empty;
use tracing::info_span;

use super::error::RaftError;
use super::node::{Committed, NodeEffect};
use super::status::Applied;
use crate::telemetry::event_logger::{EntryOrigin, EventLogger};
use crate::telemetry::propagate;

/// Number of log entries between checkpoints. The last state before each multiple of this number is kept.
const CHECKPOINT_INTERVAL: u64 = 64;

/// The replicated state, with the trace context of its last change.
#[derive(Debug, Default)]
pub(super) struct StateMachine {
    state: State,
    /// The ID in the entries that this process has proposed.
    proposer_id: u64,
    event_logger: EventLogger,
    traceparent: String,
    revision_traceparent: String,
    /// Up to two earlier states, oldest first, taken at the same log indexes on all nodes so that they can be compared.
    checkpoints: Vec<Arc<State>>,
    /// Size of the entries applied since the last snapshot was taken or restored.
    bytes_since_snapshot: u64,
    /// CPU time that those entries took, and that a restart would spend on them again.
    replay_time: Duration,
    snapshot_index: u64,
    /// The cluster version in the last snapshot.
    snapshot_version: Option<u32>,
    /// Index and size of the applied entries that are still in the log, oldest first.
    entry_sizes: VecDeque<(u64, u64)>,
}

impl StateMachine {
    pub(super) fn new(proposer_id: u64, event_logger: EventLogger) -> Self {
        Self { proposer_id, event_logger, ..Self::default() }
    }

    /// Replaces the state with a snapshot.
    pub(super) fn restore(&mut self, index: u64, data: &[u8]) -> Result<(), RaftError> {
        let state = convert::decode_snapshot(data)
            .map_err(|source| RaftError::Snapshot { index, source })?;
        let empty = Self::new(self.proposer_id, self.event_logger.clone());
        let snapshot_version = Some(state.cluster_version());
        *self = Self { state, snapshot_index: index, snapshot_version, ..empty };
        Ok(())
    }

    /// Applies an entry within the trace of the request that proposed it.
    pub(super) fn apply(&mut self, committed: &Committed) -> Result<Outcome, RaftError> {
        let (index, term) = (committed.index, committed.term);
        let cpu_time_before = thread_cpu_time();
        let entry = convert::decode_entry(&committed.data)
            .map_err(|source| RaftError::Entry { index, source })?;
        let span = info_span!("raft.apply", raft.index = index, raft.term = term, revision = Empty);
        propagate::set_parent(&span, &entry.traceparent);
        Ok(span.in_scope(|| {
            self.traceparent = propagate::current_traceparent();
            let previous_revision = self.state.revision();
            let last_event = self.state.events().reported_state().last;
            let origin = if entry.proposer != self.proposer_id {
                EntryOrigin::OtherNode
            } else if matches!(entry.command, Command::Merge(_)) {
                EntryOrigin::Journal
            } else {
                EntryOrigin::ThisNode
            };
            let outcome = self.execute(committed, entry.unix_ms, entry.command, cpu_time_before);
            self.event_logger.log_committed(&self.state, last_event, origin);
            if self.state.revision() != previous_revision {
                span.record("revision", self.state.revision());
                self.revision_traceparent.clone_from(&self.traceparent);
            }
            outcome
        }))
    }

    /// Executes the effects that restore the state up to the entry `last`, without traces. Returns the other effects.
    pub(super) fn replay(
        &mut self,
        effects: Vec<NodeEffect>,
        last: u64,
    ) -> Result<Vec<NodeEffect>, RaftError> {
        let mut remaining = Vec::new();
        for effect in effects {
            if let NodeEffect::Restore { index, data } = &effect
                && *index <= last
            {
                self.restore(*index, data)?;
            } else if let NodeEffect::Apply(committed) = &effect
                && committed.index <= last
            {
                self.replay_entry(committed)?;
            } else {
                remaining.push(effect);
            }
        }
        Ok(remaining)
    }

    fn replay_entry(&mut self, committed: &Committed) -> Result<(), RaftError> {
        let index = committed.index;
        let cpu_time_before = thread_cpu_time();
        let entry = convert::decode_entry(&committed.data)
            .map_err(|source| RaftError::Entry { index, source })?;
        self.execute(committed, entry.unix_ms, entry.command, cpu_time_before);
        Ok(())
    }

    /// Applies a decoded entry and counts its cost, which includes the decoding since `cpu_time_before`.
    fn execute(
        &mut self,
        committed: &Committed,
        unix_ms: u64,
        command: Command,
        cpu_time_before: Duration,
    ) -> Outcome {
        self.checkpoint_if_due(committed.index);
        let outcome = self.state.apply_at(committed.index, unix_ms, command);
        self.bytes_since_snapshot += committed.data.len() as u64;
        self.entry_sizes.push_back((committed.index, committed.data.len() as u64));
        self.replay_time += thread_cpu_time().saturating_sub(cpu_time_before);
        outcome
    }

    fn checkpoint_if_due(&mut self, next_index: u64) {
        if next_index / CHECKPOINT_INTERVAL > self.state.applied() / CHECKPOINT_INTERVAL {
            let previous = self.checkpoints.pop();
            self.checkpoints = previous.into_iter().chain([Arc::new(self.state.clone())]).collect();
        }
    }

    pub(super) const fn state(&self) -> &State {
        &self.state
    }

    /// Returns a copy of the state to publish. Copying is cheap because the documents are shared.
    pub(super) fn to_applied(&self) -> Applied {
        Applied {
            state: Arc::new(self.state.clone()),
            traceparent: self.traceparent.clone(),
            revision_traceparent: self.revision_traceparent.clone(),
            checkpoints: self.checkpoints.clone(),
        }
    }

    /// Returns the number and size in bytes of the entries since the last snapshot.
    pub(super) fn log_size_since_snapshot(&self, applied: u64) -> (u64, u64) {
        (applied.saturating_sub(self.snapshot_index), self.bytes_since_snapshot)
    }

    /// Whether a restart would still replay entries of an older cluster version, although the fleet has left it.
    pub(super) fn has_outdated_snapshot(&self) -> bool {
        self.snapshot_version.is_some_and(|it| it < OLDEST)
            && self.state.cluster_version() >= OLDEST
    }

    pub(super) const fn replay_time(&self) -> Duration {
        self.replay_time
    }

    /// Encodes the state as a snapshot at index `applied`, and resets the compaction counters.
    pub(super) fn take_snapshot(&mut self, applied: u64) -> Vec<u8> {
        self.snapshot_index = applied;
        self.snapshot_version = Some(self.state.cluster_version());
        self.bytes_since_snapshot = 0;
        self.replay_time = Duration::ZERO;
        convert::encode_snapshot(&self.state)
    }

    /// Returns how many entries up to `applied` fit into both maximums, and forgets the older ones.
    pub(super) fn retain_entries(&mut self, applied: u64, max_entries: u64, max_bytes: u64) -> u64 {
        let mut bytes = 0;
        let newest_excess = self.entry_sizes.iter().rev().find(|(_, size)| {
            bytes += size;
            bytes > max_bytes
        });
        let count =
            newest_excess.map_or(max_entries, |(index, _)| max_entries.min(applied - index));
        self.entry_sizes.retain(|(index, _)| applied - index < count);
        count
    }
}

/// Unlike elapsed time, this does not count a stall of the machine.
fn thread_cpu_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::TracerProvider as _;
    use opentelemetry_sdk::trace::SdkTracerProvider;
    use tracing_subscriber::prelude::*;

    use super::*;

    fn sample_entry(index: u64, traceparent: &str) -> Committed {
        let command = Command::Remove { name: "nobody".to_owned(), vacates: true };
        let data = convert::encode_entry(&command, traceparent, 1, index);
        Committed { index, term: 2, data, request: None }
    }

    #[test]
    fn entry_is_applied_in_the_proposers_trace() {
        let provider = SdkTracerProvider::builder().build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        let subscriber = tracing_subscriber::registry().with(layer);
        // With a single dispatcher, tracing caches a span as disabled if another test's thread reaches it first.
        let _second = tracing::Dispatch::new(tracing_subscriber::registry());
        tracing::subscriber::with_default(subscriber, || {
            let proposer = info_span!("raft.propose").in_scope(propagate::current_traceparent);
            let mut machine = StateMachine::default();
            machine.apply(&sample_entry(5, &proposer)).unwrap();
            // The reconciler's next span is a child of this one.
            let applied = machine.to_applied().traceparent;
            let part = |text: &str, at| text.split('-').nth(at).map(str::to_owned);
            assert_eq!(part(&applied, 1), part(&proposer, 1), "another trace");
            assert_ne!(part(&applied, 2), part(&proposer, 2), "not a span of its own");

            // A reader that sees a revision together with a later entry joins the revision's trace.
            machine.state = crate::fixtures::TestFleet::new().state;
            let (before, next) = (machine.to_applied(), machine.state.applied() + 1);
            let mut document = crate::fixtures::reference_document();
            document.services.clear();
            let change = Command::Apply(lvsmesh_core::command::Apply {
                document,
                expected_revision: None,
                author: "test".into(),
                message: String::new(),
                unix_ms: 0,
            });
            let data = convert::encode_entry(&change, &proposer, 1, next);
            machine.apply(&Committed { data, ..sample_entry(next, "") }).unwrap();
            let revised = machine.to_applied();
            machine.apply(&sample_entry(next + 1, "")).unwrap();
            let after = machine.to_applied();
            assert_ne!(after.traceparent, revised.traceparent);
            assert_eq!(after.traceparent_since(&before), revised.traceparent);
            assert_eq!(after.traceparent_since(&revised), after.traceparent);
            assert_eq!(after.traceparent_since(&after), "");
        });
    }

    #[test]
    fn replayed_entry_has_no_trace() {
        let mut machine = StateMachine::default();
        machine
            .replay_entry(&sample_entry(
                5,
                "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            ))
            .unwrap();
        let published = machine.to_applied();
        assert_eq!((published.state.applied(), published.traceparent.as_str()), (5, ""));
    }

    #[test]
    fn nodes_a_few_entries_apart_share_a_checkpoint() {
        let checkpoints_after = |last: u64| {
            let mut machine = StateMachine::default();
            // Raft's own entries leave gaps.
            for index in (1..=last).filter(|index| index % 64 != 63) {
                machine.apply(&sample_entry(index, "")).unwrap();
            }
            machine.to_applied().checkpoints.iter().map(|it| it.applied()).collect::<Vec<_>>()
        };
        assert_eq!([checkpoints_after(190), checkpoints_after(200)], [[62, 126], [126, 190]]);
    }

    #[test]
    fn snapshot_resets_the_compaction_counters() {
        let mut machine = StateMachine::default();
        machine.apply(&sample_entry(5, "")).unwrap();
        machine.apply(&sample_entry(6, "")).unwrap();
        let (entries, bytes) = machine.log_size_since_snapshot(6);
        assert_eq!(entries, 6);
        assert!(bytes > 0);
        let data = machine.take_snapshot(6);
        assert_eq!(machine.replay_time(), Duration::ZERO);
        assert_eq!(machine.log_size_since_snapshot(8), (2, 0));
        let mut other = StateMachine::default();
        other.restore(6, &data).unwrap();
        assert_eq!(other.to_applied().state, machine.to_applied().state);
        assert_eq!(other.log_size_since_snapshot(8), (2, 0));
    }

    #[test]
    fn snapshot_is_outdated_from_the_raise_of_the_cluster_version_until_the_next_one() {
        let mut machine = StateMachine::default();
        machine.restore(0, &convert::encode_snapshot(&State::default())).unwrap();
        assert!(!machine.has_outdated_snapshot());
        let data = convert::encode_entry(&Command::Finalize { level: OLDEST }, "", 1, 1);
        machine.apply(&Committed { data, ..sample_entry(1, "") }).unwrap();
        assert!(machine.has_outdated_snapshot());
        machine.take_snapshot(1);
        assert!(!machine.has_outdated_snapshot());
    }

    #[test]
    fn retained_entries_are_limited_by_number_and_by_size() {
        let size = sample_entry(1, "").data.len() as u64;
        let mut machine = StateMachine::default();
        for index in 1..=10 {
            machine.apply(&sample_entry(index, "")).unwrap();
        }
        assert_eq!(machine.retain_entries(10, 8, 9 * size), 8);
        assert_eq!(machine.retain_entries(10, 8, 5 * size), 5);
        machine.apply(&sample_entry(11, "")).unwrap();
        assert_eq!(machine.retain_entries(11, 8, 5 * size - 1), 4, "older ones count too");
        assert_eq!(machine.retain_entries(11, 8, size - 1), 0);
        assert!(machine.entry_sizes.is_empty());
    }
}
