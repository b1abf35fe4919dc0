//! Safety invariants of the simulation, and the recorded history that they are checked against.

use std::collections::BTreeMap;

use lvsmesh_core::kernel_target;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;

use crate::node::{AppliedEntry, Machine};
use crate::world::{NODE_COUNT, Time, Violation, replicated_state};

/// Number of log entries between comparisons of whole states. Outcomes are compared for every entry.
const STATE_COMPARISON_INTERVAL: u64 = 8;

/// Records the leaders, log entries and client operations of all nodes, and checks safety invariants on them.
#[derive(Default)]
pub(crate) struct InvariantChecker {
    leader_by_term: BTreeMap<u64, usize>,
    /// Every applied entry by index, as recorded by the first node that applied it.
    log: BTreeMap<u64, AppliedEntry>,
    /// A sample of the replicated states, by applied index.
    states: BTreeMap<u64, State>,
    /// Each node's applied index since its last restart.
    applied_index: [u64; NODE_COUNT],
    /// Log index of each acknowledged request.
    acknowledged: BTreeMap<u64, u64>,
    /// Highest log index that a completed operation has written or read. Operations take effect in log order. They are
    /// linearizable (Herlihy and Wing) if that order matches the real-time order of non-overlapping operations.
    highest_observed_index: u64,
    /// For each pending request, the value of `highest_observed_index` when the request began.
    pending_requests: BTreeMap<u64, u64>,
    answered_reads: u64,
}

impl InvariantChecker {
    pub(crate) fn record_restart(&mut self, node: usize) {
        self.applied_index[node] = 0;
    }

    /// Discards the history that was lost with a disk. The surviving log ends at `last_index`, in `term`.
    pub(crate) fn discard_history_after(&mut self, last_index: u64, term: u64) {
        self.log.retain(|index, _| *index <= last_index);
        self.states.retain(|index, _| *index <= last_index);
        self.acknowledged.retain(|_, index| *index <= last_index);
        self.leader_by_term.retain(|led_term, _| *led_term <= term);
        self.pending_requests.clear();
        self.highest_observed_index = self.highest_observed_index.min(last_index);
    }

    pub(crate) fn term_count(&self) -> u64 {
        self.leader_by_term.len() as u64
    }

    pub(crate) fn entry_count(&self) -> u64 {
        self.log.len() as u64
    }

    pub(crate) fn read_count(&self) -> u64 {
        self.answered_reads
    }

    pub(crate) fn record_request_start(&mut self, request: u64) {
        self.pending_requests.insert(request, self.highest_observed_index);
    }

    /// Checks that a request that completed as entry `index` follows everything observed before it began.
    fn check_request_completion(&mut self, request: u64, index: u64) -> Result<(), Violation> {
        let Some(observed_at_start) = self.pending_requests.remove(&request) else { return Ok(()) };
        if index <= observed_at_start {
            return Err(Violation::new(format!(
                "request {request} is entry {index}, and began after entry {observed_at_start} was seen"
            )));
        }
        self.highest_observed_index = self.highest_observed_index.max(index);
        Ok(())
    }

    /// Checks that a read of the state after entry `index` is not stale.
    pub(crate) fn check_read(&mut self, node: usize, index: u64) -> Result<(), Violation> {
        self.answered_reads += 1;
        if index < self.highest_observed_index {
            let (node, highest_observed) = (node + 1, self.highest_observed_index);
            return Err(Violation::new(format!(
                "node {node} answered a read with the state after entry {index}, and entry {highest_observed} had been seen"
            )));
        }
        self.highest_observed_index = index;
        Ok(())
    }

    /// Checks that no other node has led `term`.
    pub(crate) fn check_leader(&mut self, node: usize, term: u64) -> Result<(), Violation> {
        let first_leader = *self.leader_by_term.entry(term).or_insert(node);
        if first_leader == node {
            return Ok(());
        }
        let (first_leader, node) = (first_leader + 1, node + 1);
        Err(Violation::new(format!("nodes {first_leader} and {node} both led term {term}")))
    }

    /// Checks that an applied entry and its outcome match those on every other node, and that no entry was skipped.
    pub(crate) fn check_applied_entry(
        &mut self,
        node: usize,
        applied: AppliedEntry,
        state: &State,
    ) -> Result<(), Violation> {
        let (index, node_id) = (applied.index, node + 1);
        let previous_index = std::mem::replace(&mut self.applied_index[node], index);
        if let Some((skipped, _)) = self.log.range(previous_index + 1..index).next() {
            let message = format!("node {node_id} applied entry {index} and not entry {skipped}");
            return Err(Violation::new(message));
        }
        if let Some(request) = applied.request {
            let first_index = *self.acknowledged.entry(request).or_insert(index);
            if first_index != index {
                let message =
                    format!("request {request} is both entry {first_index} and entry {index}");
                return Err(Violation::new(message));
            }
            self.check_request_completion(request, index)?;
        }
        if let Some(first) = self.log.get(&index) {
            let matches_first = AppliedEntry { request: first.request, ..applied } == *first;
            if !matches_first {
                return Err(Violation::new(format!("node {node_id} has another entry {index}")));
            }
        } else {
            if let Some((later, _)) = self.log.range(index..).next() {
                let message = format!("entry {index} came to light after entry {later}");
                return Err(Violation::new(message));
            }
            self.log.insert(index, applied);
        }
        if index.is_multiple_of(STATE_COMPARISON_INTERVAL) {
            self.compare_state(node, state)
        } else {
            Ok(())
        }
    }

    /// Checks the state of a node that has restored a snapshot.
    pub(crate) fn check_restored_state(
        &mut self,
        node: usize,
        state: &State,
    ) -> Result<(), Violation> {
        self.applied_index[node] = state.applied();
        self.compare_state(node, state)
    }

    /// Checks that `state` equals any recorded state with the same applied index.
    fn compare_state(&mut self, node: usize, state: &State) -> Result<(), Violation> {
        let first = self.states.entry(state.applied()).or_insert_with(|| state.clone());
        if first == state {
            return Ok(());
        }
        let (node, index) = (node + 1, state.applied());
        Err(Violation::new(format!("node {node} has another state after entry {index}")))
    }

    /// Checks, long after all faults have healed, that all nodes have converged and exactly one director holds.
    pub(crate) fn check_final_state(
        &self,
        machines: &[Machine],
        now: Time,
    ) -> Result<(), Violation> {
        let last_index = self.log.keys().next_back().copied().unwrap_or(0);
        let mut newest: Option<&State> = None;
        for (node, machine) in machines.iter().enumerate() {
            let node = node + 1;
            let Some(state) = replicated_state(machine) else {
                return Err(Violation::new(format!("node {node} does not run")));
            };
            let first = newest.get_or_insert(state);
            if *first != state || state.applied() < last_index {
                let (applied, revision) = (state.applied(), state.revision());
                return Err(Violation::new(format!(
                    "node {node} is at entry {applied}, revision {revision}; the newest entry is {last_index}"
                )));
            }
        }
        for (request, index) in &self.acknowledged {
            if !self.log.contains_key(index) {
                return Err(Violation::new(format!("the acknowledged request {request} is lost")));
            }
        }
        let holders: Vec<NodeId> = machines
            .iter()
            .filter(|machine| machine.may_emit(now))
            .map(|machine| machine.id)
            .collect();
        let (Some(state), [holder]) = (newest, holders.as_slice()) else {
            return Err(Violation::new(format!("{holders:?} hold, long after all was mended")));
        };
        let plan = kernel_target::plan_node(state, *holder, true);
        if plan.table.len() != state.document().services.len() {
            return Err(Violation::new(format!("holder {holder} would not forward")));
        }
        Ok(())
    }
}
