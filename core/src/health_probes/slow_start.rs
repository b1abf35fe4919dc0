//! When real servers in their slow start get the next tenth of their weight.
//!
//! *In*: the state. *Out*: steps to propose.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::command::{FULL_WEIGHT_TENTHS, SlowStartStep};
use crate::state::State;
use crate::time::Mono;

/// Steps that are due so soon are taken together: real servers of one machine come back together.
const TOGETHER: Duration = Duration::from_millis(500);

/// A step that the state does not have after this is proposed again.
const AGAIN: Duration = Duration::from_secs(1);

/// What the leader counts.
#[derive(Debug, Default)]
pub struct SlowStart(BTreeMap<(String, SocketAddr), (u8, Mono)>);

impl SlowStart {
    /// Takes what the fleet knows. A new leader does not know since when, and lets a whole step pass.
    pub fn update(&mut self, state: &State, now: Mono) {
        let mut before = std::mem::take(&mut self.0);
        for SlowStartStep { pool, real_server, tenths } in state.slow_starts() {
            let span = state.document().pool(&pool).and_then(|pool| pool.slow_start);
            let step = span.unwrap_or_default() / FULL_WEIGHT_TENTHS.into();
            let key = (pool, real_server);
            let known = before.remove(&key).filter(|(had, _)| *had == tenths);
            self.0.insert(key, known.unwrap_or((tenths, now.after(step))));
        }
    }

    /// When the next step is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.0.values().map(|(_, due)| *due).min()
    }

    /// The steps that are due.
    pub fn take(&mut self, now: Mono) -> Vec<SlowStartStep> {
        let due = self.0.iter_mut().filter(|(_, (_, due))| *due <= now.after(TOGETHER));
        let step =
            |((pool, real_server), (tenths, due)): (&(String, SocketAddr), &mut (u8, Mono))| {
                *due = now.after(AGAIN);
                SlowStartStep { pool: pool.clone(), real_server: *real_server, tenths: *tenths + 1 }
            };
        due.map(step).collect()
    }
}
