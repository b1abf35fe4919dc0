//! Predicts the impact of losing each node, from the nodes' status responses. The rules for held VIPs are in
//! [`lvsmesh_core::failover`].

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::failover::{FleetView, Loss, SetOutage};
use lvsmesh_core::kernel_target::{ServiceView, set_directors};
use lvsmesh_core::model::{Member, NoQuorum, NodeId, PoolIndex};
use lvsmesh_core::routed_vips::{Director, route_without};
use lvsmesh_core::state::State;

use super::fleet_view;
use super::node_status::NodeResponses;
use super::route_announcement_status::director_routes;

/// Snapshot of the fleet for predicting the impact of a node's loss.
pub(crate) struct FailureImpact<'a> {
    state: &'a State,
    /// The view of the default set.
    pub(crate) fleet_view: FleetView,
    named_set_views: Vec<FleetView>,
    /// The directors of each routed VIP group.
    routed_directors: BTreeMap<&'a str, Vec<Director<'a>>>,
}

/// Traffic from one reachable voter that does not arrive at another.
#[derive(Debug)]
pub(crate) struct BrokenLink {
    pub(crate) nodes: [String; 2],
    /// The protocol and the port, such as `UDP 7401`.
    pub(crate) port: String,
    pub(crate) warning: String,
}

impl<'a> FailureImpact<'a> {
    pub(crate) fn new(
        state: &'a State,
        voters: &BTreeSet<NodeId>,
        responses: &NodeResponses,
    ) -> Self {
        let fleet_view = fleet_view::from_responses(state, voters, responses);
        let view_of = |set| fleet_view::set_view(state, voters, set, responses);
        let named_set_views = state.document().named_sets().map(view_of).collect();
        let routed = state.document().routed().map(|vip| {
            let directors = director_routes(state, vip, responses)
                .into_iter()
                .map(|(member, it)| Director { member, route: it.route(), drained: it.drained });
            (vip.name.as_str(), directors.collect())
        });
        Self { state, fleet_view, named_set_views, routed_directors: routed.collect() }
    }

    /// Returns the view of the default set, and then of each named set.
    pub(crate) fn views(&self) -> impl Iterator<Item = &FleetView> {
        std::iter::once(&self.fleet_view).chain(&self.named_set_views)
    }

    /// Returns one message for each broken link between voters.
    pub(crate) fn broken_link_warnings(&self) -> Vec<String> {
        self.broken_links().into_iter().map(|link| link.warning).collect()
    }

    pub(crate) fn broken_links(&self) -> Vec<BrokenLink> {
        let member = |id: &NodeId| self.state.member(*id);
        let mut links = Vec::new();
        for (reporter, node) in
            self.fleet_view.nodes.iter().filter_map(|(id, node)| Some((member(id)?, node)))
        {
            for to in node.unreachable.iter().filter_map(member) {
                links.push(BrokenLink {
                    nodes: [reporter.name.clone(), to.name.clone()],
                    port: format!("TCP {}", to.grpc.port()),
                    warning: format!(
                        "{} cannot reach {} at TCP {}",
                        reporter.name, to.name, to.grpc
                    ),
                });
            }
            for from in node.silent_voters.iter().filter_map(member) {
                links.push(BrokenLink {
                    nodes: [from.name.clone(), reporter.name.clone()],
                    port: format!("UDP {}", reporter.lease.port()),
                    warning: format!(
                        "lease heartbeats from {} do not reach {} at UDP {}",
                        from.name, reporter.name, reporter.lease
                    ),
                });
            }
        }
        links
    }

    /// Returns why the loss of `node` would take VIPs down, or `None` if it would not.
    pub(crate) fn outage_reason(&self, node: NodeId, loss: Loss) -> Option<String> {
        self.outage_reason_in(self.views(), node, loss)
    }

    /// Like [`Self::outage_reason`], but for only some of the failover sets.
    fn outage_reason_in<'v>(
        &self,
        views: impl Iterator<Item = &'v FleetView>,
        node: NodeId,
        loss: Loss,
    ) -> Option<String> {
        let routed = self.routed_directors.iter().find_map(|(group, directors)| {
            if route_without(directors, node)? == Announcement::Withdrawn {
                return Some(format!("no other director is known to announce VIP group {group}"));
            }
            // A spare director is better than none after a crash, but a planned stop can wait.
            (loss != Loss::Crash)
                .then(|| format!("no other director of VIP group {group} is ready"))
        });
        let outages = views.filter_map(|view| Some((view.outage(node, loss)?, &view.set)));
        SetOutage::worst(self.state.document(), outages).map(|it| it.to_string()).or(routed)
    }

    /// Returns the names of the nodes whose failure would take VIPs down, grouped by reason. A fleet or a failover
    /// set with a single director is left out, because such an outage is expected there.
    pub(crate) fn single_points_of_failure(&self) -> BTreeMap<String, Vec<&'a str>> {
        let mut points = BTreeMap::<String, Vec<&str>>::new();
        let is_redundant = self.state.members().filter(|it| it.is_director()).count() > 1;
        let views: Vec<&FleetView> =
            self.views().filter(|view| set_directors(self.state, &view.set).len() > 1).collect();
        for member in self.state.members().filter(|_| is_redundant) {
            if let Some(reason) =
                self.outage_reason_in(views.iter().copied(), member.id, Loss::Crash)
            {
                points.entry(reason).or_default().push(&member.name);
            }
        }
        points
    }

    /// Counts the nodes whose failure would take VIPs down. That includes what is left of a pair, which its policy
    /// or its former members show. One director with two voting real servers must cause no alert.
    pub(crate) fn count_single_points(&self) -> usize {
        let had_partner = match self.state.document().fleet.no_quorum {
            NoQuorum::Auto => true,
            NoQuorum::Adaptive => self.state.former_members().any(Member::is_director),
            NoQuorum::Strict | NoQuorum::Sticky | NoQuorum::VrrpFallback => false,
        };
        let is_half_of_pair =
            had_partner && self.state.members().len() < 3 && only_director(self.state).is_some();
        usize::from(is_half_of_pair)
            + self.single_points_of_failure().values().map(Vec::len).sum::<usize>()
    }

    /// Returns the warnings about single points of failure, one for each reason.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let points = self.single_points_of_failure();
        points.iter().map(|(reason, nodes)| single_point_warning(nodes, reason)).collect()
    }
}

/// The command that adds a standby.
pub(crate) const ADD_DIRECTOR_COMMAND: &str = "lvsctl token create --roles director";

fn only_director(state: &State) -> Option<&Member> {
    let mut directors = state.members().filter(|it| it.is_director());
    directors.next().filter(|_| directors.next().is_none() && !state.document().vips.is_empty())
}

/// Returns the note for a fleet that has VIPs and one director.
pub(crate) fn only_director_note(state: &State) -> Option<String> {
    only_director(state)
        .map(|it| format!("{} is the only director, so there is no standby", it.name))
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
    let pools = PoolIndex::new(state.document());
    let mut nodes = BTreeMap::new();
    for service in services {
        let name = &service.name;
        let mut ready: Vec<_> = service.real_servers.iter().filter(|it| it.is_ready()).collect();
        // A suspect that keeps its weight is no substitute.
        if ready.iter().any(|it| !it.suspect) {
            ready.retain(|it| !it.suspect);
        }
        let is_single_node = ready.array_windows().all(|[first, second]| first.node == second.node);
        let has_no_checks = pools.get(&service.pool).is_some_and(|pool| pool.checks.is_empty());
        let critical = ready.iter().filter(|_| is_single_node || has_no_checks);
        for node in critical.filter_map(|it| it.node.as_ref()) {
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

#[cfg(test)]
mod tests {
    use lvsmesh_core::kernel_target::service_keys;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, active_active};
    use crate::fleet::reports::member_report::MemberReport;

    /// Returns why `node` cannot be stopped after `change` to the responses of `lvs-1` and `lvs-2`.
    fn stop_outage(node: NodeId, change: impl FnOnce(&mut [MemberReport; 2])) -> Option<String> {
        let (fleet, mut responses) =
            (TestFleet::with_document(active_active::document()), active_active::statuses());
        change(&mut responses);
        let responses = active_active::responses(responses);
        FailureImpact::new(&fleet.state, &[LVS_1, LVS_2].into(), &responses)
            .outage_reason(node, Loss::Stop)
    }

    #[test]
    fn outage_names_the_failover_set() {
        assert_eq!([LVS_1, LVS_2].map(|node| stop_outage(node, |_| {})), [None, None]);
        let lacks_db =
            |responses: &mut [MemberReport; 2]| responses[0].sets.retain(|set, _| set.is_default());
        assert_eq!(stop_outage(LVS_1, lacks_db), None);
        assert_eq!(
            stop_outage(LVS_2, lacks_db).as_deref(),
            Some("in failover set db, no other director can hold the VIPs")
        );
    }

    #[test]
    fn standby_is_compared_with_the_holder_of_each_set() {
        let awaits_db = |responses: &mut [MemberReport; 2]| {
            responses[0].groups["db"].view.awaits_first_advert = true;
        };
        assert!(stop_outage(LVS_2, awaits_db).unwrap().contains("network of VIP group db"));

        let document = active_active::document();
        let keys = service_keys(&document.services[1], &document.vips[1]);
        let db_keys: Vec<String> = keys.into_iter().map(|key| key.to_string()).collect();
        let on_standby = stop_outage(LVS_2, |responses| responses[0].refused.clone_from(&db_keys));
        assert!(on_standby.unwrap().contains("its kernel refuses"));
        let in_other_set =
            stop_outage(LVS_1, |responses| responses[1].refused.clone_from(&db_keys));
        assert_eq!(in_other_set, None);
    }

    #[test]
    fn set_with_one_director_blocks_a_stop_but_causes_no_warning() {
        let mut document = active_active::document();
        document.vips[1].directors = vec!["lvs-2".into()];
        let (fleet, responses) = (
            TestFleet::with_document(document),
            active_active::responses(active_active::statuses()),
        );
        let impact = FailureImpact::new(&fleet.state, &[LVS_1, LVS_2].into(), &responses);
        assert!(impact.outage_reason(LVS_2, Loss::Stop).is_some());
        assert!(impact.warnings().is_empty(), "{:?}", impact.warnings());
    }
}
