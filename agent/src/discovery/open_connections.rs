//! Which real servers still have connections, so that one that leaves its pool can go.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::SocketAddr;

use lvsmesh_core::model::Protocol;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::Ipvs;

use crate::fleet::handle::FleetHandle;
use crate::lease::Tenure;

/// Knows who has connections.
pub(super) trait Usage: Clone + Send + Sync + 'static {
    /// All real servers that have some; `None` if that cannot be told now.
    fn in_use(&self) -> impl Future<Output = Option<BTreeSet<SocketAddr>>> + Send;
}

/// The leader holds the VIPs, so that its own table has all connections. While it does not, nobody knows.
impl Usage for FleetHandle {
    async fn in_use(&self) -> Option<BTreeSet<SocketAddr>> {
        let holds = matches!(*self.lease.tenure.borrow(), Tenure::Holding { .. });
        let listing = match Ipvs::open().await {
            Ok(mut ipvs) if holds => ipvs.list().await.ok()?,
            // A fleet whose machines cannot forward has no holder, and no connections.
            Err(KernelError::IpvsMissing) if self.holder().await.is_none() => {
                return Some(BTreeSet::new());
            }
            Ok(_) | Err(_) => return None,
        };
        let counters = listing.counters.into_iter();
        let used = counters.filter(|((service, _), counters)| {
            // The kernel counts those of UDP as inactive, and for TCP those that are closing.
            let datagrams = matches!(service, ServiceKey::Address { protocol: Protocol::Udp, .. });
            counters.active > 0 || (datagrams && counters.inactive > 0)
        });
        Some(used.map(|((_, real_server), _)| real_server).collect())
    }
}
