//! Commands that the holder has acted on while the log could not commit them.
//!
//! *In*: health check results, drains, overrides and notification progress, and the replicated state. *Out*: the state with those applied, and the
//! commands in order, to be committed later. Applying one of them twice changes nothing, so the view stays the same while the log catches up.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use super::State;
use super::journal_merge::targets;
use crate::command::{Command, HealthChange, LocalChange, Merge, Rating};
use crate::events::{Event, Fact};
use crate::health_probes::routed_pools;

/// A longer journal is replaced by its net effect, which loses single events from the history.
const LIMIT: usize = 512;

/// So is one with more results than this, because it has to fit into one log entry.
const MAX_RESULTS: usize = 50_000;

/// A command that waits for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// Rises with each command.
    pub number: u64,
    /// When it took effect, in milliseconds since 1970.
    pub unix_ms: u64,
    /// What to commit.
    pub command: Command,
    /// For notification progress: the last event that was sent. If the log gives its number to another event, the command is dropped, and the
    /// notification is repeated.
    about: Option<Event>,
    /// As in [`LocalChange`].
    base: u64,
}

/// The uncommitted commands of one node, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Journal {
    id: u64,
    pending: VecDeque<Pending>,
    count: u64,
}

impl Journal {
    /// An empty journal. `id` must differ from that of every other journal.
    #[must_use]
    pub fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// All commands, for one log entry.
    #[must_use]
    pub fn merge(&self) -> Merge {
        let change = |Pending { number, base, unix_ms, command, .. }| LocalChange {
            number,
            base,
            unix_ms,
            command,
        };
        Merge { journal: self.id, changes: self.pending.iter().cloned().map(change).collect() }
    }

    /// The number that the next command gets.
    #[must_use]
    pub const fn next_number(&self) -> u64 {
        self.count + 1
    }

    /// The oldest command.
    #[must_use]
    pub fn first(&self) -> Option<&Pending> {
        self.pending.front()
    }

    /// Adds a command and applies it to `view`, which is [`Self::view`] of `replicated`.
    pub fn push(&mut self, replicated: &State, view: &mut State, unix_ms: u64, command: Command) {
        self.append(view, unix_ms, command);
        let results: usize = self.pending.iter().map(|it| results(&it.command)).sum();
        if self.pending.len() > LIMIT || results > MAX_RESULTS {
            self.compact(replicated, view, unix_ms);
        }
    }

    fn append(&mut self, view: &mut State, unix_ms: u64, command: Command) {
        self.count += 1;
        let about = subject(view, &command);
        view.apply_locally(unix_ms, command.clone());
        let base = view.applied();
        self.pending.push_back(Pending { number: self.count, unix_ms, command, about, base });
    }

    fn compact(&mut self, replicated: &State, view: &mut State, unix_ms: u64) {
        let net = self.net(replicated, view);
        let known = view.events().known().clone();
        self.forget_observations();
        *view = self.view(replicated);
        for command in net.into_iter().filter(|command| !is_operators(command)) {
            self.append(view, unix_ms, command);
        }
        let upto = view.events().known().last;
        for (target, _) in known.told.into_iter().filter(|(_, told)| told.done >= known.last) {
            self.append(view, unix_ms, Command::Seen(vec![Fact::Sent { target, upto }]));
        }
    }

    /// Removes a command that the log has.
    pub fn committed(&mut self, number: u64) {
        self.pending.retain(|pending| pending.number != number);
    }

    /// Keeps only what operators have asked for: another node leads, and makes its own observations.
    pub fn forget_observations(&mut self) {
        self.pending.retain(|pending| is_operators(&pending.command));
    }

    /// Drops the failures in pools that only routed groups use. This director found them without a second opinion, perhaps because it was cut off.
    pub fn forget_unconfirmed_failures(&mut self, replicated: &State) {
        let routed = routed_pools(replicated.document());
        self.pending.retain_mut(|pending| {
            let Command::Health(changes) = &mut pending.command else { return true };
            changes.retain(|it| {
                it.fault.is_none() || routed.get(&it.pool).is_none_or(|pool| pool.also_held)
            });
            !changes.is_empty()
        });
    }

    /// The replicated state with the commands that a merge would apply. Removes those that are merged already.
    pub fn view(&mut self, replicated: &State) -> State {
        let mut view = replicated.clone();
        self.pending.retain(|pending| {
            let valid = pending.number > replicated.last_merged(self.id)
                && subject(&view, &pending.command) == pending.about;
            if valid
                && let (Some(rest), _) =
                    replicated.check_local_change(self.id, pending.base, &pending.command)
            {
                view.apply_locally(pending.unix_ms, rest);
            }
            valid
        });
        view
    }

    /// The fewest commands that give `replicated` the health, weights, drains and overrides of `view`.
    #[must_use]
    pub fn net(&self, replicated: &State, view: &State) -> Vec<Command> {
        let mut health = BTreeMap::new();
        for (pool, at, _) in replicated.faults().chain(view.faults()) {
            let fault = view.health_fault(pool, at);
            if fault != replicated.health_fault(pool, at) {
                health.insert(
                    (pool, at),
                    HealthChange { pool: pool.to_owned(), real_server: at, fault: fault.cloned() },
                );
            }
        }
        let mut ratings: BTreeMap<_, Rating> = BTreeMap::new();
        let mut commands = Vec::new();
        for Pending { command, base, .. } in &self.pending {
            if let Command::Ratings(news) = command {
                ratings
                    .extend(news.iter().map(|it| ((it.pool.as_str(), it.real_server), it.clone())));
            } else if is_operators(command) {
                commands.extend(replicated.check_local_change(self.id, *base, command).0);
            }
        }
        commands.extend(
            (!ratings.is_empty()).then(|| Command::Ratings(ratings.into_values().collect())),
        );
        commands
            .extend((!health.is_empty()).then(|| Command::Health(health.into_values().collect())));
        commands
    }
}

/// Whether the command is a drain or an override, or ends one.
#[must_use]
pub fn is_operators(command: &Command) -> bool {
    targets(command).is_some()
}

/// How many real servers a command reports on.
fn results(command: &Command) -> usize {
    if let Command::Health(changes) = command {
        changes.len()
    } else if let Command::Ratings(ratings) = command {
        ratings.len()
    } else if let Command::Shares(shares) = command {
        shares.len()
    } else {
        1
    }
}

/// The event that a command about notification progress refers to, without its time: the log may have the same event from an earlier proposal.
fn subject(state: &State, command: &Command) -> Option<Event> {
    let Command::Seen(facts) = command else { return None };
    let [Fact::Sending { upto, .. } | Fact::Sent { upto, .. }] = facts.as_slice() else {
        return None;
    };
    let event = state.events().after(upto.saturating_sub(1)).next()?;
    Some(Event { unix_ms: 0, ..event.clone() })
}
