//! Decides when the drain of a removed real server ends, whether its discovery source or a change has removed it.
//!
//! Only the leader keeps the times, so they start again with a new leader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use crate::command::RemovalId;
use crate::model::{Pool, text};
use crate::state::State;
use crate::time::Mono;

/// Minimum drain time, so that weight 0 reaches every kernel and the last new connections show in its counters.
const MIN_DRAIN_TIME: Duration = Duration::from_secs(2);

/// Interval for re-evaluating draining and flapping real servers.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Returns when to look at a draining real server again, or `None` if its drain has ended. `in_use` has the real
/// servers with open connections, or is `None` if unknown.
pub(super) fn next_drain_check(
    server: SocketAddr,
    since: Mono,
    limit: Duration,
    in_use: Option<&BTreeSet<SocketAddr>>,
    now: Mono,
) -> Option<Mono> {
    let elapsed = now.since(since);
    let is_idle = in_use.is_some_and(|in_use| !in_use.contains(&server));
    let has_ended = elapsed >= limit || (is_idle && elapsed >= MIN_DRAIN_TIME);
    (!has_ended).then(|| now.after(RECHECK_INTERVAL).min(since.after(limit)))
}

/// When the leader first saw each of the [removals](State::removals).
#[derive(Debug, Default)]
pub struct RemovalTimers(BTreeMap<RemovalId, Mono>);

impl RemovalTimers {
    /// Returns the drains that have ended, and when to look at the others again. `in_use` has the real servers with
    /// open connections in the `counted` pools, or is `None` if unknown.
    pub fn evaluate(
        &mut self,
        state: &State,
        counted: &BTreeSet<&str>,
        in_use: Option<&BTreeSet<SocketAddr>>,
        now: Mono,
    ) -> (Vec<RemovalId>, Option<Mono>) {
        let known = std::mem::take(&mut self.0);
        let (mut ended, mut checks) = (Vec::new(), Vec::new());
        for removal in state.removals() {
            let id = removal.id();
            let since = known.get(&id).copied().unwrap_or(now);
            let in_use = in_use.filter(|_| counted.contains(id.pool.as_str()));
            match next_drain_check(id.real_server, since, removal.drain.limit(), in_use, now) {
                Some(check) => checks.push(check),
                None => ended.push(id.clone()),
            }
            self.0.insert(id, since);
        }
        (ended, checks.into_iter().min())
    }
}

/// Returns why a real server is in `pool` only for its open connections, if it is.
#[must_use]
pub fn unlisted_reason(state: &State, pool: &Pool, server: SocketAddr) -> Option<String> {
    if let Some(removal) = state.removal(&pool.name, server) {
        let (revision, limit) = (removal.revision, text::duration(removal.drain.limit()));
        return Some(format!("revision {revision} removed it, and it drains for up to {limit}"));
    }
    let reason = if pool.has_maintenance_mode() {
        "it has left the source, or is in maintenance mode"
    } else {
        "it has left the source"
    };
    state.discovered(&pool.name)?.unlisted.contains(&server).then(|| reason.to_owned())
}
