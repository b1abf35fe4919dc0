//! Lets the voters test their disks now, for an answer that depends on them.

use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_proto::internal::v1::SyncLogRequest;
use tokio::time::timeout;

use crate::fleet::calls::ping::responds_to_ping;
use crate::fleet::handle::FleetHandle;
use crate::raft::HUNG_WRITE_TIMEOUT;

/// Returns when each reachable voter has written, or has a status that shows a failed or hung write.
pub(crate) async fn test_voter_disks(fleet: &FleetHandle) {
    let state = fleet.applied_state();
    let voters = fleet.raft.status.borrow().voters_of(&state);
    let silent = &state.events().reported_state().silent;
    let voters = voters.iter().filter(|id| !silent.contains(id));
    let tests = voters.filter_map(|id| state.member(*id)).map(async |member| {
        if member.id == fleet.identity.id {
            fleet.raft.sync().await;
        } else if responds_to_ping(fleet, member).await {
            drop(fleet.channels.peer_client(member).sync_log(SyncLogRequest {}).await);
        }
    });
    drop(timeout(HUNG_WRITE_TIMEOUT + Duration::from_millis(300), join_all(tests)).await);
}
