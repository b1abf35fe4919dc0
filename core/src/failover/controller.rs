//! The failover controller, which acts on one voter's view of the fleet.
//!
//! A holder hands over to a better director that can be elected. If none can, then under `vrrp-fallback` it lowers its
//! advert priority, serves until it is preempted, and then does not take the lease back.

use std::collections::BTreeMap;
use std::time::Duration;

use super::posture::{Penalty, Posture};
use super::reports::REPORT_TTL;
use super::view::{FleetView, Hold, Move, NodeView, Route};
use crate::failover::director_ranking::{
    CONFIRM_DELAY, Criterion, Damping, Fitness, GroupFitness, Programs, Score,
};
use crate::model::NodeId;
use crate::time::Mono;
use crate::vrrp::no_quorum_fallback::{Policy, Takeover};

/// Interval between controller steps. Each step sends a fitness report.
pub const TICK: Duration = Duration::from_millis(250);
/// Interval between test writes to a voter's Raft log.
pub const DISK_TEST_INTERVAL: Duration = Duration::from_mins(1);
/// Time allowed for a handover before a faulty holder lowers its advert priority.
const MOVE_GRACE: Duration = Duration::from_secs(2);
/// Time after its start or recovery during which a director does not preempt.
const PREEMPT_DELAY: Duration = Duration::from_secs(2);
/// Time for which a preempted director must be healthy before it takes the lease from a healthy holder.
const RETURN_DELAY: Duration = Duration::from_secs(10);
/// Time allowed for the election of a successor that the holder cannot reach.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// A log counts as lagging if it lacks an entry that was committed this long ago.
const MAX_LOG_LAG: Duration = Duration::from_secs(3);
/// A director of a named set ranks lower once it has lacked a committed entry for this long.
const OUTDATED_LOG_LAG: Duration = Duration::from_secs(10);

/// Another fleet member that sends VRRP adverts below the group's configured priority, compared with this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rival {
    /// The member has a fault, and is no better than this node.
    Unfit,
    /// The member is healthy, but has no lease.
    Healthy,
    /// The member advertises a higher priority than this node would under a lease.
    Superior,
}

impl Rival {
    /// Classifies a member that advertises `priority` in a group whose `vrrp.priority` is `configured`.
    #[must_use]
    pub fn classify(priority: u8, configured: u8, outranks: bool) -> Self {
        match (outranks, priority <= Penalty::ceiling(configured)) {
            (true, _) => Self::Superior,
            (false, true) => Self::Unfit,
            (false, false) => Self::Healthy,
        }
    }
}

/// Local observations that are not part of the [`FleetView`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Local {
    /// The Raft leader, if known.
    pub leader: Option<NodeId>,
    /// The best other member that advertises below the configured priority in any VIP group.
    pub rival: Option<Rival>,
    /// Whether an interface whose gateway does not answer also receives no frames at all.
    pub deaf: bool,
    /// This node's current promise.
    pub promise: Duration,
}

/// The result of [`Controller::step`].
#[derive(Clone, Debug)]
pub struct Decision {
    /// A handover to start. The caller must call [`Controller::move_ended`] when it finishes.
    pub start: Option<Move>,
    /// Advert priority and takeover rules for the lease thread.
    pub posture: Posture,
    /// Whether this node's Raft log is lagging.
    pub lagging: bool,
    /// The value for [`SetReport::is_outdated`](super::SetReport::is_outdated).
    pub is_outdated: bool,
}

/// The failover state machine of one voter, for one failover set.
#[derive(Clone, Debug)]
pub struct Controller {
    local_id: NodeId,
    track_interval: Duration,
    damping: Damping,
    move_in_progress: Option<Route>,
    last_penalty_and_best_score: BTreeMap<NodeId, (Penalty, Score)>,
    advertised_penalty: Penalty,
    penalty_increase_pending_since: Option<Mono>,
    self_recovered_at: Mono,
    outranked_by_rival_at: Option<Mono>,
    lease_last_held_at: Option<Mono>,
    /// When this node last held the lease during a handover that goes through another voter or an election.
    indirect_move_at: Option<Mono>,
    /// A commit index that this node has not reached, and when it was first seen.
    missing_commit: Option<(u64, Mono)>,
    /// Since when another director has reached an arbiter that this node does not reach.
    cut_off_since: Option<Mono>,
}

impl Controller {
    /// Creates the controller of a node that starts at `now` and runs its tracked items every `track_interval`.
    #[must_use]
    pub fn new(local_id: NodeId, track_interval: Duration, now: Mono) -> Self {
        Self {
            local_id,
            track_interval,
            damping: Damping::new(track_interval),
            move_in_progress: None,
            last_penalty_and_best_score: BTreeMap::new(),
            advertised_penalty: Penalty::NONE,
            penalty_increase_pending_since: None,
            self_recovered_at: now,
            outranked_by_rival_at: None,
            lease_last_held_at: None,
            indirect_move_at: None,
            missing_commit: None,
            cut_off_since: None,
        }
    }

    /// Updates the interval of tracked items after a configuration reload.
    pub(crate) const fn set_track_interval(&mut self, interval: Duration) {
        (self.track_interval, self.damping.track_interval) = (interval, interval);
    }

    /// Records that the handover has finished, successfully or not.
    pub const fn move_ended(&mut self) {
        self.move_in_progress = None;
    }

    /// Advances the controller. Must be called every [`TICK`], and whenever this node's [`Hold`] changes.
    pub fn step(&mut self, now: Mono, view: &FleetView, local: Local) -> Decision {
        let unknown = NodeView::default();
        let own_node = view.nodes.get(&self.local_id).unwrap_or(&unknown);
        self.damping.promise = local.promise;
        self.record_director_states(now, view);
        let is_in_charge = view.is_in_charge(own_node);
        if is_in_charge {
            self.lease_last_held_at = Some(now);
        }
        // Rotate through the targets, because the best director may lose every election, for example with a slow disk.
        let last_failure = |planned: &Move| self.damping.last_failed_move_at(now, planned.to);
        let better = if is_in_charge {
            let better = view.moves_to_better_directors(self.local_id).min_by_key(last_failure);
            better.or_else(|| view.placement_move(self.local_id))
        } else {
            None
        };
        let mut posture = Posture {
            is_decided: true,
            standby_position: view.standby_position(self.local_id),
            ..Posture::default()
        };
        if view.policy == Policy::Vrrp && view.directors.contains(&self.local_id) {
            let target = self.target_penalty(view, own_node, local.deaf);
            self.adjust_penalty(now, own_node, target, better.is_some());
            posture.penalty = self.advertised_penalty;
            posture.defers = view.set.is_default() && self.should_defer_to_rival(now, local.rival);
            let actual_penalty =
                Penalty::from_fitness(&own_node.fitness, local.deaf).max(self.advertised_penalty);
            posture.preempts =
                self.may_preempt_holder(now, view, own_node).then_some(actual_penalty);
            let leader = local.leader.filter(|_| view.set.is_default());
            posture.takeover = self.takeover_rules(now, view, own_node, leader);
        }
        let is_confirmed =
            better.as_ref().is_some_and(|planned| view.is_fault_confirmed(self.local_id, planned));
        let start = self.plan_move(now, is_in_charge, better, is_confirmed);
        posture.defers |= own_node.hold != Hold::Leased
            && self.indirect_move_at.is_some_and(|at| now.since(at) < ELECTION_TIMEOUT);
        if !view.set.is_default() {
            self.excuse_arbiters(now, view, own_node, &mut posture);
        }
        let lag = self.measure_log_lag(now, view, own_node.commit);
        Decision {
            start,
            posture,
            lagging: lag >= MAX_LOG_LAG,
            is_outdated: lag >= OUTDATED_LOG_LAG,
        }
    }

    /// Returns for how long this node has lacked an entry that another has committed.
    fn measure_log_lag(&mut self, now: Mono, view: &FleetView, own_commit: u64) -> Duration {
        let newest = view.nodes.values().map(|node| node.commit).max().unwrap_or(0);
        let still_missing = self.missing_commit.filter(|(index, _)| own_commit < *index);
        self.missing_commit = (own_commit < newest).then(|| still_missing.unwrap_or((newest, now)));
        self.missing_commit.map_or(Duration::ZERO, |(_, since)| now.since(since))
    }

    /// Lets the reports stand in for the arbiters of a named set, as a lease does in the default set. A majority's reports
    /// let the holder stay. A takeover needs those of all directors, because a silent one may hold the set.
    fn excuse_arbiters(
        &mut self,
        now: Mono,
        view: &FleetView,
        own_node: &NodeView,
        posture: &mut Posture,
    ) {
        let reaches = |node: &NodeView, group: &String| node.fitness.groups[group].connected;
        let is_cut_off = view.arbitrated.iter().any(|group| {
            reaches(own_node, group) != Some(true)
                && view.nodes.values().any(|node| reaches(node, group) == Some(true))
        });
        self.cut_off_since = is_cut_off.then(|| self.cut_off_since.unwrap_or(now));
        // The directors notice an arbiter's failure at slightly different times.
        posture.keeps_without_arbiter = !view.arbitrated.is_empty()
            && view.hears_majority()
            && self.cut_off_since.is_none_or(|since| now.since(since) < CONFIRM_DELAY + TICK);
        let is_dead = |group: &&String| {
            view.directors.iter().all(|id| {
                view.nodes.get(id).is_some_and(|node| reaches(node, group) == Some(false))
            })
        };
        posture.dead_arbiters = view.arbitrated.iter().filter(is_dead).cloned().collect();
    }

    /// Records the directors' recoveries and scores, and whether the last move has completed.
    fn record_director_states(&mut self, now: Mono, view: &FleetView) {
        self.last_penalty_and_best_score.retain(|id, _| view.directors.contains(id));
        for (id, node) in view.nodes.iter().filter(|(id, _)| view.directors.contains(id)) {
            let (penalty, score) =
                (Penalty::from_fitness(&node.fitness, false), &node.fitness.score);
            let (last, best) = self
                .last_penalty_and_best_score
                .entry(*id)
                .or_insert_with(|| (penalty, score.clone()));
            (best.priority, best.adjustment) =
                (score.priority, best.adjustment.max(score.adjustment));
            match penalty < std::mem::replace(last, penalty) {
                true if *id == self.local_id => self.self_recovered_at = now,
                true => self.damping.record_recovery(now, *id),
                false => {}
            }
            if *id != self.local_id && view.is_in_charge(node) {
                self.damping.confirm_move(*id);
                self.indirect_move_at = None;
            }
        }
    }

    fn plan_move(
        &mut self,
        now: Mono,
        is_in_charge: bool,
        better: Option<Move>,
        is_confirmed: bool,
    ) -> Option<Move> {
        let mut start = None;
        if !is_in_charge || self.move_in_progress.is_some() {
            self.damping.released();
        } else if self.damping.should_move_with(
            now,
            better.as_ref().map(|it| (it.to, it.deficit.criterion)),
            is_confirmed,
        ) {
            self.move_in_progress = better.as_ref().map(|it| it.route);
            start = better;
        }
        if is_in_charge && self.move_in_progress.is_some_and(|route| route != Route::Direct) {
            self.indirect_move_at = Some(now);
        }
        start
    }

    /// Returns the penalty by which this node should lower its advert priority. A fault that all directors are known to
    /// share has no penalty, so that a VRRP backup outside the fleet does not preempt.
    fn target_penalty(
        &self,
        view: &FleetView,
        own_node: &NodeView,
        receives_nothing: bool,
    ) -> Penalty {
        let outranks = |id: &NodeId| {
            let deficit = match view.nodes.get(id) {
                Some(other) => view.deficit(own_node, other).filter(|_| other.ineligible.is_none()),
                None => own_node
                    .fitness
                    .deficit(&self.best_case_fitness(*id, &own_node.fitness), view.groups.len()),
            };
            deficit.is_some_and(|it| it.criterion <= Criterion::Weights)
        };
        if receives_nothing || view.directors.iter().any(outranks) {
            Penalty::from_fitness(&own_node.fitness, receives_nothing).max(Penalty::MIN_NONZERO)
        } else {
            Penalty::NONE
        }
    }

    /// Returns the best possible fitness of a director that sends no report. This is safe to assume, because that
    /// director preempts only if it really is better.
    fn best_case_fitness(&self, id: NodeId, own_fitness: &Fitness) -> Fitness {
        let adjustment =
            own_fitness.score.adjustment + i32::from(own_fitness.score.lowered.is_some());
        let best_score = self.last_penalty_and_best_score.get(&id).map(|(_, best)| best.clone());
        let probed = own_fitness.groups.names_where(|group| group.connected.is_some());
        let connected = GroupFitness { connected: Some(true), ..GroupFitness::default() };
        Fitness {
            groups: probed.map(|group| (group, connected.clone())).collect(),
            score: best_score.unwrap_or(Score { adjustment, ..Score::default() }),
            ..Fitness::default()
        }
    }

    /// Moves the penalty to `target`. A holder delays an increase until a shared fault would have reached the other
    /// directors and a handover has had time to complete.
    fn adjust_penalty(&mut self, now: Mono, own_node: &NodeView, target: Penalty, can_move: bool) {
        let tracked =
            own_node.fitness.programs != Programs::Pass || own_node.fitness.score.lowered.is_some();
        let delay = CONFIRM_DELAY
            + self.track_interval * u32::from(tracked)
            + MOVE_GRACE * u32::from(can_move);
        if own_node.hold == Hold::No
            || target <= self.advertised_penalty
            || now.since(*self.penalty_increase_pending_since.get_or_insert(now)) >= delay
        {
            (self.advertised_penalty, self.penalty_increase_pending_since) = (target, None);
        }
    }

    fn should_defer_to_rival(&mut self, now: Mono, rival: Option<Rival>) -> bool {
        self.outranked_by_rival_at = match rival {
            Some(Rival::Superior) => Some(now),
            Some(Rival::Healthy) => {
                self.outranked_by_rival_at.filter(|at| now.since(*at) < RETURN_DELAY)
            }
            Some(Rival::Unfit) | None => None,
        };
        self.outranked_by_rival_at.is_some()
    }

    fn may_preempt_holder(&self, now: Mono, view: &FleetView, own_node: &NodeView) -> bool {
        let ranks_below = |holder: &NodeView| {
            view.deficit(own_node, holder).is_some_and(|it| it.criterion <= Criterion::Weights)
        };
        own_node.ineligible.is_none()
            && own_node.fitness.programs != Programs::Unknown
            && now.since(self.self_recovered_at) >= PREEMPT_DELAY
            && !view.holders().any(|(_, holder)| ranks_below(holder))
    }

    /// Returns, for each VIP group, whether this node may take it over without a lease while heartbeats arrive.
    fn takeover_rules(
        &self,
        now: Mono,
        view: &FleetView,
        own_node: &NodeView,
        leader: Option<NodeId>,
    ) -> BTreeMap<String, Takeover> {
        let for_all_groups = |takeover: Takeover| {
            view.groups.iter().map(|group| (group.clone(), takeover)).collect()
        };
        if !view.set.is_default() && view.is_in_charge(own_node) {
            // In a split set, the holders' heartbeats would keep each other from claiming a new group.
            return for_all_groups(Takeover::Allowed);
        }
        let others = view.holders().filter(|(id, _)| *id != self.local_id);
        let Some((_, holder)) = others.max_by_key(|(_, node)| node.hold) else {
            let leader_may_hold = leader
                .is_some_and(|id| view.directors.contains(&id) && !view.nodes.contains_key(&id));
            let rule = if leader_may_hold { Takeover::IfAdvertsStop } else { Takeover::Allowed };
            return for_all_groups(rule);
        };
        let serves_less = |one: &NodeView, other: &NodeView| {
            view.deficit(one, other).is_some_and(|it| it.criterion <= Criterion::Groups)
        };
        if holder.lowered && serves_less(holder, own_node) {
            return for_all_groups(Takeover::Allowed);
        }
        // The report may be the last one from the previous holder.
        let outdated = self.lease_last_held_at.is_some_and(|at| now.since(at) < REPORT_TTL);
        if !view.is_in_charge(holder) || holder.lowered || outdated {
            return for_all_groups(Takeover::IfAdvertsStop);
        }
        // The silence of the members forbids nothing: this node may be alone on the clients' side of a split.
        let mut own_node = own_node.clone();
        own_node.fitness.groups.iter_mut().for_each(|(_, group)| group.reaches_members = None);
        // Under a lease and in a named set, all groups stay on one director.
        let no_better = holder.yielding
            || serves_less(&own_node, holder)
            || !own_node.fitness.can_claim_all_groups();
        let takeover = |group: &String| {
            let is_forbidden = no_better || holder.fitness.groups[group].connected == Some(true);
            if is_forbidden { Takeover::Forbidden } else { Takeover::IfAdvertsStop }
        };
        view.groups.iter().map(|group| (group.clone(), takeover(group))).collect()
    }
}
