//! What the log knows about routed VIP groups: each director's last reported route, and which directors are drained.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::event_log::Events;
use crate::command::{Announcement, Drain, Route, RouteReport};
use crate::events::{Event, Kind};
use crate::model::{Document, NodeName};

/// A director's last reported route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordedRoute {
    /// The route.
    pub route: Route,
    /// Index of the log entry since which its announcement is unchanged.
    pub since: u64,
}

/// Routes and drains. Directors are known by name, so that a drain outlasts a reinstallation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// By group and director. Shared, because every log entry copies the state.
    pub recorded: Arc<BTreeMap<String, BTreeMap<NodeName, RecordedRoute>>>,
    /// Drained directors.
    pub drains: BTreeMap<NodeName, Drain>,
}

impl Routes {
    /// What that director last reported.
    #[must_use]
    pub fn of(&self, group: &str, director: &str) -> Option<RecordedRoute> {
        self.recorded.get(group)?.get(director).copied()
    }

    /// Whether a report differs from the record. No record equals a withdrawn route.
    #[must_use]
    pub fn is_news(&self, director: &str, report: &RouteReport) -> bool {
        self.of(&report.group, director).unwrap_or_default().route != report.route
    }

    /// Records reports of the entry `index`. Groups that change alike share one event.
    pub(super) fn note(
        &mut self,
        director: &str,
        reports: Vec<RouteReport>,
        index: u64,
        events: &mut Events,
    ) {
        let mut changes = BTreeMap::<(Announcement, String), Vec<String>>::new();
        for RouteReport { group, route, reason } in reports {
            let of_group = Arc::make_mut(&mut self.recorded).entry(group.clone()).or_default();
            let recorded = of_group.entry(director.to_owned()).or_default();
            if recorded.route.effective() != route.effective() {
                changes.entry((route.effective(), reason)).or_default().push(group);
            }
            let since = if recorded.route.announcement == route.announcement {
                recorded.since
            } else {
                index
            };
            *recorded = RecordedRoute { route, since };
        }
        for ((announcement, reason), groups) in changes {
            let (node, target) = (director.to_owned(), groups.join(", "));
            events.note(Event { node, target, reason, ..Event::new(kind(announcement)) });
        }
    }

    /// Forgets a node that is no longer a member. Its drain stays.
    pub(super) fn forget(&mut self, director: &str) {
        let recorded = Arc::make_mut(&mut self.recorded);
        recorded.values_mut().for_each(|routes| _ = routes.remove(director));
        recorded.retain(|_, routes| !routes.is_empty());
    }

    /// Forgets groups that the document no longer routes.
    pub(super) fn keep_only(&mut self, document: &Document) {
        if !self.recorded.is_empty() {
            let routed: BTreeSet<&String> = document.routed().map(|vip| &vip.name).collect();
            Arc::make_mut(&mut self.recorded).retain(|group, _| routed.contains(group));
        }
    }

    /// The routes before the events `after`. One whose earlier events are no longer kept counts as spare.
    pub(super) fn before(&self, before: &[&Event], after: &[&Event]) -> Self {
        let forgotten = before.first().is_some_and(|first| first.number > 1);
        let unrecorded = if forgotten { Announcement::Spare } else { Announcement::Withdrawn };
        let mut then: BTreeMap<_, _> = changes(after).map(|(key, _)| (key, unrecorded)).collect();
        for (key, announcement) in changes(before) {
            then.entry(key).and_modify(|it| *it = announcement);
        }
        let mut recorded = BTreeMap::clone(&self.recorded);
        for ((group, director), announcement) in then {
            let route = Route { announcement, ..Route::default() };
            recorded
                .entry(group.to_owned())
                .or_default()
                .insert(director.to_owned(), RecordedRoute { route, since: 0 });
        }
        Self { recorded: Arc::new(recorded), drains: BTreeMap::new() }
    }
}

/// The announcements that events tell of, by group and director.
fn changes<'a>(
    events: &'a [&'a Event],
) -> impl Iterator<Item = ((&'a str, &'a str), Announcement)> {
    events.iter().flat_map(|event| {
        let announcement = Announcement::ALL.into_iter().find(|it| kind(*it) == event.kind);
        event
            .target
            .split(", ")
            .filter_map(move |group| Some(((group, event.node.as_str()), announcement?)))
    })
}

pub(super) const fn kind(announcement: Announcement) -> Kind {
    match announcement {
        Announcement::Ready => Kind::RouteReady,
        Announcement::Spare => Kind::RouteSpare,
        Announcement::Withdrawn => Kind::RouteWithdrawn,
    }
}
