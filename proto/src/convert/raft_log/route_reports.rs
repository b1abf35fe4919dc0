//! Conversions for the routes of routed VIP groups, and for drained directors.

use std::collections::BTreeMap;
use std::sync::Arc;

use lvsmesh_core::command::{Announcement, Export, Route, RouteReport};
use lvsmesh_core::state::{RecordedRoute, Routes};

use super::error::DecodeError;
use crate::{internal::v1 as internal, v1};

impl From<&RouteReport> for internal::RouteReport {
    fn from(report: &RouteReport) -> Self {
        let RouteReport { group, route, reason } = report.clone();
        Self {
            group,
            announcement: route.announcement.name().to_owned(),
            export: route.export.name().to_owned(),
            reason,
        }
    }
}

impl TryFrom<internal::RouteReport> for RouteReport {
    type Error = DecodeError;

    fn try_from(wire: internal::RouteReport) -> Result<Self, DecodeError> {
        let internal::RouteReport { group, announcement, export, reason } = wire;
        let route = parse_route(&announcement, &export).ok_or_else(|| DecodeError::Field {
            field: "route",
            value: format!("{announcement}, {export}"),
            expected: "a valid announcement state and export state",
        })?;
        Ok(Self { group, route, reason })
    }
}

impl v1::DirectorRoute {
    /// Returns the parsed route, or `None` if the director is unreachable.
    #[must_use]
    pub fn route(&self) -> Option<Route> {
        parse_route(&self.state, &self.exported)
    }
}

impl v1::RoutedStatus {
    /// Returns whether an undrained director is ready, so that routers ignore spare routes.
    #[must_use]
    pub fn has_ready_director(&self) -> bool {
        self.directors.iter().any(|it| !it.drained && it.route().is_some_and(Route::is_dependable))
    }
}

fn parse_route(announcement: &str, export: &str) -> Option<Route> {
    Some(Route { announcement: Announcement::named(announcement)?, export: Export::named(export)? })
}

pub(super) fn to_snapshot(
    routes: &Routes,
) -> (Vec<internal::RecordedRoute>, Vec<internal::DirectorDrain>) {
    let recorded = routes.recorded.iter().flat_map(|(group, directors)| {
        directors.iter().map(|(director, &RecordedRoute { route, since })| {
            let report = RouteReport { group: group.clone(), route, reason: String::new() };
            internal::RecordedRoute {
                director: director.clone(),
                report: Some((&report).into()),
                since,
            }
        })
    });
    let drains = routes.drains.iter().map(|(name, drain)| internal::DirectorDrain {
        name: name.clone(),
        drain: Some(drain.into()),
    });
    (recorded.collect(), drains.collect())
}

pub(super) fn from_snapshot(
    routes: Vec<internal::RecordedRoute>,
    drains: Vec<internal::DirectorDrain>,
) -> Result<Routes, DecodeError> {
    let mut recorded = BTreeMap::<String, BTreeMap<String, RecordedRoute>>::new();
    for internal::RecordedRoute { director, report, since } in routes {
        let RouteReport { group, route, .. } =
            report.ok_or(DecodeError::Missing { field: "route.report" })?.try_into()?;
        recorded.entry(group).or_default().insert(director, RecordedRoute { route, since });
    }
    let drains = drains.into_iter().filter_map(|it| Some((it.name, it.drain?.into()))).collect();
    Ok(Routes { recorded: Arc::new(recorded), drains })
}
