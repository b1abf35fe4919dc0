//! The live fleet as one node sees it, and which director would hold the VIPs next.

use std::collections::{BTreeMap, BTreeSet};

use crate::director_ranking::{Criterion, Deficit, Fitness, Programs, rank};
use crate::kernel_planner::standing;
use crate::model::NodeId;
use crate::state::State;
use crate::version::Feature;
use crate::vrrp::no_quorum_fallback::Policy;

/// Whether a node holds the VIPs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hold {
    /// It does not.
    #[default]
    No,
    /// Some or all groups, as `no_quorum` allows.
    Unleased,
    /// Under a lease.
    Leased,
}

/// What a node reports about itself. The default is a healthy standby or witness.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeView {
    /// Why this director cannot hold the VIPs, even without a lease.
    pub ineligible: Option<String>,
    /// What directors are ranked by.
    pub fitness: Fitness,
    /// Whether it holds.
    pub hold: Hold,
    /// It advertises, or would advertise, a lowered priority.
    pub lowered: bool,
    /// It has the lease, but another machine has the addresses of a group.
    pub yielding: bool,
    /// Its Raft commit index.
    pub commit: u64,
    /// Voters whose gRPC port it cannot reach.
    pub unreachable: BTreeSet<NodeId>,
    /// Voters whose lease datagrams it does not receive.
    pub unheard: BTreeSet<NodeId>,
    /// Groups whose adverts it does not receive.
    pub unadvertised: BTreeSet<String>,
    /// Why it would not serve the current document, such as a lagging log.
    pub obstacle: Option<String>,
}

/// The live fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FleetView {
    /// The nodes that have reported. Nothing is known about the others.
    pub nodes: BTreeMap<NodeId, NodeView>,
    /// All voters.
    pub voters: BTreeSet<NodeId>,
    /// The directors among them, by preference.
    pub directors: Vec<NodeId>,
    /// The VIP groups that need a holder.
    pub groups: Vec<String>,
    /// Those with explicit `arbiters`.
    pub arbitrated: BTreeSet<String>,
    /// What directors do without a quorum.
    pub policy: Policy,
    /// All members send fitness reports, and preempt an unfit holder under `vrrp-fallback`.
    pub preemptive: bool,
}

/// How Raft's leadership reaches a successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The holder transfers it.
    Direct,
    /// The holder cannot reach the successor, and transfers it to this voter, which can.
    Via(NodeId),
    /// The holder only steps down.
    Election,
}

/// A move to a better director.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The successor.
    pub to: NodeId,
    /// How it becomes the leader.
    pub route: Route,
    /// Why the holder is worse.
    pub deficit: Deficit,
}

/// The fleet's policy, with `auto` resolved.
#[must_use]
pub fn policy(state: &State, voters: &BTreeSet<NodeId>) -> Policy {
    Policy::of(state.document().fleet.no_quorum, voting_directors(state, voters).count())
}

/// Whether an operator keeps the held VIP groups off that director.
#[must_use]
pub fn is_drained(state: &State, id: NodeId) -> bool {
    state.member(id).is_some_and(|member| state.routes().drains.contains_key(&member.name))
        && state.allows(Feature::FitnessReports)
        && state.document().held().next().is_some()
}

fn voting_directors(state: &State, voters: &BTreeSet<NodeId>) -> impl Iterator<Item = NodeId> {
    voters.iter().filter_map(|id| state.member(*id)).filter(|it| it.is_director()).map(|it| it.id)
}

impl FleetView {
    /// The fleet of that state, in which these nodes have reported.
    #[must_use]
    pub fn new(
        state: &State,
        voters: &BTreeSet<NodeId>,
        nodes: BTreeMap<NodeId, NodeView>,
    ) -> Self {
        let mut directors: Vec<NodeId> = voting_directors(state, voters).collect();
        directors.sort_by_cached_key(|id| standing(state, *id).0);
        let held = || state.document().held();
        Self {
            nodes,
            voters: voters.clone(),
            directors,
            groups: held().map(|vip| vip.name.clone()).collect(),
            arbitrated: held()
                .filter(|vip| !vip.arbiters.is_empty())
                .map(|vip| vip.name.clone())
                .collect(),
            policy: policy(state, voters),
            preemptive: state.allows(Feature::FitnessReports),
        }
    }

    /// The nodes that hold VIPs. There may be several under a policy other than `strict`.
    pub(super) fn holders(&self) -> impl Iterator<Item = (NodeId, &NodeView)> {
        self.nodes.iter().filter(|(_, node)| node.hold != Hold::No).map(|(id, node)| (*id, node))
    }

    /// The holder; of several, the one with the lease.
    pub(super) fn holder(&self) -> Option<(NodeId, &NodeView)> {
        self.holders().max_by_key(|(_, node)| node.hold)
    }

    /// Why `one` ranks below `other`.
    #[must_use]
    pub fn deficit(&self, one: &NodeView, other: &NodeView) -> Option<Deficit> {
        one.fitness.deficit(&other.fitness, self.groups.len())
    }

    /// The eligible directors, the best first; equally good ones by preference.
    #[must_use]
    pub fn ranked(&self) -> Vec<(NodeId, &NodeView)> {
        let known = self.directors.iter().filter_map(|id| Some((*id, self.nodes.get(id)?)));
        let eligible = known.filter(|(_, node)| node.ineligible.is_none() || node.hold != Hold::No);
        let mut ranked: Vec<_> =
            eligible.map(|(id, node)| ((id, node), node.fitness.clone())).collect();
        rank(&mut ranked, self.groups.len());
        ranked.into_iter().map(|(director, _)| director).collect()
    }

    fn is_linked(
        &self,
        one: NodeId,
        other: NodeId,
        broken: fn(&NodeView) -> &BTreeSet<NodeId>,
    ) -> bool {
        let works = |from: NodeId, to: NodeId| {
            self.nodes.get(&from).is_some_and(|it| !broken(it).contains(&to))
        };
        works(one, other) && works(other, one)
    }

    pub(super) fn can_call(&self, one: NodeId, other: NodeId) -> bool {
        self.is_linked(one, other, |node| &node.unreachable)
    }

    fn can_write(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.fitness.log.is_none())
    }

    fn is_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.voters.iter().filter(|id| counts(**id)).count() > self.voters.len() / 2
    }

    /// Whether a majority acknowledges that node's heartbeats. This needs neither gRPC nor a disk.
    pub(super) fn can_renew(&self, id: NodeId) -> bool {
        self.is_majority(|voter| self.is_linked(id, voter, |node| &node.unheard))
    }

    /// Whether that node can win an election and a lease.
    #[must_use]
    pub fn is_electable(&self, id: NodeId) -> bool {
        self.can_write(id)
            && self.is_majority(|voter| self.can_write(voter) && self.can_call(id, voter))
            && self.can_renew(id)
    }

    /// The directors that could take over from nobody, the best first.
    pub(super) fn candidates(&self) -> impl Iterator<Item = (NodeId, &NodeView)> {
        self.ranked()
            .into_iter()
            .filter(|(id, _)| self.policy == Policy::Vrrp || self.is_electable(*id))
    }

    /// Who holds the VIPs once the fleet has settled.
    pub(crate) fn next_holder(&self) -> Option<NodeId> {
        let keeps = |id: &NodeId| self.can_renew(*id) || self.policy != Policy::Strict;
        match self.holder().map(|(id, _)| id).filter(keeps) {
            Some(holder) => {
                Some(self.better_than(holder).next().map_or(holder, |planned| planned.to))
            }
            None => self.candidates().next().map(|(id, _)| id),
        }
    }

    /// The directors that outrank the holder and to which it can hand over, the best first.
    pub(super) fn better_than(&self, holder: NodeId) -> impl Iterator<Item = Move> {
        self.ranked().into_iter().filter_map(move |(to, other)| {
            let deficit = self.deficit(self.nodes.get(&holder)?, other)?;
            if self.is_electable(to) {
                return Some(Move { to, route: self.route(holder, to), deficit });
            }
            // Older agents take a VIP only while nobody has the lease.
            let releases = !self.preemptive && deficit.outweighs_lease(self.policy);
            releases.then_some(Move { to, route: Route::Election, deficit })
        })
    }

    fn route(&self, from: NodeId, to: NodeId) -> Route {
        if self.can_call(from, to) {
            return Route::Direct;
        }
        let relays = |id: &&NodeId| {
            self.can_write(**id) && self.can_call(from, **id) && self.can_call(**id, to)
        };
        self.voters.iter().find(relays).map_or(Route::Election, |id| Route::Via(*id))
    }

    /// The director that `leader` hands over to when it stops, or when an operator names none.
    #[must_use]
    pub fn best_other(&self, leader: NodeId) -> Option<NodeId> {
        let others = self
            .ranked()
            .into_iter()
            .map(|(id, _)| id)
            .filter(|id| *id != leader && self.can_write(*id));
        others.min_by_key(|id| !self.is_electable(*id))
    }

    /// Whether another director would hold the VIPs if that one were drained.
    #[must_use]
    pub fn has_substitute(mut self, id: NodeId) -> bool {
        let Some(node) = self.nodes.get_mut(&id) else { return true };
        node.fitness.drained = true;
        self.next_holder() != Some(id)
    }

    /// Why an operator cannot move the VIPs from `leader` to `target`: they would move back at once.
    #[must_use]
    pub fn objection(&self, leader: NodeId, target: NodeId) -> Option<String> {
        let (own, other) = (self.nodes.get(&leader)?, self.nodes.get(&target)?);
        match (&own.fitness.programs, &other.fitness.programs) {
            (Programs::Pass, Programs::Fail(reason)) => Some(reason.clone()),
            (Programs::Pass, Programs::Unknown) => Some(PENDING.to_owned()),
            // An operator may know that the real servers are about to be reachable from there.
            _ => self
                .deficit(other, own)
                .filter(|it| own.hold != Hold::No && it.criterion != Criterion::RealServers)
                .map(|it| it.reason),
        }
    }
}

pub(super) const PENDING: &str = "a tracked item has not passed yet";
