//! Builds the JSON for a view of the past. It has the shape of [`super::fleet_json`], and its state is `unknown`
//! wherever nothing was recorded.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use lvsmesh_core::command::Announcement;
use lvsmesh_core::events::{Event, Kind};
use lvsmesh_core::kernel_target::service_keys;
use lvsmesh_core::model::{PoolIndex, PoolSource, Service, Vip};
use lvsmesh_core::state::{HistoricalState, PastNode, PastServer, ServerCondition};
use lvsmesh_core::stored_text::NodeFault;
use lvsmesh_proto::internal::status::CauseKind;
use lvsmesh_proto::internal::status::{DirectorState, RealServerState, Severity};
use serde_json::{Value, json};

use super::view_model::{FORCED_DOWN, revision_json};
use crate::fleet::reports::node_status::format_service_key;

const UNKNOWN: &str = "unknown";

/// Returns the record of the time `at`, as the node `answered_by` has it.
pub(super) fn past_json(past: &HistoricalState<'_>, answered_by: &str, at: u64) -> Value {
    let document = &past.revision.document;
    let (pools, groups) = (PoolIndex::new(document), &document.vips);
    let groups_by_name: BTreeMap<_, _> = groups.iter().map(|vip| (&vip.name, vip)).collect();
    let services = document.services.iter().filter_map(|service| {
        service_json(past, service, groups_by_name.get(&service.vip)?, &pools)
    });
    let mut conditions = past.conditions.clone();
    conditions.sort_by_key(|event| severity(event));
    let is_outage = conditions.iter().any(|event| severity(event) == Severity::Outage);
    json!({
        "fleet": document.fleet.name,
        "node": answered_by,
        "now": at,
        "revision": revision_json(&past.revision.summary),
        "summary": {
            "state": if is_outage { "down" } else { UNKNOWN },
            "headline": "The history records faults and changes, but not that anything worked.",
            "causes": conditions.into_iter().map(cause_json).collect::<Value>(),
        },
        "vips": groups.iter().map(|vip| vip_json(past, vip)).collect::<Value>(),
        "nodes": past.nodes.iter().map(|(name, it)| node_json(past, name, it)).collect::<Value>(),
        "services": services.collect::<Value>(),
    })
}

fn severity(event: &Event) -> Severity {
    match () {
        () if event.kind == Kind::VipsLost => Severity::Outage,
        () if event.kind == Kind::Drained => Severity::Note,
        () => Severity::Trouble,
    }
}

/// A cause has no next step, because commands show the present.
fn cause_json(event: &Event) -> Value {
    let kind =
        if !event.real_server.is_empty() { CauseKind::RealServers } else { CauseKind::Other };
    json!({
        "kind": kind.name(),
        "weight": severity(event).name(),
        "what": event.to_string(),
        "consequences": [],
        "next_step": "",
        "command": "",
        "nodes": [event.node],
    })
}

/// Returns the best route that a director announced for the group, and the first such director.
fn best_route<'a>(past: &HistoricalState<'a>, vip: &Vip) -> Option<(Announcement, &'a str)> {
    let routes = past.routes_of(&vip.name).map(|(director, route, _)| (route, director));
    let best = routes.min_by_key(|(route, _)| Reverse(*route));
    best.filter(|(route, _)| *route != Announcement::Withdrawn)
}

fn vip_json(past: &HistoricalState<'_>, vip: &Vip) -> Value {
    let mut json = json!({ "name": vip.name, "addresses": vip.addresses, "holder": "" });
    if vip.trial {
        json["served_by_others"] = past.trial_server(&vip.name).into_iter().collect();
    } else if vip.is_routed() {
        json["holder"] = best_route(past, vip).map_or("", |(_, director)| director).into();
        json["routes"] = past
            .routes_of(&vip.name)
            .map(|(director, route, reason)| (director, json!([route.name(), reason])))
            .collect();
    } else {
        json["holder"] = past.holder_of(&vip.failover_set).unwrap_or_default().into();
        if past.revision.document.has_named_sets() {
            json["set"] = vip.failover_set.to_string().into();
        }
    }
    json
}

fn node_json(past: &HistoricalState<'_>, name: &str, node: &PastNode<'_>) -> Value {
    let document = &past.revision.document;
    let holds = document.held().any(|vip| past.holder_of(&vip.failover_set) == Some(name));
    let announces = document.routed().any(|vip| {
        let best = best_route(past, vip).map(|(route, _)| route);
        past.routes_of(&vip.name).any(|(director, it, _)| director == name && Some(it) == best)
    });
    let (fault, reason) = node.fault.unzip();
    let state = match fault {
        Some(NodeFault::Unreachable) => DirectorState::Unreachable.name(),
        Some(_) | None if holds => DirectorState::Holder.name(),
        Some(NodeFault::Drained) => DirectorState::Drained.name(),
        Some(NodeFault::Ineligible) => DirectorState::NotReady.name(),
        Some(NodeFault::TrackingFailed) => "tracking failed",
        None if announces => "announcing",
        None => UNKNOWN,
    };
    json!({
        "name": name,
        "director": node.is_director,
        "reachable": fault != Some(NodeFault::Unreachable),
        "state": state,
        "unready": reason,
        "tracked": [],
        "addresses": [],
    })
}

fn service_json(
    past: &HistoricalState<'_>,
    service: &Service,
    vip: &Vip,
    pools: &PoolIndex<'_>,
) -> Option<Value> {
    let pool = pools.get(&service.pool)?;
    let is_unheld = !vip.trial && !vip.is_routed() && past.was_lost(&vip.failover_set);
    let fault = past.conditions.iter().find(|event| {
        (event.kind == Kind::PoolShort && event.pool == pool.name)
            || (event.kind == Kind::PathFailed && event.service == service.name)
    });
    let (verdict, reason) = match fault {
        _ if is_unheld => ("down", "no director held its VIPs"),
        Some(event) => ("degraded", event.reason.as_str()),
        None => (UNKNOWN, ""),
    };
    let mut servers = past.real_servers(pool, &service.name);
    let sorry_servers =
        pools.tiers(service).skip(1).flat_map(|sorry| past.real_servers(sorry, &service.name));
    servers.extend(sorry_servers.filter(|it| it.condition.is_some()));
    Some(json!({
        "name": service.name,
        "vip": service.vip,
        "listens": service_keys(service, vip).iter().map(format_service_key).collect::<Value>(),
        "scheduler": service.scheduler.name(),
        "verdict": verdict,
        "reason": reason,
        "has_unrecorded_servers": matches!(pool.source, PoolSource::Discovery(_)),
        "servers": servers.into_iter().map(server_json).collect::<Value>(),
    }))
}

/// The weight that a real server had is not recorded, and neither is whether one that was down got traffic.
fn server_json(server: PastServer<'_>) -> Value {
    let (condition, reason) = server.condition.unzip();
    let state = match condition {
        Some(ServerCondition::ForcedDown) => FORCED_DOWN,
        Some(ServerCondition::Down) => "was-down",
        Some(ServerCondition::Drained) => RealServerState::Drained.name(),
        Some(ServerCondition::Suspect) => RealServerState::Suspect.name(),
        None => UNKNOWN,
    };
    let node = server.node.unwrap_or_default();
    json!([server.address, node, null, state, reason.unwrap_or_default()])
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::{Command, Route, RouteReport};
    use lvsmesh_core::events::Fact;
    use lvsmesh_core::model::{Attach, SetName};

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, document_with_named_set, reference_document};

    fn view(fleet: &TestFleet) -> Value {
        past_json(&fleet.state.as_of(1).unwrap(), "lvs-1", 1)
    }

    fn field(list: &Value, key: &str) -> Value {
        list.as_array().unwrap().iter().map(|it| it[key].clone()).collect()
    }

    #[test]
    fn only_a_set_that_was_recorded_as_lost_is_an_outage() {
        let mut fleet = TestFleet::with_document(document_with_named_set());
        let (set, why) = (SetName::new("db"), String::new);
        let held = Fact::HoldsSet { set: set.clone(), node: LVS_2, why: why() };
        fleet.apply_command(Command::Observed(vec![held]));
        let past = view(&fleet);
        assert_eq!(field(&past["vips"], "holder"), json!(["", "lvs-2"]));
        assert_eq!(field(&past["nodes"], "state"), json!(["holder"]));
        assert_eq!(field(&past["services"], "verdict"), json!([UNKNOWN, UNKNOWN]));
        assert_eq!(past["summary"]["state"], UNKNOWN);

        fleet.apply_command(Command::Observed(vec![Fact::SetUnheld { set, why: why() }]));
        let past = view(&fleet);
        assert_eq!(field(&past["nodes"], "state"), json!([UNKNOWN]));
        assert_eq!(field(&past["services"], "verdict"), json!([UNKNOWN, "down"]));
        assert_eq!(past["summary"]["state"], "down");
    }

    #[test]
    fn routed_group_is_with_the_reachable_directors_that_had_the_best_route() {
        let mut document = reference_document();
        document.vips[0].attach = Attach::Routed;
        let mut fleet = TestFleet::with_document(document);
        for (node, announcement) in [(LVS_1, Announcement::Spare), (LVS_2, Announcement::Ready)] {
            let route = Route { announcement, ..Route::default() };
            let reports = vec![RouteReport { group: "web".into(), route, reason: String::new() }];
            fleet.apply_command(Command::Routes { node, reports });
        }
        assert_eq!(field(&view(&fleet)["nodes"], "state"), json!([UNKNOWN, "announcing"]));
        fleet.apply_command(Command::Observed(vec![Fact::Silent(LVS_2)]));
        let past = view(&fleet);
        assert_eq!(field(&past["nodes"], "state"), json!(["announcing", "unreachable"]));
        assert_eq!(past["vips"][0]["routes"], json!({ "lvs-1": ["spare", ""] }));
    }
}
