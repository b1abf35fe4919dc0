//! The engine's groups, arranged so that a step works only on those that it concerns.
//!
//! Every mutable borrow of a group passes through here, which keeps two shortcuts exact:
//!
//! - The [`Overview`] of a group is computed again only after a borrow. It depends on nothing but the group, not even
//!   on the time.
//! - A group *rests* while a [`Tick`] would only advance its timestamps. It gets the last tick before the next borrow.
//!   If it is also *passive*, the same goes for the signs of a leader.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use super::group::{Group, GroupState};
use super::input::GroupId;
use crate::time::Mono;
use crate::vrrp::no_quorum_fallback::Input as FallbackInput;

#[derive(Debug, Default)]
pub(super) struct Groups {
    entries: BTreeMap<GroupId, Entry>,
    overview: OnceCell<Overview>,
    last_tick: Tick,
    /// Whether every group rests.
    are_all_resting: bool,
    signs: LeaderSigns,
}

#[derive(Debug)]
struct Entry {
    /// Boxed, so that a pass over the other fields reads little memory.
    group: Box<Group>,
    overview: OnceCell<Overview>,
    is_resting: bool,
    /// For a passive group: the number of signs of a leader that it has had.
    passive_since: Option<u64>,
}

/// The signs of a leader that passive groups have missed.
#[derive(Clone, Copy, Debug, Default)]
struct LeaderSigns {
    count: u64,
    /// The number and time of the last heartbeat of the lease.
    last_asked: (u64, Mono),
    /// The same for the last sign of either kind.
    last_contact: (u64, Mono),
}

/// What every timer tells the groups.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tick {
    pub(super) now: Mono,
    /// All packets from before this time have been received.
    pub(super) polled_at: Mono,
    /// The state of the lease, for the groups of the default set.
    pub(super) lease_input: Option<FallbackInput>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Overview {
    /// The earliest deadline of any group.
    pub(super) deadline: Option<Mono>,
    pub(super) holds_named_set: bool,
    pub(super) default_set: DefaultSet,
}

/// What is true of at least one group of the default set.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DefaultSet {
    pub(super) is_held_without_lease: bool,
    pub(super) is_probing: bool,
    pub(super) is_about_to_claim: bool,
    rival_until: Mono,
    listening_until: Mono,
}

impl DefaultSet {
    /// Whether another member advertises below a group's configured priority.
    pub(super) fn has_rival(&self, now: Mono) -> bool {
        now < self.rival_until
    }

    /// Whether another member may hold VIPs without a lease: its adverts arrive, or it is too early to rule that out.
    pub(super) fn may_have_other_unleased_holder(&self, now: Mono) -> bool {
        now < self.listening_until || self.has_rival(now)
    }
}

impl Overview {
    fn of(group: &Group) -> Self {
        let deadline = group.deadline();
        if !group.is_in_default_set() {
            return Self { deadline, holds_named_set: group.counts_as_held(), ..Self::default() };
        }
        let default_set = DefaultSet {
            is_held_without_lease: group.is_held_without_lease(),
            is_probing: group.state() == GroupState::Probing,
            is_about_to_claim: group.is_about_to_claim(),
            rival_until: group.rival_until().unwrap_or_default(),
            listening_until: group.listens_for_rivals_until().unwrap_or_default(),
        };
        Self { deadline, holds_named_set: false, default_set }
    }

    fn merge(mut self, other: &Self) -> Self {
        if let Some(at) = other.deadline {
            self.deadline = Some(self.deadline.map_or(at, |it| it.min(at)));
        }
        self.holds_named_set |= other.holds_named_set;
        let (set, other) = (&mut self.default_set, &other.default_set);
        set.is_held_without_lease |= other.is_held_without_lease;
        set.is_probing |= other.is_probing;
        set.is_about_to_claim |= other.is_about_to_claim;
        set.rival_until = set.rival_until.max(other.rival_until);
        set.listening_until = set.listening_until.max(other.listening_until);
        self
    }
}

impl Entry {
    fn overview(&self) -> &Overview {
        self.overview.get_or_init(|| Overview::of(&self.group))
    }

    fn wake(&mut self, last_tick: Tick, signs: LeaderSigns) -> &mut Group {
        if let Some(since) = self.passive_since.take() {
            let last = [
                (signs.last_asked, FallbackInput::Asked),
                (signs.last_contact, FallbackInput::Contact),
            ];
            for ((_, at), input) in last.into_iter().filter(|((number, _), _)| *number > since) {
                self.group.catch_up_with_leader(at, input);
            }
        }
        if std::mem::take(&mut self.is_resting) {
            self.group.catch_up(last_tick);
        }
        self.overview.take();
        &mut self.group
    }
}

impl Groups {
    pub(super) fn overview(&self) -> Overview {
        let overviews = self.entries.values().map(Entry::overview);
        *self.overview.get_or_init(|| overviews.fold(Overview::default(), Overview::merge))
    }

    pub(super) fn get(&self, id: &GroupId) -> Option<&Group> {
        self.entries.get(id).map(|entry| &*entry.group)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&GroupId, &Group)> {
        self.entries.iter().map(|(id, entry)| (id, &*entry.group))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Group> {
        self.iter().map(|(_, group)| group)
    }

    /// Returns the groups whose deadline has passed, in turn from `first`.
    pub(super) fn due(&self, now: Mono, first: GroupId) -> impl Iterator<Item = GroupId> {
        let in_turn = self.entries.range(first..).chain(self.entries.range(..first));
        in_turn
            .filter(move |(_, entry)| entry.overview().deadline.is_some_and(|at| at <= now))
            .map(|(id, _)| *id)
    }

    fn note_change(&mut self) {
        self.overview.take();
        self.are_all_resting = false;
    }

    pub(super) fn insert(&mut self, id: GroupId, group: Group) {
        self.note_change();
        let entry = Entry {
            group: Box::new(group),
            overview: OnceCell::new(),
            is_resting: false,
            passive_since: None,
        };
        self.entries.insert(id, entry);
    }

    pub(super) fn remove(&mut self, id: &GroupId) {
        self.note_change();
        self.entries.remove(id);
    }

    pub(super) fn get_mut(&mut self, id: &GroupId) -> Option<&mut Group> {
        self.note_change();
        let (last_tick, signs) = (self.last_tick, self.signs);
        self.entries.get_mut(id).map(|entry| entry.wake(last_tick, signs))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&GroupId, &mut Group)> {
        self.note_change();
        let (last_tick, signs) = (self.last_tick, self.signs);
        self.entries.iter_mut().map(move |(id, entry)| (id, entry.wake(last_tick, signs)))
    }

    /// Runs `deliver` on the groups that do not rest, and on all if the state of the lease has changed.
    pub(super) fn tick(&mut self, tick: Tick, mut deliver: impl FnMut(GroupId, &mut Group)) {
        let last_tick = std::mem::replace(&mut self.last_tick, tick);
        let is_repetition = tick.lease_input == last_tick.lease_input;
        if self.are_all_resting && is_repetition {
            return;
        }
        self.are_all_resting = true;
        for (id, entry) in &mut self.entries {
            if !(entry.is_resting && is_repetition) {
                self.overview.take();
                deliver(*id, entry.wake(last_tick, self.signs));
                entry.is_resting = entry.group.may_rest(tick);
                self.are_all_resting &= entry.is_resting;
                let is_passive = entry.is_resting
                    && tick.lease_input.is_none()
                    && entry.group.never_takes_over();
                entry.passive_since = is_passive.then_some(self.signs.count);
            }
        }
    }

    /// Records a sign of a leader, and runs `deliver` on the groups of the default set that are not passive.
    pub(super) fn hear_leader(
        &mut self,
        now: Mono,
        input: FallbackInput,
        mut deliver: impl FnMut(GroupId, &mut Group),
    ) {
        for (id, entry) in &mut self.entries {
            if entry.passive_since.is_none() && entry.group.is_in_default_set() {
                (self.overview, self.are_all_resting) = (OnceCell::new(), false);
                deliver(*id, entry.wake(self.last_tick, self.signs));
            }
        }
        self.signs.count += 1;
        self.signs.last_contact = (self.signs.count, now);
        if input == FallbackInput::Asked {
            self.signs.last_asked = self.signs.last_contact;
        }
    }

    #[cfg(test)]
    pub(super) fn count_resting(&self) -> usize {
        self.entries.values().filter(|entry| entry.is_resting).count()
    }
}
