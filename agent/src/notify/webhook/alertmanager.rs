//! Events as alerts for Alertmanager's `/api/v2/alerts`. A recovery resolves the alert of its failure.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::events::{Event, Kind};
use lvsmesh_core::model::text;
use serde_json::{Value, json};

/// Between two posts of the active alerts. Alertmanager keeps none over a restart.
pub(crate) const RESEND: Duration = Duration::from_secs(30);
/// An alert that is not sent again expires after this time.
const LIFETIME_MS: u64 = 180_000;

/// The alerts that one Alertmanager was last sent, by their labels.
#[derive(Debug, Default)]
pub(crate) struct Firing(BTreeMap<String, Value>);

impl Firing {
    /// The `active` alerts, and the end of those that are gone, even without a recovery event.
    pub(crate) fn refresh(&mut self, fleet: &str, active: &[Event], now_ms: u64) -> Vec<Value> {
        let now = json!(text::time(now_ms));
        let firing =
            alerts(fleet, active, now_ms).into_iter().filter(|it| it.get("startsAt").is_some());
        let mut all = std::mem::replace(
            &mut self.0,
            firing.map(|it| (it["labels"].to_string(), it)).collect(),
        );
        for alert in all.values_mut() {
            *alert = json!({ "labels": alert["labels"], "annotations": alert["annotations"], "endsAt": now });
        }
        all.extend(self.0.clone());
        all.into_values().collect()
    }
}

/// What an event does to an alert.
#[derive(Clone, Copy)]
enum Effect {
    Fires,
    Resolves,
    /// It fires for Alertmanager's `resolve_timeout`.
    Passes,
}

pub(super) fn alerts(fleet: &str, events: &[Event], now_ms: u64) -> Vec<Value> {
    // Of alerts with the same labels the last counts.
    let mut alerts = BTreeMap::new();
    // Routed groups that fail together may recover one by one.
    let each = events.iter().flat_map(|event| {
        let routed =
            [Kind::RouteReady, Kind::RouteSpare, Kind::RouteWithdrawn].contains(&event.kind);
        let targets =
            if routed { event.target.split(", ").collect() } else { vec![event.target.as_str()] };
        targets.into_iter().map(move |target| (event, target))
    });
    for (event, target) in each {
        for (kind, effect) in effects(event.kind) {
            let mut labels = BTreeMap::from([
                ("alertname", kind.name()),
                ("fleet", fleet),
                ("severity", severity(kind)),
            ]);
            if kind != Kind::VipsLost {
                let Event { node, pool, real_server, service, .. } = event;
                let about = [
                    ("node", node.as_str()),
                    ("pool", pool),
                    ("real_server", real_server),
                    ("service", service),
                    ("target", target),
                ];
                labels.extend(about.into_iter().filter(|(_, it)| !it.is_empty()));
            }
            let mut alert =
                json!({ "labels": labels, "annotations": { "summary": event.to_string() } });
            let at = json!(text::time(if event.unix_ms == 0 {
                now_ms
            } else {
                event.unix_ms.min(now_ms)
            }));
            match effect {
                Effect::Fires => {
                    (alert["startsAt"], alert["endsAt"]) =
                        (at, json!(text::time(now_ms + LIFETIME_MS)));
                }
                Effect::Resolves => alert["endsAt"] = at,
                Effect::Passes => alert["startsAt"] = at,
            }
            alerts.insert(labels, alert);
        }
    }
    alerts.into_values().collect()
}

fn effects(kind: Kind) -> Vec<(Kind, Effect)> {
    let resolves = |failure| vec![(failure, Effect::Resolves)];
    match kind {
        Kind::VipsMoved => vec![(Kind::VipsLost, Effect::Resolves), (kind, Effect::Passes)],
        Kind::RouteReady => {
            vec![(Kind::RouteSpare, Effect::Resolves), (Kind::RouteWithdrawn, Effect::Resolves)]
        }
        Kind::RouteSpare => vec![(Kind::RouteWithdrawn, Effect::Resolves), (kind, Effect::Fires)],
        Kind::RouteWithdrawn => vec![(Kind::RouteSpare, Effect::Resolves), (kind, Effect::Fires)],
        Kind::RealServerUp => resolves(Kind::RealServerDown),
        Kind::Undrained => resolves(Kind::Drained),
        Kind::PoolBack => resolves(Kind::PoolShort),
        Kind::NodeBack => resolves(Kind::NodeLost),
        Kind::DirectorsAgree => resolves(Kind::DirectorsDisagree),
        Kind::PathRecovered => resolves(Kind::PathFailed),
        Kind::TrackingRecovered => resolves(Kind::TrackingFailed),
        Kind::StateRepaired => resolves(Kind::StateDiverged),
        Kind::SourceBack => resolves(Kind::SourceFailed),
        Kind::PublishingBack => resolves(Kind::PublishingFailed),
        Kind::NotificationBack => resolves(Kind::NotificationFailed),
        Kind::VipsLost
        | Kind::RealServerDown
        | Kind::Drained
        | Kind::PoolShort
        | Kind::NodeLost
        | Kind::DirectorsDisagree
        | Kind::TrackingFailed
        | Kind::PathFailed
        | Kind::StateDiverged
        | Kind::SourceFailed
        | Kind::PublishingFailed
        | Kind::NotificationFailed => vec![(kind, Effect::Fires)],
        Kind::DriftRepaired
        | Kind::NoQuorum
        | Kind::LocalChangeDropped
        | Kind::CertificateEnds
        | Kind::OnTrial
        | Kind::Confirmed
        | Kind::TakenBack => vec![(kind, Effect::Passes)],
    }
}

fn severity(kind: Kind) -> &'static str {
    if [Kind::VipsLost, Kind::PoolShort, Kind::StateDiverged].contains(&kind) {
        "critical"
    } else if [Kind::VipsMoved, Kind::Drained, Kind::OnTrial, Kind::Confirmed].contains(&kind) {
        "info"
    } else {
        "warning"
    }
}
