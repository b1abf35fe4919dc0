//! Distinguishes the removal of a failing component from its recovery. Both end the failure with the same kind of
//! event, which resolves its alert.

use super::{Event, Kind, MonitoredComponent};
use crate::document::secrets::registry_name;
use crate::model::{Document, PoolSource, redacted};

/// The `reason` of the event for a [`super::Fact::Removed`].
const REMOVED: &str = "removed";

impl MonitoredComponent {
    /// Returns the component for the notify scripts of a node.
    #[must_use]
    pub fn scripts_of(node: &str) -> Self {
        Self::Target(format!("the scripts of {node}"))
    }

    /// Whether a fleet with this document and these node names has the component.
    pub(crate) fn exists<'a>(
        &self,
        document: &Document,
        mut nodes: impl Iterator<Item = &'a str>,
    ) -> bool {
        match self {
            Self::Source(pool) => {
                document.pool(pool).is_some_and(|it| matches!(it.source, PoolSource::Discovery(_)))
            }
            Self::Registry(name) => {
                document.fleet.publish.iter().any(|it| registry_name(&it.registry) == *name)
            }
            Self::Target(name) => {
                document.fleet.notifications.targets().any(|it| redacted(it) == *name)
                    || nodes.any(|it| Self::scripts_of(it) == *self)
            }
            Self::Replica(node) | Self::Tracked(node) => nodes.any(|it| it == node),
            Self::Path(service) => document.services.iter().any(|it| it.name == *service),
            Self::Addresses(group) => document.vips.iter().any(|it| it.name == *group),
        }
    }

    pub(crate) fn into_removal_event(self) -> Event {
        Event { reason: REMOVED.to_owned(), ..self.into_event(None) }
    }
}

impl Event {
    /// Returns the event's text if it reports the removal of a failing component.
    pub(crate) fn describe_removal(&self) -> Option<String> {
        if self.reason != REMOVED {
            return None;
        }
        let Self { kind, node, pool, service, .. } = self;
        let target = self.shown_text(&self.target);
        let subjects = [
            (Kind::SourceBack, format!("discovery for pool {pool}")),
            (Kind::PublishingBack, format!("publishing to {target}")),
            (Kind::NotificationBack, format!("delivery of notifications to {target}")),
            (Kind::StateRepaired, format!("node {node}, which had diverged,")),
            (Kind::TrackingRecovered, format!("director {node}, whose tracking failed,")),
            (Kind::PathRecovered, format!("service {service}, whose data path failed,")),
            (Kind::AddressConflictEnded, format!("VIP group {target}, which had a conflict,")),
        ];
        let (_, subject) = subjects.into_iter().find(|(it, _)| it == kind)?;
        Some(format!("{subject} was removed"))
    }
}
