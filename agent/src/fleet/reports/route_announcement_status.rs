//! Announcement status of routed VIP groups: this director's own routes, and those that other directors report.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::command::{Announcement, Export, RouteReport};
use lvsmesh_core::model::{Member, Vip};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::routed_vips::{OrderRank, PacketRate, Session};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;

use super::node_status::NodeResponses;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnRoutes {
    pub(crate) routes_by_group: BTreeMap<String, OwnRoute>,
    /// By VIP group: the packet rate, or why it is unknown.
    pub(crate) packet_rates: BTreeMap<String, Result<PacketRate, String>>,
    /// The routing daemon's BGP sessions, or why they cannot be read. `None` if no daemon is queried.
    pub(crate) bgp_sessions: Option<Result<Vec<Session>, String>>,
}

/// This director's route to one VIP group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnRoute {
    pub(crate) report: RouteReport,
    pub(crate) announced_addresses: BTreeSet<IpAddr>,
    pub(crate) order_rank: OrderRank,
    /// Whether the group received no packets when its announcement was last decided. Sampled then, so that a drain
    /// completes only after the route is withdrawn.
    pub(crate) was_idle: bool,
}

impl OwnRoutes {
    /// Returns how authoritative this director's order of real servers is for `group`.
    pub(crate) fn order_rank(&self, group: &str) -> OrderRank {
        self.routes_by_group.get(group).map_or_default(|it| it.order_rank)
    }

    /// Returns the addresses of the BGP neighbors that the routing daemon reports.
    pub(crate) fn bgp_neighbors(&self) -> Vec<IpAddr> {
        self.bgp_sessions.iter().flatten().flatten().filter_map(|it| it.neighbor).collect()
    }

    /// Converts the routes to their form in this node's status, by VIP group.
    pub(crate) fn to_proto(&self) -> impl Iterator<Item = (String, v1::DirectorRoute)> {
        self.routes_by_group.iter().map(|(group, OwnRoute { report, announced_addresses, was_idle, .. })| {
            let sessions = self.bgp_sessions.iter().flatten().flatten().map(|it| v1::BgpSession {
                name: it.name.clone(),
                state: it.state.clone(),
                bfd: it.bfd.name().to_owned(),
                exports: !it.exports.is_disjoint(announced_addresses),
            });
            let sessions_unknown = match &self.bgp_sessions {
                None => "no routing daemon is configured in agent.toml (`routing.bird` or `routing.frr`)"
                    .to_owned(),
                Some(result) => result.as_ref().err().cloned().unwrap_or_default(),
            };
            let (rate, packets_unknown) = match self.packet_rates.get(group).cloned().transpose() {
                Ok(rate) => (rate.unwrap_or_default(), String::new()),
                Err(reason) => (PacketRate::default(), reason),
            };
            let route = v1::DirectorRoute {
                state: report.route.announcement.name().to_owned(),
                exported: report.route.export.name().to_owned(),
                reason: report.reason.clone(),
                sessions: sessions.collect(),
                sessions_unknown,
                packets_per_second: rate.per_second,
                packets_unknown,
                idle: *was_idle && rate.idle && report.route.announcement != Announcement::Ready,
                ..v1::DirectorRoute::default()
            };
            (group.clone(), route)
        })
    }

    /// Returns one warning for each BGP session that is down, or the reason why the sessions are unknown.
    pub(crate) fn warnings(&self) -> Vec<NodeFault> {
        match &self.bgp_sessions {
            None => Vec::new(),
            Some(Err(reason)) => vec![node_fault!(
                BgpSessionsUnknown(reason),
                "its BGP sessions are unknown: {reason}"
            )],
            Some(Ok(sessions)) => {
                let down = sessions.iter().filter(|it| !it.is_established());
                down.map(|it| {
                    node_fault!(
                        BgpSessionDown(it.name, it.state),
                        "BGP session {} is down: {}",
                        it.name,
                        it.state
                    )
                })
                .collect()
            }
        }
    }
}

/// Returns each director of a routed VIP group with the route that it reports.
pub(crate) fn director_routes<'a>(
    state: &'a State,
    vip: &Vip,
    responses: &NodeResponses,
) -> Vec<(&'a Member, v1::DirectorRoute)> {
    let route = |member: &'a Member| {
        let placeholder_route = |state: &str, reason: &str| v1::DirectorRoute {
            state: state.to_owned(),
            exported: Export::Unchecked.name().to_owned(),
            reason: reason.to_owned(),
            ..v1::DirectorRoute::default()
        };
        let route = match responses.get(&member.id) {
            Some(Ok(response)) => {
                response.groups[&vip.name].route.as_deref().cloned().unwrap_or_else(|| {
                    // An agent that has just restarted may still have its addresses.
                    let is_recorded = state.routes().get(&vip.name, &member.name).is_some();
                    placeholder_route(
                        if is_recorded { "unknown" } else { Announcement::Withdrawn.name() },
                        "its agent has not applied the group yet",
                    )
                })
            }
            Some(Err(_)) | None => placeholder_route(
                "unknown",
                "its agent is unreachable; if the machine is still up, it keeps announcing its last known VIPs as spare (lower preference), even those since removed from the document",
            ),
        };
        let drained = state.routes().drains.contains_key(&member.name);
        (member, v1::DirectorRoute { director: member.name.clone(), drained, ..route })
    };
    state.members().filter(|member| vip.routed.includes(member)).map(route).collect()
}

/// Returns the directors to which a router sends packets: the ready ones, or else the spare ones.
pub(crate) fn forwarding_directors<'a>(
    routes: &[(&'a Member, v1::DirectorRoute)],
) -> Vec<&'a Member> {
    let gets_traffic = |candidate: &v1::DirectorRoute, ipv6: bool| {
        let effective =
            |it: &v1::DirectorRoute| it.route().unwrap_or_default().of_family(ipv6).effective();
        effective(candidate) != Announcement::Withdrawn
            && routes.iter().all(|(_, it)| effective(it) <= effective(candidate))
    };
    routes
        .iter()
        .filter(|(_, it)| gets_traffic(it, false) || gets_traffic(it, true))
        .map(|(member, _)| *member)
        .collect()
}
