//! Keeps the real servers of services with hash schedulers in the holder's order, so that a failover maps each
//! connection to the same real server.
//!
//! Tells the reconciler each holder's order, in which it builds a service that this kernel lacks. For a service that a
//! standby has already, it also names the real servers to reinsert.
//! [`lvsmesh_core::kernel_diff::hash_schedulers`] explains why the order matters, and computes what to reinsert.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_diff::hash_schedulers::{
    RealServerOrders, depends_on_order, order_digest, servers_to_reinsert,
};
use lvsmesh_core::kernel_target::service_keys;
use lvsmesh_core::model::{Document, Member, SetName, Vip};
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

/// Interval between comparisons while the state does not change. Reading the order costs the holder one request for
/// each hashed service.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);

/// Delay of a comparison after a change of the state, in which the directors update their tables. A holder may take
/// longer, so further comparisons follow at growing intervals.
const SETTLING_TIME: Duration = Duration::from_millis(250);

/// Limits the share of time that a large table is being read while the state keeps changing.
const DELAY_PER_REAL_SERVER: Duration = Duration::from_micros(500);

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
    /// How authoritative the other director's order is.
    pub(crate) rank: OrderRank,
    /// By service: the real servers to reinsert to get the other director's order.
    pub(crate) reinsertions: RealServerOrders,
}

impl Comparison {
    /// Instructs the reconciler to copy the other director's order.
    pub(crate) async fn adopt_order(self, reconciler: &mpsc::Sender<ReorderRequest>) {
        for (service, real_servers) in self.reinsertions {
            let request = ReorderRequest { service, order: Vec::new(), real_servers };
            // The reconciler ends only with the agent.
            drop(reconciler.send(request).await);
        }
    }
}

/// Follows the holders' order of real servers until `shutdown` is cancelled.
pub(crate) async fn run(
    task: HashOrder,
    reconciler: mpsc::Sender<ReorderRequest>,
    shutdown: CancellationToken,
) {
    let follow = async {
        let (mut applied, mut known) = (task.fleet.raft.state.clone(), RealServerOrders::new());
        let mut delay = SETTLING_TIME;
        loop {
            applied.mark_unchanged();
            let outcome = follow_holders(&task, &mut known, &reconciler).await;
            if let (Err(fault), COMPARE_INTERVAL) = (outcome, delay) {
                tracing::warn!(%fault, "cannot compare the order of real servers with the holder's; a failover may remap some connections");
            }
            delay = COMPARE_INTERVAL.min(delay * 3);
            if timeout(delay, applied.changed()).await.is_ok() {
                let size =
                    known.values().map(Vec::len).sum::<usize>().try_into().unwrap_or(u32::MAX);
                delay = COMPARE_INTERVAL.min(SETTLING_TIME + DELAY_PER_REAL_SERVER * size);
                sleep(delay).await;
            }
        }
    };
    shutdown.run_until_cancelled(follow).await;
}

/// Returns the IPVS services with a hash scheduler of each failover set that `director` may hold.
fn hashed_services_by_set<'a>(
    document: &'a Document,
    director: &Member,
) -> BTreeMap<&'a SetName, Vec<ServiceKey>> {
    let groups: BTreeMap<&String, &Vip> = document.held().map(|vip| (&vip.name, vip)).collect();
    let mut by_set: BTreeMap<&SetName, Vec<ServiceKey>> = BTreeMap::new();
    for service in document.services.iter().filter(|it| depends_on_order(it.scheduler)) {
        if let Some(vip) = groups.get(&service.vip) {
            by_set.entry(&vip.failover_set).or_default().extend(service_keys(service, vip));
        }
    }
    by_set.retain(|set, _| director.is_director() && document.may_hold(set, director));
    by_set
}

/// Updates `known` to the order of each set's holder, and tells the reconciler what is new or out of order. Returns
/// the first failure, after trying all sets.
async fn follow_holders(
    task: &HashOrder,
    known: &mut RealServerOrders,
    reconciler: &mpsc::Sender<ReorderRequest>,
) -> Result<(), String> {
    let (state, tenures) = (task.fleet.applied_state(), Tenures::read(&task.fleet.lease));
    let Some(own) = state.member(task.fleet.identity.id) else { return Ok(()) };
    let sets = hashed_services_by_set(state.document(), own);
    let last_order = |key: &ServiceKey| (*key, known.get(key).cloned().unwrap_or_default());
    let mut orders: RealServerOrders = sets.values().flatten().map(last_order).collect();
    let in_kernel =
        read_kernel_orders(task, |key| orders.contains_key(key)).await.map_err(|it| chain(&it))?;
    let is_standby = |set| tenures.of(set) == Tenure::None;
    let responses = match sets.keys().copied().any(is_standby) {
        true => task.fleet.query_directors().await,
        false => BTreeMap::new(),
    };
    let (mut result, mut reinsertions) = (Ok(()), RealServerOrders::new());
    for (set, keys) in &sets {
        if !is_standby(set) {
            orders.extend(keys.iter().filter_map(|key| Some((*key, in_kernel.get(key)?.clone()))));
            continue;
        }
        let holder = reported_set_holder(&responses, set).and_then(|(id, _)| state.member(id));
        let asked: RealServerOrders = keys.iter().map(last_order).collect();
        let answer = match holder.filter(|it| it.id != own.id) {
            Some(holder) => ask_for_order(task, holder, set, "", &asked).await,
            None => Ok(None),
        };
        match answer {
            Ok(Some(response)) if response.holding => {
                let mut holder_orders = asked.clone();
                holder_orders.extend(decode_orders(&asked, &response.services));
                reinsertions.extend(plan_reinsertions(&in_kernel, &holder_orders));
                orders.extend(holder_orders);
            }
            Ok(Some(_) | None) => {}
            Err(fault) => result = result.and(Err(fault)),
        }
    }
    let previous = std::mem::replace(known, orders);
    for service in known.keys().chain(previous.keys().filter(|key| !known.contains_key(key))) {
        let real_servers = reinsertions.remove(service).unwrap_or_default();
        if known.get(service) != previous.get(service) || !real_servers.is_empty() {
            let order = known.get(service).cloned().unwrap_or_default();
            // The reconciler ends only with the agent.
            drop(reconciler.send(ReorderRequest { service: *service, order, real_servers }).await);
        }
    }
    result
}

/// Compares this kernel's order for a routed VIP group with `other`'s. Returns `None` if `other` times out.
pub(crate) async fn compare_routed_order(
    task: &HashOrder,
    other: &Member,
    group: &str,
) -> Result<Option<Comparison>, String> {
    let round = task.routed_rounds.borrow().clone();
    let table = round.as_ref().and_then(|round| round.tables.get(group));
    let is_in_group = |key: &ServiceKey| table.is_some_and(|table| table.services.contains(key));
    let own_orders = read_kernel_orders(task, is_in_group).await.map_err(|error| chain(&error))?;
    if own_orders.is_empty() {
        let reinsertions = RealServerOrders::new();
        return Ok(Some(Comparison { rank: OrderRank::Ready, reinsertions }));
    }
    let response = ask_for_order(task, other, &SetName::DEFAULT, group, &own_orders).await?;
    Ok(response.map(|response| {
        let rank = if response.ready {
            OrderRank::Ready
        } else if response.was_ready {
            OrderRank::WasReady
        } else {
            OrderRank::NeverReady
        };
        let wanted = decode_orders(&own_orders, &response.services);
        Comparison { rank, reinsertions: plan_reinsertions(&own_orders, &wanted) }
    }))
}

/// Asks `other` for the services in `orders` whose order is different there. Returns `None` if it times out.
async fn ask_for_order(
    task: &HashOrder,
    other: &Member,
    set: &SetName,
    routed_group: &str,
    orders: &RealServerOrders,
) -> Result<Option<OrderResponse>, String> {
    let request = OrderRequest {
        services: orders.iter().map(|(key, order)| encode_order_digest(key, order)).collect(),
        routed_group: routed_group.to_owned(),
        failover_set: set.as_str().to_owned(),
    };
    let mut peer = task.fleet.channels.peer_client(other);
    match timeout(task.fleet.timeouts.answer, peer.order(request)).await {
        Ok(Ok(response)) => Ok(Some(response.into_inner())),
        Ok(Err(status)) => Err(format!("{}: {}", other.name, one_line(&status))),
        // The peer may be about to be replaced. The comparison is retried soon.
        Err(_) => Ok(None),
    }
}

/// Returns the orders in a response, for the services that were `asked` for.
fn decode_orders(asked: &RealServerOrders, services: &[OrderedService]) -> RealServerOrders {
    let keys: BTreeMap<String, ServiceKey> =
        asked.keys().map(|key| (key.to_string(), *key)).collect();
    let decode = |it: &OrderedService| {
        let order = it.real_servers.iter().filter_map(|address| address.parse().ok());
        Some((*keys.get(&it.service)?, order.collect()))
    };
    services.iter().filter_map(decode).collect()
}

/// Returns, by service, the real servers to reinsert to get the `wanted` order.
fn plan_reinsertions(own_orders: &RealServerOrders, wanted: &RealServerOrders) -> RealServerOrders {
    let reinsertions = |(key, wanted): (&ServiceKey, &Vec<SocketAddr>)| {
        Some((*key, servers_to_reinsert(own_orders.get(key)?, wanted)))
            .filter(|it| !it.1.is_empty())
    };
    wanted.iter().filter_map(reinsertions).collect()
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

/// Reads the kernel's order of real servers for the wanted services that this agent created and that use a hash
/// scheduler.
async fn read_kernel_orders(
    task: &HashOrder,
    is_wanted: impl Fn(&ServiceKey) -> bool,
) -> Result<RealServerOrders, KernelError> {
    let mut keys: Vec<ServiceKey> = task.node_report.borrow().hashed.keys().copied().collect();
    keys.retain(is_wanted);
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
        let returned = decode_orders(&standby, &returned);
        assert_eq!(
            plan_reinsertions(&standby, &returned),
            [(service_key(80), real_server_order([2, 1]))].into()
        );
        assert!(plan_reinsertions(&holder, &returned).is_empty());
    }
}
