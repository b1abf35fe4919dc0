//! The leader's memory of joins: those in progress, and those that it refused because a member has the name.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use lvsmesh_core::model::Member;
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// Time for which a warning remains after the last attempt. A waiting agent retries every 10 s.
const REFUSAL_TTL: Duration = Duration::from_mins(1);

/// Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct JoinTracker(Arc<Mutex<Joins>>);

#[derive(Debug, Default)]
struct Joins {
    /// A lock for each name under which a join is in progress.
    in_progress: BTreeMap<String, Weak<AsyncMutex<()>>>,
    /// By member name: the address of the machine that was last refused, and when.
    refused: BTreeMap<String, (SocketAddr, Instant)>,
}

impl JoinTracker {
    /// Waits until no other join under `name` is in progress. Otherwise two machines could both find the name unused,
    /// and the second would replace the first.
    pub(crate) async fn lock_name(&self, name: &str) -> OwnedMutexGuard<()> {
        self.name_mutex(name).lock_owned().await
    }

    fn name_mutex(&self, name: &str) -> Arc<AsyncMutex<()>> {
        let mut joins = self.lock();
        joins.in_progress.retain(|_, mutex| mutex.strong_count() > 0);
        let mutex = joins.in_progress.get(name).and_then(Weak::upgrade).unwrap_or_default();
        joins.in_progress.insert(name.to_owned(), Arc::downgrade(&mutex));
        mutex
    }

    pub(crate) fn record_refusal(&self, name: &str, address: SocketAddr, now: Instant) {
        let mut joins = self.lock();
        joins.refused.retain(|_, (_, at)| now.duration_since(*at) < REFUSAL_TTL);
        joins.refused.insert(name.to_owned(), (address, now));
    }

    /// Returns a warning for each recently refused machine that has not joined since, under any name.
    pub(crate) fn warnings(&self, state: &State, now: Instant) -> Vec<NodeFault> {
        let joins = self.lock();
        let recent =
            joins.refused.iter().filter(|(_, (_, at))| now.duration_since(*at) < REFUSAL_TTL);
        recent
            .filter(|(_, (address, _))| state.members().all(|it| it.grpc != *address))
            .filter_map(|(name, (address, _))| {
                let Member { grpc, .. } = state.member_by_name(name)?;
                Some(node_fault!(
                    DuplicateName(name, address),
                    "refusing a second machine named {name} at {address}, because that node is at {grpc}; rename the \
                     second machine, or run `lvsctl node remove {name}` if it is the replacement"
                ))
            })
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, Joins> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use lvsmesh_core::command::Candidate;
    use lvsmesh_core::model::Role;

    use super::*;
    use lvsmesh_core::node_fault::sentences;

    fn address(last_octet: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, last_octet], 7400))
    }

    fn fleet_with_member_at(grpc: SocketAddr) -> State {
        let (name, roles) = ("lvs-1".into(), [Role::Director].into());
        State::init("web", Candidate { name, roles, addresses: vec![grpc.ip()], grpc, lease: grpc })
    }

    #[test]
    fn refusal_is_reported_until_the_attempts_stop_or_the_machine_is_admitted() {
        let (joins, now) = (JoinTracker::default(), Instant::now());
        let state = fleet_with_member_at(address(1));
        joins.record_refusal("lvs-1", address(9), now);
        let warning = sentences(&joins.warnings(&state, now + REFUSAL_TTL / 2)).concat();
        assert!(warning.contains("named lvs-1 at 192.0.2.9:7400"), "{warning}");
        assert_eq!(joins.warnings(&state, now + REFUSAL_TTL), []);
        assert_eq!(joins.warnings(&fleet_with_member_at(address(9)), now), []);
    }

    #[test]
    fn only_joins_under_the_same_name_wait_for_each_other() {
        let joins = JoinTracker::default();
        let try_lock = |name: &str| joins.lock_name(name).now_or_never();
        let first = try_lock("lvs-1");
        assert!(first.is_some() && try_lock("lvs-1").is_none() && try_lock("lvs-2").is_some());
        drop(first);
        assert!(try_lock("lvs-1").is_some());
    }
}
