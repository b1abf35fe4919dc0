//! The journal of commands that the holder applied locally while the log could not commit them.
//!
//! *In*: results of health checks and discovery, drains, overrides, notification progress, and the replicated state.
//! *Out*: a view of the state with those commands applied, and the commands in order, to be committed later. The
//! commands are idempotent, so the view does not change while the log catches up.

mod partner;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use super::State;
use super::journal_merge::drain_or_override_targets;
use crate::command::{
    Command, Discovered, DynamicWeight, HealthChange, LocalChange, Merge, SourceStatus,
};
use crate::events::{Event, Fact};
use crate::model::PoolSource;
use crate::probes::routed_pools;

/// Maximum number of commands before a journal is compacted to its net effect, which loses individual events.
const MAX_COMMANDS: usize = 512;

/// Maximum number of per-server results in a journal before it is compacted, so that it fits into one log entry.
const MAX_RESULTS: usize = 50_000;

/// A journaled command that is not committed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// Sequence number within the journal.
    pub number: u64,
    /// When the command took effect locally, in Unix milliseconds.
    pub unix_ms: u64,
    pub command: Command,
    /// For notification progress, the last event that was sent. If the log assigns that number to another event, the
    /// command is dropped and the notification is sent again.
    notified_event: Option<Event>,
    /// Index of the last log entry that was applied when the command was made.
    base_index: u64,
}

/// The uncommitted commands of one node, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Journal {
    id: u64,
    pending: VecDeque<Pending>,
    last_sequence_number: u64,
    /// For each pool with a local discovery result: its source, and the replicated result that is known to be older.
    discovery_bases: BTreeMap<String, (PoolSource, Option<Discovered>)>,
    /// Whether this node is reading the discovery sources, so that a good local result is the current one.
    pub is_discovering: bool,
}

impl Pending {
    const fn discovery_result(&self) -> Option<&Discovered> {
        if let Command::Discovered(result) = &self.command { Some(result) } else { None }
    }
}

impl Journal {
    /// Creates an empty journal. `id` must be unique among journals.
    #[must_use]
    pub fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// Returns all commands as one log entry.
    #[must_use]
    pub fn merge(&self) -> Merge {
        let change = |Pending { number, base_index, unix_ms, command, .. }| LocalChange {
            number,
            base: base_index,
            unix_ms,
            command,
        };
        Merge { journal: self.id, changes: self.pending.iter().cloned().map(change).collect() }
    }

    #[must_use]
    pub const fn next_number(&self) -> u64 {
        self.last_sequence_number + 1
    }

    /// Returns the oldest command.
    #[must_use]
    pub fn first(&self) -> Option<&Pending> {
        self.pending.front()
    }

    /// Adds a command and applies it to `view`, which must be the result of [`Self::view`] for `replicated`.
    pub fn push(&mut self, replicated: &State, view: &mut State, unix_ms: u64, command: Command) {
        self.append(view, unix_ms, command);
        let total_results: usize =
            self.pending.iter().map(|it| server_result_count(&it.command)).sum();
        if self.pending.len() > MAX_COMMANDS || total_results > MAX_RESULTS {
            self.compact(replicated, view, unix_ms);
        }
    }

    fn append(&mut self, view: &mut State, unix_ms: u64, command: Command) {
        self.last_sequence_number += 1;
        if let Command::Discovered(Discovered { pool, .. }) = &command
            && let Some(config) = view.document().pool(pool)
            && self.pending.iter().filter_map(Pending::discovery_result).all(|it| it.pool != *pool)
        {
            self.discovery_bases
                .insert(pool.clone(), (config.source.clone(), view.discovered(pool).cloned()));
        }
        let notified = notified_event(view, &command);
        view.apply_locally(unix_ms, command.clone());
        let base_index = view.applied();
        self.pending.push_back(Pending {
            number: self.last_sequence_number,
            unix_ms,
            command,
            notified_event: notified,
            base_index,
        });
    }

    fn compact(&mut self, replicated: &State, view: &mut State, unix_ms: u64) {
        let net_commands = self.net_effect_commands(replicated, view);
        let (reported, last_notified) =
            (view.events().reported_state().clone(), view.events().last_notified());
        self.forget_observations();
        *view = self.view(replicated);
        for command in net_commands.into_iter().filter(|command| !is_drain_or_override(command)) {
            self.append(view, unix_ms, command);
        }
        let upto = view.events().reported_state().last;
        for (target, _) in reported
            .delivery_progress
            .into_iter()
            .filter(|(_, progress)| progress.done >= last_notified)
        {
            self.append(view, unix_ms, Command::Observed(vec![Fact::Sent { target, upto }]));
        }
    }

    /// Removes a command that the log has committed.
    pub fn committed(&mut self, number: u64) {
        self.pending.retain(|pending| pending.number != number);
    }

    /// Drops all commands except drains and overrides, because the new leader makes its own observations.
    pub fn forget_observations(&mut self) {
        self.pending.retain(|pending| is_drain_or_override(&pending.command));
    }

    /// Drops the failures that need a second opinion. No other director confirmed them, and this director may have been
    /// partitioned.
    pub fn forget_unconfirmed_failures(&mut self, replicated: &State) {
        let routed = routed_pools(replicated.document());
        self.retain_health_changes(|it| {
            it.fault.is_none() || routed.get(&it.pool).is_none_or(|pool| pool.has_unrouted_group)
        });
    }

    /// Keeps only the changes of health and suspicion that `keep` accepts, and drops the commands that become empty.
    fn retain_health_changes(&mut self, keep: impl Fn(&HealthChange) -> bool) {
        self.pending.retain_mut(|pending| {
            let (Command::Health(changes) | Command::Suspect(changes)) = &mut pending.command
            else {
                return true;
            };
            changes.retain(&keep);
            !changes.is_empty()
        });
    }

    #[must_use]
    pub fn has_discovery_results(&self) -> bool {
        self.pending.iter().any(|it| it.discovery_result().is_some())
    }

    /// Drops the results of each pool whose source has changed, or for which the log may have a newer result.
    fn forget_outdated_discovery(&mut self, replicated: &State) {
        self.discovery_bases.retain(|pool, (source, base)| {
            let results = || {
                self.pending
                    .iter()
                    .filter_map(Pending::discovery_result)
                    .filter(|it| it.pool == *pool)
            };
            let Some(latest) = results().next_back() else { return false };
            let committed = replicated.discovered(pool);
            // A proposal from just before the loss of the quorum commits when that returns.
            let is_newest = std::mem::replace(base, committed.cloned()).as_ref() == committed
                || results().any(|it| Some(it) == committed)
                || (self.is_discovering && latest.status == SourceStatus::Synced);
            is_newest && replicated.document().pool(pool).is_some_and(|it| it.source == *source)
        });
        self.pending.retain(|it| {
            it.discovery_result().is_none_or(|it| self.discovery_bases.contains_key(&it.pool))
        });
    }

    /// Returns the replicated state with the journal's non-conflicting commands applied. Also removes the commands that
    /// are already merged from the journal.
    pub fn view(&mut self, replicated: &State) -> State {
        self.forget_outdated_discovery(replicated);
        let mut view = replicated.clone();
        self.pending.retain(|pending| {
            let valid = pending.number > replicated.last_merged(self.id)
                && notified_event(&view, &pending.command) == pending.notified_event;
            if valid
                && let (Some(remaining), _) =
                    replicated.check_local_change(self.id, pending.base_index, &pending.command)
            {
                view.apply_locally(pending.unix_ms, remaining);
            }
            valid
        });
        view
    }

    /// Returns the fewest commands that give `replicated` the pools, health, weights, drains and overrides of `view`.
    #[must_use]
    pub fn net_effect_commands(&self, replicated: &State, view: &State) -> Vec<Command> {
        let mut health = BTreeMap::new();
        for (pool, address, _) in replicated.health_faults().chain(view.health_faults()) {
            let fault = view.health_fault(pool, address);
            if fault != replicated.health_fault(pool, address) {
                health.insert(
                    (pool, address),
                    HealthChange {
                        pool: pool.to_owned(),
                        real_server: address,
                        fault: fault.cloned(),
                    },
                );
            }
        }
        let mut weights: BTreeMap<_, DynamicWeight> = BTreeMap::new();
        let results = self.discovery_bases.keys().filter_map(|pool| view.discovered(pool));
        let changed = results.filter(|it| replicated.discovered(&it.pool) != Some(it));
        let mut commands: Vec<Command> = changed.cloned().map(Command::Discovered).collect();
        for Pending { command, base_index, .. } in &self.pending {
            if let Command::DynamicWeights(updates) = command {
                weights.extend(
                    updates.iter().map(|it| ((it.pool.as_str(), it.real_server), it.clone())),
                );
            } else if is_drain_or_override(command) {
                commands.extend(replicated.check_local_change(self.id, *base_index, command).0);
            }
        }
        commands.extend(
            (!weights.is_empty()).then(|| Command::DynamicWeights(weights.into_values().collect())),
        );
        commands
            .extend((!health.is_empty()).then(|| Command::Health(health.into_values().collect())));
        let suspects = replicated.changes_to_suspects(view.suspects());
        commands.extend((!suspects.is_empty()).then_some(Command::Suspect(suspects)));
        commands
    }
}

/// Whether the command sets or ends a drain or an override.
#[must_use]
pub fn is_drain_or_override(command: &Command) -> bool {
    drain_or_override_targets(command).is_some()
}

/// Returns the number of real servers that a command reports on.
fn server_result_count(command: &Command) -> usize {
    if let Command::Health(changes) | Command::Suspect(changes) = command {
        changes.len()
    } else if let Command::DynamicWeights(ratings) = command {
        ratings.len()
    } else if let Command::SlowStart(shares) = command {
        shares.len()
    } else if let Command::Discovered(result) = command {
        result.real_servers.len()
    } else {
        1
    }
}

/// Returns the event that a notification progress command refers to. The timestamp is cleared, because the log may have
/// the same event from an earlier proposal.
fn notified_event(state: &State, command: &Command) -> Option<Event> {
    let Command::Observed(facts) = command else { return None };
    let [Fact::Sending { upto, .. } | Fact::Sent { upto, .. }] = facts.as_slice() else {
        return None;
    };
    let event = state.events().after(upto.saturating_sub(1)).next()?;
    Some(Event { unix_ms: 0, ..event.clone() })
}
