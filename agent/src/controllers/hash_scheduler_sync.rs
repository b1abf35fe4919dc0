//! Keeps the real servers of services whose schedulers hash in the holder's order, so that a failover sends each connection where it was.
//!
//! *In*: this kernel's order and the holder's. *Out*: what the reconciler is to put back. Runs on directors that do not hold: nobody sends packets to them.
//! [`lvsmesh_core::plan::hash_schedulers`] says why the order matters, and works out what to put back.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::model::Member;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_core::plan::hash_schedulers::{order_digest, put_back};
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
use crate::reconcile::{NodeReport, PutBack, RoutedRound};
use crate::transport::channels::one_line;

/// Between two looks. The order changes when real servers come and go; reading it costs the holder a request for each such service.
const PAUSE: Duration = Duration::from_secs(10);

/// The real servers of services, in the kernel's order.
type Orders = BTreeMap<ServiceKey, Vec<SocketAddr>>;

/// What the comparison with the holder needs.
#[derive(Clone, Debug)]
pub struct HashOrder {
    pub(crate) fleet: FleetHandle,
    pub(crate) report: watch::Receiver<NodeReport>,
    pub(crate) rounds: watch::Receiver<Option<RoutedRound>>,
    pub(crate) routes: watch::Receiver<OwnRoutes>,
}

/// The result of a comparison with another director.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// The other director's rank. The holder ranks as ready.
    pub(crate) rank: OrderRank,
    /// What to reinsert to get its order, by service.
    pub(crate) differing: Vec<(ServiceKey, Vec<SocketAddr>)>,
}

impl Comparison {
    /// Has the reconciler copy the other director's order.
    pub(crate) async fn adopt(self, out: &mpsc::Sender<PutBack>) {
        for (service, real_servers) in self.differing {
            // The reconciler ends only with the agent.
            drop(out.send(PutBack { service, real_servers }).await);
        }
    }
}

/// Has the reconciler put back what is out of order, until `shutdown` is cancelled.
pub async fn run(task: HashOrder, out: mpsc::Sender<PutBack>, shutdown: CancellationToken) {
    let follow = async {
        loop {
            sleep(PAUSE).await;
            if let Err(fault) = follow_holder(&task, &out).await {
                tracing::warn!(%fault, "cannot compare the order of real servers with the holder's; a failover may remap some connections");
            }
        }
    };
    shutdown.run_until_cancelled(follow).await;
}

/// Compares this kernel's order with the holder's once.
async fn follow_holder(task: &HashOrder, out: &mpsc::Sender<PutBack>) -> Result<(), String> {
    if *task.fleet.lease.tenure.borrow() != Tenure::None {
        return Ok(());
    }
    let Some(leader) = leader(&task.fleet) else { return Ok(()) };
    if let Some(found) = compare(task, &leader, None).await?
        && found.rank == OrderRank::Ready
    {
        found.adopt(out).await;
    }
    Ok(())
}

/// Compares the services of a `routed` group, or else of all held groups, with `other`'s order. `None`: no answer.
pub(crate) async fn compare(
    task: &HashOrder,
    other: &Member,
    routed: Option<&str>,
) -> Result<Option<Comparison>, String> {
    let round = task.rounds.borrow().clone();
    let tables = round.iter().flat_map(|round| &round.tables);
    let groups: BTreeMap<&ServiceKey, &str> = tables
        .flat_map(|(group, table)| table.services.iter().map(|key| (key, group.as_str())))
        .collect();
    let own = orders(task, |key| groups.get(key).copied() == routed)
        .await
        .map_err(|error| chain(&error))?;
    if own.is_empty() {
        return Ok(Some(Comparison { rank: OrderRank::Ready, differing: Vec::new() }));
    }
    let services = own.iter().map(|(key, order)| described(key, order, false)).collect();
    let request = OrderRequest { services, routed_group: routed.unwrap_or_default().to_owned() };
    let mut peer = task.fleet.channels.peer_client(other);
    let answer = match timeout(task.fleet.timeouts.answer, peer.order(request)).await {
        Ok(Ok(answer)) => answer.into_inner(),
        // Its version is older; that ends with the upgrade.
        Ok(Err(status)) if status.code() == Code::Unimplemented => return Ok(None),
        Ok(Err(status)) => return Err(format!("{}: {}", other.name, one_line(&status))),
        // It may be about to be replaced, and is asked again soon.
        Err(_) => return Ok(None),
    };
    let rank = if routed.map_or(answer.holding, |_| answer.ready) {
        OrderRank::Ready
    } else if answer.was_ready {
        OrderRank::WasReady
    } else {
        OrderRank::NeverReady
    };
    Ok(Some(Comparison { rank, differing: differing(&own, &answer.services) }))
}

/// The node that should hold, unless it is this one.
fn leader(fleet: &FleetHandle) -> Option<Member> {
    let leader = fleet.raft.status.borrow().leader?;
    fleet.applied().member(leader).filter(|member| member.id != fleet.identity.id).cloned()
}

/// What to put back, by service.
fn differing(own: &Orders, holders: &[OrderedService]) -> Vec<(ServiceKey, Vec<SocketAddr>)> {
    let holders: BTreeMap<&str, &OrderedService> =
        holders.iter().map(|service| (service.service.as_str(), service)).collect();
    own.iter()
        .filter_map(|(key, order)| {
            let wanted = &holders.get(key.to_string().as_str())?.real_servers;
            let wanted: Vec<SocketAddr> = wanted.iter().filter_map(|at| at.parse().ok()).collect();
            let again = put_back(order, &wanted);
            (!again.is_empty()).then_some((*key, again))
        })
        .collect()
}

/// What this node, as the holder or for routed services, answers to a director that asks.
///
/// # Errors
///
/// If the kernel does not say.
pub async fn told(task: &HashOrder, request: &OrderRequest) -> Result<OrderResponse, KernelError> {
    let holding = matches!(*task.fleet.lease.tenure.borrow(), Tenure::Holding { .. });
    if !holding && request.routed_group.is_empty() {
        return Ok(OrderResponse::default());
    }
    let rank = task.routes.borrow().rank(&request.routed_group);
    let asked: BTreeSet<&String> = request.services.iter().map(|it| &it.service).collect();
    let own = orders(task, |key| asked.contains(&key.to_string())).await?;
    Ok(OrderResponse {
        holding,
        services: others(&own, request),
        ready: rank == OrderRank::Ready,
        was_ready: rank >= OrderRank::WasReady,
    })
}

/// The services that the caller has in another order.
fn others(own: &Orders, request: &OrderRequest) -> Vec<OrderedService> {
    let asked: BTreeMap<&str, u64> =
        request.services.iter().map(|service| (service.service.as_str(), service.digest)).collect();
    own.iter()
        .filter(|(key, order)| {
            asked.get(key.to_string().as_str()).is_some_and(|said| *said != order_digest(order))
        })
        .map(|(key, order)| described(key, order, true))
        .collect()
}

fn described(key: &ServiceKey, order: &[SocketAddr], whole: bool) -> OrderedService {
    let real_servers = order.iter().filter(|_| whole).map(ToString::to_string).collect();
    OrderedService { service: key.to_string(), digest: order_digest(order), real_servers }
}

/// The order in this kernel, of services that this agent made and whose schedulers hash.
async fn orders(
    task: &HashOrder,
    wanted: impl Fn(&ServiceKey) -> bool,
) -> Result<Orders, KernelError> {
    let keys: Vec<ServiceKey> =
        task.report.borrow().hashed.keys().copied().filter(wanted).collect();
    let mut orders = Orders::new();
    if keys.is_empty() {
        return Ok(orders);
    }
    let mut ipvs = Ipvs::open().await?;
    for key in keys {
        orders.insert(key, ipvs.order(key).await?);
    }
    Ok(orders)
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::Protocol;

    use super::*;

    fn key(port: u16) -> ServiceKey {
        ServiceKey::Address { protocol: Protocol::Tcp, address: [192, 0, 2, 1].into(), port }
    }

    fn order<const N: usize>(lasts: [u8; N]) -> Vec<SocketAddr> {
        lasts.map(|last| ([10, 0, 0, last], 80).into()).to_vec()
    }

    #[test]
    fn only_what_differs_is_told_and_put_back() {
        let holder = Orders::from([(key(80), order([1, 2, 3])), (key(81), order([1, 2]))]);
        let standby = Orders::from([
            (key(80), order([3, 1, 2])),
            (key(81), order([1, 2])),
            (key(82), order([2, 1])),
        ]);
        let services = standby.iter().map(|(key, order)| described(key, order, false)).collect();
        let told = others(&holder, &OrderRequest { services, routed_group: String::new() });
        assert_eq!(told, [described(&key(80), &order([1, 2, 3]), true)]);
        assert_eq!(differing(&standby, &told), [(key(80), order([2, 1]))]);
        assert!(differing(&holder, &told).is_empty());
    }
}
