//! Copies the results that a holder has read without a quorum to the nodes that may succeed it. Otherwise a returning
//! director would serve the last committed real servers until its own first read, and for as long as that fails.

use std::time::Duration;

use lvsmesh_core::command::{Command, SourceStatus};
use lvsmesh_core::model::{Member, Pool, PoolSource};
use tokio::time::sleep;

use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::node_status::{successful_responses, uncommitted_discovery};

/// Shorter than the time for which a returning director leaves the election to the holder.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps a standby's copy current while there is no leader. Never returns.
pub(super) async fn follow_holder(fleet: &FleetHandle) {
    let mut status = fleet.raft.status.clone();
    while status.wait_for(|it| it.leader.is_none() && it.is_voter()).await.is_ok() {
        let is_standby = || !fleet.serving.is_leader_or_any_holder();
        if is_standby()
            && fleet.applied_state().member(fleet.identity.id).is_some_and(Member::is_director)
        {
            adopt(fleet, |response| is_standby() && response.holds_any_set()).await;
        }
        sleep(POLL_INTERVAL).await;
    }
    std::future::pending::<()>().await;
}

/// Takes the previous holder's results as the starting point of this node's reads, unless it has its own.
pub(super) async fn take_over(fleet: &FleetHandle) {
    if !fleet.serving.has_uncommitted_discovery() {
        adopt(fleet, |_| true).await;
    }
}

async fn adopt(fleet: &FleetHandle, is_source: impl Fn(&MemberReport) -> bool) {
    let is_listed = |pool: &Pool| matches!(pool.source, PoolSource::Listed(_));
    if fleet.applied_state().document().pools.iter().all(is_listed) {
        return;
    }
    let (responses, state) = (fleet.query_directors().await, fleet.serving.state());
    let sources = successful_responses(&responses)
        .filter(|(id, it)| *id != fleet.identity.id && is_source(it));
    let with_results =
        sources.map(|(_, it)| it).filter(|it| uncommitted_discovery(it).next().is_some());
    let Some(response) = with_results.max_by_key(|it| it.holds_any_set()) else { return };
    let has_same_document = response.status.revision == state.revision();
    let has_own_results = fleet.serving.has_uncommitted_discovery();
    for result in
        uncommitted_discovery(response).filter(|it| state.discovered(&it.pool) != Some(it))
    {
        // An entry that the other director has not seen may be newer than anything but a source's current answer.
        let is_current = response.holds_any_set() && result.status == SourceStatus::Synced;
        // A director that has just lost a split may have read the source while the winner could not.
        let is_newer = response.applied >= state.applied()
            && !(*fleet.serving.has_served_alone.borrow() && has_own_results);
        if has_same_document && (is_current || is_newer) {
            let _number = fleet.serving.apply_locally(Command::Discovered(result));
        }
    }
}
