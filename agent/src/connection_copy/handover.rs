//! Hands the connections over before a planned move. A failover after a fault never waits for this.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::status::CopyState;
use tokio::time::timeout;

use super::Shared;
use super::link::Link;
use super::standby_state::StandbyState;

/// The longest wait for a successor's copy. A stopping agent has 4 s for the whole move.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest wait for the newest records.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(750);
/// A table is copied once more if that takes no longer. That ends the entries whose end the stream did not show.
const MAX_REFRESH_TIME: Duration = Duration::from_millis(500);

impl Shared {
    /// Waits until `successor` has the connections of these VIP `groups`, or for a few seconds at most. The groups must
    /// be released right afterwards. Returns whether it has them all.
    pub(crate) async fn hand_over(&self, successor: NodeId, groups: &BTreeSet<String>) -> bool {
        if self.roles.borrow().held.is_disjoint(groups) {
            return false;
        }
        let _is_late = timeout(CATCH_UP_TIMEOUT, self.catch_up(successor)).await;
        let Some(link) = self.link_to(successor) else { return false };
        let groups = groups & link.groups();
        let reason = match timeout(FLUSH_TIMEOUT, link.hand_over(&groups)).await {
            Ok(Ok(())) => None,
            Ok(Err(shortfall)) => Some(shortfall.reason().to_owned()),
            Err(_) => Some("timed out".to_owned()),
        };
        if let Some(reason) = &reason {
            tracing::warn!(reason, "the successor may lack the newest connections");
        }
        self.moved_at.send_replace(Some(raw_now()));
        reason.is_none()
            && self.standbys.borrow().get(&successor).is_some_and(StandbyState::has_everything)
    }

    async fn catch_up(&self, successor: NodeId) {
        let was_complete = self.state_of(successor) == Some(CopyState::Complete);
        if was_complete && let Some(link) = self.link_to(successor) {
            link.refresh(MAX_REFRESH_TIME).await;
        }
        let mut standbys = self.standbys.subscribe();
        let settled =
            standbys.wait_for(|all| !all.get(&successor).is_some_and(StandbyState::may_catch_up));
        let _sender_is_in_self = settled.await.is_ok();
    }

    /// Sends the records of the connections that were opened during a move. Call it before the agent stops.
    pub(crate) async fn send_last_records(&self) {
        let links: Vec<Arc<Link>> =
            self.standbys.borrow().values().filter_map(|it| it.link.clone()).collect();
        let no_groups = BTreeSet::new();
        let all = join_all(links.iter().map(|link| link.hand_over(&no_groups)));
        let _results = timeout(FLUSH_TIMEOUT, all).await;
    }

    fn link_to(&self, standby: NodeId) -> Option<Arc<Link>> {
        self.standbys.borrow().get(&standby)?.link.clone()
    }
}
