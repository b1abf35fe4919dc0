//! Predicts the impact of losing each node, from the nodes' status responses. The rules for held VIPs are in
//! [`lvsmesh_core::failover`].

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::failover::{FleetView, Loss};
use lvsmesh_core::kernel_planner::ServiceView;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::routed_vips::{Director, route_without};
use lvsmesh_core::state::State;

use super::fleet_view;
use super::node_status::NodeResponses;
use super::route_announcement_status::director_routes;

/// Snapshot of the fleet for predicting the impact of a node's loss.
pub(crate) struct FailureImpact<'a> {
    state: &'a State,
    pub(crate) fleet_view: FleetView,
    /// The directors of each routed VIP group.
    routed_directors: BTreeMap<&'a str, Vec<Director<'a>>>,
}

impl<'a> FailureImpact<'a> {
    pub(crate) fn new(
        state: &'a State,
        voters: &BTreeSet<NodeId>,
        responses: &NodeResponses,
    ) -> Self {
        let fleet_view = fleet_view::from_responses(state, voters, responses);
        let routed = state.document().routed().map(|vip| {
            let directors = director_routes(state, vip, responses)
                .into_iter()
                .map(|(member, it)| Director { member, route: it.route(), drained: it.drained });
            (vip.name.as_str(), directors.collect())
        });
        Self { state, fleet_view, routed_directors: routed.collect() }
    }

    /// Returns one message for each broken link between voters.
    pub(crate) fn broken_link_warnings(&self) -> Vec<String> {
        let member = |id: &NodeId| self.state.member(*id);
        let mut lines = Vec::new();
        for (reporter, node) in
            self.fleet_view.nodes.iter().filter_map(|(id, node)| Some((member(id)?, node)))
        {
            for to in node.unreachable.iter().filter_map(member) {
                lines
                    .push(format!("{} cannot reach {} at TCP {}", reporter.name, to.name, to.grpc));
            }
            for from in node.unheard.iter().filter_map(member) {
                lines.push(format!(
                    "lease heartbeats from {} do not reach {} at UDP {}",
                    from.name, reporter.name, reporter.lease
                ));
            }
        }
        lines
    }

    /// Returns why the loss of `node` would take VIPs down, or `None` if it would not.
    pub(crate) fn outage_reason(&self, node: NodeId, loss: Loss) -> Option<String> {
        let routed = self.routed_directors.iter().find_map(|(group, directors)| {
            if route_without(directors, node)? == Announcement::Withdrawn {
                return Some(format!("no other director is known to announce VIP group {group}"));
            }
            // A spare director is better than none after a crash, but a planned stop can wait.
            (loss != Loss::Crash)
                .then(|| format!("no other director of VIP group {group} is ready"))
        });
        self.fleet_view.outage(node, loss).map(|outage| outage.to_string()).or(routed)
    }

    /// Returns the names of the nodes whose failure would take VIPs down, grouped by reason. Empty in a fleet with a
    /// single director, where such an outage is expected.
    pub(crate) fn single_points_of_failure(&self) -> BTreeMap<String, Vec<&'a str>> {
        let mut points = BTreeMap::<String, Vec<&str>>::new();
        let is_redundant = self.state.members().filter(|it| it.is_director()).count() > 1;
        for member in self.state.members().filter(|_| is_redundant) {
            if let Some(reason) = self.outage_reason(member.id, Loss::Crash) {
                points.entry(reason).or_default().push(&member.name);
            }
        }
        points
    }

    /// Returns the warnings about single points of failure, one for each reason.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let points = self.single_points_of_failure();
        points.iter().map(|(reason, nodes)| single_point_warning(nodes, reason)).collect()
    }
}

/// Returns the warning that a failure of one of `nodes` would take VIPs down.
pub(crate) fn single_point_warning(nodes: &[&str], reason: &str) -> String {
    format!("a failure of {} would cause an outage: {reason}", nodes.join(" or "))
}

/// Returns, by node name, why clients would fail if that node stopped serving as a real server.
pub(crate) fn critical_real_server_nodes(
    state: &State,
    services: &[ServiceView],
) -> BTreeMap<String, String> {
    let mut nodes = BTreeMap::new();
    for service in services {
        let name = &service.name;
        let ready: Vec<_> = service.real_servers.iter().filter(|it| it.is_ready()).collect();
        let is_single_node = ready.windows(2).all(|pair| pair[0].node == pair[1].node);
        let has_no_checks =
            state.document().pool(&service.pool).is_some_and(|pool| pool.checks.is_empty());
        for node in ready
            .iter()
            .filter(|_| is_single_node || has_no_checks)
            .filter_map(|it| it.node.as_ref())
        {
            nodes.entry(node.clone()).or_insert_with(|| match is_single_node {
                true => format!("it is the last real server of service {name}"),
                false => format!(
                    "it gets traffic for service {name}, which has no health check; drain it first"
                ),
            });
        }
    }
    nodes
}
