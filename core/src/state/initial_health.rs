//! Real servers that pools did not have before: where `new_servers` is `down` they are down until the leader's probes have passed.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::model::{NewServers, Pool};

/// A real server of a pool.
type Key = (String, SocketAddr);

/// Where real servers were before a change.
#[derive(Debug, Default)]
pub(super) struct Before {
    /// By pool.
    members: BTreeSet<Key>,
    /// In any pool.
    up: BTreeSet<SocketAddr>,
}

impl Before {
    /// Takes note of a real server.
    pub(super) fn note(&mut self, pool: &str, real_server: SocketAddr, up: bool) {
        self.members.insert((pool.to_owned(), real_server));
        if up {
            self.up.insert(real_server);
        }
    }

    /// Whether the pool did not have it. One that was up in another pool is not new: who renames a pool or splits one empties none.
    pub(super) fn is_new(&self, key: &Key) -> bool {
        !self.members.contains(key) && !self.up.contains(&key.1)
    }
}

/// Whether the pool holds new real servers for down.
pub(super) fn waits(pool: &Pool) -> bool {
    pool.new_servers == NewServers::Down && !pool.checks.is_empty()
}
