//! Detects new real servers. With `new_servers: down`, they are down until they pass the leader's health checks.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::model::{NewServers, Pool};

/// Pool name and real server address.
type Key = (String, SocketAddr);

/// The real servers before a change.
#[derive(Debug, Default)]
pub(super) struct PreviousRealServers {
    pool_members: BTreeSet<Key>,
    up_in_any_pool: BTreeSet<SocketAddr>,
}

impl PreviousRealServers {
    pub(super) fn insert(&mut self, pool: &str, real_server: SocketAddr, is_up: bool) {
        self.pool_members.insert((pool.to_owned(), real_server));
        if is_up {
            self.up_in_any_pool.insert(real_server);
        }
    }

    /// Whether a real server is new to its pool. A server that was up in another pool is not new, so that renaming or
    /// splitting a pool does not empty it.
    pub(super) fn is_new(&self, key: &Key) -> bool {
        !self.pool_members.contains(key) && !self.up_in_any_pool.contains(&key.1)
    }
}

/// Whether the pool treats new real servers as down until they pass their health checks.
pub(super) fn new_servers_start_down(pool: &Pool) -> bool {
    pool.new_servers == NewServers::Down && !pool.checks.is_empty()
}
