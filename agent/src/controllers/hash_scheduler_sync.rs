//! Keeps the real servers of services with hash schedulers in the holder's order, so that a failover maps each
//! connection to the same real server.
//!
//! Runs on standbys, which receive no client traffic. Compares this kernel's order with the holder's, and sends the
//! reconciler the real servers to reinsert. [`lvsmesh_core::plan::hash_schedulers`] explains why the order matters, and
//! computes what to reinsert.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::model::Member;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_core::plan::hash_schedulers::{order_digest, servers_to_reinsert};
use lvsmesh_core::routed_vips::OrderRank;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::{KernelError, chain};
use lvsmesh_proto::internal::v1::{OrderRequest, OrderResponse, OrderedService};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::fleet::handle::FleetHandle;
use crate::fleet::route_announcement_status::OwnRoutes;
use crate::lease::Tenure;
use crate::reconcile::{NodeReport, ReorderRequest, RoutedRound};
use crate::transport::channels::one_line;

/// Interval between comparisons of the real server order with the holder's. The order changes when real servers are
/// added or removed, and reading it costs the holder one request per hashed service.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);

/// The real servers of each service, in the kernel's order.
type RealServerOrders = BTreeMap<ServiceKey, Vec<SocketAddr>>;

/// Dependencies of the task that synchronizes the order of real servers.
#[derive(Clone, Debug)]
pub struct HashOrder {
    pub(crate) fleet: FleetHandle,
    pub(crate) node_report: watch::Receiver<NodeReport>,
    pub(crate) routed_rounds: watch::Receiver<Option<RoutedRound>>,
    pub(crate) routes: watch::Receiver<OwnRoutes>,
}

/// The result of comparing this kernel's order of real servers with another director's.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// How authoritative the other director's order is. The holder's counts as that of a ready director.
    pub(crate) rank: OrderRank,
    /// By service: the real servers to reinsert to get the other director's order.
    pub(crate) reinsertions: Vec<(ServiceKey, Vec<SocketAddr>)>,
}

impl Comparison {
    /// Instructs the reconciler to copy the other director's order.
    pub(crate) async fn adopt_order(self, reconciler: &mpsc::Sender<ReorderRequest>) {
        for (service, real_servers) in self.reinsertions {
            // The reconciler ends only with the agent.
            drop(reconciler.send(ReorderRequest { service, real_servers }).await);
        }
    }
}

/// Periodically makes the reconciler reinsert real servers that are out of order, until `shutdown` is cancelled.
pub async fn run(
    task: HashOrder,
    reconciler: mpsc::Sender<ReorderRequest>,
    shutdown: CancellationToken,
) {
    let follow = async {
        loop {
            sleep(COMPARE_INTERVAL).await;
            if let Err(fault) = sync_with_holder(&task, &reconciler).await {
                tracing::warn!(%fault, "cannot compare the order of real servers with the holder's; a failover may remap some connections");
            }
        }
    };
    shutdown.run_until_cancelled(follow).await;
}

/// Compares this kernel's order with the holder's once, and adopts the holder's order.
async fn sync_with_holder(
    task: &HashOrder,
    reconciler: &mpsc::Sender<ReorderRequest>,
) -> Result<(), String> {
    if *task.fleet.lease.tenure.borrow() != Tenure::None {
        return Ok(());
    }
    let Some(leader) = remote_leader(&task.fleet) else { return Ok(()) };
    if let Some(comparison) = compare_order(task, &leader, None).await?
        && comparison.rank == OrderRank::Ready
    {
        comparison.adopt_order(reconciler).await;
    }
    Ok(())
}

/// Compares this kernel's order with `other`'s, for the services of `routed_group`, or else of all non-routed groups.
/// Returns `None` if `other` times out or is too old.
pub(crate) async fn compare_order(
    task: &HashOrder,
    other: &Member,
    routed_group: Option<&str>,
) -> Result<Option<Comparison>, String> {
    let round = task.routed_rounds.borrow().clone();
    let tables = round.iter().flat_map(|round| &round.tables);
    let groups: BTreeMap<&ServiceKey, &str> = tables
        .flat_map(|(group, table)| table.services.iter().map(|key| (key, group.as_str())))
        .collect();
    let own_orders = read_kernel_orders(task, |key| groups.get(key).copied() == routed_group)
        .await
        .map_err(|error| chain(&error))?;
    if own_orders.is_empty() {
        return Ok(Some(Comparison { rank: OrderRank::Ready, reinsertions: Vec::new() }));
    }
    let services = own_orders.iter().map(|(key, order)| encode_order_digest(key, order)).collect();
    let request =
        OrderRequest { services, routed_group: routed_group.unwrap_or_default().to_owned() };
    let mut peer = task.fleet.channels.peer_client(other);
    let response = match timeout(task.fleet.timeouts.answer, peer.order(request)).await {
        Ok(Ok(response)) => response.into_inner(),
        // The peer runs an older version, until it is upgraded.
        Ok(Err(status)) if status.code() == Code::Unimplemented => return Ok(None),
        Ok(Err(status)) => return Err(format!("{}: {}", other.name, one_line(&status))),
        // The peer may be about to be replaced. The comparison is retried soon.
        Err(_) => return Ok(None),
    };
    let rank = if routed_group.map_or(response.holding, |_| response.ready) {
        OrderRank::Ready
    } else if response.was_ready {
        OrderRank::WasReady
    } else {
        OrderRank::NeverReady
    };
    Ok(Some(Comparison { rank, reinsertions: plan_reinsertions(&own_orders, &response.services) }))
}

/// Returns the Raft leader, which should be the holder, unless that is this node.
fn remote_leader(fleet: &FleetHandle) -> Option<Member> {
    let leader = fleet.raft.status.borrow().leader?;
    fleet.applied_state().member(leader).filter(|member| member.id != fleet.identity.id).cloned()
}

/// Returns, by service, the real servers to reinsert to get the holder's order.
fn plan_reinsertions(
    own_orders: &RealServerOrders,
    holder_services: &[OrderedService],
) -> Vec<(ServiceKey, Vec<SocketAddr>)> {
    let holder_services: BTreeMap<&str, &OrderedService> =
        holder_services.iter().map(|service| (service.service.as_str(), service)).collect();
    own_orders
        .iter()
        .filter_map(|(key, order)| {
            let wanted = &holder_services.get(key.to_string().as_str())?.real_servers;
            let wanted: Vec<SocketAddr> =
                wanted.iter().filter_map(|address| address.parse().ok()).collect();
            let reinsert = servers_to_reinsert(order, &wanted);
            (!reinsert.is_empty()).then_some((*key, reinsert))
        })
        .collect()
}

/// Handles another director's `Order` request, as the holder or for a routed VIP group.
///
/// # Errors
///
/// If the order cannot be read from the kernel.
pub async fn handle_order_request(
    task: &HashOrder,
    request: &OrderRequest,
) -> Result<OrderResponse, KernelError> {
    let holding = matches!(*task.fleet.lease.tenure.borrow(), Tenure::Holding { .. });
    if !holding && request.routed_group.is_empty() {
        return Ok(OrderResponse::default());
    }
    let rank = task.routes.borrow().order_rank(&request.routed_group);
    let requested: BTreeSet<&String> = request.services.iter().map(|it| &it.service).collect();
    let own_orders = read_kernel_orders(task, |key| requested.contains(&key.to_string())).await?;
    Ok(OrderResponse {
        holding,
        services: services_with_different_order(&own_orders, request),
        ready: rank == OrderRank::Ready,
        was_ready: rank >= OrderRank::WasReady,
    })
}

/// Returns the services whose order differs from the digest in `request`.
fn services_with_different_order(
    own_orders: &RealServerOrders,
    request: &OrderRequest,
) -> Vec<OrderedService> {
    let requested_digests: BTreeMap<&str, u64> =
        request.services.iter().map(|service| (service.service.as_str(), service.digest)).collect();
    own_orders
        .iter()
        .filter(|(key, order)| {
            requested_digests
                .get(key.to_string().as_str())
                .is_some_and(|digest| *digest != order_digest(order))
        })
        .map(|(key, order)| encode_order(key, order))
        .collect()
}

fn encode_order_digest(key: &ServiceKey, order: &[SocketAddr]) -> OrderedService {
    OrderedService {
        service: key.to_string(),
        digest: order_digest(order),
        real_servers: Vec::new(),
    }
}

fn encode_order(key: &ServiceKey, order: &[SocketAddr]) -> OrderedService {
    let real_servers = order.iter().map(ToString::to_string).collect();
    OrderedService { real_servers, ..encode_order_digest(key, order) }
}

/// Reads the kernel's order of real servers for the services that this agent created and that use a hash scheduler.
async fn read_kernel_orders(
    task: &HashOrder,
    is_wanted: impl Fn(&ServiceKey) -> bool,
) -> Result<RealServerOrders, KernelError> {
    let keys: Vec<ServiceKey> =
        task.node_report.borrow().hashed.keys().copied().filter(is_wanted).collect();
    let mut orders = RealServerOrders::new();
    if keys.is_empty() {
        return Ok(orders);
    }
    let mut ipvs = Ipvs::open().await?;
    for key in keys {
        orders.insert(key, ipvs.destination_order(key).await?);
    }
    Ok(orders)
}

pub use crate::released_paths::aliases::controllers_hash_scheduler_sync::*;

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::Protocol;

    use super::*;

    fn service_key(port: u16) -> ServiceKey {
        ServiceKey::Address { protocol: Protocol::Tcp, address: [192, 0, 2, 1].into(), port }
    }

    fn real_server_order<const N: usize>(last_octets: [u8; N]) -> Vec<SocketAddr> {
        last_octets.map(|octet| ([10, 0, 0, octet], 80).into()).to_vec()
    }

    #[test]
    fn real_servers_are_reinserted_only_where_order_differs_from_holder() {
        let holder = RealServerOrders::from([
            (service_key(80), real_server_order([1, 2, 3])),
            (service_key(81), real_server_order([1, 2])),
        ]);
        let standby = RealServerOrders::from([
            (service_key(80), real_server_order([3, 1, 2])),
            (service_key(81), real_server_order([1, 2])),
            (service_key(82), real_server_order([2, 1])),
        ]);
        let services = standby.iter().map(|(key, order)| encode_order_digest(key, order)).collect();
        let returned = services_with_different_order(
            &holder,
            &OrderRequest { services, routed_group: String::new() },
        );
        assert_eq!(returned, [encode_order(&service_key(80), &real_server_order([1, 2, 3]))]);
        assert_eq!(
            plan_reinsertions(&standby, &returned),
            [(service_key(80), real_server_order([2, 1]))]
        );
        assert!(plan_reinsertions(&holder, &returned).is_empty());
    }
}
