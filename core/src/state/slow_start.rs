//! Slow start: the leader raises the weight of a recovered real server in steps.
//!
//! Progress is replicated, so that all directors have the same IPVS table, and a new leader or a restarted agent
//! resumes at the current step.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::command::{FULL_WEIGHT_TENTHS, SlowStartStep};

/// The weight of each real server in slow start, in tenths (below 10), by pool and address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SlowStarts(pub(super) BTreeMap<(String, SocketAddr), u8>);

impl SlowStarts {
    pub(super) fn get(&self, pool: &str, real_server: SocketAddr) -> Option<u8> {
        if self.0.is_empty() {
            return None;
        }
        self.0.get(&(pool.to_owned(), real_server)).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = SlowStartStep> {
        self.0.iter().map(|((pool, real_server), tenths)| SlowStartStep {
            pool: pool.clone(),
            real_server: *real_server,
            tenths: *tenths,
        })
    }

    /// Begins a slow start when a real server becomes active, and cancels it when the server becomes inactive.
    /// `is_inactive` is `None` if slow start does not apply to the server.
    pub(super) fn begin_or_cancel(
        &mut self,
        key: (String, SocketAddr),
        was_inactive: bool,
        is_inactive: Option<bool>,
    ) {
        match (was_inactive, is_inactive) {
            (true, Some(false)) => {
                self.0.insert(key, 1);
            }
            (_, Some(true) | None) => {
                self.0.remove(&key);
            }
            (false, Some(false)) => {}
        }
    }

    /// Applies the leader's progress updates. Ignores real servers whose slow start has since been cancelled.
    pub(super) fn advance(&mut self, steps: Vec<SlowStartStep>) {
        for SlowStartStep { pool, real_server, tenths } in steps {
            let key = (pool, real_server);
            if tenths >= FULL_WEIGHT_TENTHS {
                self.0.remove(&key);
            } else if let Some(current) = self.0.get_mut(&key) {
                *current = tenths.max(*current);
            }
        }
    }
}
