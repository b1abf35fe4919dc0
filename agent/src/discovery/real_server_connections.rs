//! Finds the real servers that still have connections, to decide when a draining one can leave its pool.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::SocketAddr;

use futures_util::future::join_all;
use lvsmesh_core::command::{Announcement, Route};
use lvsmesh_core::kernel_planner::service_keys;
use lvsmesh_core::model::Protocol;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_core::routed_vips::directors;
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_proto::v1;
use tokio::time::timeout;

use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::lease::Tenure;

pub(super) trait ConnectionTracker: Clone + Send + Sync + 'static {
    /// Returns all real servers that have connections, or `None` if that cannot be determined now.
    fn real_servers_in_use(&self) -> impl Future<Output = Option<BTreeSet<SocketAddr>>> + Send;
}

/// Reads the local IPVS table, which on the holder has all connections except those of routed VIP groups. The result is
/// unknown while this node does not hold the VIPs.
impl ConnectionTracker for FleetHandle {
    async fn real_servers_in_use(&self) -> Option<BTreeSet<SocketAddr>> {
        let is_holder = matches!(*self.lease.tenure.borrow(), Tenure::Holding { .. });
        let listing = match Ipvs::open().await {
            Ok(mut ipvs) if is_holder => ipvs.list().await.ok()?,
            // Without IPVS support, a fleet has no holder and no connections.
            Err(KernelError::IpvsMissing) if self.find_holder().await.is_none() => {
                return Some(BTreeSet::new());
            }
            Ok(_) | Err(_) => return None,
        };
        let counters = listing.counters.into_iter();
        let used = counters.filter(|((service, _), counters)| {
            // The kernel counts all UDP connections as inactive. Inactive TCP connections are closing.
            let is_udp = matches!(service, ServiceKey::Address { protocol: Protocol::Udp, .. });
            counters.active > 0 || (is_udp && counters.inactive > 0)
        });
        Some(
            used.map(|((_, real_server), _)| real_server)
                .chain(servers_in_use_on_other_directors(self).await?)
                .collect(),
        )
    }
}

/// Returns the real servers that other directors have connections to for routed groups. Skips a drained or unreachable
/// director if another is ready, because it then has no traffic.
async fn servers_in_use_on_other_directors(fleet: &FleetHandle) -> Option<Vec<SocketAddr>> {
    const UDP: u32 = 17;
    let state = fleet.applied_state();
    let document = state.document();
    let routed = document
        .services
        .iter()
        .filter_map(|it| Some(service_keys(it, document.routed_group(it)?)));
    let keys: BTreeSet<ServiceKey> = routed.flatten().collect();
    let mut others = BTreeMap::new();
    for vip in document.routed() {
        let has_ready = directors(&state, vip)
            .any(|it| !it.drained && it.route.is_some_and(Route::is_dependable));
        for it in directors(&state, vip).filter(|it| it.member.id != fleet.identity.id) {
            let replaced = has_ready && (it.drained || it.route.is_none());
            if !replaced && it.route?.announcement != Announcement::Withdrawn {
                others.insert(it.member.id, it.member);
            }
        }
    }
    let context = CallContext::for_node(&fleet.identity.name);
    let tables = others.values().map(async |member| {
        let (mut control, request) = (
            fleet.channels.control_client(*member),
            v1::ListIpvsRequest { node: member.name.clone() },
        );
        Some(
            timeout(fleet.timeouts.answer, control.list_ipvs(context.request(request)))
                .await
                .ok()?
                .ok()?
                .into_inner()
                .services,
        )
    });
    let mut used = Vec::new();
    for table in join_all(tables).await {
        for service in table?
            .iter()
            .filter(|it| ServiceKey::try_from(*it).is_ok_and(|key| keys.contains(&key)))
        {
            let open = service
                .destinations
                .iter()
                .filter(|it| it.active > 0 || (service.protocol == UDP && it.inactive > 0));
            used.extend(open.filter_map(|it| {
                Some(SocketAddr::new(it.address.parse().ok()?, it.port.try_into().ok()?))
            }));
        }
    }
    Some(used)
}
