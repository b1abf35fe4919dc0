//! Keeps the real servers of services with hash schedulers in the holder's order, so that a failover maps each
//! connection to the same real server.
//!
//! Covers the failover sets for which this node is a standby, and so receives no client traffic. Compares this kernel's
//! order with each holder's, and sends the reconciler the real servers to reinsert.
//! [`lvsmesh_core::kernel_diff::hash_schedulers`] explains why the order matters, and computes what to reinsert.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_diff::hash_schedulers::{order_digest, servers_to_reinsert};
use lvsmesh_core::kernel_target::vip_group_of;
use lvsmesh_core::model::{Member, SetName};
use lvsmesh_core::routed_vips::OrderRank;
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_proto::internal::v1::{OrderRequest, OrderResponse, OrderedService};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::node_status::reported_set_holder;
use crate::fleet::reports::route_announcement_status::OwnRoutes;
use crate::lease::Tenure;
use crate::reconcile::tenures::Tenures;
use crate::reconcile::{NodeReport, ReorderRequest, RoutedRound};
use crate::transport::channels::one_line;

/// Interval between comparisons of the real server order with the holder's. The order changes when real servers are
/// added or removed, and reading it costs the holder one request per hashed service.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);

/// The real servers of each service, in the kernel's order.
type RealServerOrders = BTreeMap<ServiceKey, Vec<SocketAddr>>;

/// Dependencies of the task that synchronizes the order of real servers.
#[derive(Clone, Debug)]
pub(crate) struct HashOrder {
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
pub(crate) async fn run(
    task: HashOrder,
    reconciler: mpsc::Sender<ReorderRequest>,
    shutdown: CancellationToken,
) {
    let follow = async {
        loop {
            sleep(COMPARE_INTERVAL).await;
            if let Err(fault) = sync_with_holders(&task, &reconciler).await {
                tracing::warn!(%fault, "cannot compare the order of real servers with the holder's; a failover may remap some connections");
            }
        }
    };
    shutdown.run_until_cancelled(follow).await;
}

/// Compares this kernel's order once with the holder's of each set that this node does not hold, and adopts it. Returns
/// the first failure, after trying all sets.
async fn sync_with_holders(
    task: &HashOrder,
    reconciler: &mpsc::Sender<ReorderRequest>,
) -> Result<(), String> {
    let (state, tenures) = (task.fleet.applied_state(), Tenures::read(&task.fleet.lease));
    let sets: BTreeSet<&SetName> = hashed_services(task)
        .iter()
        .filter_map(|key| vip_group_of(state.document(), key))
        .filter(|vip| !vip.is_routed() && tenures.of(&vip.failover_set) == Tenure::None)
        .map(|vip| &vip.failover_set)
        .collect();
    if sets.is_empty() {
        return Ok(());
    }
    let responses = task.fleet.query_directors().await;
    let mut result = Ok(());
    for set in sets {
        let holder = reported_set_holder(&responses, set).and_then(|(id, _)| state.member(id));
        let Some(holder) = holder.filter(|it| it.id != task.fleet.identity.id) else { continue };
        match compare_order(task, holder, OrderScope::Set(set)).await {
            Ok(Some(comparison)) if comparison.rank == OrderRank::Ready => {
                comparison.adopt_order(reconciler).await;
            }
            Ok(Some(_) | None) => {}
            Err(fault) => result = result.and(Err(fault)),
        }
    }
    result
}

/// The services whose order is compared.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OrderScope<'a> {
    Set(&'a SetName),
    /// The routed VIP group with this name.
    Routed(&'a str),
}

/// Compares this kernel's order with `other`'s. Returns `None` if `other` times out or is too old.
pub(crate) async fn compare_order(
    task: &HashOrder,
    other: &Member,
    scope: OrderScope<'_>,
) -> Result<Option<Comparison>, String> {
    let (round, state) = (task.routed_rounds.borrow().clone(), task.fleet.applied_state());
    let is_in_scope = |key: &ServiceKey| match scope {
        OrderScope::Set(set) => vip_group_of(state.document(), key)
            .is_some_and(|vip| !vip.is_routed() && vip.failover_set == *set),
        OrderScope::Routed(group) => {
            let table = round.as_ref().and_then(|round| round.tables.get(group));
            table.is_some_and(|table| table.services.contains(key))
        }
    };
    let own_orders = read_kernel_orders(task, is_in_scope).await.map_err(|error| chain(&error))?;
    if own_orders.is_empty() {
        return Ok(Some(Comparison { rank: OrderRank::Ready, reinsertions: Vec::new() }));
    }
    let services = own_orders.iter().map(|(key, order)| encode_order_digest(key, order)).collect();
    let (failover_set, routed_group) = match scope {
        OrderScope::Set(set) => (set.as_str().to_owned(), String::new()),
        OrderScope::Routed(group) => (String::new(), group.to_owned()),
    };
    let request = OrderRequest { services, routed_group, failover_set };
    let mut peer = task.fleet.channels.peer_client(other);
    let response = match timeout(task.fleet.timeouts.answer, peer.order(request)).await {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return Err(format!("{}: {}", other.name, one_line(&status))),
        // The peer may be about to be replaced. The comparison is retried soon.
        Err(_) => return Ok(None),
    };
    let is_ready = match scope {
        OrderScope::Set(_) => response.holding,
        OrderScope::Routed(_) => response.ready,
    };
    let rank = if is_ready {
        OrderRank::Ready
    } else if response.was_ready {
        OrderRank::WasReady
    } else {
        OrderRank::NeverReady
    };
    Ok(Some(Comparison { rank, reinsertions: plan_reinsertions(&own_orders, &response.services) }))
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
pub(crate) async fn handle_order_request(
    task: &HashOrder,
    request: &OrderRequest,
) -> Result<OrderResponse, KernelError> {
    let tenure = Tenures::read(&task.fleet.lease).of(&SetName::new(&request.failover_set));
    let holding = matches!(tenure, Tenure::Holding { .. });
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

/// Returns the services that this agent created and that use a hash scheduler.
fn hashed_services(task: &HashOrder) -> Vec<ServiceKey> {
    task.node_report.borrow().hashed.keys().copied().collect()
}

/// Reads the kernel's order of real servers for the wanted [`hashed_services`].
async fn read_kernel_orders(
    task: &HashOrder,
    is_wanted: impl Fn(&ServiceKey) -> bool,
) -> Result<RealServerOrders, KernelError> {
    let keys: Vec<ServiceKey> = hashed_services(task).into_iter().filter(is_wanted).collect();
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
            &OrderRequest { services, ..OrderRequest::default() },
        );
        assert_eq!(returned, [encode_order(&service_key(80), &real_server_order([1, 2, 3]))]);
        assert_eq!(
            plan_reinsertions(&standby, &returned),
            [(service_key(80), real_server_order([2, 1]))]
        );
        assert!(plan_reinsertions(&holder, &returned).is_empty());
    }
}
