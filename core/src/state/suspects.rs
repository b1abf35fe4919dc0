//! Suspect real servers: a check that a hint started has failed, and the configured retries have not run out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::State;
use super::derive_events::server_event;
use crate::command::HealthChange;
use crate::events::Kind;

impl State {
    /// Returns why a real server is suspect, if it is.
    #[must_use]
    pub fn suspicion(&self, pool: &str, real_server: SocketAddr) -> Option<&str> {
        if self.suspects.is_empty() {
            return None;
        }
        self.suspects.get(&(pool.to_owned(), real_server)).map(String::as_str)
    }

    /// Returns the pool, address and cause of each suspect real server.
    pub fn suspects(&self) -> impl Iterator<Item = (&str, SocketAddr, &str)> {
        self.suspects
            .iter()
            .map(|((pool, address), cause)| (pool.as_str(), *address, cause.as_str()))
    }

    /// Returns the changes that give this state exactly the suspects that `wanted` yields, whatever their causes.
    pub(crate) fn changes_to_suspects<'a>(
        &'a self,
        wanted: impl Iterator<Item = (&'a str, SocketAddr, &'a str)>,
    ) -> Vec<HealthChange> {
        let mut cleared: BTreeSet<_> =
            self.suspects().map(|(pool, address, _)| (pool, address)).collect();
        let mut added = BTreeMap::new();
        for (pool, address, cause) in wanted {
            cleared.remove(&(pool, address));
            if self.suspicion(pool, address).is_none() {
                added.entry((pool, address)).or_insert(Some(cause));
            }
        }
        let change = |((pool, real_server), cause): ((&str, SocketAddr), Option<&str>)| {
            HealthChange { pool: pool.to_owned(), real_server, fault: cause.map(Into::into) }
        };
        cleared.into_iter().map(|key| (key, None)).chain(added).map(change).collect()
    }

    pub(super) fn record_suspects(&mut self, changes: Vec<HealthChange>) {
        for HealthChange { pool, real_server, fault } in changes {
            let cause =
                fault.filter(|_| self.can_be_suspect(&pool, real_server)).map(|it| it.to_string());
            let key = (pool, real_server);
            let previous = match &cause {
                Some(cause) => self.suspects.insert(key.clone(), cause.clone()),
                None => self.suspects.remove(&key),
            };
            if previous.is_some() != cause.is_some() {
                let kind =
                    if cause.is_some() { Kind::RealServerSuspect } else { Kind::RealServerCleared };
                self.events.emit(server_event(kind, key, cause));
            }
        }
    }

    pub(super) fn prune_suspects(&mut self) {
        let mut suspects = std::mem::take(&mut self.suspects);
        suspects.retain(|(pool, address), _| self.can_be_suspect(pool, *address));
        self.suspects = suspects;
    }

    /// Whether the real server is up in a pool that has a health check and allows suspects.
    pub(crate) fn can_be_suspect(&self, pool: &str, real_server: SocketAddr) -> bool {
        self.health_fault(pool, real_server).is_none()
            && self.document().pool(pool).is_some_and(|pool| pool.suspect)
            && self.is_health_checked(pool, real_server)
    }
}
