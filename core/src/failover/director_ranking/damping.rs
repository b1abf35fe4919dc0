//! Flap damping: delays a move to a better director until the difference has persisted. After recent moves, a director
//! that has just recovered or has failed to take over waits longer. A continuously healthy one does not.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Criterion;
use crate::model::NodeId;
use crate::time::Mono;

/// Time for which another director must stay better before a move. A shared fault reaches all directors within it.
pub(crate) const CONFIRM_DELAY: Duration = Duration::from_millis(700);

/// Time after taking the VIPs before real server reachability can move them, so that the first health checks finish.
const HEALTH_CHECK_WARMUP: Duration = Duration::from_mins(1);

/// Minimum time between VIP moves caused by unreachable real servers: each director may reach a different half.
const MIN_REAL_SERVER_MOVE_INTERVAL: Duration = Duration::from_mins(5);

/// Flap damping delay after one VIP move. Doubles with each further move.
const MIN_PENALTY: Duration = Duration::from_secs(2);
const MAX_PENALTY: Duration = Duration::from_secs(32);

/// Maximum time for which a recovered director must stay healthy before a move. Clients may be failing meanwhile.
const MAX_PROBATION: Duration = Duration::from_secs(8);
/// Time without a move by this node after which the penalty is reset.
const PENALTY_RESET_DELAY: Duration = Duration::from_mins(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BetterDirector {
    node: NodeId,
    criterion: Criterion,
    better_since: Mono,
    /// Since when the holder has needed its spare paths, if the difference began with that.
    on_spares_since: Option<Mono>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MoveAttempt {
    attempted_at: Mono,
    next_penalty: Duration,
}

/// One director's flap damping state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Damping {
    /// Interval between runs of a tracked item.
    pub(crate) track_interval: Duration,
    /// This director's promise, which is the longest cut that its profile tolerates.
    pub(crate) promise: Duration,
    holding_since: Option<Mono>,
    /// The director that has outranked this holder without interruption, if any.
    better_director: Option<BetterDirector>,
    last_move_attempt: Option<MoveAttempt>,
    /// Targets of recent moves that have not held the lease since, each with the time of the last attempt.
    unconfirmed_moves: BTreeMap<NodeId, Mono>,
    /// When each director last recovered from a fault.
    recovered_at: BTreeMap<NodeId, Mono>,
}

impl Damping {
    /// Creates the state for a director whose tracked items run every `track_interval`.
    #[must_use]
    pub(crate) fn new(track_interval: Duration) -> Self {
        Self { track_interval, ..Self::default() }
    }

    pub(crate) fn record_recovery(&mut self, now: Mono, node: NodeId) {
        self.recovered_at.insert(node, now);
    }

    /// Records that `node` holds the lease, so a move to it has succeeded.
    pub(crate) fn confirm_move(&mut self, node: NodeId) {
        self.unconfirmed_moves.remove(&node);
    }

    /// Returns when a handover to `node` last failed, if that was recent.
    pub(crate) fn last_failed_move_at(&self, now: Mono, node: NodeId) -> Option<Mono> {
        self.unconfirmed_moves.get(&node).copied().filter(|at| now.since(*at) < PENALTY_RESET_DELAY)
    }

    /// Resets the timers when this node does not hold under a lease.
    pub(crate) const fn released(&mut self) {
        (self.holding_since, self.better_director) = (None, None);
    }

    /// Returns whether the holder should move the VIPs to the `better` director now. A `true` result counts as an
    /// attempt, whatever its outcome.
    ///
    /// If the better director has confirmed that it does not share the fault, only flap damping delays the move.
    pub(crate) fn should_move_with(
        &mut self,
        now: Mono,
        better: Option<(NodeId, Criterion)>,
        is_confirmed: bool,
    ) -> bool {
        let held_for = now.since(*self.holding_since.get_or_insert(now));
        let previous = self.better_director.take();
        let Some((node, criterion)) = better else { return false };
        let unchanged = previous.filter(|it| it.node == node && it.criterion == criterion);
        let better_since = unchanged.map_or(now, |it| it.better_since);
        let on_spares_since = match criterion {
            Criterion::Voters => Some(better_since),
            // The loss of a registered network that carries VIPs shows in the paths first, and is still one fault.
            Criterion::AnyGroup | Criterion::Groups => {
                previous.filter(|it| it.node == node).and_then(|it| it.on_spares_since)
            }
            Criterion::Programs
            | Criterion::Drained
            | Criterion::Weights
            | Criterion::RealServers
            | Criterion::Log => None,
        };
        let since_last_attempt =
            self.last_move_attempt.map_or(Duration::MAX, |it| now.since(it.attempted_at));
        let penalty = self
            .last_move_attempt
            .filter(|_| since_last_attempt < PENALTY_RESET_DELAY)
            .map_or(Duration::ZERO, |it| it.next_penalty);
        let backoff = self.last_failed_move_at(now, node).map_or(Duration::ZERO, |_| penalty);
        let probation_passed = self
            .recovered_at
            .get(&node)
            .is_none_or(|at| now.since(*at) >= penalty.min(MAX_PROBATION));
        let has_persisted = |since: Mono, delay: Duration| {
            probation_passed && now.since(since) >= delay * u32::from(!is_confirmed) + backoff
        };
        let has_lost_registered_paths = on_spares_since
            .is_some_and(|since| has_persisted(since, CONFIRM_DELAY.max(self.promise)));
        let due = match criterion {
            Criterion::Voters => has_lost_registered_paths,
            Criterion::AnyGroup | Criterion::Groups | Criterion::Drained | Criterion::Log => {
                has_lost_registered_paths || has_persisted(better_since, CONFIRM_DELAY)
            }
            Criterion::Programs | Criterion::Weights => {
                has_persisted(better_since, CONFIRM_DELAY + self.track_interval)
            }
            Criterion::RealServers => {
                held_for >= HEALTH_CHECK_WARMUP
                    && since_last_attempt >= MIN_REAL_SERVER_MOVE_INTERVAL
            }
        };
        if due {
            self.unconfirmed_moves.insert(node, now);
            let next_penalty = (penalty * 2).clamp(MIN_PENALTY, MAX_PENALTY);
            self.last_move_attempt = Some(MoveAttempt { attempted_at: now, next_penalty });
        } else {
            self.better_director =
                Some(BetterDirector { node, criterion, better_since, on_spares_since });
        }
        due
    }
}
