//! Events as alerts for Alertmanager's `/api/v2/alerts`. A recovery resolves the alert of its failure.

use std::collections::BTreeMap;

use lvsmesh_core::events::{Event, Kind};
use lvsmesh_core::model::text;
use serde_json::{Value, json};

/// An alert is sent once, so it has to say how long it fires if no recovery comes, as for a real server that is removed while it is down.
const UNRESOLVED_MS: u64 = 24 * 3600 * 1000;

/// What an event does to an alert.
#[derive(Clone, Copy)]
enum Effect {
    Fires,
    Resolves,
    /// It fires for Alertmanager's `resolve_timeout`.
    Passes,
}

pub(super) fn alerts(fleet: &str, events: &[Event]) -> Value {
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
            let at = json!(text::time(event.unix_ms));
            match effect {
                Effect::Fires => {
                    (alert["startsAt"], alert["endsAt"]) =
                        (at, json!(text::time(event.unix_ms.saturating_add(UNRESOLVED_MS))));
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
