//! Released entry points of tasks that now take their own senders. Their results were never readable from outside.

use std::time::Duration;

use lvsmesh_core::kernel_planner::Interfaces;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::controllers::director_ranking::rank_directors;
use crate::controllers::uplinks::probe_uplinks;
use crate::controllers::vip_handover::Handover;
use crate::fleet::local::local_service_health::{Observer, UplinkSenders};
use crate::lease::{LeaseHandle, queue};
use crate::raft::RaftHandle;

pub async fn run_uplink_probes(
    raft: RaftHandle,
    interfaces: Interfaces,
    observer: Observer,
    shutdown: CancellationToken,
) {
    // The released signature has no lease thread, so its commands go nowhere.
    let Ok((inputs, _)) = queue() else { return };
    let lease = LeaseHandle {
        inputs,
        tenure: watch::Sender::default().subscribe(),
        set_tenures: watch::Sender::default().subscribe(),
        outlook: watch::Sender::default().subscribe(),
        takeover: watch::Sender::default().subscribe(),
        counters: Default::default(),
        favoured: Default::default(),
    };
    shutdown
        .run_until_cancelled(probe_uplinks(
            raft,
            lease,
            interfaces,
            observer,
            UplinkSenders::default(),
        ))
        .await;
}

pub async fn run_director_ranking(
    handover: Handover,
    _track_interval: Duration,
    shutdown: CancellationToken,
) {
    shutdown.run_until_cancelled(rank_directors(handover, watch::Sender::default())).await;
}
