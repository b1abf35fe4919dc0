//! Schedules slow start: each step gives a real server another tenth of its weight.
//!
//! The input is the replicated state. The output is the steps to propose.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::command::{FULL_WEIGHT_TENTHS, SlowStartStep};
use crate::state::State;
use crate::time::Mono;

/// Steps due within this window are batched, because real servers on one machine recover together.
const BATCH_WINDOW: Duration = Duration::from_millis(500);

/// Delay before a step that is not in the replicated state yet is proposed again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The leader's slow start timers: each real server's current weight in tenths, and the deadline of its next step.
#[derive(Debug, Default)]
pub struct SlowStart(BTreeMap<(String, SocketAddr), (u8, Mono)>);

impl SlowStart {
    /// Synchronizes the timers with `state`. A new leader waits a whole step, because the time of the last step is not
    /// replicated.
    pub fn update(&mut self, state: &State, now: Mono) {
        let mut previous = std::mem::take(&mut self.0);
        for SlowStartStep { pool, real_server, tenths } in state.slow_starts() {
            let duration = state.document().pool(&pool).and_then(|pool| pool.slow_start);
            let step = duration.unwrap_or_default() / FULL_WEIGHT_TENTHS.into();
            let key = (pool, real_server);
            let existing = previous.remove(&key).filter(|(old_tenths, _)| *old_tenths == tenths);
            self.0.insert(key, existing.unwrap_or((tenths, now.after(step))));
        }
    }

    /// Returns when the next step is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.0.values().map(|(_, due)| *due).min()
    }

    /// Returns the steps that are due, and schedules their retry.
    pub fn take_due_steps(&mut self, now: Mono) -> Vec<SlowStartStep> {
        let due = self.0.iter_mut().filter(|(_, (_, due))| *due <= now.after(BATCH_WINDOW));
        let step =
            |((pool, real_server), (tenths, due)): (&(String, SocketAddr), &mut (u8, Mono))| {
                *due = now.after(RETRY_DELAY);
                SlowStartStep { pool: pool.clone(), real_server: *real_server, tenths: *tenths + 1 }
            };
        due.map(step).collect()
    }
}
