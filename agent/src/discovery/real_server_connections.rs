//! Finds the real servers that still have connections, to decide when a draining one can leave its pool.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::SocketAddr;

use futures_util::future::join_all;
use lvsmesh_core::command::{Announcement, Route};
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::service_keys;
use lvsmesh_core::model::{Document, NodeId, PoolIndex, Protocol, Service, SetName};
use lvsmesh_core::routed_vips::directors;
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_proto::v1;
use tokio::time::timeout;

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
        &self,
        pool: &str,
    ) -> impl Future<Output = Option<BTreeSet<SocketAddr>>> + Send;
}

impl ConnectionTracker for FleetHandle {
    async fn real_servers_in_use(&self, pool: &str) -> Option<BTreeSet<SocketAddr>> {
        if pools_missing_idle_connections(self).await.contains(pool) {
            return None;
        }
        servers_in_use(self, &BTreeSet::from([pool])).await
    }
}

/// Returns the real servers with connections in the services that use `pools`.
///
/// Reads the local IPVS table, and those of the directors that forward routed groups or hold other failover sets. The
/// result is unknown while this node does not hold the default set, or a set that uses one of the pools has no holder.
pub(super) async fn servers_in_use(
    fleet: &FleetHandle,
    pools: &BTreeSet<&str>,
) -> Option<BTreeSet<SocketAddr>> {
    let is_holder = matches!(*fleet.lease.tenure.borrow(), Tenure::Holding { .. });
    let listing = match Ipvs::open().await {
        Ok(mut ipvs) if is_holder => list_with_inherited(fleet, &mut ipvs).await?,
        // Without IPVS support, a fleet has no holder and no connections.
        Err(KernelError::IpvsMissing) if fleet.find_holder().await.is_none() => {
            return Some(BTreeSet::new());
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
    let used = counters.filter(|((service, _), counters)| {
        // The kernel counts all UDP connections as inactive. Inactive TCP connections are closing.
        let is_udp = matches!(service, ServiceKey::Address { protocol: Protocol::Udp, .. });
        counters.active > 0 || (is_udp && counters.inactive > 0)
    });
    let mut used: BTreeSet<SocketAddr> =
        used.flat_map(|((service, server), _)| service.listed_as(server)).collect();
    for (holder, keys) in elsewhere {
        remote.entry(holder).or_default().extend(keys);
    }
    remote.retain(|_, keys| {
        keys.retain(|key| wanted.contains(key));
        !keys.is_empty()
    });
    used.extend(servers_in_use_on_other_directors(fleet, &remote).await?);
    Some(used)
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

/// Returns the real servers that the directors have connections to in the given services. Their counters are
/// complete, because a director that is a real server forwards no routed group, and gets no sync with named sets.
async fn servers_in_use_on_other_directors(
    fleet: &FleetHandle,
    services: &ServicesByDirector,
) -> Option<Vec<SocketAddr>> {
    const UDP: u32 = 17;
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
    let mut used = Vec::new();
    let tables = join_all(tables).await;
    for (table, keys) in tables.into_iter().zip(services.values()) {
        for service in &table? {
            let Some(key) = ServiceKey::try_from(service).ok().filter(|it| keys.contains(it))
            else {
                continue;
            };
            let open = service
                .destinations
                .iter()
                .filter(|it| it.active > 0 || (service.protocol == UDP && it.inactive > 0));
            let open = open.filter_map(|it| {
                Some(SocketAddr::new(it.address.parse().ok()?, it.port.try_into().ok()?))
            });
            used.extend(open.flat_map(|it| key.listed_as(it)));
        }
    }
    Some(used)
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
