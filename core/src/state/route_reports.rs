//! Replicated state of routed VIP groups: each director's last reported route, and which directors are drained.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::event_log::Events;
use crate::command::{Announcement, Drain, Route, RouteReport};
use crate::events::{Event, Kind};
use crate::model::{Document, NodeName};

/// A director's last reported route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordedRoute {
    pub route: Route,
    /// Index of the log entry that last changed the announcement.
    pub since: u64,
}

/// Reported routes and director drains. Keyed by director name, so that a drain survives a reinstallation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// Routes by VIP group and director. Shared, because every log entry clones the state.
    pub recorded: Arc<BTreeMap<String, BTreeMap<NodeName, RecordedRoute>>>,
    /// Drained directors.
    pub drains: BTreeMap<NodeName, Drain>,
}

impl Routes {
    /// Returns a director's last reported route for a VIP group.
    #[must_use]
    pub fn get(&self, group: &str, director: &str) -> Option<RecordedRoute> {
        self.recorded.get(group)?.get(director).copied()
    }

    /// Whether a report differs from the recorded route. A missing record counts as a withdrawn route.
    #[must_use]
    pub fn is_news(&self, director: &str, report: &RouteReport) -> bool {
        self.get(&report.group, director).unwrap_or_default().route != report.route
    }

    /// Records the reports of entry `index`. Groups with the same change and reason share one event.
    pub(super) fn record_reports(
        &mut self,
        director: &str,
        reports: Vec<RouteReport>,
        index: u64,
        events: &mut Events,
    ) {
        let mut changes = BTreeMap::<(Announcement, String), Vec<String>>::new();
        for RouteReport { group, route, reason } in reports {
            let group_routes = Arc::make_mut(&mut self.recorded).entry(group.clone()).or_default();
            let recorded = group_routes.entry(director.to_owned()).or_default();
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
            let kind = route_event_kind(announcement);
            events.emit(Event { node, target, reason, ..Event::new(kind) });
        }
    }

    /// Removes the routes of a removed director. Its drain is kept.
    pub(super) fn remove_director(&mut self, director: &str) {
        let recorded = Arc::make_mut(&mut self.recorded);
        recorded.values_mut().for_each(|routes| _ = routes.remove(director));
        recorded.retain(|_, routes| !routes.is_empty());
    }

    /// Removes groups that are no longer routed groups of the document.
    pub(super) fn retain_routed_groups(&mut self, document: &Document) {
        if !self.recorded.is_empty() {
            let routed: BTreeSet<&String> = document.routed().map(|vip| &vip.name).collect();
            Arc::make_mut(&mut self.recorded).retain(|group, _| routed.contains(group));
        }
    }
}

pub(super) const fn route_event_kind(announcement: Announcement) -> Kind {
    match announcement {
        Announcement::Ready => Kind::RouteReady,
        Announcement::Spare => Kind::RouteSpare,
        Announcement::Withdrawn => Kind::RouteWithdrawn,
    }
}
