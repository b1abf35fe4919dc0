//! Announces routed VIP groups. Runs on directors.
//!
//! *In*: the reconciler's rounds, the leader's answers, tracked programs and the routing daemon's sessions. *Out*: addresses on three dummy devices, and
//! reports to the leader. [`lvsmesh_core::routed_vips`] decides. Stopping removes nothing: a quick restart moves no traffic.

mod addresses;
mod bgp_session_monitor;
mod bird;
pub(crate) mod director_heartbeat;
mod frr;
mod hash_scheduler_sync;
mod packet_rates;
mod task_context;

use lvsmesh_core::routed_vips::Freshness;
use lvsmesh_kernel::clock::raw_now;
pub(crate) use task_context::RoutedVips;
use task_context::Shared;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(task: RoutedVips, shutdown: CancellationToken) {
    let shared = Shared {
        task,
        freshness: watch::Sender::new(Freshness::new(raw_now())),
        frr_10: watch::Sender::default(),
        exports: watch::Sender::default(),
        unordered: watch::Sender::default(),
    };
    let work = async {
        tokio::join!(
            addresses::keep(&shared),
            director_heartbeat::send(&shared),
            bgp_session_monitor::follow(&shared),
            hash_scheduler_sync::follow(&shared),
            packet_rates::measure(&shared),
        )
    };
    shutdown.run_until_cancelled(work).await;
}
