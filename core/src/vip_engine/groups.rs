//! The engine's groups, and what a step needs to know of all of them.
//!
//! Most inputs change no group, so the groups are visited for an [`Overview`] only after one may have changed. It
//! cannot be out of date: it depends on nothing but the groups, not even on the time, and every mutable borrow of them
//! discards it.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use super::group::{Group, GroupState};
use super::input::GroupId;
use crate::time::Mono;

#[derive(Debug, Default)]
pub(super) struct Groups {
    by_id: BTreeMap<GroupId, Group>,
    overview: OnceCell<Overview>,
    #[cfg(test)]
    discarded_overviews: usize,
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

    fn add(&mut self, group: &Group) {
        self.is_held_without_lease |= group.is_held_without_lease();
        self.is_probing |= group.state() == GroupState::Probing;
        self.is_about_to_claim |= group.is_about_to_claim();
        self.rival_until = self.rival_until.max(group.rival_until().unwrap_or_default());
        self.listening_until =
            self.listening_until.max(group.listens_for_rivals_until().unwrap_or_default());
    }
}

impl Groups {
    pub(super) fn overview(&self) -> Overview {
        *self.overview.get_or_init(|| {
            let mut overview = Overview::default();
            for group in self.by_id.values() {
                if let Some(at) = group.deadline() {
                    overview.deadline = Some(overview.deadline.map_or(at, |it| it.min(at)));
                }
                if group.is_in_default_set() {
                    overview.default_set.add(group);
                } else {
                    overview.holds_named_set |= group.counts_as_held();
                }
            }
            overview
        })
    }

    /// Returns how often the groups have been visited for an overview.
    #[cfg(test)]
    pub(super) fn overview_count(&self) -> usize {
        self.discarded_overviews + usize::from(self.overview.get().is_some())
    }
}

impl Deref for Groups {
    type Target = BTreeMap<GroupId, Group>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl DerefMut for Groups {
    fn deref_mut(&mut self) -> &mut Self::Target {
        #[cfg(test)]
        {
            self.discarded_overviews = self.overview_count();
        }
        self.overview.take();
        &mut self.by_id
    }
}
