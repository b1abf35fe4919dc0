//! What the page shows, as its script reads it. Names, and whatever else people or checks have written, are data here and text there.

use std::collections::BTreeMap;

use lvsmesh_core::command::RevisionSummary;
use lvsmesh_core::events::Event;
use lvsmesh_core::state::State;
use lvsmesh_proto::v1::{
    DirectorRoute, RealServerStatus, ServiceStatus, StatusResponse, Traffic, WatchTrafficResponse,
};
use serde_json::{Value, json};

/// A longer list of changes is cut: `lvsctl history` has all.
const CHANGES: usize = 3;

/// The fleet at one moment, without its traffic.
pub(super) fn fleet(
    status: &StatusResponse,
    revision: Option<&RevisionSummary>,
    now: u64,
) -> Value {
    let concerns = status
        .concerns
        .iter()
        .map(|it| json!({ "weight": it.weight, "what": it.what, "command": it.command }));
    let vips = status.vips.iter().map(|it| {
        let mut vip = json!({ "name": it.name, "addresses": it.addresses, "holder": it.holder });
        if matches!(it.verdict.as_str(), "down" | "unknown") {
            vip["failing"] = true.into();
        }
        if let Some(routed) = &it.routed {
            let state =
                |it: &DirectorRoute| it.route().map_or("unknown", |route| route.effective().name());
            vip["routes"] = routed
                .directors
                .iter()
                .map(|it| (it.director.clone(), json!([state(it), it.reason])))
                .collect();
        }
        vip
    });
    let nodes = status.nodes.iter().map(|it| {
        let director = it.roles.iter().any(|role| role == "director");
        let mut node = json!({ "name": it.name, "director": director, "reachable": it.reachable });
        if !it.unready.is_empty() {
            node["unready"] = it.unready.clone().into();
        }
        node
    });
    let revision = revision.map_or_else(
        || json!({ "number": 0 }),
        |it| json!({ "number": it.revision, "author": it.author, "at": it.unix_ms, "message": it.message }),
    );
    json!({
        "fleet": status.fleet,
        "node": status.answered_by,
        "now": now,
        "revision": revision,
        "concerns": concerns.collect::<Vec<_>>(),
        "vips": vips.collect::<Vec<_>>(),
        "nodes": nodes.collect::<Vec<_>>(),
        "services": status.services.iter().map(service).collect::<Vec<_>>(),
    })
}

fn service(it: &ServiceStatus) -> Value {
    let instead = it.sorry.iter().find(|sorry| !sorry.reason.is_empty());
    let server = |it: &RealServerStatus, reason: &str| {
        json!([it.address, it.node, it.weight, it.state, reason])
    };
    let own = it.real_servers.iter().map(|it| server(it, &it.reason));
    let behind = instead.iter().flat_map(|sorry| &sorry.real_servers);
    let behind =
        behind.map(|it| server(it, if it.reason.is_empty() { "sorry server" } else { &it.reason }));
    let mut service = json!({
        "name": it.name,
        "listens": it.listens,
        "scheduler": it.scheduler,
        "verdict": it.verdict,
        "reason": it.reasons.first().map_or("", |reason| &reason.message),
        "ready": it.ready,
        "total": it.total,
        "stands_in": instead.map_or("", |sorry| &sorry.pool),
        "servers": own.chain(behind).collect::<Vec<_>>(),
    });
    if let Some(path) =
        it.reasons.iter().find_map(|it| Some(format!("{}. Fix: {}", it.message, it.fix.as_ref()?)))
    {
        service["path"] = path.into();
    }
    service
}

/// New connections, packets and bytes a second, and open connections. What has nothing is left out of long lists.
pub(super) fn traffic(figures: &WatchTrafficResponse) -> Value {
    let all = |it: &Option<Traffic>| {
        let it = it.unwrap_or_default();
        let packets = it.packets_in_per_second + it.packets_out_per_second;
        [it.connections_per_second, packets, bytes(&it), it.active]
    };
    let read = figures.directors.iter().filter(|it| it.unread.is_empty());
    let directors: BTreeMap<_, _> = read.map(|it| (&it.director, all(&it.traffic))).collect();
    let services: BTreeMap<_, _> =
        figures.services.iter().map(|it| (&it.service, all(&it.traffic))).collect();
    let servers: BTreeMap<_, BTreeMap<_, _>> = figures
        .services
        .iter()
        .map(|service| {
            let some = service.real_servers.iter().filter_map(|it| {
                let [rate, _, bytes, connections] = all(&it.traffic);
                let some = rate + bytes + connections > 0;
                some.then_some((&it.address, [rate, bytes, connections]))
            });
            (&service.service, some.collect())
        })
        .collect();
    // Without a table there are no figures, which is not the same as none.
    let services = if directors.is_empty() { BTreeMap::new() } else { services };
    json!({ "now": figures.unix_ms, "directors": directors, "services": services, "servers": servers })
}

const fn bytes(it: &Traffic) -> u64 {
    it.bytes_in_per_second + it.bytes_out_per_second
}

/// The newest entries that a browser has received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TimelineCursor {
    event: u64,
    revision: u64,
    /// When the last other act was.
    act: u64,
}

/// What has happened since then, as `[when, kind, text]`; `None`: nothing.
pub(super) fn past(state: &State, told: &mut TimelineCursor) -> Option<Value> {
    let before = *told;
    let event = |it: &Event| json!([it.unix_ms, it.kind.name(), it.to_string()]);
    let events = state.events().after(before.event).map(event);
    let revision = |it: &RevisionSummary| {
        let why = match (it.message.as_str(), it.changes.as_slice()) {
            ("", []) => String::new(),
            ("", changes) if changes.len() > CHANGES => {
                format!(": {} and {} more", changes[..CHANGES].join("; "), changes.len() - CHANGES)
            }
            ("", changes) => format!(": {}", changes.join("; ")),
            (message, _) => format!(": {message}"),
        };
        json!([it.unix_ms, "change", format!("Revision {} by {}{why}", it.revision, it.author)])
    };
    let revisions = state.history().summaries().filter(|it| it.revision > before.revision);
    let acts = state.audit_log().all().map(|(_, act)| act).filter(|act| act.unix_ms > before.act);
    // Events tell of drains already.
    let acts =
        acts.filter(|act| !act.what.starts_with("drain") && !act.what.starts_with("undrain"));
    let acts = acts.map(|act| json!([act.unix_ms, "act", format!("{}: {}", act.author, act.what)]));
    let events: Vec<Value> = events.chain(revisions.map(revision)).chain(acts).collect();
    *told = TimelineCursor {
        event: state.events().reported_state().last,
        revision: state.revision(),
        act: state.audit_log().all().next_back().map_or(0, |(_, act)| act.unix_ms),
    };
    let all = before == TimelineCursor::default();
    let since = state.history_start_ms();
    (all || !events.is_empty()).then(|| json!({ "events": events, "since": since, "all": all }))
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::{Command, Drain, Place};
    use lvsmesh_proto::v1::{DirectorTraffic, RealServerTraffic, ServiceTraffic};

    use super::*;
    use crate::fixtures::{TestFleet, ip};

    #[test]
    fn everything_that_happened_is_told_once() {
        let mut fleet = TestFleet::new();
        fleet.run(Command::Seen(vec![]));
        let mut told = TimelineCursor::default();
        let first = past(&fleet.state, &mut told).expect("there is a revision");
        assert_eq!((&first["all"], &first["events"][0][1]), (&json!(true), &json!("change")));
        assert_eq!(past(&fleet.state, &mut told), None);
        let drain = Drain {
            author: "operator/<b>ann</b>".into(),
            unix_ms: 1,
            message: String::new(),
            for_reboot: false,
        };
        let places = vec![Place::all_ports(ip(3))];
        fleet.run(Command::Drain { places, drain: Some(drain) });
        let next = past(&fleet.state, &mut told).expect("a real server was drained");
        let text = "real server 192.168.3.3 is drained by operator/<b>ann</b>";
        assert_eq!(next["events"], json!([[0, "drained", text]]), "as it was written");
        assert_eq!(next["all"], json!(false));
    }

    #[test]
    fn no_figures_are_not_the_same_as_none() {
        let traffic_of =
            |connections_per_second| Some(Traffic { connections_per_second, ..Traffic::default() });
        let real = |address: &str, rate| RealServerTraffic {
            address: address.into(),
            traffic: traffic_of(rate),
        };
        let mut figures = WatchTrafficResponse {
            services: vec![ServiceTraffic {
                service: "web".into(),
                traffic: traffic_of(0),
                real_servers: vec![real("a", 0), real("b", 7)],
            }],
            directors: vec![DirectorTraffic { director: "lvs-1".into(), ..Default::default() }],
            ..WatchTrafficResponse::default()
        };
        let seen = traffic(&figures);
        assert_eq!(seen["services"], json!({ "web": [0, 0, 0, 0] }));
        assert_eq!(seen["servers"], json!({ "web": { "b": [7, 0, 0] } }));
        figures.directors[0].unread = "no IPVS".into();
        assert_eq!(traffic(&figures)["services"], json!({}));
    }
}
