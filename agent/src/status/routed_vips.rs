//! What `status` says about routed VIP groups.

use std::collections::BTreeMap;

use lvsmesh_core::command::{Announcement, Export, Route};
use lvsmesh_core::kernel_planner;
use lvsmesh_core::model::{Member, Vip};
use lvsmesh_core::routed_vips::directors;
use lvsmesh_core::service_health::{Facts, Level};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;

use super::warnings::{Warnings, Weight};
use crate::fleet::node_status::{Answers, listing};
use crate::fleet::route_announcement_status::{carriers, routes};

pub(crate) fn status(state: &State, vip: &Vip, answers: &Answers) -> v1::VipStatus {
    of_routes(state, vip, routes(state, vip, answers))
}

/// As the log had it.
pub(super) fn recorded(state: &State, vip: &Vip) -> v1::VipStatus {
    let routes = directors(state, vip).map(|it| {
        let route = v1::DirectorRoute {
            director: it.member.name.clone(),
            state: it.route.map_or("unknown", |route| route.effective().name()).to_owned(),
            exported: Export::Unchecked.name().to_owned(),
            ..v1::DirectorRoute::default()
        };
        (it.member, route)
    });
    of_routes(state, vip, routes.collect())
}

fn of_routes(state: &State, vip: &Vip, routes: Vec<(&Member, v1::DirectorRoute)>) -> v1::VipStatus {
    let document = state.document();
    let services = document.services.iter().filter(|it| it.vip == vip.name);
    v1::VipStatus {
        name: vip.name.clone(),
        addresses: vip.addresses.iter().map(ToString::to_string).collect(),
        // Released clients take a group without a holder for an outage.
        holder: carriers(&routes).first().map(|it| it.name.clone()).unwrap_or_default(),
        routed: Some(v1::RoutedStatus {
            directors: routes.into_iter().map(|(_, route)| route).collect(),
            ipvs_services: services
                .flat_map(|it| kernel_planner::listened(it, vip))
                .map(|key| listing(&key))
                .collect(),
            sync: document.fleet.ipvs.sync.is_some(),
        }),
        ..v1::VipStatus::default()
    }
}

/// Groups without a route, directors that are not ready, and names that are no director's.
pub(super) fn warn(lines: &mut Warnings, state: &State, facts: &Facts, vips: &[v1::VipStatus]) {
    let mut unready = BTreeMap::<[&str; 3], Vec<&str>>::new();
    for (name, routed) in vips.iter().filter_map(|vip| Some((&vip.name, vip.routed.as_ref()?))) {
        if let Some(reason) = facts.of_group(name).filter(|it| it.level() > Level::Degraded) {
            lines.follow(
                if reason.level() == Level::Down { Weight::Outage } else { Weight::Trouble },
                "lvsctl vip status",
            );
            lines.push(format!("VIP group {name}: {reason}"));
        }
        lines.follow(Weight::Trouble, "lvsctl vip status");
        lines.extend(unused(&routed.directors).map(|director| {
            format!("VIP group {name}: {director} is ready but gets almost no packets; the router may reject its route")
        }));
        for it in routed.directors.iter().filter(|it| !it.drained) {
            let announcement = it.route().map(|route| route.effective());
            if announcement != Some(Announcement::Ready) {
                unready
                    .entry([
                        &it.director,
                        announcement.map_or("unknown", Announcement::name),
                        &it.reason,
                    ])
                    .or_default()
                    .push(name);
            }
        }
    }
    for ([director, announcement, reason], groups) in unready {
        lines.follow(Weight::Trouble, format!("lvsctl doctor {director}"));
        lines.push(format!(
            "VIP group {}: the route of {director} is {announcement}: {reason}",
            groups.join(", ")
        ));
    }
    lines.follow(Weight::Trouble, "lvsctl get");
    for vip in state.document().routed() {
        let strangers = vip
            .routed
            .directors
            .iter()
            .filter(|name| !state.member_by_name(name).is_some_and(Member::is_director));
        lines.extend(strangers.map(|name| format!("VIP group {}: `routed.directors` names {name}, which is not a director of the fleet", vip.name)));
    }
}

/// Ready directors with less than a hundredth of a busy one's packets.
fn unused(directors: &[v1::DirectorRoute]) -> impl Iterator<Item = &str> {
    let busiest = directors
        .iter()
        .map(|it| it.packets_per_second)
        .max()
        .filter(|rate| *rate >= 1000)
        .unwrap_or(0);
    let ready = directors
        .iter()
        .filter(|it| it.packets_unknown.is_empty() && it.route().is_some_and(Route::is_dependable));
    ready.filter(move |it| it.packets_per_second < busiest / 100).map(|it| it.director.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ready_director_without_packets_is_reported_only_beside_a_busy_one() {
        let route = |(state, packets_per_second): (&str, u64)| v1::DirectorRoute {
            state: state.into(),
            exported: "yes".into(),
            packets_per_second,
            ..Default::default()
        };
        let count =
            |rate: u64| unused(&[("ready", rate), ("ready", 2), ("spare", 0)].map(route)).count();
        assert_eq!([count(900), count(5000)], [0, 1]);
    }
}
