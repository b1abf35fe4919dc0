//! Announces routed VIP groups. Runs on directors.
//!
//! The inputs are the reconciler's rounds, the leader's responses, tracked items and the routing daemon's sessions. The
//! outputs are addresses on three dummy devices and route reports to the leader. [`lvsmesh_core::routed_vips`] makes
//! the decisions. Stopping removes nothing, so a quick restart moves no traffic.

mod addresses;
mod bgp_session_monitor;
mod bird;
mod director_heartbeat;
mod frr;
mod hash_scheduler_sync;
mod packet_rates;
mod task_context;

use lvsmesh_core::routed_vips::Freshness;
use lvsmesh_kernel::clock::raw_now;
use task_context::RoutedContext;
pub(crate) use task_context::RoutedVips;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Runs all loops for routed VIP groups until `shutdown` is cancelled.
pub(crate) async fn run(handles: RoutedVips, shutdown: CancellationToken) {
    let shared = RoutedContext {
        handles,
        kernel_freshness: watch::Sender::new(Freshness::new(raw_now())),
        is_frr_10_or_later: watch::Sender::default(),
        exports: watch::Sender::default(),
        order_confirmed_by_group: watch::Sender::default(),
    };
    let work = async {
        tokio::join!(
            addresses::maintain_addresses(&shared),
            director_heartbeat::send_heartbeats(&shared),
            bgp_session_monitor::poll_sessions(&shared),
            hash_scheduler_sync::sync_real_server_order(&shared),
            packet_rates::measure_packet_rates(&shared),
        )
    };
    shutdown.run_until_cancelled(work).await;
}
