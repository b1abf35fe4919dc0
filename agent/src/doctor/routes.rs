//! Findings about routed VIP groups and the routing daemon.

use lvsmesh_core::command::{Announcement, RouteReport};
use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::routed_vips::{Bfd, directors};
use lvsmesh_core::state::State;

use crate::fleet::reports::route_announcement_status::OwnRoutes;

pub(super) fn bgp_route_findings(state: &State, node: &str, routes: &OwnRoutes) -> Vec<Finding> {
    let own_routes = state
        .document()
        .routed()
        .filter(|vip| directors(state, vip).any(|it| it.member.name == node && !it.drained));
    let own_routes: Vec<&RouteReport> =
        own_routes.filter_map(|vip| Some(&routes.routes_by_group.get(&vip.name)?.report)).collect();
    if own_routes.is_empty() {
        return Vec::new();
    }
    let mut findings: Vec<Finding> = own_routes.into_iter().filter_map(route_finding).collect();
    let remedy =
        "check the routing daemon with `birdc show protocols` or `vtysh -c 'show bgp summary'`";
    findings.extend(
        routes
            .warnings()
            .into_iter()
            .map(|problem| Finding::warning(Check::Bgp, problem.sentence, remedy)),
    );
    if routes.bgp_sessions.is_none() {
        let problem = "the agent cannot tell whether a router receives its routes";
        let remedy = "set `bird` or `frr` under an uncommented `[routing]` in agent.toml";
        findings.push(Finding::warning(Check::Bgp, problem, remedy));
    }
    let sessions = routes.bgp_sessions.iter().flatten().flatten();
    for session in sessions.filter(|it| it.is_established() && it.bfd != Bfd::Up) {
        let bfd = if session.bfd == Bfd::Off {
            "has no BFD"
        } else {
            "has BFD enabled, but the BFD session is not up"
        };
        let problem = format!(
            "BGP session {} {bfd}: if this machine dies, the router sends it traffic until the hold timer expires",
            session.name
        );
        let remedy = "enable BFD on this director and on the router";
        findings.push(Finding::warning(Check::Bgp, problem, remedy));
    }
    findings
}

fn route_finding(RouteReport { group, route, reason }: &RouteReport) -> Option<Finding> {
    let problem = format!("the route to vips/{group} is {}: {reason}", route.effective().name());
    let remedy = "fix that cause; the director then becomes ready automatically";
    match route.announcement {
        _ if route.export.failure().is_some() => Some(Finding::fault(
            Check::Bgp,
            problem,
            "check that a BGP session is established and exports the addresses on the interfaces lvs-ready and lvs-spare",
        )),
        Announcement::Withdrawn => Some(Finding::fault(Check::Bgp, problem, remedy)),
        Announcement::Spare => Some(Finding::warning(Check::Bgp, problem, remedy)),
        Announcement::Ready => None,
    }
}
