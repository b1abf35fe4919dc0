//! Finds the real servers that still have connections, to decide when a draining one can leave its pool.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::SocketAddr;

use futures_util::future::join_all;
use lvsmesh_core::command::{Announcement, Route};
use lvsmesh_core::kernel_diff::{Counters, ServiceKey};
use lvsmesh_core::kernel_target::half_closed::HalfClosedWatch;
use lvsmesh_core::kernel_target::service_keys;
use lvsmesh_core::model::{Document, NodeId, PoolIndex, Protocol, Service, SetName};
use lvsmesh_core::routed_vips::directors;
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_proto::v1;
use tokio::time::{Instant, timeout};

use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::connection_count::{
    list_with_inherited, pools_missing_idle_connections,
};
use crate::fleet::reports::node_status::reported_set_holder;
use crate::fleet::sets::held_sets::groups_by_ipvs_service;
use crate::lease::Tenure;

pub(super) trait ConnectionTracker: Clone + Send + Sync + 'static {
    /// Returns the real servers with connections in the services of `pool`, or `None` if that cannot be determined now.
    fn real_servers_in_use(
        &mut self,
        pool: &str,
    ) -> impl Future<Output = Option<BTreeSet<SocketAddr>>> + Send;
}

/// Reads the IPVS tables. It compares their counters between calls, so each caller needs its own copy.
#[derive(Clone, Debug)]
pub(super) struct IpvsTracker {
    fleet: FleetHandle,
    started_at: Instant,
    half_closed: HalfClosedWatch<SocketAddr>,
}

impl IpvsTracker {
    pub(super) fn new(fleet: FleetHandle) -> Self {
        Self { fleet, started_at: Instant::now(), half_closed: HalfClosedWatch::default() }
    }

    /// Returns the real servers with connections in the services that use `pools`, or `None` if that is unknown.
    pub(super) async fn servers_in_use(
        &mut self,
        pools: &BTreeSet<&str>,
    ) -> Option<BTreeSet<SocketAddr>> {
        let Usage { mut open, mut closing } = read_usage(&self.fleet, pools).await?;
        closing.retain(|server, _| !open.contains(server));
        let now = Mono(nanos(self.started_at.elapsed()));
        open.extend(self.half_closed.update(closing, now).into_keys());
        Some(open)
    }
}

impl ConnectionTracker for IpvsTracker {
    async fn real_servers_in_use(&mut self, pool: &str) -> Option<BTreeSet<SocketAddr>> {
        if pools_missing_idle_connections(&self.fleet).await.contains(pool) {
            return None;
        }
        self.servers_in_use(&BTreeSet::from([pool])).await
    }
}

/// The connections of real servers, by the addresses that their pools list.
#[derive(Debug, Default)]
struct Usage {
    open: BTreeSet<SocketAddr>,
    /// The packet counters of the servers whose connections may be half-closed.
    closing: BTreeMap<SocketAddr, u64>,
}

impl Usage {
    fn add(&mut self, service: ServiceKey, server: SocketAddr, counters: Counters, packets: u64) {
        // The kernel counts all UDP connections as inactive.
        let is_udp = matches!(service, ServiceKey::Address { protocol: Protocol::Udp, .. });
        for listed in service.listed_as(server) {
            if counters.active > 0 || (is_udp && counters.inactive > 0) {
                self.open.insert(listed);
            } else if counters.inactive > 0 {
                *self.closing.entry(listed).or_default() += packets;
            }
        }
    }
}

/// Returns the connections in the services that use `pools`.
///
/// Reads the local IPVS table, and those of the directors that forward routed groups or hold other failover sets. The
/// result is unknown while this node does not hold the default set, or a set that uses one of the pools has no holder.
async fn read_usage(fleet: &FleetHandle, pools: &BTreeSet<&str>) -> Option<Usage> {
    let is_holder = matches!(*fleet.lease.tenure.borrow(), Tenure::Holding { .. });
    let listing = match Ipvs::open().await {
        Ok(mut ipvs) if is_holder => list_with_inherited(fleet, &mut ipvs).await?,
        // Without IPVS support, a fleet has no holder and no connections.
        Err(KernelError::IpvsMissing) if fleet.find_holder().await.is_none() => {
            return Some(Usage::default());
        }
        Ok(_) | Err(_) => return None,
    };
    let state = fleet.applied_state();
    let document = state.document();
    let wanted: BTreeSet<ServiceKey> = services_using(document, pools)
        .into_iter()
        .filter_map(|service| Some(service_keys(service, document.vip(&service.vip)?)))
        .flatten()
        .collect();
    let mut remote = routed_services_by_director(fleet)?;
    let elsewhere = named_set_services_by_holder(fleet, pools).await?;
    // This node's entries for those are stale, or copies.
    let counters = listing.counters.into_iter().filter(|((service, _), _)| {
        wanted.contains(service) && !elsewhere.values().any(|keys| keys.contains(service))
    });
    let mut usage = Usage::default();
    for ((service, server), counters) in counters {
        let statistics = listing.destinations.get(&(service, server)).copied().unwrap_or_default();
        usage.add(service, server, counters, statistics.packets_in + statistics.packets_out);
    }
    for (holder, keys) in elsewhere {
        remote.entry(holder).or_default().extend(keys);
    }
    remote.retain(|_, keys| {
        keys.retain(|key| wanted.contains(key));
        !keys.is_empty()
    });
    add_usage_of_other_directors(fleet, &remote, usage).await
}

/// The IPVS services that each other director forwards.
type ServicesByDirector = BTreeMap<NodeId, BTreeSet<ServiceKey>>;

/// Returns the services of the named sets that other directors hold, or `None` if one with `pools` has no holder.
async fn named_set_services_by_holder(
    fleet: &FleetHandle,
    pools: &BTreeSet<&str>,
) -> Option<ServicesByDirector> {
    let (state, held) = (fleet.applied_state(), fleet.held_sets());
    let mut groups = groups_by_ipvs_service(state.document());
    groups.retain(|_, vip| !held.contains(&vip.failover_set));
    let mut services = ServicesByDirector::new();
    if groups.is_empty() {
        return Some(services);
    }
    let responses = fleet.query_directors().await;
    let needed = sets_using(state.document(), pools);
    for (key, vip) in groups {
        if let Some((holder, _)) = reported_set_holder(&responses, &vip.failover_set) {
            services.entry(holder).or_default().insert(key);
        } else if needed.contains(&vip.failover_set) {
            return None;
        }
    }
    Some(services)
}

/// Returns the services that use one of `pools`, as their own pool or as a sorry pool.
fn services_using<'a>(document: &'a Document, pools: &BTreeSet<&str>) -> Vec<&'a Service> {
    let index = PoolIndex::new(document);
    let is_user = |it: &&Service| index.tiers(it).any(|pool| pools.contains(pool.name.as_str()));
    document.services.iter().filter(is_user).collect()
}

/// Returns the failover sets of those services.
fn sets_using(document: &Document, pools: &BTreeSet<&str>) -> BTreeSet<SetName> {
    let users = services_using(document, pools).into_iter();
    let groups: BTreeSet<&String> = users.map(|service| &service.vip).collect();
    let held = document.held().filter(|vip| groups.contains(&vip.name));
    held.map(|vip| vip.failover_set.clone()).collect()
}

/// Returns the services of routed groups on the other directors. Skips a drained or unreachable director if another is
/// ready, because it then has no traffic.
fn routed_services_by_director(fleet: &FleetHandle) -> Option<ServicesByDirector> {
    let state = fleet.applied_state();
    let document = state.document();
    let routed = document
        .services
        .iter()
        .filter_map(|it| Some(service_keys(it, document.routed_group(it)?)));
    let keys: BTreeSet<ServiceKey> = routed.flatten().collect();
    let mut others = ServicesByDirector::new();
    for vip in document.routed() {
        let has_ready = directors(&state, vip)
            .any(|it| !it.drained && it.route.is_some_and(Route::is_dependable));
        for it in directors(&state, vip).filter(|it| it.member.id != fleet.identity.id) {
            let replaced = has_ready && (it.drained || it.route.is_none());
            if !replaced && it.route?.announcement != Announcement::Withdrawn {
                others.entry(it.member.id).or_insert_with(|| keys.clone());
            }
        }
    }
    Some(others)
}

/// Adds the connections that the directors have in the given services. Their counters are complete, because a director
/// that is a real server forwards no routed group, and gets no sync with named sets.
async fn add_usage_of_other_directors(
    fleet: &FleetHandle,
    services: &ServicesByDirector,
    mut usage: Usage,
) -> Option<Usage> {
    let state = fleet.applied_state();
    let mut others = BTreeMap::new();
    for id in services.keys() {
        others.insert(*id, state.member(*id)?);
    }
    let context = CallContext::for_node(&fleet.identity.name);
    let tables = others.values().map(async |member| {
        let mut control = fleet.channels.control_client(*member);
        let request = v1::ListIpvsRequest { node: member.name.clone(), count_connections: false };
        let call = control.list_ipvs(context.request(request));
        Some(timeout(fleet.timeouts.answer, call).await.ok()?.ok()?.into_inner().services)
    });
    let tables = join_all(tables).await;
    for (table, keys) in tables.into_iter().zip(services.values()) {
        for service in &table? {
            let Some(key) = ServiceKey::try_from(service).ok().filter(|it| keys.contains(it))
            else {
                continue;
            };
            for destination in &service.destinations {
                let v1::IpvsDestination { address, port, active, inactive, statistics, .. } =
                    destination;
                let server = SocketAddr::new(address.parse().ok()?, (*port).try_into().ok()?);
                let counters =
                    Counters { active: *active, inactive: *inactive, ..Counters::default() };
                let packets = statistics.map_or_default(|it| it.packets_in + it.packets_out);
                usage.add(key, server, counters, packets);
            }
        }
    }
    Some(usage)
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::Sorry;

    use super::*;
    use crate::fixtures::document_with_named_set;

    #[test]
    fn pool_needs_the_holders_of_only_the_sets_that_use_it() {
        let mut document = document_with_named_set();
        assert_eq!(sets_using(&document, &["web"].into()), BTreeSet::from([SetName::DEFAULT]));
        let sorry = Sorry { pool: Some("web".to_owned()), quorum: 1, hysteresis: 0 };
        document.pools.last_mut().unwrap().sorry = Some(sorry);
        let both = BTreeSet::from([SetName::DEFAULT, SetName::new("db")]);
        assert_eq!(sets_using(&document, &["web"].into()), both);
    }
}
