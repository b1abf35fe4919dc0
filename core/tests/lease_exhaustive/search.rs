//! Breadth-first search that records the path to each state.

use std::hash::{BuildHasherDefault, Hasher};

use crate::model::{Action, Model, PackedState, Scope, State};

#[derive(Debug)]
pub(crate) struct SearchResult {
    pub(crate) state_count: usize,
    pub(crate) states_with_one_holder: usize,
    pub(crate) max_concurrent_leaders: usize,
    /// Number of states in which a holder's lease has expired while its VIPs are claimed.
    pub(crate) states_with_lapsed_holder: usize,
    /// Number of distinct (node, term) pairs in which a lease was won.
    pub(crate) tenure_count: usize,
    distinct_machine_count: usize,
    elapsed_seconds: f64,
    /// The shortest trace to a state with two leases.
    pub(crate) counterexample_trace: Option<Vec<String>>,
}

impl SearchResult {
    pub(crate) fn summary(&self) -> String {
        let verdict =
            if self.counterexample_trace.is_some() { "two leases at once" } else { "exhausted" };
        format!(
            "{verdict} after {} states ({} machines); {} with one lease; up to {} leaders; {} tenures; {:.1} s",
            self.state_count,
            self.distinct_machine_count,
            self.states_with_one_holder,
            self.max_concurrent_leaders,
            self.tenure_count,
            self.elapsed_seconds
        )
    }
}

/// Visits every reachable state, or stops at the first with two leases.
pub(crate) fn search(scope: Scope) -> SearchResult {
    let started_at = std::time::Instant::now();
    let mut model = Model::new(scope);
    let mut visited = VisitedStates::default();
    let mut parents: Vec<(u32, Action)> = vec![(0, Action::Begin)];
    visited.insert(model.initial_state().pack());
    let mut result = SearchResult {
        state_count: 0,
        states_with_one_holder: 0,
        max_concurrent_leaders: 0,
        states_with_lapsed_holder: 0,
        tenure_count: 0,
        distinct_machine_count: 0,
        elapsed_seconds: 0.0,
        counterexample_trace: None,
    };
    let mut next = 0;
    while next < visited.states.len() && result.counterexample_trace.is_none() {
        let state = State::unpack(visited.states[next]);
        let (holders, leaders) = model.count_holders_and_leaders(&state);
        result.states_with_one_holder += usize::from(holders == 1);
        result.max_concurrent_leaders = result.max_concurrent_leaders.max(leaders);
        result.states_with_lapsed_holder += usize::from(model.has_lapsed_holder(&state));
        if holders > 1 {
            result.counterexample_trace = Some(trace_to(&model, &visited, &parents, next));
        }
        let from = u32::try_from(next).unwrap();
        model.for_each_successor(&state, |action, successor| {
            if visited.insert(successor.pack()) {
                parents.push((from, action));
            }
        });
        next += 1;
    }
    result.state_count = visited.states.len();
    result.distinct_machine_count = model.machine_count();
    result.tenure_count = model.tenure_count();
    result.elapsed_seconds = started_at.elapsed().as_secs_f64();
    result
}

fn trace_to(
    model: &Model,
    visited: &VisitedStates,
    parents: &[(u32, Action)],
    to: usize,
) -> Vec<String> {
    let mut steps = Vec::new();
    let mut current = to;
    while current != 0 {
        let (parent, action) = parents[current];
        current = parent as usize;
        steps.push(model.describe_action(&State::unpack(visited.states[current]), action));
    }
    steps.reverse();
    steps
}

/// The visited states in order of discovery, indexed by an open-addressing hash table.
#[derive(Default)]
struct VisitedStates {
    states: Vec<PackedState>,
    /// Each slot has a state's index plus one, or 0 if it is free. Uses linear probing; the length is a power of two.
    table: Vec<u32>,
}

impl VisitedStates {
    /// Adds a state. Returns `false` if it was already present.
    fn insert(&mut self, state: PackedState) -> bool {
        if self.states.len() * 2 >= self.table.len() {
            self.grow();
        }
        let Err(slot) = self.find_slot(&state) else { return false };
        self.states.push(state);
        self.table[slot] = u32::try_from(self.states.len()).unwrap();
        true
    }

    /// Returns the slot that contains `state`, or else `Err` with the free slot for it.
    fn find_slot(&self, state: &PackedState) -> Result<usize, usize> {
        let mask = self.table.len() - 1;
        let mut slot = hash(state) & mask;
        loop {
            match self.table[slot] {
                0 => return Err(slot),
                number if self.states[number as usize - 1] == *state => return Ok(slot),
                _ => slot = (slot + 1) & mask,
            }
        }
    }

    fn grow(&mut self) {
        let length = (self.table.len() * 2).max(1 << 16);
        let states = std::mem::take(&mut self.states);
        self.table = vec![0; length];
        let mask = length - 1;
        for (number, state) in (1..).zip(&states) {
            let mut slot = hash(state) & mask;
            while self.table[slot] != 0 {
                slot = (slot + 1) & mask;
            }
            self.table[slot] = number;
        }
        self.states = states;
    }
}

#[allow(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
fn hash(state: &PackedState) -> usize {
    let mut hasher = FastHasher::default();
    state.iter().for_each(|word| hasher.write_u64(*word));
    hasher.finish() as usize
}

/// A fast hasher for trusted keys.
pub(crate) type FastBuildHasher = BuildHasherDefault<FastHasher>;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FastHasher(u64);

impl Hasher for FastHasher {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u8(&mut self, value: u8) {
        self.write_u64(value.into());
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(value.into());
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0.rotate_left(5) ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        let mixed = self.0 ^ (self.0 >> 32);
        mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
    }
}
