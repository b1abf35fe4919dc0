//! Commits a holder's journal as one entry. A journaled drain or override is superseded by any conflicting entry that
//! the holder had not yet applied when it was made.
//!
//! Conflicts are per real server address. With finer targets, an `undrain` of a whole machine could be dropped while
//! the earlier drain of one of its ports is kept.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use super::State;
use super::event_log::AffectedPools;
use crate::command::{Command, LocalChange, Merge, Place};
use crate::events::{Event, Kind};
use crate::pki::operators::OperatorRole;

const MAX_RECENT_TARGETS: usize = 4096;
const MAX_RECENT_JOURNALS: usize = 16;

/// The target of a drain or override command, for conflict detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeTarget {
    /// The real server's address.
    pub address: IpAddr,
    /// True for the real server's overrides, false for its drains.
    pub overrides: bool,
}

/// Identifies the last committed drain or override command for a real server, even one that changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastChange {
    /// Log index of the command.
    pub index: u64,
    /// ID of the journal that the command came from. Later commands of that journal do not conflict with it.
    pub journal: Option<u64>,
}

/// Recently committed drains and overrides, used to detect conflicts when a holder's journal is merged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentChanges {
    /// The last change of each recently drained or overridden real server.
    pub targets: BTreeMap<ChangeTarget, LastChange>,
    /// Highest log index evicted from `targets`. Any unlisted target may have changed up to this index.
    pub evicted: u64,
    /// IDs of recent journals, oldest first, each with the number of its last merged command.
    pub merged: VecDeque<(u64, u64)>,
}

/// Returns the targets of a drain or override command, and true if it is an override.
pub(super) fn drain_or_override_targets(command: &Command) -> Option<(&[Place], bool)> {
    if let Command::Audited { command, .. } = command {
        drain_or_override_targets(command.as_deref()?)
    } else if let Command::Drain { places, .. }
    | Command::Undrain { places, .. }
    | Command::Rebooted { places } = command
    {
        Some((places, false))
    } else if let Command::Override { places, .. } = command {
        Some((places, true))
    } else {
        None
    }
}

fn replace_targets(command: &mut Command, kept: Vec<Place>) {
    if let Command::Audited { command: Some(inner), .. } = command {
        replace_targets(inner, kept);
    } else if let Command::Drain { places, .. }
    | Command::Undrain { places, .. }
    | Command::Rebooted { places }
    | Command::Override { places, .. } = command
    {
        *places = kept;
    }
}

impl State {
    /// Records which real servers the current entry drains or overrides, for conflict detection in later merges.
    pub(super) fn record_drain_or_override(&mut self, command: &Command, journal: Option<u64>) {
        let Some((places, overrides)) =
            drain_or_override_targets(command).filter(|_| self.rules().records_recent_changes)
        else {
            return;
        };
        let recent = Arc::make_mut(&mut self.recent_changes);
        for place in places {
            let target = ChangeTarget { address: place.address, overrides };
            recent.targets.insert(target, LastChange { index: self.applied_index, journal });
        }
        while recent.targets.len() > MAX_RECENT_TARGETS {
            let oldest = recent.targets.values().map(|it| it.index).min().unwrap_or(0);
            recent.targets.retain(|_, change| change.index > oldest);
            recent.evicted = oldest;
        }
    }

    /// Returns the number of the journal's last merged command, or 0 if there is none.
    #[must_use]
    pub(crate) fn last_merged(&self, journal: u64) -> u64 {
        let merged = self.recent_changes.merged.iter().find(|(id, _)| *id == journal);
        merged.map_or(0, |(_, number)| *number)
    }

    /// Checks a journaled command, made after log entry `base`, for conflicts with later entries. Returns the part that
    /// still applies, and an event for each dropped target.
    #[must_use]
    pub fn check_local_change(
        &self,
        journal: u64,
        base: u64,
        command: &Command,
    ) -> (Option<Command>, Vec<Event>) {
        let Some((places, overrides)) = drain_or_override_targets(command) else {
            return (Some(command.clone()), Vec::new());
        };
        let (author, description) = if let Command::Audited { record: act, .. } = command {
            (&*act.author, &*act.what)
        } else {
            ("", "")
        };
        let revoked = self.is_author_revoked(author);
        let is_superseded = |place: &Place| {
            let target = ChangeTarget { address: place.address, overrides };
            let last = self.recent_changes.targets.get(&target);
            last.map_or(self.recent_changes.evicted > base, |it| {
                it.index > base && it.journal != Some(journal)
            })
        };
        let (dropped, kept): (Vec<Place>, Vec<Place>) =
            places.iter().cloned().partition(|place| revoked || is_superseded(place));
        let cause = if revoked {
            "whose access was revoked"
        } else {
            "and the real server was changed since"
        };
        let event = |place: Place| Event {
            real_server: place.real_server(),
            service: place.service.unwrap_or_default(),
            author: author.to_owned(),
            reason: format!("`{description}` was run by {author}, {cause}"),
            ..Event::new(Kind::LocalChangeDropped)
        };
        let remaining = (!kept.is_empty()).then(|| {
            let mut remaining = command.clone();
            replace_targets(&mut remaining, kept);
            remaining
        });
        (remaining, dropped.into_iter().map(event).collect())
    }

    fn is_author_revoked(&self, author: &str) -> bool {
        match author.split_once('/') {
            // Only the built-in CA records operators.
            Some(("operator", name)) if !self.join_tokens.are_unused() => {
                !self.operators.all().any(|it| it.name == name && it.role >= OperatorRole::Operator)
            }
            Some(("local", node)) => self.member_by_name(node).is_none(),
            _ => false,
        }
    }

    /// Whether applying the drains and overrides in `changes` would leave the same ones in effect.
    fn has_outcome_of(&self, changes: &[LocalChange]) -> bool {
        let mut replayed = self.clone();
        for change in changes.iter().filter(|it| drain_or_override_targets(&it.command).is_some()) {
            replayed.apply_locally(change.unix_ms, change.command.clone());
        }
        let in_effect = |state: &Self| {
            let drains = state.drains().map(|(place, _)| (place.clone(), None));
            let overrides = state.overrides().map(|(place, it)| (place.clone(), Some(it.verdict)));
            drains.chain(overrides).collect::<Vec<_>>()
        };
        in_effect(&replayed) == in_effect(self)
    }

    pub(super) fn merge_journal(&mut self, Merge { journal, changes }: &Merge) {
        let mut last = self.last_merged(*journal);
        // If the journal has observations, replay it step by step: the holder has served that history and sent
        // notifications for it. Otherwise it may be interleaved with another holder's history, so only the end result
        // is checked against the pools' quorums.
        let replay =
            changes.iter().any(|change| drain_or_override_targets(&change.command).is_none());
        // Check all changes first, because recording one would hide conflicts.
        let checked: Vec<_> = changes
            .iter()
            .filter(|change| change.number > last)
            .map(|change| (change, self.check_local_change(*journal, change.base, &change.command)))
            .collect();
        let mut dropped = Vec::new();
        for (LocalChange { number, unix_ms, .. }, (remaining, events)) in checked {
            last = last.max(*number);
            dropped.extend(events);
            let Some(command) = remaining else { continue };
            self.record_drain_or_override(&command, Some(*journal));
            if replay {
                self.apply_locally(*unix_ms, command);
            } else {
                self.execute_command(command, *unix_ms);
                self.commit_entry_events(AffectedPools::None, *unix_ms);
            }
        }
        // Without the log, a drain goes to the holder of every failover set, so several journals can have it.
        if !dropped.is_empty()
            && self.document().named_sets().next().is_some()
            && self.has_outcome_of(changes)
        {
            dropped.clear();
        }
        // Emit these last, so that the other events keep the numbers under which the holder sent them.
        dropped.into_iter().for_each(|event| self.events.emit(event));
        let merged = &mut Arc::make_mut(&mut self.recent_changes).merged;
        merged.retain(|(id, _)| id != journal);
        merged.push_back((*journal, last));
        merged.drain(..merged.len().saturating_sub(MAX_RECENT_JOURNALS));
    }
}
