//! One node's view of the live fleet, and the choice of the next holder.

use std::collections::{BTreeMap, BTreeSet};

use super::inquiry::Inquiry;
use super::senders::SenderId;
use super::sets::SetReport;
use crate::failover::director_ranking::{Criterion, Deficit, Fitness, Programs, rank};
use crate::model::{ByGroup, NodeId, SetName};
use crate::node_fault::NodeFault;
use crate::state::State;
use crate::vrrp::no_quorum_fallback::Policy;

/// Whether a node holds the VIPs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hold {
    /// The node holds no VIPs.
    #[default]
    No,
    /// The node holds some or all groups without a lease: as `no_quorum` allows, or in a named failover set.
    Unleased,
    /// The node holds the VIPs under a lease.
    Leased,
}

/// What a node has yet to see of one VIP group. Unlike its fitness, this does not affect its rank.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupView {
    /// Whether the group has multicast adverts, and the node has received none for three intervals.
    pub is_unadvertised: bool,
    /// Whether the node has not opened the group yet, or its gateway or arbiter probe has no result yet.
    pub awaits_first_probe: bool,
    /// Whether the node expects the group's adverts, but has neither received nor sent one yet.
    pub awaits_first_advert: bool,
    /// Whether the node is still finding out which addresses the holder serves.
    pub is_learning: bool,
}

/// A node's self-reported state. The default is a healthy standby or witness.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeView {
    /// The reason why this director cannot hold the VIPs, even without a lease.
    pub ineligible: Option<NodeFault>,
    pub fitness: Fitness,
    pub hold: Hold,
    /// Whether the node advertises, or would advertise, a lowered priority.
    pub lowered: bool,
    /// Whether the node has the lease but does not claim a VIP group, because another machine has its addresses.
    pub yielding: bool,
    /// The node's Raft commit index.
    pub commit: u64,
    /// Voters whose gRPC port the node cannot reach.
    pub unreachable: BTreeSet<NodeId>,
    /// Voters whose lease datagrams the node does not receive.
    pub silent_voters: BTreeSet<NodeId>,
    /// Voters that the node calls at their spare addresses. Only the node itself knows them.
    pub on_spares: BTreeSet<NodeId>,
    pub groups: ByGroup<GroupView>,
    /// The reason why the node would not serve the current document, such as a lagging log.
    pub obstacle: Option<NodeFault>,
    /// Whether the node has restarted, and neither votes nor campaigns yet.
    pub is_waiting_to_vote: bool,
    /// The document revision that the node has applied.
    pub revision: u64,
    /// The node's state in each named failover set. The other fields describe the set of the [`FleetView`].
    /// Outside a view, they describe the default set, and `groups` has the groups of all sets.
    pub sets: BTreeMap<SetName, SetReport>,
    /// The node's MAC addresses and advert sources. `None` if it does not report them.
    pub senders: Option<BTreeSet<SenderId>>,
    /// The faults that the node asks the other directors about, and its answers to their questions.
    pub inquiry: Inquiry,
}

/// The live state of the fleet, built from the nodes' reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FleetView {
    /// The failover set that the view describes.
    pub set: SetName,
    /// The nodes that have reported. The state of any other node is unknown.
    pub nodes: BTreeMap<NodeId, NodeView>,
    pub voters: BTreeSet<NodeId>,
    /// The voting directors that may hold the set, the most preferred first.
    pub directors: Vec<NodeId>,
    /// The set's VIP groups.
    pub groups: Vec<String>,
    /// The VIP groups with explicit `arbiters`.
    pub arbitrated: BTreeSet<String>,
    /// The `no_quorum` policy.
    pub policy: Policy,
}

/// How Raft leadership reaches a successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The holder transfers leadership to the successor.
    Direct,
    /// The holder cannot reach the successor, and transfers leadership to this voter, which can.
    Via(NodeId),
    /// The holder only steps down, and an election follows.
    Election,
}

/// A move to a better director.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The successor.
    pub to: NodeId,
    /// How the successor becomes the leader.
    pub route: Route,
    /// The reason why the holder ranks below the successor.
    pub deficit: Deficit,
}

/// Returns the fleet's `no_quorum` policy, with `auto` and `adaptive` resolved.
#[must_use]
pub fn policy(state: &State, voters: &BTreeSet<NodeId>) -> Policy {
    Policy::resolve(state.no_quorum(), directors_for_policy(state, voters))
}

/// Counts the directors that vote, or would without `lvsctl node down`, which must not change the policy.
#[must_use]
pub fn directors_for_policy(state: &State, voters: &BTreeSet<NodeId>) -> usize {
    voting_directors(state, voters).count() + state.down_directors().difference(voters).count()
}

/// Returns whether an operator has drained director `id`, to keep the VIP groups that need a holder off it.
#[must_use]
pub fn is_drained(state: &State, id: NodeId) -> bool {
    state.member(id).is_some_and(|member| state.routes().drains.contains_key(&member.name))
        && state.document().held().next().is_some()
}

fn voting_directors(state: &State, voters: &BTreeSet<NodeId>) -> impl Iterator<Item = NodeId> {
    voters.iter().filter_map(|id| state.member(*id)).filter(|it| it.is_director()).map(|it| it.id)
}

impl FleetView {
    /// Builds the default set's view from the replicated `state` and the reports in `nodes`.
    #[must_use]
    pub fn new(
        state: &State,
        voters: &BTreeSet<NodeId>,
        nodes: BTreeMap<NodeId, NodeView>,
    ) -> Self {
        Self::of_set(state, voters, &SetName::DEFAULT, nodes)
    }

    /// Returns the nodes that hold VIPs. There may be several under a policy other than `strict`.
    pub(crate) fn holders(&self) -> impl Iterator<Item = (NodeId, &NodeView)> {
        self.nodes.iter().filter(|(_, node)| node.hold != Hold::No).map(|(id, node)| (*id, node))
    }

    /// Returns the holder, preferring the one with the lease if there are several.
    pub(super) fn holder(&self) -> Option<(NodeId, &NodeView)> {
        self.holders().max_by_key(|(_, node)| node.hold)
    }

    /// Returns why `node` ranks below `other`, if it does.
    #[must_use]
    pub fn deficit(&self, node: &NodeView, other: &NodeView) -> Option<Deficit> {
        node.fitness.deficit(&other.fitness, self.groups.len())
    }

    /// Returns the eligible directors from best to worst, with ties in order of preference.
    #[must_use]
    pub fn ranked(&self) -> Vec<(NodeId, &NodeView)> {
        let known = self.directors.iter().filter_map(|id| Some((*id, self.nodes.get(id)?)));
        let eligible = known.filter(|(_, node)| node.ineligible.is_none() || node.hold != Hold::No);
        let mut ranked: Vec<_> =
            eligible.map(|(id, node)| ((id, node), node.fitness.clone())).collect();
        rank(&mut ranked, self.groups.len());
        ranked.into_iter().map(|(director, _)| director).collect()
    }

    /// Returns whether a director other than `own_id` is eligible, and none of those holds the VIPs yet.
    #[must_use]
    pub fn awaits_takeover(&self, own_id: NodeId) -> bool {
        let mut others = self.ranked();
        others.retain(|(id, _)| *id != own_id);
        !others.is_empty() && others.iter().all(|(_, node)| node.hold == Hold::No)
    }

    fn are_mutually_reachable(
        &self,
        first: NodeId,
        second: NodeId,
        unreachable_peers: fn(&NodeView) -> &BTreeSet<NodeId>,
    ) -> bool {
        let works = |from: NodeId, to: NodeId| {
            self.nodes.get(&from).is_some_and(|it| !unreachable_peers(it).contains(&to))
        };
        works(first, second) && works(second, first)
    }

    pub(super) fn has_grpc_link(&self, first: NodeId, second: NodeId) -> bool {
        self.are_mutually_reachable(first, second, |node| &node.unreachable)
    }

    pub(super) fn has_datagram_link(&self, first: NodeId, second: NodeId) -> bool {
        self.are_mutually_reachable(first, second, |node| &node.silent_voters)
    }

    fn can_write_log(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.fitness.log.is_none())
    }

    fn voter_majority_satisfies(&self, predicate: impl Fn(NodeId) -> bool) -> bool {
        self.voters.iter().filter(|id| predicate(**id)).count() > self.voters.len() / 2
    }

    /// Returns whether a majority of the voters has reported. That needs neither a leader nor a disk.
    #[must_use]
    pub fn hears_majority(&self) -> bool {
        self.voter_majority_satisfies(|voter| self.nodes.contains_key(&voter))
    }

    /// Returns whether a majority would acknowledge the lease heartbeats of `id`. That needs neither gRPC nor a disk.
    pub(super) fn can_renew_lease(&self, id: NodeId) -> bool {
        self.voter_majority_satisfies(|voter| self.has_datagram_link(id, voter))
    }

    /// Returns whether node `id` can win an election and a lease.
    #[must_use]
    pub fn is_electable(&self, id: NodeId) -> bool {
        self.can_write_log(id)
            && self.voter_majority_satisfies(|voter| {
                self.can_write_log(voter) && self.has_grpc_link(id, voter)
            })
            && self.can_renew_lease(id)
    }

    /// Returns the directors that could take over if there were no holder, the best first.
    pub(super) fn takeover_candidates(&self) -> impl Iterator<Item = (NodeId, &NodeView)> {
        self.ranked()
            .into_iter()
            .filter(|(id, _)| self.policy == Policy::Vrrp || self.is_electable(*id))
    }

    /// Returns the director that will hold the VIPs once the fleet has converged.
    pub(crate) fn next_holder(&self) -> Option<NodeId> {
        let keeps_vips = |id: &NodeId| self.can_renew_lease(*id) || self.policy != Policy::Strict;
        match self.holder().map(|(id, _)| id).filter(keeps_vips) {
            Some(holder) => Some(
                self.moves_to_better_directors(holder).next().map_or(holder, |planned| planned.to),
            ),
            None => self.takeover_candidates().next().map(|(id, _)| id),
        }
    }

    /// Returns the possible moves to directors that outrank `holder`, the best first.
    pub(super) fn moves_to_better_directors(&self, holder: NodeId) -> impl Iterator<Item = Move> {
        self.ranked().into_iter().filter_map(move |(to, other)| {
            let deficit = self.deficit(self.nodes.get(&holder)?, other)?;
            if !self.set.is_default() {
                // A director that holds part of the set preempts what it can serve. A move would drop the other groups.
                let is_partial_holder =
                    other.hold != Hold::No && !other.fitness.serves_all_groups();
                let can_move = !is_partial_holder && self.can_hand_over(holder, to);
                return can_move.then_some(Move { to, route: Route::Direct, deficit });
            }
            self.is_electable(to).then(|| Move { to, route: self.route(holder, to), deficit })
        })
    }

    fn route(&self, from: NodeId, to: NodeId) -> Route {
        // The link tests take seconds to notice that a node without its registered network reaches only spares.
        let needs_spares =
            |it: &&NodeView| it.fitness.reaches_voters == Some(false) && !it.on_spares.is_empty();
        let spares = self.nodes.get(&from).filter(needs_spares).map(|it| &it.on_spares);
        let can_call =
            |id: NodeId| self.has_grpc_link(from, id) && spares.is_none_or(|it| it.contains(&id));
        if can_call(to) {
            return Route::Direct;
        }
        let can_relay = |id: &&NodeId| {
            self.can_write_log(**id) && can_call(**id) && self.has_grpc_link(**id, to)
        };
        self.voters.iter().find(can_relay).map_or(Route::Election, |id| Route::Via(*id))
    }

    /// Returns the director that `leader` hands over to when it stops, or when an operator names no target.
    #[must_use]
    pub fn best_other(&self, leader: NodeId) -> Option<NodeId> {
        if !self.set.is_default() {
            return self.best_other_in_named_set(leader);
        }
        let ranked = self.ranked().into_iter().map(|(id, _)| id);
        let others = ranked.filter(|id| *id != leader && self.can_write_log(*id));
        others.min_by_key(|id| !self.is_electable(*id))
    }

    /// Returns whether another director would hold the VIPs if `id` were drained.
    #[must_use]
    pub fn has_substitute(mut self, id: NodeId) -> bool {
        let Some(node) = self.nodes.get_mut(&id) else { return true };
        node.fitness.drained = true;
        self.next_holder() != Some(id)
    }

    /// Returns why a manual move from `leader` to `target` is refused: the VIPs would move back at once.
    #[must_use]
    pub fn objection(&self, leader: NodeId, target: NodeId) -> Option<NodeFault> {
        let (own, other) = (self.nodes.get(&leader)?, self.nodes.get(&target)?);
        match (&own.fitness.programs, &other.fitness.programs) {
            (Programs::Pass, programs @ (Programs::Fail(_) | Programs::Unknown)) => {
                programs.obstacle()
            }
            // Allow a move despite unreachable real servers, because the operator may expect them to become reachable.
            _ => self
                .deficit(other, own)
                .filter(|it| own.hold != Hold::No && it.criterion != Criterion::RealServers)
                .map(|it| it.reason),
        }
    }
}
