//! Combines a journal with that of another director that has served at the same time (ADR 0013).
//!
//! Neither knows which of them was isolated. But isolation causes only failures, so the good results count.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::{Journal, Pending, State};
use crate::command::{Command, Discovered, HealthChange, SourceStatus};
use crate::events::{Event, Fact, Kind};

/// Real servers, each with its pool.
type Servers = BTreeSet<(String, SocketAddr)>;

/// Returns the servers in `result` that have no health check in `state`.
fn new_servers(result: &Discovered, state: &State) -> Servers {
    let servers = result.real_servers.iter().map(|it| (result.pool.clone(), it.socket_addr()));
    servers.filter(|(pool, address)| !state.is_health_checked(pool, *address)).collect()
}

fn health_in(state: &State, servers: Servers) -> Vec<HealthChange> {
    let change = |(pool, real_server): (String, SocketAddr)| HealthChange {
        fault: state.health_fault(&pool, real_server).cloned(),
        pool,
        real_server,
    };
    servers.into_iter().map(change).collect()
}

/// Whether a source has answered since the log's result. A failed read keeps the list of the read before.
fn has_good_read(result: &Discovered, replicated: &State) -> bool {
    // Drains end without a read.
    let listed = |result: &Discovered| {
        let servers = result.real_servers.iter().copied();
        Vec::from_iter(servers.filter(|it| !result.unlisted.contains(&it.socket_addr())))
    };
    result.status == SourceStatus::Synced
        || listed(result) != replicated.discovered(&result.pool).map_or_default(listed)
}

impl Journal {
    /// Returns the recorded changes of a holder, each with its time.
    pub fn moves(&self) -> impl Iterator<Item = (u64, Command)> {
        self.pending.iter().filter_map(|pending| {
            let Command::Observed(facts) = &pending.command else { return None };
            let mut facts = facts.clone();
            facts.retain(|fact| matches!(fact, Fact::Holds { .. } | Fact::HoldsSet { .. }));
            (!facts.is_empty()).then_some((pending.unix_ms, Command::Observed(facts)))
        })
    }

    /// Adds another journal's [moves](Self::moves), unless the events have them already.
    pub fn adopt_moves(&mut self, replicated: &State, mut moves: Vec<(u64, Command)>) {
        let mut view = self.view(replicated);
        moves.retain(|(unix_ms, command)| {
            let is_same_move = |it: &Event| it.kind == Kind::VipsMoved && it.unix_ms == *unix_ms;
            matches!(command, Command::Observed(_)) && !view.events().all().any(is_same_move)
        });
        for (unix_ms, command) in moves {
            self.push(replicated, &mut view, unix_ms, command);
        }
    }

    /// Adopts the good results among the partner's [net changes](Self::net_effect_commands). `doubted` are the servers
    /// that were down when the two met again. Returns those that this brings back, or `None` if nothing changes.
    pub fn adopt_results(
        &mut self,
        replicated: &State,
        unix_ms: u64,
        partner_changes: &[Command],
        doubted: &Servers,
    ) -> Option<Servers> {
        let (before, mut partner) = (self.view(replicated), replicated.clone());
        let original = self.pending.clone();
        for command in partner_changes {
            partner.apply_locally(unix_ms, command.clone());
            if let Command::Discovered(result) = command {
                // The net changes omit the first pass of a new server, and list any failure later.
                let mut new = new_servers(result, replicated);
                new.retain(|(pool, address)| partner.health_fault(pool, *address).is_some());
                partner.apply_locally(unix_ms, Command::Health(health_in(replicated, new)));
            }
        }
        let mut healthy = doubted.clone();
        healthy.retain(|(pool, address)| {
            partner.is_health_checked(pool, *address)
                && partner.health_fault(pool, *address).is_none()
                && partner.suspicion(pool, *address).is_none()
        });
        self.forget_health_of(&healthy);
        let (mut view, mut adopted) = (self.view(replicated), healthy.clone());
        for command in partner_changes {
            if let Command::Discovered(result) = command
                && self.is_outdone_by(result, replicated)
            {
                adopted.extend(new_servers(result, &before));
                self.push(replicated, &mut view, unix_ms, command.clone());
            }
        }
        adopted.retain(|(pool, address)| {
            view.health_fault(pool, *address) != partner.health_fault(pool, *address)
        });
        if !adopted.is_empty() {
            let health = Command::Health(health_in(&partner, adopted));
            self.push(replicated, &mut view, unix_ms, health);
        }
        healthy.retain(|(pool, address)| before.health_fault(pool, *address).is_some());
        (self.pending != original).then_some(healthy)
    }

    /// Removes the results themselves, so that they cause no event, notification or slow start.
    fn forget_health_of(&mut self, servers: &Servers) {
        self.retain_health_changes(|it| !servers.contains(&(it.pool.clone(), it.real_server)));
    }

    /// A current answer of the source beats an earlier one, and that beats none.
    fn is_outdone_by(&self, other: &Discovered, replicated: &State) -> bool {
        let quality =
            |it: &Discovered| (it.status == SourceStatus::Synced, has_good_read(it, replicated));
        let mut results = self.pending.iter().filter_map(Pending::discovery_result);
        let own = results.rfind(|it| it.pool == other.pool);
        quality(other) > own.map_or_default(quality)
    }
}
