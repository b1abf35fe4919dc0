//! Delays a move to a better director until the difference has lasted. After recent moves, a director that has just
//! recovered or has failed to take over waits longer. One that has stayed healthy never does.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Criterion;
use crate::model::NodeId;
use crate::time::Mono;

/// A fault that all directors share reaches them within this time of each other.
pub const CONFIRM: Duration = Duration::from_millis(700);

/// Real servers count once the holder has held for so long: its own first health checks have decided by then.
const SETTLED: Duration = Duration::from_secs(60);

/// Between two moves because of real servers. Each director may reach a different half.
const REAL_SERVERS_PAUSE: Duration = Duration::from_secs(300);

/// The penalty after one move. It doubles with each further one.
const FIRST_PENALTY: Duration = Duration::from_secs(2);
const LONGEST_PENALTY: Duration = Duration::from_secs(32);

/// The longest that a recovered director must have been healthy. Clients may be failing meanwhile.
const LONGEST_PROBATION: Duration = Duration::from_secs(8);
/// The penalty ends when this node has made no move for so long.
const CALM: Duration = Duration::from_secs(120);

/// One director's memory of its moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damping {
    /// Between two runs of a tracked program.
    pub(crate) track_interval: Duration,
    holding_since: Option<Mono>,
    /// Who has been better at every look, why, and since when.
    better: Option<(NodeId, Criterion, Mono)>,
    /// When this node last tried to move, and the penalty for the next try.
    moved: Option<(Mono, Duration)>,
    /// The targets of recent moves that have not been seen to hold since, and when each was last tried.
    awaited: BTreeMap<NodeId, Mono>,
    /// When each director last recovered from a fault.
    recoveries: BTreeMap<NodeId, Mono>,
}

impl Damping {
    /// For a director whose tracked programs run at that interval.
    #[must_use]
    pub const fn new(track_interval: Duration) -> Self {
        Self {
            track_interval,
            holding_since: None,
            better: None,
            moved: None,
            awaited: BTreeMap::new(),
            recoveries: BTreeMap::new(),
        }
    }

    pub(crate) fn recovered(&mut self, now: Mono, node: NodeId) {
        self.recoveries.insert(node, now);
    }

    /// That director holds the lease.
    pub(crate) fn arrived(&mut self, node: NodeId) {
        self.awaited.remove(&node);
    }

    /// When a handover to that director last failed, if that was recent.
    pub(crate) fn last_failure(&self, now: Mono, node: NodeId) -> Option<Mono> {
        self.awaited.get(&node).copied().filter(|at| now.since(*at) < CALM)
    }

    /// This node does not hold under a lease.
    pub const fn released(&mut self) {
        (self.holding_since, self.better) = (None, None);
    }

    /// This node holds, and that director is better. Returns whether to move now, which counts as a move whatever comes of it.
    pub fn look(&mut self, now: Mono, better: Option<(NodeId, Criterion)>) -> bool {
        let held = now.since(*self.holding_since.get_or_insert(now));
        let before = self.better.take();
        let Some((node, criterion)) = better else { return false };
        let same = before.filter(|(known, why, _)| (*known, *why) == (node, criterion));
        let since = same.map_or(now, |(.., since)| since);
        let calm = self.moved.map_or(Duration::MAX, |(at, _)| now.since(at));
        let penalty = self.moved.filter(|_| calm < CALM).map_or(Duration::ZERO, |(_, it)| it);
        let backoff = self.last_failure(now, node).map_or(Duration::ZERO, |_| penalty);
        let proven = self
            .recoveries
            .get(&node)
            .is_none_or(|at| now.since(*at) >= penalty.min(LONGEST_PROBATION));
        let lasted = |delay: Duration| proven && now.since(since) >= delay + backoff;
        let due = match criterion {
            Criterion::AnyGroup | Criterion::Groups | Criterion::Drained | Criterion::Log => {
                lasted(CONFIRM)
            }
            Criterion::Programs | Criterion::Weights => lasted(CONFIRM + self.track_interval),
            Criterion::RealServers => held >= SETTLED && calm >= REAL_SERVERS_PAUSE,
        };
        if due {
            self.awaited.insert(node, now);
            self.moved = Some((now, (penalty * 2).clamp(FIRST_PENALTY, LONGEST_PENALTY)));
        } else {
            self.better = Some((node, criterion, since));
        }
        due
    }
}
