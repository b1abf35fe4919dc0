//! Planned moves after the faults have healed. An operator moves the VIPs to another director, and back as soon as they
//! arrive.

use lvsmesh_core::lease::Input;

use super::{CHANGES_END_AT, Event, MS, NODE_COUNT, Time, Violation, World};
use crate::node::Machine;

/// Maximum time until a director holds again. No faults are active, but disks, tables and threads are sometimes slow.
const MOVE_TIMEOUT: Time = 600 * MS;

#[derive(Debug, Default)]
pub(super) struct PlannedMoves {
    in_progress: Option<Move>,
    /// The previous holder, which is the target of the next move.
    return_to: Option<usize>,
}

#[derive(Debug)]
struct Move {
    from: usize,
    to: usize,
    started_at: Time,
    /// Whether the old holder has released the VIPs.
    released: bool,
}

impl World {
    /// Starts a move if there is a holder and an eligible successor. Otherwise schedules a retry.
    pub(super) fn start_planned_move(&mut self) {
        let retry_delay =
            match (current_holder(&self.machines, self.now), &self.planned_moves.in_progress) {
                (Some(from), None) => {
                    let candidates = self.eligible_successors(from);
                    let previous_holder =
                        self.planned_moves.return_to.take().filter(|to| candidates.contains(to));
                    let random_candidate = (!candidates.is_empty())
                        .then(|| candidates[self.rng.index(candidates.len())]);
                    if let Some(to) = previous_holder.or(random_candidate) {
                        self.trace_event(from, || {
                            format!("an operator moves the VIPs to node {}", to + 1)
                        });
                        self.planned_moves.in_progress =
                            Some(Move { from, to, started_at: self.now, released: false });
                        let successor = Some(self.machines[to].id);
                        self.queue_lease_input(from, Input::Abdicate { successor });
                        return;
                    }
                    10 * MS
                }
                (_, Some(_)) => return,
                (None, None) => 10 * MS,
            };
        if self.now + retry_delay < CHANGES_END_AT {
            self.schedule(self.now + retry_delay, Event::PlannedMove);
        }
    }

    /// Checks that the current move completes in time. When it completes, records it and schedules the next move.
    pub(super) fn check_planned_move(&mut self) -> Result<(), Violation> {
        let Some(Move { from, to, started_at, released }) = self.planned_moves.in_progress.as_mut()
        else {
            return Ok(());
        };
        let (from, to, elapsed) = (*from, *to, self.now - *started_at);
        let holder = current_holder(&self.machines, self.now);
        *released |= holder != Some(from);
        let released = *released;
        if elapsed > MOVE_TIMEOUT {
            let (from, to, elapsed) = (from + 1, to + 1, elapsed / MS);
            return Err(Violation::new(format!(
                "nobody holds {elapsed} ms after a planned move from node {from} to node {to} began"
            )));
        }
        if let Some(holder) = holder.filter(|_| released) {
            self.summary.moves += 1;
            self.summary.diverted_moves += u64::from(holder != to);
            self.summary.slowest_move = self.summary.slowest_move.max(elapsed);
            self.trace_event(holder, || format!("the VIPs have arrived after {} ms", elapsed / MS));
            self.planned_moves = PlannedMoves { in_progress: None, return_to: Some(from) };
            let next = self.now + self.rng.in_range(0..80 * MS);
            if next < CHANGES_END_AT {
                self.schedule(next, Event::PlannedMove);
            }
        }
        Ok(())
    }

    /// Returns the directors that an agent would accept as successor: eligible voters with all committed entries.
    fn eligible_successors(&self, holder: usize) -> Vec<usize> {
        let Some(agent) = self.machines[holder].agent.as_ref() else { return Vec::new() };
        let view = agent.raft.view();
        let is_candidate = |node: &usize| {
            let machine = &self.machines[*node];
            *node != holder
                && view.leading
                && view.voters.contains(&machine.id)
                && view.matched.get(&machine.id).is_some_and(|at| *at >= view.commit)
                && machine
                    .agent
                    .as_ref()
                    .is_some_and(|agent| agent.last_lease_inputs.standing.eligible)
        };
        (0..NODE_COUNT).filter(is_candidate).collect()
    }
}

/// Returns the node whose running agent may answer for the VIPs at `now`.
fn current_holder(machines: &[Machine], now: Time) -> Option<usize> {
    machines.iter().position(|machine| {
        let local = machine.clock.local_time(now);
        machine.agent.as_ref().is_some_and(|agent| agent.engine.lease().may_emit(local))
    })
}
