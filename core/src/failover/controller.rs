//! What one voter does about its view of the fleet.
//!
//! A holder hands over to a better director that can be elected. Under `vrrp-fallback` it otherwise lowers its
//! priority, serves until it is preempted, and then leaves the lease alone.

use std::collections::BTreeMap;
use std::time::Duration;

use super::posture::{Penalty, Posture};
use super::reports::EXPIRY;
use super::view::{FleetView, Hold, Move, NodeView, Route};
use crate::director_ranking::{CONFIRM, Criterion, Damping, Fitness, Programs, Score};
use crate::model::NodeId;
use crate::time::Mono;
use crate::vrrp::no_quorum_fallback::{Policy, Takeover};

/// Between two steps, each of which sends a report.
pub const TICK: Duration = Duration::from_millis(250);
/// Between two test writes to a voter's log.
pub const DISK_TEST_INTERVAL: Duration = Duration::from_secs(5);
/// A planned move gets this long before the holder lowers its priority.
const MOVE_GRACE: Duration = Duration::from_secs(2);
/// A director preempts nobody for this long after it started or recovered.
const PREEMPT_DELAY: Duration = Duration::from_secs(2);
/// A preempted director must be healthy for this long before it takes the lease from a healthy holder.
const RETURN_DELAY: Duration = Duration::from_secs(10);
/// How long a successor that the holder cannot reach may take to be elected.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// A log lags if it lacks an entry that was committed this long ago.
const LAG: Duration = Duration::from_secs(3);

/// Another member that advertises below the group's priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rival {
    /// It is unfit, and no better than this node.
    Unfit,
    /// It is healthy, but has no lease.
    Healthy,
    /// Its priority is higher than this node's would be under a lease.
    Superior,
}

impl Rival {
    /// One with that priority, in a group with that `vrrp.priority`.
    #[must_use]
    pub fn of(priority: u8, configured: u8, outranks: bool) -> Self {
        match (outranks, priority <= Penalty::ceiling(configured)) {
            (true, _) => Self::Superior,
            (false, true) => Self::Unfit,
            (false, false) => Self::Healthy,
        }
    }
}

/// What only this node knows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Local {
    /// Raft's leader.
    pub leader: Option<NodeId>,
    /// The strongest in any VIP group.
    pub rival: Option<Rival>,
    /// An interface with a silent gateway receives nothing at all.
    pub deaf: bool,
}

/// The result of a step.
#[derive(Clone, Debug)]
pub struct Decision {
    /// A handover to start. [`Controller::move_ended`] must follow.
    pub start: Option<Move>,
    /// For the lease thread.
    pub posture: Posture,
    /// This node's log lags.
    pub lagging: bool,
}

/// The state machine of one voter.
#[derive(Clone, Debug)]
pub struct Controller {
    own: NodeId,
    track_interval: Duration,
    damping: Damping,
    moving: Option<Route>,
    /// By director: its last penalty, and the best score that it has reported.
    history: BTreeMap<NodeId, (Penalty, Score)>,
    penalty: Penalty,
    worse_since: Option<Mono>,
    recovered: Mono,
    outranked: Option<Mono>,
    /// When this node last had the lease.
    leased: Option<Mono>,
    /// When this node last held during an indirect move.
    vacated: Option<Mono>,
    /// A commit index that this node has not reached, and since when it is known.
    missing: Option<(u64, Mono)>,
}

impl Controller {
    /// For a node that starts `now`, and whose tracked items run at that interval.
    #[must_use]
    pub const fn new(own: NodeId, track_interval: Duration, now: Mono) -> Self {
        Self {
            own,
            track_interval,
            damping: Damping::new(track_interval),
            moving: None,
            history: BTreeMap::new(),
            penalty: Penalty::NONE,
            worse_since: None,
            recovered: now,
            outranked: None,
            leased: None,
            vacated: None,
            missing: None,
        }
    }

    /// Follows a reload.
    pub const fn set_track_interval(&mut self, interval: Duration) {
        (self.track_interval, self.damping.track_interval) = (interval, interval);
    }

    /// The handover has succeeded or failed.
    pub const fn move_ended(&mut self) {
        self.moving = None;
    }

    /// To be called every [`TICK`], and when this node's hold changes.
    pub fn step(&mut self, now: Mono, view: &FleetView, local: Local) -> Decision {
        let unknown = NodeView::default();
        let own = view.nodes.get(&self.own).unwrap_or(&unknown);
        self.record(now, view);
        if own.hold == Hold::Leased {
            self.leased = Some(now);
        }
        // The best director may lose every election, for example because its disk is slow. The others get a turn.
        let last_failure = |planned: &Move| self.damping.last_failure(now, planned.to);
        let better = if own.hold == Hold::Leased {
            view.better_than(self.own).min_by_key(last_failure)
        } else {
            None
        };
        let mut posture = Posture { preemptive: view.preemptive, ..Posture::default() };
        if view.preemptive && view.policy == Policy::Vrrp && view.directors.contains(&self.own) {
            self.adjust_penalty(
                now,
                own,
                self.deserved_penalty(view, own, local.deaf),
                better.is_some(),
            );
            posture.penalty = self.penalty;
            posture.defers = self.is_preempted(now, local.rival);
            let actual = Penalty::of(&own.fitness, local.deaf).max(self.penalty);
            posture.preempts = self.may_preempt(now, view, own).then_some(actual);
            posture.takeover = self.takeovers(now, view, own, local.leader);
        }
        let start = self.plan_move(now, own, better);
        posture.defers |= own.hold != Hold::Leased
            && self.vacated.is_some_and(|at| now.since(at) < ELECTION_TIMEOUT);
        Decision { start, posture, lagging: self.lags(now, view, own) }
    }

    /// Notes recoveries, and whether the last move has arrived.
    fn record(&mut self, now: Mono, view: &FleetView) {
        self.history.retain(|id, _| view.directors.contains(id));
        for (id, node) in view.nodes.iter().filter(|(id, _)| view.directors.contains(id)) {
            let (penalty, score) = (Penalty::of(&node.fitness, false), &node.fitness.score);
            let (last, best) = self.history.entry(*id).or_insert_with(|| (penalty, score.clone()));
            (best.priority, best.adjustment) =
                (score.priority, best.adjustment.max(score.adjustment));
            match penalty < std::mem::replace(last, penalty) {
                true if *id == self.own => self.recovered = now,
                true => self.damping.recovered(now, *id),
                false => {}
            }
            if *id != self.own && node.hold == Hold::Leased {
                self.damping.arrived(*id);
                self.vacated = None;
            }
        }
    }

    fn plan_move(&mut self, now: Mono, own: &NodeView, better: Option<Move>) -> Option<Move> {
        let mut start = None;
        if own.hold != Hold::Leased || self.moving.is_some() {
            self.damping.released();
        } else if self.damping.look(now, better.as_ref().map(|it| (it.to, it.deficit.criterion))) {
            self.moving = better.as_ref().map(|it| it.route);
            start = better;
        }
        if own.hold == Hold::Leased && self.moving.is_some_and(|route| route != Route::Direct) {
            self.vacated = Some(now);
        }
        start
    }

    /// A fault that all directors are known to share lowers nothing, so a foreign backup sees no reason to preempt.
    fn deserved_penalty(&self, view: &FleetView, own: &NodeView, deaf: bool) -> Penalty {
        let outranks = |id: &NodeId| {
            let deficit = match view.nodes.get(id) {
                Some(other) => view.deficit(own, other).filter(|_| other.ineligible.is_none()),
                None => own.fitness.deficit(&self.best_case(*id, &own.fitness), view.groups.len()),
            };
            deficit.is_some_and(|it| it.criterion <= Criterion::Weights)
        };
        if deaf || view.directors.iter().any(outranks) {
            Penalty::of(&own.fitness, deaf).max(Penalty::LEAST)
        } else {
            Penalty::NONE
        }
    }

    /// The best fitness that a director without a report may have. It preempts only if it really is better.
    fn best_case(&self, id: NodeId, own: &Fitness) -> Fitness {
        let adjustment = own.score.adjustment + i32::from(own.score.lowered.is_some());
        Fitness {
            connected: own.connected.keys().map(|group| (group.clone(), true)).collect(),
            score: self
                .history
                .get(&id)
                .map_or(Score { adjustment, ..Score::default() }, |(_, best)| best.clone()),
            ..Fitness::default()
        }
    }

    /// A holder waits until a shared fault would have reached the others, and until a handover has had its chance.
    fn adjust_penalty(&mut self, now: Mono, own: &NodeView, deserved: Penalty, can_move: bool) {
        let tracked = own.fitness.programs != Programs::Pass || own.fitness.score.lowered.is_some();
        let delay =
            CONFIRM + self.track_interval * u32::from(tracked) + MOVE_GRACE * u32::from(can_move);
        if own.hold == Hold::No
            || deserved <= self.penalty
            || now.since(*self.worse_since.get_or_insert(now)) >= delay
        {
            (self.penalty, self.worse_since) = (deserved, None);
        }
    }

    fn is_preempted(&mut self, now: Mono, rival: Option<Rival>) -> bool {
        self.outranked = match rival {
            Some(Rival::Superior) => Some(now),
            Some(Rival::Healthy) => self.outranked.filter(|at| now.since(*at) < RETURN_DELAY),
            Some(Rival::Unfit) | None => None,
        };
        self.outranked.is_some()
    }

    fn may_preempt(&self, now: Mono, view: &FleetView, own: &NodeView) -> bool {
        let worse = |holder: &NodeView| {
            view.deficit(own, holder).is_some_and(|it| it.criterion <= Criterion::Weights)
        };
        own.ineligible.is_none()
            && own.fitness.programs != Programs::Unknown
            && now.since(self.recovered) >= PREEMPT_DELAY
            && !view.holders().any(|(_, holder)| worse(holder))
    }

    /// Whether this node may take each group, if nobody answers for it, although there is a leader.
    fn takeovers(
        &self,
        now: Mono,
        view: &FleetView,
        own: &NodeView,
        leader: Option<NodeId>,
    ) -> BTreeMap<String, Takeover> {
        let all = |takeover: Takeover| {
            view.groups.iter().map(|group| (group.clone(), takeover)).collect()
        };
        let others = view.holders().filter(|(id, _)| *id != self.own);
        let Some((_, holder)) = others.max_by_key(|(_, node)| node.hold) else {
            let may_hold = leader
                .is_some_and(|id| view.directors.contains(&id) && !view.nodes.contains_key(&id));
            return all(if may_hold { Takeover::IfAdvertsStop } else { Takeover::Allowed });
        };
        let serves_less = |one: &NodeView, other: &NodeView| {
            view.deficit(one, other).is_some_and(|it| it.criterion <= Criterion::Groups)
        };
        if holder.lowered && serves_less(holder, own) {
            return all(Takeover::Allowed);
        }
        // The report may be the last one of this node's predecessor.
        let outdated = self.leased.is_some_and(|at| now.since(at) < EXPIRY);
        if holder.hold != Hold::Leased || holder.lowered || outdated {
            return all(Takeover::IfAdvertsStop);
        }
        // Under a lease, the groups stay together.
        let no_better =
            holder.yielding || serves_less(own, holder) || !own.fitness.unclaimable.is_empty();
        let takeover = |group: &String| match no_better
            || holder.fitness.connected.get(group) == Some(&true)
        {
            true => Takeover::Forbidden,
            false => Takeover::IfAdvertsStop,
        };
        view.groups.iter().map(|group| (group.clone(), takeover(group))).collect()
    }

    fn lags(&mut self, now: Mono, view: &FleetView, own: &NodeView) -> bool {
        let newest = view.nodes.values().map(|node| node.commit).max().unwrap_or(0);
        let still_missing = self.missing.filter(|(index, _)| own.commit < *index);
        self.missing = (own.commit < newest).then(|| still_missing.unwrap_or((newest, now)));
        self.missing.is_some_and(|(_, since)| now.since(since) >= LAG)
    }
}
