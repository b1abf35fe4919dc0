//! Status and problems of routed VIP groups.

use std::collections::BTreeMap;

use lvsmesh_core::command::{Announcement, Route};
use lvsmesh_core::kernel_target;
use lvsmesh_core::model::{Member, Service, Vip};
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;

use super::causes::Evidence;
use super::problems::Problem;
use crate::fleet::reports::member_report::previous_release::is_same_fault;
use crate::fleet::reports::node_status::{NodeResponses, format_service_key};
use crate::fleet::reports::route_announcement_status::{director_routes, forwarding_directors};

/// `services` are those of the group.
pub(crate) fn group_status(
    state: &State,
    vip: &Vip,
    services: &[&Service],
    responses: &NodeResponses,
) -> v1::VipStatus {
    let routes = director_routes(state, vip, responses);
    let keys = services.iter().flat_map(|it| kernel_target::service_keys(it, vip));
    v1::VipStatus {
        name: vip.name.clone(),
        addresses: vip.addresses.iter().map(ToString::to_string).collect(),
        // One of the forwarding directors, because an empty holder means that nobody serves the group.
        holder: forwarding_directors(&routes).first().map_or_default(|it| it.name.clone()),
        routed: Some(v1::RoutedStatus {
            directors: routes.into_iter().map(|(_, route)| route).collect(),
            ipvs_services: keys.map(|key| format_service_key(&key)).collect(),
            sync: state.document().fleet.ipvs.sync.is_some(),
        }),
        ..v1::VipStatus::default()
    }
}

/// Adds the problems of groups without a route, directors that are not ready, and names in `routed.directors` that are
/// not directors.
pub(super) fn add_problems(problems: &mut Vec<Problem>, evidence: Evidence<'_>) {
    let Evidence { state, facts, status, .. } = evidence;
    let mut unready = BTreeMap::<[&str; 3], Vec<&str>>::new();
    let groups = status.vips.iter().filter_map(|vip| Some((&vip.name, vip.routed.as_ref()?)));
    for (name, routed) in groups {
        if let Some(reason) = facts.of_group(name).filter(|it| it.level() > Level::Degraded) {
            let severity =
                if reason.level() == Level::Down { Severity::Outage } else { Severity::Trouble };
            let line = format!("VIP group {name}: {reason}");
            problems.push(Problem::new(severity, "lvsctl vip status", line));
        }
        for director in directors_without_traffic(&routed.directors) {
            let line = format!(
                "VIP group {name}: {director} is ready but gets almost no packets; the router may reject its route"
            );
            problems.push(Problem::trouble("lvsctl vip status", line));
        }
        for it in routed.directors.iter().filter(|it| !it.drained) {
            let announcement = it.route().map(|route| route.effective());
            if announcement != Some(Announcement::Ready) {
                let route = announcement.map_or("unknown", Announcement::name);
                unready.entry([&it.director, route, &it.reason]).or_default().push(name);
            }
        }
    }
    for ([director, announcement, reason], groups) in unready {
        let groups = groups.join(", ");
        let line =
            format!("VIP group {groups}: the route of {director} is {announcement}: {reason}");
        // A route's reason arrives without a kind.
        let reason = NodeFault::unclassified(reason);
        let mut warnings =
            state.member_by_name(director).into_iter().flat_map(|it| evidence.warnings(it.id));
        let quote = warnings.find(|it| is_same_fault(it, &reason)).map(|it| it.id.clone());
        problems.push(Problem { quote, ..Problem::of_node(Severity::Trouble, director, line) });
    }
    for vip in state.document().routed() {
        let is_director = |name: &str| state.member_by_name(name).is_some_and(Member::is_director);
        for name in vip.routed.directors.iter().filter(|name| !is_director(name)) {
            let line = format!(
                "VIP group {}: `routed.directors` names {name}, which is not a director of the fleet",
                vip.name
            );
            problems.push(Problem::trouble("lvsctl get", line));
        }
    }
}

/// Returns the ready directors that get less than 1 % of the busiest director's packets.
fn directors_without_traffic(directors: &[v1::DirectorRoute]) -> impl Iterator<Item = &str> {
    let rates = directors.iter().map(|it| it.packets_per_second);
    let busiest = rates.max().filter(|rate| *rate >= 1000).unwrap_or(0);
    let ready = directors
        .iter()
        .filter(|it| it.packets_unknown.is_empty() && it.route().is_some_and(Route::is_dependable));
    ready.filter(move |it| it.packets_per_second < busiest / 100).map(|it| it.director.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_ready_director_is_reported_only_if_another_is_busy() {
        let route = |(state, packets_per_second): (&str, u64)| v1::DirectorRoute {
            state: state.into(),
            exported: "yes".into(),
            packets_per_second,
            ..Default::default()
        };
        let count = |rate: u64| {
            directors_without_traffic(&[("ready", rate), ("ready", 2), ("spare", 0)].map(route))
                .count()
        };
        assert_eq!([count(900), count(5000)], [0, 1]);
    }
}
