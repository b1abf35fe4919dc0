//! What would follow the loss of each node, from the nodes' answers. [`lvsmesh_core::fault_tolerance`] decides for the VIPs.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::director_ranking::Fitness;
use lvsmesh_core::fault_tolerance::{Fleet, Loss, Node};
use lvsmesh_core::kernel_planner::ServiceView;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::routed_vips::{Director, route_without};
use lvsmesh_core::state::State;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::internal::v1::{Links, SelfResponse};

use super::node_status::{Answers, heard, holder};
use super::route_announcement_status::routes;

/// The fleet, for asking what a loss would do.
pub(crate) struct Risks<'a> {
    state: &'a State,
    fleet: Fleet,
    /// The directors of each routed VIP group.
    routed: BTreeMap<&'a str, Vec<Director<'a>>>,
}

impl<'a> Risks<'a> {
    pub(crate) fn of(state: &'a State, voters: &BTreeSet<NodeId>, answers: &Answers) -> Self {
        let holder = holder(answers).filter(|_| state.document().held().next().is_some());
        let directors = state.members().filter(|it| it.is_director() && voters.contains(&it.id));
        let mut fleet = Fleet {
            voters: voters.clone(),
            holder: holder.map(|(id, _)| id),
            policy: Policy::of(state.document().fleet.no_quorum, directors.count()),
            ..Fleet::default()
        };
        // What a node says of one that has just started is about the time before.
        let has_tested =
            |id: &NodeId| matches!(answers.get(id), Some(Ok(said)) if said.links.is_some());
        for (id, answer) in heard(answers) {
            fleet.nodes.insert(id, node(answer, holder.map(|(_, answer)| answer)));
            let Some(Links { uncalled, unheard }) = &answer.links else { continue };
            let pairs = |others: &[u64]| {
                others
                    .iter()
                    .copied()
                    .map(NodeId)
                    .filter(has_tested)
                    .map(|other| (other, id))
                    .collect::<Vec<_>>()
            };
            fleet.no_calls.extend(pairs(uncalled));
            fleet.no_lease.extend(pairs(unheard));
        }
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
        let members = |(one, other): &(NodeId, NodeId)| {
            self.state.member(*one).zip(self.state.member(*other))
        };
        let calls =
            self.fleet.no_calls.iter().filter_map(members).map(|(to, from)| {
                format!("{} cannot reach {} at TCP {}", from.name, to.name, to.grpc)
            });
        let leases = self.fleet.no_lease.iter().filter_map(members).map(|(from, to)| {
            format!(
                "lease heartbeats from {} do not reach {} at UDP {}",
                from.name, to.name, to.lease
            )
        });
        calls.chain(leases).collect()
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

fn node(answer: &SelfResponse, holder: Option<&SelfResponse>) -> Node {
    let Fitness { unclaimable, connected, log, .. } = Fitness::from(answer);
    let held = holder.map(Fitness::from).unwrap_or_default();
    // A gateway that is silent for the holder too may be down itself.
    let cut_off = connected
        .into_iter()
        .filter(|(group, connected)| !connected && held.connected.get(group) != Some(&false));
    let unserved = unclaimable.into_keys().chain(cut_off.map(|(group, _)| group)).collect();
    let forwards = answer.missing_modules.is_empty()
        && holder
            .is_none_or(|holder| answer.refused.iter().all(|key| holder.refused.contains(key)));
    Node {
        unserved: (answer.holding || (answer.eligible && forwards)).then_some(unserved),
        log_failed: log.is_some(),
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
