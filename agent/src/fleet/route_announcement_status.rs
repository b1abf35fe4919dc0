//! How directors announce routed VIP groups: this node's own routes, and the others' from their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::command::{Announcement, Export, RouteReport};
use lvsmesh_core::model::{Member, Vip};
use lvsmesh_core::routed_vips::{OrderRank, PacketRate, Session};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;

use super::node_status::Answers;

/// This director's routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnRoutes {
    /// By group.
    pub(crate) groups: BTreeMap<String, OwnRoute>,
    /// By group: its packet rate, or why that is unknown.
    pub(crate) rates: BTreeMap<String, Result<PacketRate, String>>,
    /// The routing daemon's sessions, or why they cannot be read. `None`: it is not asked.
    pub(crate) sessions: Option<Result<Vec<Session>, String>>,
}

/// This director's route to one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnRoute {
    pub(crate) report: RouteReport,
    /// Those that are announced.
    pub(crate) addresses: BTreeSet<IpAddr>,
    pub(crate) rank: OrderRank,
    /// As the decision saw it, so that a drain ends only after its withdrawal.
    pub(crate) idle: bool,
}

impl OwnRoutes {
    /// The rank of this director's order of real servers in a group.
    pub(crate) fn rank(&self, group: &str) -> OrderRank {
        self.groups.get(group).map(|it| it.rank).unwrap_or_default()
    }

    /// The routers, as far as the routing daemon tells.
    pub(crate) fn neighbors(&self) -> Vec<IpAddr> {
        self.sessions.iter().flatten().flatten().filter_map(|it| it.neighbor).collect()
    }

    /// For this node's status.
    pub(crate) fn written(&self) -> impl Iterator<Item = (String, v1::DirectorRoute)> {
        self.groups.iter().map(|(group, OwnRoute { report, addresses, idle, .. })| {
            let sessions = self.sessions.iter().flatten().flatten().map(|it| v1::BgpSession {
                name: it.name.clone(),
                state: it.state.clone(),
                bfd: it.bfd.name().to_owned(),
                exports: !it.exports.is_disjoint(addresses),
            });
            let sessions_unknown = match &self.sessions {
                None => "no routing daemon is configured in agent.toml (`routing.bird` or `routing.frr`)"
                    .to_owned(),
                Some(read) => read.as_ref().err().cloned().unwrap_or_default(),
            };
            let (rate, packets_unknown) = match self.rates.get(group).cloned().transpose() {
                Ok(rate) => (rate.unwrap_or_default(), String::new()),
                Err(why) => (PacketRate::default(), why),
            };
            let route = v1::DirectorRoute {
                state: report.route.announcement.name().to_owned(),
                exported: report.route.export.name().to_owned(),
                reason: report.reason.clone(),
                sessions: sessions.collect(),
                sessions_unknown,
                packets_per_second: rate.per_second,
                packets_unknown,
                idle: *idle && rate.idle && report.route.announcement != Announcement::Ready,
                ..v1::DirectorRoute::default()
            };
            (group.clone(), route)
        })
    }

    /// One line for each session that is down, or why that is not known.
    pub(crate) fn warnings(&self) -> Vec<String> {
        match &self.sessions {
            None => Vec::new(),
            Some(Err(why)) => vec![format!("its BGP sessions are unknown: {why}")],
            Some(Ok(sessions)) => {
                let down = sessions.iter().filter(|it| !it.is_established());
                down.map(|it| format!("BGP session {} is down: {}", it.name, it.state)).collect()
            }
        }
    }
}

/// The route of each of the group's directors.
pub(crate) fn routes<'a>(
    state: &'a State,
    vip: &Vip,
    answers: &Answers,
) -> Vec<(&'a Member, v1::DirectorRoute)> {
    let route = |member: &'a Member| {
        let without = |state: &str, reason: &str| v1::DirectorRoute {
            state: state.to_owned(),
            exported: Export::Unchecked.name().to_owned(),
            reason: reason.to_owned(),
            ..v1::DirectorRoute::default()
        };
        let route = match answers.get(&member.id) {
            Some(Ok(answer)) => answer.routes.get(&vip.name).cloned().unwrap_or_else(|| {
                // An agent that has just restarted may still have its addresses.
                let known = state.routes().get(&vip.name, &member.name).is_some();
                without(
                    if known { "unknown" } else { Announcement::Withdrawn.name() },
                    "its agent has not applied the group yet",
                )
            }),
            Some(Err(_)) | None => without(
                "unknown",
                "its agent is unreachable; if the machine is still up, it keeps announcing its last known VIPs as spare (lower preference), even those since removed from the document",
            ),
        };
        let drained = state.routes().drains.contains_key(&member.name);
        (member, v1::DirectorRoute { director: member.name.clone(), drained, ..route })
    };
    state.members().filter(|member| vip.routed.includes(member)).map(route).collect()
}

/// The directors to which a router sends packets: the ready ones, or else the spare ones.
pub(crate) fn carriers<'a>(routes: &[(&'a Member, v1::DirectorRoute)]) -> Vec<&'a Member> {
    let carries = |own: &v1::DirectorRoute, ipv6: bool| {
        let effective =
            |it: &v1::DirectorRoute| it.route().unwrap_or_default().of_family(ipv6).effective();
        effective(own) != Announcement::Withdrawn
            && routes.iter().all(|(_, it)| effective(it) <= effective(own))
    };
    routes
        .iter()
        .filter(|(_, it)| carries(it, false) || carries(it, true))
        .map(|(member, _)| *member)
        .collect()
}
