//! Real servers that are back and get their weight in steps, which the leader counts.
//!
//! Steps are part of the state, so that all directors have the same table, a new leader goes on where the last one was, and an agent that was restarted
//! knows what it knew.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::command::{Share, WHOLE};

/// Tenths of their weight, by pool and address; less than all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Shares(pub(super) BTreeMap<(String, SocketAddr), u8>);

impl Shares {
    pub(super) fn of(&self, pool: &str, real_server: SocketAddr) -> Option<u8> {
        if self.0.is_empty() {
            return None;
        }
        self.0.get(&(pool.to_owned(), real_server)).copied()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Share> {
        self.0.iter().map(|((pool, real_server), tenths)| Share {
            pool: pool.clone(),
            real_server: *real_server,
            tenths: *tenths,
        })
    }

    /// Takes note of a change: whether a real server got no new connections before, and does now; `None`: there is no slow start for it.
    pub(super) fn follow(&mut self, key: (String, SocketAddr), rested: bool, rests: Option<bool>) {
        match (rested, rests) {
            (true, Some(false)) => {
                self.0.insert(key, 1);
            }
            (_, Some(true) | None) => {
                self.0.remove(&key);
            }
            (false, Some(false)) => {}
        }
    }

    /// Takes the leader's count. One that went down meanwhile is no longer there.
    pub(super) fn take(&mut self, shares: Vec<Share>) {
        for Share { pool, real_server, tenths } in shares {
            let key = (pool, real_server);
            if tenths >= WHOLE {
                self.0.remove(&key);
            } else if let Some(had) = self.0.get_mut(&key) {
                *had = tenths.max(*had);
            }
        }
    }
}
