//! Converts events to alerts for Alertmanager's `/api/v2/alerts`. A recovery event resolves the failure's alert.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::events::{Event, Kind};
use lvsmesh_core::model::SetName;
use lvsmesh_core::model::text;
use serde_json::{Value, json};

/// Interval for resending active alerts, because Alertmanager loses them on restart.
pub(crate) const RESEND_INTERVAL: Duration = Duration::from_secs(30);
/// An alert that is not sent again expires after this time.
const ALERT_LIFETIME_MS: u64 = 180_000;

/// The firing alerts last sent to one Alertmanager, keyed by their labels.
#[derive(Debug, Default)]
pub(crate) struct FiringAlerts(BTreeMap<String, Value>);

impl FiringAlerts {
    /// Returns the alerts to post: all `active` ones, and a resolution for each alert that has stopped firing.
    pub(crate) fn refresh_alerts(
        &mut self,
        fleet: &str,
        active: &[Event],
        now_ms: u64,
    ) -> Vec<Value> {
        let now = json!(text::time(now_ms));
        let firing = events_to_alerts(fleet, active, now_ms)
            .into_iter()
            .filter(|it| it.get("startsAt").is_some());
        let mut to_send = std::mem::replace(
            &mut self.0,
            firing.map(|it| (it["labels"].to_string(), it)).collect(),
        );
        for alert in to_send.values_mut() {
            *alert = json!({ "labels": alert["labels"], "annotations": alert["annotations"], "endsAt": now });
        }
        to_send.extend(self.0.clone());
        to_send.into_values().collect()
    }
}

/// Effect of an event on an alert.
#[derive(Clone, Copy)]
enum AlertEffect {
    Fires,
    Resolves,
    /// Fires once and expires after Alertmanager's `resolve_timeout`.
    FiresOnce,
}

pub(super) fn events_to_alerts(fleet: &str, events: &[Event], now_ms: u64) -> Vec<Value> {
    // If alerts have the same labels, the last one wins.
    let mut alerts = BTreeMap::new();
    // Routed groups that fail together may recover one by one.
    let event_targets = events.iter().flat_map(|event| {
        let is_route_event =
            [Kind::RouteReady, Kind::RouteSpare, Kind::RouteWithdrawn].contains(&event.kind);
        let targets = if is_route_event {
            event.target.split(", ").collect()
        } else {
            vec![event.target.as_str()]
        };
        targets.into_iter().map(move |target| (event, target))
    });
    for (event, target) in event_targets {
        for (kind, effect) in alert_effects(event.kind) {
            let mut labels = BTreeMap::from([
                ("alertname", kind.name()),
                ("fleet", fleet),
                ("severity", severity(kind)),
            ]);
            // The default set has no label, so that its alert resolves even if the fleet gains or loses named sets.
            if !SetName::new(&event.failover_set).is_default() {
                labels.insert("set", event.failover_set.as_str());
            }
            if kind != Kind::VipsLost {
                let Event { node, pool, real_server, service, .. } = event;
                let subject_labels = [
                    ("node", node.as_str()),
                    ("pool", pool),
                    ("real_server", real_server),
                    ("service", service),
                    ("target", target),
                ];
                labels.extend(subject_labels.into_iter().filter(|(_, it)| !it.is_empty()));
            }
            let mut alert =
                json!({ "labels": labels, "annotations": { "summary": event.to_string() } });
            let at_ms = if event.unix_ms == 0 { now_ms } else { event.unix_ms.min(now_ms) };
            let timestamp = json!(text::time(at_ms));
            match effect {
                AlertEffect::Fires => {
                    (alert["startsAt"], alert["endsAt"]) =
                        (timestamp, json!(text::time(now_ms + ALERT_LIFETIME_MS)));
                }
                AlertEffect::Resolves => alert["endsAt"] = timestamp,
                AlertEffect::FiresOnce => alert["startsAt"] = timestamp,
            }
            alerts.insert(labels, alert);
        }
    }
    alerts.into_values().collect()
}

fn alert_effects(kind: Kind) -> Vec<(Kind, AlertEffect)> {
    let resolves = |failure| vec![(failure, AlertEffect::Resolves)];
    match kind {
        Kind::VipsMoved => {
            vec![(Kind::VipsLost, AlertEffect::Resolves), (kind, AlertEffect::FiresOnce)]
        }
        Kind::NodeReplaced => {
            vec![(Kind::NodeLost, AlertEffect::Resolves), (kind, AlertEffect::FiresOnce)]
        }
        Kind::RouteReady => {
            vec![
                (Kind::RouteSpare, AlertEffect::Resolves),
                (Kind::RouteWithdrawn, AlertEffect::Resolves),
            ]
        }
        Kind::RouteSpare => {
            vec![(Kind::RouteWithdrawn, AlertEffect::Resolves), (kind, AlertEffect::Fires)]
        }
        Kind::RouteWithdrawn => {
            vec![(Kind::RouteSpare, AlertEffect::Resolves), (kind, AlertEffect::Fires)]
        }
        Kind::HolderMissingEnded => resolves(Kind::HolderMissing),
        Kind::RealServerUp => resolves(Kind::RealServerDown),
        Kind::RealServerSuspect
        | Kind::RealServerCleared
        | Kind::ServersChanged
        | Kind::NodeForgotten => Vec::new(),
        Kind::Undrained => resolves(Kind::Drained),
        Kind::DirectorUndrained => resolves(Kind::DirectorDrained),
        Kind::PoolBack => resolves(Kind::PoolShort),
        Kind::NodeBack => resolves(Kind::NodeLost),
        Kind::DirectorsAgree => resolves(Kind::DirectorsDisagree),
        Kind::PathRecovered => resolves(Kind::PathFailed),
        Kind::AddressConflictEnded => resolves(Kind::AddressConflict),
        Kind::TrackingRecovered => resolves(Kind::TrackingFailed),
        Kind::StateRepaired => resolves(Kind::StateDiverged),
        Kind::SourceBack => resolves(Kind::SourceFailed),
        Kind::PublishingBack => resolves(Kind::PublishingFailed),
        Kind::NotificationBack => resolves(Kind::NotificationFailed),
        Kind::VipsLost
        | Kind::HolderMissing
        | Kind::RealServerDown
        | Kind::Drained
        | Kind::DirectorDrained
        | Kind::PoolShort
        | Kind::NodeLost
        | Kind::DirectorsDisagree
        | Kind::TrackingFailed
        | Kind::PathFailed
        | Kind::AddressConflict
        | Kind::StateDiverged
        | Kind::SourceFailed
        | Kind::PublishingFailed
        | Kind::NotificationFailed => vec![(kind, AlertEffect::Fires)],
        Kind::DriftRepaired
        | Kind::NoQuorum
        | Kind::LocalChangeDropped
        | Kind::CertificateEnds
        | Kind::TrialVipMoved
        | Kind::Pending
        | Kind::Confirmed
        | Kind::TakenBack => vec![(kind, AlertEffect::FiresOnce)],
    }
}

fn severity(kind: Kind) -> &'static str {
    if [Kind::VipsLost, Kind::HolderMissing, Kind::PoolShort, Kind::StateDiverged].contains(&kind) {
        "critical"
    } else if [
        Kind::VipsMoved,
        Kind::TrialVipMoved,
        Kind::Drained,
        Kind::DirectorDrained,
        Kind::Pending,
        Kind::Confirmed,
    ]
    .contains(&kind)
    {
        "info"
    } else {
        "warning"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_resolves_only_the_alert_of_its_own_failover_set() {
        let event = |kind, set: &str| Event { failover_set: set.into(), ..Event::new(kind) };
        let events = [
            event(Kind::VipsLost, "db"),
            event(Kind::VipsLost, "default"),
            event(Kind::VipsMoved, "default"),
        ];
        let alerts = events_to_alerts("blue", &events, 1000);
        let firing = alerts
            .iter()
            .filter(|it| it["labels"]["alertname"] == "vips-lost" && it.get("startsAt").is_some());
        assert_eq!(firing.map(|it| it["labels"]["set"].as_str()).collect::<Vec<_>>(), [Some("db")]);
    }
}
