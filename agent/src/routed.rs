//! Announces routed VIP groups. Runs on directors.
//!
//! *In*: the reconciler's rounds, the leader's answers, tracked programs and the routing daemon's sessions. *Out*: addresses on three dummy devices, and
//! reports to the leader. [`lvsmesh_core::routed`] decides. Stopping removes nothing: a quick restart moves no traffic.

mod addresses;
mod bird;
mod daemon;
mod frr;
pub(crate) mod leader_reports;
mod order;
mod packet_rates;
mod shared;

use lvsmesh_core::routed::Freshness;
use lvsmesh_kernel::clock::raw_now;
pub(crate) use shared::RoutedVips;
use shared::Shared;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(task: RoutedVips, shutdown: CancellationToken) {
    let shared = Shared {
        task,
        freshness: watch::Sender::new(Freshness::new(raw_now())),
        exports: watch::Sender::default(),
        unordered: watch::Sender::default(),
    };
    let work = async {
        tokio::join!(
            addresses::keep(&shared),
            leader_reports::send(&shared),
            daemon::follow(&shared),
            order::follow(&shared),
            packet_rates::measure(&shared),
        )
    };
    shutdown.run_until_cancelled(work).await;
}
