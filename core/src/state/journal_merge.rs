//! Commits a holder's journal in one entry. A drain or override in it loses to every entry that the holder had not
//! applied when it was made.
//!
//! Conflicts are per real server address. With finer targets, an `undrain` of a whole machine could be dropped while
//! the earlier drain of one of its ports is kept.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use super::State;
use super::event_log::Weighed;
use crate::command::{Command, LocalChange, Merge, Place};
use crate::events::{Event, Kind};
use crate::pki::operators::OperatorRole;
use crate::version::Feature;

const MAX_TARGETS: usize = 4096;
const MAX_JOURNALS: usize = 16;

/// What an operator's command changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeTarget {
    /// The real server's address.
    pub address: IpAddr,
    /// Its overrides; otherwise its drains.
    pub overrides: bool,
}

/// The last committed command for a target, even if it changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastChange {
    /// Its log index.
    pub index: u64,
    /// The journal that it came from, whose later commands do not conflict with it.
    pub journal: Option<u64>,
}

/// The part of the replicated state that a merge is checked against.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentChanges {
    /// The most recently changed targets.
    pub targets: BTreeMap<ChangeTarget, LastChange>,
    /// Any other target may have changed up to this log index.
    pub evicted: u64,
    /// Recent journals, oldest first, each with the number of its last merged command.
    pub merged: VecDeque<(u64, u64)>,
}

/// The real servers of a drain or override, and whether it is an override.
pub(super) fn targets(command: &Command) -> Option<(&[Place], bool)> {
    if let Command::Asked { command, .. } = command {
        targets(command.as_deref()?)
    } else if let Command::Drain { places, .. } | Command::Rebooted { places } = command {
        Some((places, false))
    } else if let Command::Override { places, .. } = command {
        Some((places, true))
    } else {
        None
    }
}

fn set_places(command: &mut Command, kept: Vec<Place>) {
    if let Command::Asked { command: Some(inner), .. } = command {
        set_places(inner, kept);
    } else if let Command::Drain { places, .. }
    | Command::Rebooted { places }
    | Command::Override { places, .. } = command
    {
        *places = kept;
    }
}

impl State {
    /// Records the targets of a command of the current entry.
    pub(super) fn record_change(&mut self, command: &Command, journal: Option<u64>) {
        let Some((places, overrides)) =
            targets(command).filter(|_| self.allows(Feature::JournalMerge))
        else {
            return;
        };
        let recent = Arc::make_mut(&mut self.recent_changes);
        for place in places {
            let target = ChangeTarget { address: place.address, overrides };
            recent.targets.insert(target, LastChange { index: self.applied, journal });
        }
        while recent.targets.len() > MAX_TARGETS {
            let oldest = recent.targets.values().map(|it| it.index).min().unwrap_or(0);
            recent.targets.retain(|_, change| change.index > oldest);
            recent.evicted = oldest;
        }
    }

    /// The number of that journal's last merged command; 0 if there is none.
    #[must_use]
    pub fn last_merged(&self, journal: u64) -> u64 {
        self.recent_changes
            .merged
            .iter()
            .find(|(id, _)| *id == journal)
            .map_or(0, |(_, number)| *number)
    }

    /// What still applies of a command that was made after entry `base`, and an event for each dropped part.
    #[must_use]
    pub fn check_local_change(
        &self,
        journal: u64,
        base: u64,
        command: &Command,
    ) -> (Option<Command>, Vec<Event>) {
        let Some((places, overrides)) =
            targets(command).filter(|_| self.allows(Feature::JournalMerge))
        else {
            return (Some(command.clone()), Vec::new());
        };
        let (author, what) = if let Command::Asked { act, .. } = command {
            (&*act.author, &*act.what)
        } else {
            ("", "")
        };
        let revoked = self.is_revoked(author);
        let superseded = |place: &Place| {
            let last = self
                .recent_changes
                .targets
                .get(&ChangeTarget { address: place.address, overrides });
            last.map_or(self.recent_changes.evicted > base, |it| {
                it.index > base && it.journal != Some(journal)
            })
        };
        let (dropped, kept): (Vec<Place>, Vec<Place>) =
            places.iter().cloned().partition(|place| revoked || superseded(place));
        let cause = if revoked {
            "whose access was revoked"
        } else {
            "and the real server was changed since"
        };
        let event = |place: Place| Event {
            real_server: place.real_server(),
            service: place.service.unwrap_or_default(),
            author: author.to_owned(),
            reason: format!("`{what}` was run by {author}, {cause}"),
            ..Event::new(Kind::LocalChangeDropped)
        };
        let rest = (!kept.is_empty()).then(|| {
            let mut rest = command.clone();
            set_places(&mut rest, kept);
            rest
        });
        (rest, dropped.into_iter().map(event).collect())
    }

    fn is_revoked(&self, author: &str) -> bool {
        match author.split_once('/') {
            // Only the built-in CA records operators.
            Some(("operator", name)) if !self.doors.are_unused() => {
                !self.operators.all().any(|it| it.name == name && it.role >= OperatorRole::Operator)
            }
            Some(("local", node)) => self.member_by_name(node).is_none(),
            _ => false,
        }
    }

    pub(super) fn merge(&mut self, Merge { journal, changes }: &Merge) {
        let mut last = self.last_merged(*journal);
        // With observations, this is the history that the holder has served and sent notifications for. Without,
        // it may be interleaved with another holder's, and only the result is checked against the pools' quorums.
        let replay = changes.iter().any(|change| targets(&change.command).is_none());
        // Before anything is recorded, which would hide the conflicts.
        let checked: Vec<_> = changes
            .iter()
            .filter(|change| change.number > last)
            .map(|change| (change, self.check_local_change(*journal, change.base, &change.command)))
            .collect();
        let mut dropped = Vec::new();
        for (LocalChange { number, unix_ms, .. }, (rest, events)) in checked {
            last = last.max(*number);
            dropped.extend(events);
            let Some(command) = rest else { continue };
            self.record_change(&command, Some(*journal));
            if replay {
                self.apply_locally(*unix_ms, command);
            } else {
                self.perform(command, *unix_ms);
                self.conclude(Weighed::None, *unix_ms);
            }
        }
        // Last, so that the other events keep the numbers under which the holder has sent them.
        dropped.into_iter().for_each(|event| self.events.note(event));
        let merged = &mut Arc::make_mut(&mut self.recent_changes).merged;
        merged.retain(|(id, _)| id != journal);
        merged.push_back((*journal, last));
        merged.drain(..merged.len().saturating_sub(MAX_JOURNALS));
    }
}
