//! Builds the JSON that the web UI's script renders. Names and other strings from users or health checks are passed
//! unescaped, because the script displays them as plain text.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use lvsmesh_core::command::{RevisionSummary, Verdict};
use lvsmesh_core::document::Change;
use lvsmesh_core::document::secrets::{redact_change, redact_revision_message};
use lvsmesh_core::events::Event;
use lvsmesh_core::model::{PoolIndex, RealServer, SetName};
use lvsmesh_core::state::{History, State};
use lvsmesh_core::stored_text::AuditedCommand;
use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::internal::status::{DirectorState, RealServerState};
use lvsmesh_proto::v1::{
    DirectorRoute, NodeStatus, RealServerStatus, ServiceStatus, StatusResponse, TrackedItem,
    Traffic, VipStatus, WatchTrafficResponse,
};
use serde_json::{Value, json};

use super::downtime::Outages;

/// Maximum number of changes listed for a revision. `lvsctl history` shows all of them.
const MAX_LISTED_CHANGES: usize = 5;
/// The state of a real server that an override forces down. The status counts it as drained.
pub(super) const FORCED_DOWN: &str = "forced-down";
/// The state of a real server that gets new connections although it fails its health check. The status counts it as
/// serving.
const FAILING: &str = "failing";

/// Returns the fleet's status at time `now`, without traffic.
#[must_use]
pub fn fleet_json(status: &StatusResponse, revision: Option<&RevisionSummary>, now: u64) -> Value {
    let has_named_sets = status.vips.iter().any(VipStatus::is_in_named_set);
    let vips = status.vips.iter().map(|it| {
        let mut vip = json!({ "name": it.name, "addresses": it.addresses, "holder": it.holder });
        if let Some(machines) = served_by_others(it) {
            vip["served_by_others"] = machines.into();
        }
        if has_named_sets && it.routed.is_none() {
            vip["set"] = SetName::new(&it.failover_set).to_string().into();
        }
        if let Some(routed) = &it.routed {
            let route =
                |it: &DirectorRoute| (it.director.clone(), json!([route_state(it), it.reason]));
            vip["routes"] = routed.directors.iter().map(route).collect();
        }
        vip
    });
    let revision = revision.map_or_else(|| json!({ "number": 0 }), revision_json);
    // The deadline is by this node's clock, which the page shows.
    let pending = status.trial.as_ref().map(
        |it| json!({ "revision": it.revision, "back_to": it.back_to, "deadline": now + it.left_ms }),
    );
    json!({
        "fleet": status.fleet,
        "node": status.answered_by,
        "now": now,
        "revision": revision,
        "pending": pending,
        "leader": status.leader,
        "quorum": status.quorum,
        "awaits_takeover": awaits_takeover(status),
        "summary": status.summary,
        "vips": vips.collect::<Vec<_>>(),
        "nodes": status.nodes.iter().map(|it| node_json(status, it)).collect::<Vec<_>>(),
        "services": status.services.iter().map(service_json).collect::<Vec<_>>(),
    })
}

pub(super) fn revision_json(it: &RevisionSummary) -> Value {
    json!({
        "number": it.revision,
        "author": it.author,
        "at": it.unix_ms,
        "message": redact_revision_message(&it.message),
        "changes": listed_changes(it),
    })
}

/// Adds to the pending rollback of [`fleet_json`], if any, each revision that it would undo.
pub(super) fn add_pending_revisions(fleet: &mut Value, status: &StatusResponse, history: &History) {
    let Some(pending) = &status.trial else { return };
    let undone = history.summaries().filter(|it| it.revision > pending.back_to);
    fleet["pending"]["revisions"] = undone.map(revision_json).collect();
}

/// If the fleet leaves the group to another program, such as keepalived: the machines known to have its addresses.
fn served_by_others(vip: &VipStatus) -> Option<&[String]> {
    match &vip.trial {
        Some(trial) => Some(&trial.served_by),
        None => is_left_to_other_router(vip).then_some(vip.also_on.as_slice()),
    }
}

fn is_left_to_other_router(vip: &VipStatus) -> bool {
    let is_silent = vip.reasons.iter().any(|it| it.kind == "vip-silent");
    is_silent && (vip.external_priority > 0 || vip.unclaimed_reason.is_empty())
}

/// Whether the fleet's state is `unknown` only because another VRRP router has VIP groups, as in a migration.
fn awaits_takeover(status: &StatusResponse) -> bool {
    let (left, own): (Vec<_>, Vec<_>) =
        status.vips.iter().partition(|it| is_left_to_other_router(it));
    let works = |level: Option<Level>| level < Some(Level::Unknown);
    let is_explained = |service: &ServiceStatus| {
        works(service.level())
            || (service.level() == Some(Level::Unknown)
                && left.iter().any(|it| it.name == service.vip))
    };
    !left.is_empty()
        && own.iter().all(|it| works(it.level()) && it.also_on.is_empty())
        && status.services.iter().all(is_explained)
}

/// Returns the first changes of a revision, and a last line that counts the rest.
fn listed_changes(revision: &RevisionSummary) -> Vec<String> {
    let describe = |line: &String| {
        let line = redact_change(line);
        Change::parse(&line).and_then(|it| it.with_merged_port_changes()).unwrap_or(line)
    };
    let mut lines: Vec<String> =
        revision.changes.iter().take(MAX_LISTED_CHANGES).map(describe).collect();
    let rest = revision.changes.len() - lines.len();
    lines.extend((rest > 0).then(|| format!("and {rest} more: see `lvsctl history`")));
    lines
}

/// Adds to each service of [`fleet_json`] what the status lacks: its pool, whether its pools have health checks,
/// the downtime of its real servers, and which of them are forced down, or serve although they fail.
pub(super) fn add_pool_details(fleet: &mut Value, status: &StatusResponse, state: &State) {
    let document = state.declared_document();
    let (pools, outages) = (PoolIndex::new(document), Outages::new(state));
    let pool_names: BTreeMap<&str, &str> =
        document.services.iter().map(|it| (it.name.as_str(), it.pool.as_str())).collect();
    let shown = fleet["services"].as_array_mut().into_iter().flatten();
    for (json, service) in shown.zip(&status.services) {
        let Some(own_pool) = pool_names.get(service.name.as_str()) else { continue };
        let tiers = std::iter::once((*own_pool, &service.real_servers))
            .chain(service.sorry.iter().map(|it| (it.pool.as_str(), &it.real_servers)));
        let mut rows = json["servers"].as_array_mut().into_iter().flatten();
        let mut details = Vec::new();
        for (pool, servers) in tiers {
            let is_checked = pools.get(pool).is_some_and(|it| !it.checks.is_empty());
            details.push(json!({ "name": pool, "size": servers.len(), "checked": is_checked }));
            for (server, row) in servers.iter().zip(rows.by_ref().filter_map(Value::as_array_mut)) {
                if is_forced_down(pool, server, state) {
                    row[3] = FORCED_DOWN.into();
                } else if serves_despite_failure(pool, server, state) {
                    row[3] = FAILING.into();
                }
                row.extend(outages.downtime(pool, server).map(|it| json!(it)));
            }
        }
        json["pools"] = details.into();
    }
}

fn is_forced_down(pool: &str, server: &RealServerStatus, state: &State) -> bool {
    let verdict = |address: SocketAddr| {
        Some(state.overridden(pool, &RealServer::new(address.ip(), address.port(), 1))?.verdict)
    };
    server.serving_state() == Some(RealServerState::Drained)
        && server.address.parse().ok().and_then(verdict) == Some(Verdict::Down)
}

fn serves_despite_failure(pool: &str, server: &RealServerStatus, state: &State) -> bool {
    let fails = |address| {
        state.fault(pool, address).is_some_and(|it| it.failure().is_some())
            || state.suspicion(pool, address).is_some()
    };
    server.serving_state() == Some(RealServerState::Serving)
        && server.address.parse().is_ok_and(fails)
}

fn route_state(it: &DirectorRoute) -> &'static str {
    it.route().map_or("unknown", |route| route.effective().name())
}

/// The status has no state for a director that has only routed VIP groups.
fn state_label<'a>(status: &StatusResponse, node: &'a NodeStatus) -> &'a str {
    let route = |vip: &VipStatus, name: &str| {
        vip.routed.as_ref()?.directors.iter().find(|it| it.director == name).map(route_state)
    };
    let routes = || status.vips.iter().filter_map(|vip| Some((vip, route(vip, &node.name)?)));
    let is_ready = node.unready.is_empty() && routes().all(|(_, own)| own == "ready");
    match () {
        () if !node.state.is_empty() => &node.state,
        () if !node.reachable => DirectorState::Unreachable.name(),
        () if routes().any(|(vip, own)| route(vip, &vip.holder) == Some(own)) => "announcing",
        () if !is_ready => DirectorState::NotReady.name(),
        () if status.vips.iter().any(|vip| vip.routed.is_none() && vip.trial.is_none()) => {
            DirectorState::Standby.name()
        }
        () => "ready",
    }
}

fn node_json(status: &StatusResponse, it: &NodeStatus) -> Value {
    let item_json = |item: &TrackedItem| {
        json!({
            "kind": item.kind,
            "name": item.name,
            "result": item.result,
            "reason": item.reason,
            "since": item.since_unix_ms,
            "mandatory": item.mandatory,
            "weight": item.weight,
        })
    };
    let tracked: Vec<_> = it.tracked.iter().map(item_json).collect();
    let mut node = json!({
        "name": it.name,
        "director": it.is_director(),
        "reachable": it.reachable,
        "state": state_label(status, it),
        "since": it.state_since_unix_ms,
        "tracked": tracked,
        "addresses": it.addresses,
        "roles": it.roles,
        "raft": it.raft,
        "version": it.version,
        "started": it.started_unix_ms,
        "revision": it.revision,
        "converged": it.converged,
        "stop_outage": it.stop_outage,
        "stop_warning": it.stop_warning,
        "failure_outage": it.failure_outage,
        "sign_of_life": it.sign_of_life,
        "web_ui": it.web_ui,
        "warnings": it.warnings,
    });
    if !it.unready.is_empty() {
        node["unready"] = it.unready.clone().into();
    }
    if let Some(copy) = &it.connections {
        node["connections"] = json!({ "state": copy.state, "reason": copy.reason });
    }
    node
}

fn service_json(it: &ServiceStatus) -> Value {
    let active_sorry = it.sorry.iter().find(|sorry| !sorry.reason.is_empty());
    let server_json =
        |it: &RealServerStatus| json!([it.address, it.node, it.weight, it.state, it.reason]);
    let sorry_servers = it.sorry.iter().flat_map(|sorry| &sorry.real_servers);
    let mut service = json!({
        "name": it.name,
        "vip": it.vip,
        "listens": it.listens,
        "scheduler": it.scheduler,
        "verdict": it.verdict,
        "reason": it.reasons.first().map_or("", |reason| &reason.message),
        "ready": it.ready,
        "total": it.total,
        "stands_in": active_sorry.map_or("", |sorry| &sorry.pool),
        "servers": it.real_servers.iter().chain(sorry_servers).map(server_json).collect::<Vec<_>>(),
    });
    if let Some(path) =
        it.reasons.iter().find_map(|it| Some(format!("{}. Fix: {}", it.message, it.fix.as_ref()?)))
    {
        service["path"] = path.into();
    }
    service
}

/// Returns new connections, packets and bytes per second, and active connections. Idle real servers are omitted.
pub(super) fn traffic_json(rates: &WatchTrafficResponse) -> Value {
    let to_array = |it: &Option<Traffic>| {
        let it = it.unwrap_or_default();
        let packets = it.packets_in_per_second + it.packets_out_per_second;
        [it.connections_per_second, packets, bytes_per_second(&it), it.active]
    };
    let readable = rates.directors.iter().filter(|it| it.unread.is_empty());
    let directors: BTreeMap<_, _> =
        readable.map(|it| (&it.director, to_array(&it.traffic))).collect();
    let services: BTreeMap<_, _> =
        rates.services.iter().map(|it| (&it.service, to_array(&it.traffic))).collect();
    let servers: BTreeMap<_, BTreeMap<_, _>> = rates
        .services
        .iter()
        .map(|service| {
            let active = service.real_servers.iter().filter_map(|it| {
                let [rate, _, bytes, connections] = to_array(&it.traffic);
                let active = rate + bytes + connections > 0;
                active.then_some((&it.address, [rate, bytes, connections]))
            });
            (&service.service, active.collect())
        })
        .collect();
    // If no director's IPVS table was read, the rates are unknown rather than zero.
    let services = if directors.is_empty() { BTreeMap::new() } else { services };
    json!({ "now": rates.unix_ms, "directors": directors, "services": services, "servers": servers })
}

const fn bytes_per_second(it: &Traffic) -> u64 {
    it.bytes_in_per_second + it.bytes_out_per_second
}

/// The newest entries that a browser has received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TimelineCursor {
    last_event: u64,
    last_revision: u64,
    /// Time of the last audit log entry, in Unix milliseconds.
    last_audit_ms: u64,
    uncommitted: Vec<Event>,
}

/// Returns the timeline entries after `cursor` as `[time, kind, text]`, and advances the cursor. Returns `None` if
/// nothing has changed, except on the first call. A revision has a fourth element, the list of its changes.
///
/// Every result has all `uncommitted` events, which replace those that the browser has.
pub(super) fn timeline_json(
    state: &State,
    uncommitted: Vec<Event>,
    cursor: &mut TimelineCursor,
) -> Option<Value> {
    let before = std::mem::take(cursor);
    let event = |it: &Event| json!([it.unix_ms, it.kind.name(), it.to_string()]);
    let events = state.events().after(before.last_event).map(event);
    let revision = |it: &RevisionSummary| {
        let separator = if it.message.is_empty() { "" } else { ": " };
        let message = redact_revision_message(&it.message);
        let text = format!("Revision {} by {}{separator}{message}", it.revision, it.author);
        json!([it.unix_ms, "change", text, listed_changes(it)])
    };
    let revisions = state.history().summaries().filter(|it| it.revision > before.last_revision);
    let audit_entries = state.audit_log().all().map(|(_, entry)| entry);
    let audit_entries = audit_entries.filter(|entry| entry.unix_ms > before.last_audit_ms);
    // Drains already appear as events.
    let audit_entries = audit_entries.filter(|entry| !AuditedCommand::parse(&entry.what).is_drain);
    let audit_entries = audit_entries
        .map(|entry| json!([entry.unix_ms, "act", format!("{}: {}", entry.author, entry.what)]));
    let events: Vec<Value> = events.chain(revisions.map(revision)).chain(audit_entries).collect();
    *cursor = TimelineCursor {
        last_event: state.events().reported_state().last,
        last_revision: state.revision(),
        last_audit_ms: state.audit_log().all().next_back().map_or(0, |(_, entry)| entry.unix_ms),
        uncommitted,
    };
    let is_initial = before == TimelineCursor::default();
    let since = state.history_start_ms();
    (is_initial || !events.is_empty() || cursor.uncommitted != before.uncommitted).then(|| {
        let uncommitted: Vec<_> = cursor.uncommitted.iter().map(event).collect();
        json!({ "events": events, "uncommitted": uncommitted, "since": since, "all": is_initial })
    })
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::{Command, Drain, Place};
    use lvsmesh_core::events::Kind;
    use lvsmesh_proto::v1::{DirectorTraffic, RealServerTraffic, Reason, ServiceTraffic};

    use super::*;
    use crate::fixtures::{TestFleet, ip};

    #[test]
    fn each_timeline_entry_is_sent_once() {
        let mut fleet = TestFleet::new();
        fleet.apply_command(Command::Observed(vec![]));
        let mut cursor = TimelineCursor::default();
        let first = timeline_json(&fleet.state, vec![], &mut cursor).expect("there is a revision");
        assert_eq!((&first["all"], &first["events"][0][1]), (&json!(true), &json!("change")));
        assert_eq!(timeline_json(&fleet.state, vec![], &mut cursor), None);
        let drain = Drain {
            author: "operator/<b>ann</b>".into(),
            unix_ms: 1,
            message: String::new(),
            for_reboot: false,
            closed: false,
        };
        let places = vec![Place::all_ports(ip(3))];
        fleet.apply_command(Command::Drain { places, drain: Some(drain) });
        let next =
            timeline_json(&fleet.state, vec![], &mut cursor).expect("a real server was drained");
        let text = "real server 192.168.3.3 is drained by operator/<b>ann</b>";
        assert_eq!(next["events"], json!([[0, "drained", text]]), "as it was written");
        assert_eq!(next["all"], json!(false));
    }

    #[test]
    fn uncommitted_events_are_sent_whenever_they_change() {
        let fleet = TestFleet::new();
        let mut cursor = TimelineCursor::default();
        let mut poll = |uncommitted: &[Event]| {
            let update = timeline_json(&fleet.state, uncommitted.to_vec(), &mut cursor)?;
            Some((update["uncommitted"].clone(), update["all"] == true))
        };
        let failover = [Event { unix_ms: 7, node: "lvs-2".into(), ..Event::new(Kind::VipsMoved) }];
        let listed = json!([[7, "vips-moved", failover[0].to_string()]]);
        assert_eq!(poll(&[]), Some((json!([]), true)));
        assert_eq!(poll(&failover), Some((listed, false)));
        assert_eq!(poll(&failover), None);
        assert_eq!(poll(&[]), Some((json!([]), false)));
        assert_eq!(poll(&[]), None);
    }

    #[test]
    fn missing_summary_and_unknown_stop_outage_are_null() {
        let node = |stop_outage| NodeStatus { stop_outage, ..NodeStatus::default() };
        let nodes = vec![node(None), node(Some(String::new()))];
        let fleet = fleet_json(&StatusResponse { nodes, ..StatusResponse::default() }, None, 0);
        assert_eq!(fleet.get("summary"), Some(&Value::Null));
        assert_eq!(fleet["nodes"][0].get("stop_outage"), Some(&Value::Null));
        assert_eq!(fleet["nodes"][1]["stop_outage"], "");
    }

    #[test]
    fn groups_name_their_failover_set_only_in_a_fleet_with_named_sets() {
        let first_set = |sets: &[&str]| {
            let vips = sets
                .iter()
                .map(|set| VipStatus { failover_set: (*set).to_owned(), ..VipStatus::default() });
            let status = StatusResponse { vips: vips.collect(), ..StatusResponse::default() };
            fleet_json(&status, None, 0)["vips"][0]["set"].clone()
        };
        assert_eq!(first_set(&[""]), Value::Null);
        assert_eq!(first_set(&["", "db"]), "default");
        assert_eq!(first_set(&["db", ""]), "db");
    }

    #[test]
    fn only_groups_left_to_another_router_await_a_takeover() {
        let group = |kind: &str, unclaimed_reason: &str| VipStatus {
            holder: "lvs-2".into(),
            also_on: vec!["lvs-1".into()],
            verdict: "unknown".into(),
            reasons: vec![Reason { kind: kind.into(), ..Reason::default() }],
            unclaimed_reason: unclaimed_reason.into(),
            ..VipStatus::default()
        };
        let page = |vips, verdict: &str| {
            let services = vec![ServiceStatus { verdict: verdict.into(), ..Default::default() }];
            let fleet =
                fleet_json(&StatusResponse { vips, services, ..Default::default() }, None, 0);
            (fleet["awaits_takeover"] == true, fleet["vips"][0]["served_by_others"].clone())
        };
        let (left, failing) = (group("vip-silent", ""), group("tracked-item-fails", ""));
        assert_eq!(page(vec![left.clone()], "unknown"), (true, json!(["lvs-1"])));
        assert_eq!(page(vec![left.clone()], "down"), (false, json!(["lvs-1"])));
        assert_eq!(page(vec![left, failing], "unknown"), (false, json!(["lvs-1"])));
        assert_eq!(page(vec![group("vip-silent", "not yet")], "unknown"), (false, Value::Null));
    }

    #[test]
    fn revision_with_a_message_lists_its_first_changes() {
        let fleet = TestFleet::new();
        let mut revision = fleet.state.history().summaries().next_back().unwrap().clone();
        revision.message = "deploy".into();
        revision.changes = (1..=7).map(|it| it.to_string()).collect();
        let expected = ["1", "2", "3", "4", "5", "and 2 more: see `lvsctl history`"];
        assert_eq!(listed_changes(&revision), expected);
    }

    #[test]
    fn unknown_traffic_is_distinct_from_zero_traffic() {
        let traffic_of =
            |connections_per_second| Some(Traffic { connections_per_second, ..Traffic::default() });
        let real_server = |address: &str, rate| RealServerTraffic {
            address: address.into(),
            traffic: traffic_of(rate),
        };
        let mut rates = WatchTrafficResponse {
            services: vec![ServiceTraffic {
                service: "web".into(),
                traffic: traffic_of(0),
                real_servers: vec![real_server("a", 0), real_server("b", 7)],
            }],
            directors: vec![DirectorTraffic { director: "lvs-1".into(), ..Default::default() }],
            ..WatchTrafficResponse::default()
        };
        let rendered = traffic_json(&rates);
        assert_eq!(rendered["services"], json!({ "web": [0, 0, 0, 0] }));
        assert_eq!(rendered["servers"], json!({ "web": { "b": [7, 0, 0] } }));
        rates.directors[0].unread = "no IPVS".into();
        assert_eq!(traffic_json(&rates)["services"], json!({}));
    }
}
