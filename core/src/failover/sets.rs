//! Projects the fleet onto one failover set, and decides where a named set belongs (ADR 0016).

use std::collections::{BTreeMap, BTreeSet};

use super::view::{FleetView, Hold, Move, NodeView, Route, policy};
use crate::failover::director_ranking::{Criterion, Deficit, Programs, Score};
use crate::kernel_target::set_directors;
use crate::model::{NodeId, SetName};
use crate::node_fault;
use crate::node_fault::NodeFault;
use crate::probes::HealthView;
use crate::state::State;
use crate::vrrp::no_quorum_fallback::Policy;

const OUTDATED_REASON: &str = "its Raft log lacks the latest changes";

/// A director's self-reported state in one failover set. The default is a healthy standby.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetReport {
    /// The reason why the director cannot hold the set.
    pub ineligible: Option<NodeFault>,
    pub is_holding: bool,
    /// Whether the director holds the set only because it had one of the groups before that changed its set.
    pub is_interim: bool,
    /// Whether the director holds the set, but has not claimed a group that it could serve.
    pub is_partial: bool,
    /// Whether the director advertises, or would advertise, a lowered priority.
    pub is_lowered: bool,
    /// Whether the director has lacked a committed entry for so long that it ranks lower.
    pub is_outdated: bool,
    /// The combined result of the tracked items that count for the set.
    pub programs: Programs,
    pub score: Score,
    /// The director's health check results for the set's pools, compared with the fleet's.
    pub real_servers: HealthView,
}

/// A director's place in one named set, as the VIP engine needs it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetConfig {
    /// The director's position in the set's order of preference.
    pub rank: u8,
    /// The other directors that may hold the set.
    pub other_directors: BTreeSet<NodeId>,
    pub is_eligible: bool,
}

impl SetConfig {
    /// Returns the configuration of each named set on node `own_id`. `is_fit` tells whether the node could serve a set,
    /// and must not depend on the Raft log.
    #[must_use]
    pub fn of_named_sets(
        state: &State,
        own_id: NodeId,
        is_fit: impl Fn(&SetName) -> bool,
    ) -> BTreeMap<SetName, Self> {
        let config = |set: &SetName| {
            let directors = set_directors(state, set);
            let rank = directors.iter().position(|member| member.id == own_id);
            let ids = directors.iter().map(|member| member.id);
            Self {
                rank: rank.and_then(|rank| u8::try_from(rank).ok()).unwrap_or(u8::MAX),
                other_directors: ids.filter(|id| *id != own_id).collect(),
                is_eligible: rank.is_some() && is_fit(set),
            }
        };
        state.document().named_sets().map(|set| (set.clone(), config(set))).collect()
    }
}

impl NodeView {
    /// Replaces the default set's state with that of a named set.
    fn describe_named_set(&mut self, set: &SetName) {
        let report = self.sets.get(set).cloned().unwrap_or_else(|| SetReport {
            ineligible: Some(node_fault!(
                UnknownSet,
                "it has not applied the revision that adds the failover set"
            )),
            ..SetReport::default()
        });
        self.ineligible = report.ineligible;
        self.hold = if report.is_holding { Hold::Unleased } else { Hold::No };
        (self.lowered, self.yielding) = (report.is_lowered, report.is_partial);
        self.is_waiting_to_vote = false;
        let fitness = &mut self.fitness;
        (fitness.programs, fitness.score) = (report.programs, report.score);
        fitness.real_servers = report.real_servers;
        // The set needs no disk, so a log counts only by the entries that it lacks.
        fitness.log = report.is_outdated.then(|| OUTDATED_REASON.to_owned());
        fitness.reaches_voters = None;
    }
}

/// What the holder of a named set does next about an operator's move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStep {
    Begin,
    /// Ask the directors again shortly.
    Wait,
    /// The target lacks the holder's revision, or exchanges no lease datagrams with it.
    Refuse,
}

impl FleetView {
    /// Builds the view of one failover set from the replicated `state` and the reports in `nodes`. It has only the
    /// set's groups and directors, and each node's state and fitness in that set.
    #[must_use]
    pub fn of_set(
        state: &State,
        voters: &BTreeSet<NodeId>,
        set: &SetName,
        mut nodes: BTreeMap<NodeId, NodeView>,
    ) -> Self {
        let document = state.document();
        let other_groups: BTreeSet<&String> =
            document.held().filter(|vip| vip.failover_set != *set).map(|vip| &vip.name).collect();
        for node in nodes.values_mut() {
            node.groups.retain(|name| !other_groups.contains(name));
            node.fitness.groups.retain(|name| !other_groups.contains(name));
            if !set.is_default() {
                node.describe_named_set(set);
            }
        }
        let directors = set_directors(state, set).into_iter().map(|member| member.id);
        let arbitrated = document.groups_in(set).filter(|vip| !vip.arbiters.is_empty());
        Self {
            set: set.clone(),
            nodes,
            voters: voters.clone(),
            directors: directors.filter(|id| voters.contains(id)).collect(),
            groups: document.groups_in(set).map(|vip| vip.name.clone()).collect(),
            arbitrated: arbitrated.map(|vip| vip.name.clone()).collect(),
            policy: if set.is_default() { policy(state, voters) } else { Policy::Vrrp },
        }
    }

    /// Builds the views of the default set, even if that has no groups, and then of each named set.
    #[must_use]
    pub fn of_all_sets(
        state: &State,
        voters: &BTreeSet<NodeId>,
        nodes: &BTreeMap<NodeId, NodeView>,
    ) -> Vec<Self> {
        let default = SetName::DEFAULT;
        let sets = std::iter::once(&default).chain(state.document().named_sets());
        sets.map(|set| Self::of_set(state, voters, set, nodes.clone())).collect()
    }

    /// Whether `node` holds the set in the normal way, and so decides on planned moves.
    pub(super) fn is_in_charge(&self, node: &NodeView) -> bool {
        node.hold == Hold::Leased || (node.hold != Hold::No && !self.set.is_default())
    }

    /// Returns whether `holder` can hand a named set to `to` without a gap. That needs datagrams in both directions,
    /// and the holder's revision on the successor.
    #[must_use]
    pub fn can_hand_over(&self, holder: NodeId, to: NodeId) -> bool {
        let revision = |id: NodeId| self.nodes.get(&id).map(|node| node.revision);
        self.has_datagram_link(holder, to) && revision(to) >= revision(holder)
    }

    /// Whether `holder` would take the set back from `to`, because only `to` advertises a lowered priority. That lasts
    /// until its controller's next step after the fault has ended.
    #[must_use]
    pub(crate) fn would_preempt_successor(&self, holder: NodeId, to: NodeId) -> bool {
        let is_lowered = |id: NodeId| self.nodes.get(&id).is_some_and(|node| node.lowered);
        is_lowered(to) && !is_lowered(holder)
    }

    /// Decides whether an operator's move from `holder` to `to` can begin, so that it stays once it is confirmed. With
    /// `accepts_lowered`, the move does not wait for `to` to restore its priority.
    #[must_use]
    pub fn next_move_step(
        &self,
        holder: NodeId,
        to: NodeId,
        accepts_lowered: bool,
        has_timed_out: bool,
    ) -> MoveStep {
        // A priority that stays lowered belongs to a fault that `objection` tolerates.
        let awaits_priority =
            self.would_preempt_successor(holder, to) && !accepts_lowered && !has_timed_out;
        if to == holder || (self.can_hand_over(holder, to) && !awaits_priority) {
            MoveStep::Begin
        } else if has_timed_out {
            MoveStep::Refuse
        } else {
            MoveStep::Wait
        }
    }

    /// Returns the best other director. Among equally good ones, it prefers one that a handover can reach.
    pub(super) fn best_other_in_named_set(&self, holder: NodeId) -> Option<NodeId> {
        let mut others = self.ranked();
        others.retain(|(id, node)| *id != holder && node.ineligible.is_none());
        let (_, best) = *others.first()?;
        let equals = others.into_iter().filter(|(_, node)| self.deficit(node, best).is_none());
        equals.map(|(id, _)| id).min_by_key(|id| !self.can_hand_over(holder, *id))
    }

    /// Returns how many standbys of a named set should take over before `own_id`. A more preferred director that sends
    /// no report counts, because it may be running.
    pub(super) fn standby_position(&self, own_id: NodeId) -> Option<u8> {
        if self.set.is_default() {
            return None;
        }
        if self.nodes.get(&own_id).is_some_and(|node| node.hold != Hold::No) {
            return Some(0);
        }
        let better = self.ranked().into_iter().take_while(|(id, _)| *id != own_id);
        let better = better.filter(|(_, node)| node.hold == Hold::No).count();
        let preferred = self.directors.iter().take_while(|id| **id != own_id);
        let unknown = preferred.filter(|id| !self.nodes.contains_key(id)).count();
        Some(u8::try_from(better + unknown).unwrap_or(u8::MAX))
    }

    /// Returns the move that brings a named set to one director although `holder` ranks below none: its groups are on
    /// several directors, or it is new.
    ///
    /// Two holders that both claim every group do not receive each other's adverts. Each may have clients, so neither
    /// gives way (ADR 0009).
    pub(super) fn placement_move(&self, holder: NodeId) -> Option<Move> {
        let is_interim = |node: &NodeView| node.sets.get(&self.set).is_some_and(|it| it.is_interim);
        let own = self.nodes.get(&holder).filter(|_| !self.set.is_default())?;
        let mut candidates = self.ranked();
        candidates.retain(|(id, node)| {
            *id == holder
                || (node.ineligible.is_none()
                    && self.deficit(node, own).is_none()
                    && self.can_hand_over(holder, *id))
        });
        let established = candidates.iter().find(|(_, node)| {
            node.yielding && !is_interim(node) && node.fitness.serves_all_groups()
        });
        let is_only_interim = self.holders().all(|(_, node)| is_interim(node));
        let (to, reason) = match established {
            Some((to, _)) if own.yielding || is_interim(own) => {
                (*to, node_fault!(PartialHolder, "it holds only some groups of the failover set"))
            }
            None if is_only_interim => (
                candidates.first()?.0,
                node_fault!(InterimHolder, "the failover set is new, and prefers another director"),
            ),
            Some(_) | None => return None,
        };
        let deficit = Deficit { criterion: Criterion::Groups, reason };
        (to != holder).then_some(Move { to, route: Route::Direct, deficit })
    }
}
