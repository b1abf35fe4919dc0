//! Lets a new leader keep its lease while slow disks commit its first entry. Another election would only need more
//! writes. A leader whose own disk hangs, or that cannot reach a majority, gives up as usual.

use std::future::ready;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lvsmesh_core::lease::{Input, MAX_FIRST_COMMIT_WAIT};
use tokio::time::{sleep, timeout};

use crate::fleet::calls::ping::responds_to_ping;
use crate::fleet::handle::FleetHandle;
use crate::raft::RaftStatus;

/// Shorter than a leader's patience with any timing.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Runs until the Raft thread ends.
pub(crate) async fn run(fleet: FleetHandle) {
    let mut status = fleet.raft.status.clone();
    let is_waiting = |status: &RaftStatus| status.leading && !status.is_up_to_date;
    while let Ok(term) = status.wait_for(is_waiting).await.map(|status| status.term) {
        let confirm_progress = async {
            drop(timeout(MAX_FIRST_COMMIT_WAIT, report_while_commit_is_possible(&fleet)).await);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            _ = status.wait_for(|it| it.term != term || !is_waiting(it)) => {}
            () = confirm_progress => {}
        }
    }
}

async fn report_while_commit_is_possible(fleet: &FleetHandle) {
    loop {
        sleep(CHECK_INTERVAL).await;
        // The Raft thread responds only between writes.
        if fleet.raft.last_log_position().await.is_some() && reaches_majority(fleet).await {
            fleet.lease.inputs.send(Input::CommitPending);
        }
    }
}

async fn reaches_majority(fleet: &FleetHandle) -> bool {
    let (state, voters) = (fleet.applied_state(), fleet.raft.status.borrow().voters.clone());
    let others = voters.iter().filter(|id| **id != fleet.identity.id);
    let pings: FuturesUnordered<_> =
        others.filter_map(|id| Some(responds_to_ping(fleet, state.member(*id)?))).collect();
    let needed = voters.len() / 2;
    pings.filter(|has_responded| ready(*has_responded)).take(needed).count().await == needed
}
