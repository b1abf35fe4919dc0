//! What would follow the loss of each node, from the nodes' answers. [`lvsmesh_core::failover`] decides for the VIPs.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::failover::{FleetView, Loss};
use lvsmesh_core::kernel_planner::ServiceView;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::routed_vips::{Director, route_without};
use lvsmesh_core::state::State;

use super::fleet_view;
use super::node_status::Answers;
use super::route_announcement_status::routes;

/// The fleet, for asking what a loss would do.
pub(crate) struct Risks<'a> {
    state: &'a State,
    pub(crate) fleet: FleetView,
    /// The directors of each routed VIP group.
    routed: BTreeMap<&'a str, Vec<Director<'a>>>,
}

impl<'a> Risks<'a> {
    pub(crate) fn of(state: &'a State, voters: &BTreeSet<NodeId>, answers: &Answers) -> Self {
        let fleet = fleet_view::of_answers(state, voters, answers);
        let routed =
            state.document().routed().map(|vip| {
                let directors = routes(state, vip, answers).into_iter().map(|(member, it)| {
                    Director { member, route: it.route(), drained: it.drained }
                });
                (vip.name.as_str(), directors.collect())
            });
        Self { state, fleet, routed: routed.collect() }
    }

    /// Links between voters that do not work, one line each.
    pub(crate) fn broken_links(&self) -> Vec<String> {
        let member = |id: &NodeId| self.state.member(*id);
        let mut lines = Vec::new();
        for (own, node) in
            self.fleet.nodes.iter().filter_map(|(id, node)| Some((member(id)?, node)))
        {
            for to in node.unreachable.iter().filter_map(member) {
                lines.push(format!("{} cannot reach {} at TCP {}", own.name, to.name, to.grpc));
            }
            for from in node.unheard.iter().filter_map(member) {
                lines.push(format!(
                    "lease heartbeats from {} do not reach {} at UDP {}",
                    from.name, own.name, own.lease
                ));
            }
        }
        lines
    }

    /// Why that loss would take VIPs down.
    pub(crate) fn outage(&self, node: NodeId, loss: Loss) -> Option<String> {
        let routed = self.routed.iter().find_map(|(group, directors)| {
            if route_without(directors, node)? == Announcement::Withdrawn {
                return Some(format!("no other director is known to announce VIP group {group}"));
            }
            // A spare director is better than none after a crash, but a planned stop can wait.
            (loss != Loss::Crash)
                .then(|| format!("no other director of VIP group {group} is ready"))
        });
        self.fleet.outage(node, loss).map(|outage| outage.to_string()).or(routed)
    }

    /// The nodes whose failure would take VIPs down, by the reason. None with a single director, which is no surprise.
    pub(crate) fn single_points(&self) -> BTreeMap<String, Vec<&'a str>> {
        let mut points = BTreeMap::<String, Vec<&str>>::new();
        let redundant = self.state.members().filter(|it| it.is_director()).count() > 1;
        for member in self.state.members().filter(|_| redundant) {
            if let Some(why) = self.outage(member.id, Loss::Crash) {
                points.entry(why).or_default().push(&member.name);
            }
        }
        points
    }

    /// The same, one line for each reason.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let line = |(why, nodes): (String, Vec<&str>)| {
            format!("a failure of {} would cause an outage: {why}", nodes.join(" or "))
        };
        self.single_points().into_iter().map(line).collect()
    }
}

/// By node name: why clients would fail if that machine stopped answering as a real server.
pub(crate) fn indispensable(state: &State, services: &[ServiceView]) -> BTreeMap<String, String> {
    let mut nodes = BTreeMap::new();
    for service in services {
        let name = &service.name;
        let ready: Vec<_> = service.real_servers.iter().filter(|it| it.is_ready()).collect();
        let alone = ready.windows(2).all(|pair| pair[0].node == pair[1].node);
        let unchecked =
            state.document().pool(&service.pool).is_some_and(|pool| pool.checks.is_empty());
        for node in ready.iter().filter(|_| alone || unchecked).filter_map(|it| it.node.as_ref()) {
            nodes.entry(node.clone()).or_insert_with(|| match alone {
                true => format!("it is the last real server of service {name}"),
                false => format!(
                    "it gets traffic for service {name}, which has no health check; drain it first"
                ),
            });
        }
    }
    nodes
}
