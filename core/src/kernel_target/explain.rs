//! Describes the planner's decisions for status output.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::eligibility::{self, Assessment};
use super::ipvs_table::service_key;
use super::lookup_cache::LookupCache;
use super::sorry_pools;
use crate::discovery::unlisted_reason;
use crate::kernel_diff::ServiceKey;
use crate::model::{NodeName, Pool, Service, Vip};
use crate::state::State;

/// Status of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceView {
    pub name: String,
    /// Name of the VIP group.
    pub vip: String,
    /// Name of the primary pool.
    pub pool: String,
    /// IPVS keys of the service: one per listen address, or one per IP version for a firewall mark.
    pub listens: Vec<ServiceKey>,
    pub scheduler: &'static str,
    /// All real servers of the primary pool, in pool order.
    pub real_servers: Vec<RealServerView>,
    /// Message with the primary pool's available and required weight, if it serves below its quorum on any address.
    pub shortage: Option<String>,
    /// The sorry pools, in fallback order.
    pub sorry: Vec<SorryView>,
}

/// Status of one sorry pool of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SorryView {
    /// Name of the sorry pool.
    pub pool: String,
    /// Why the sorry pool gets the service's new connections on at least one address, or `None` if it gets none.
    pub because: Option<String>,
    /// All real servers of the sorry pool, in pool order. A real server that is not serving and has no `reason` is idle
    /// in reserve.
    pub real_servers: Vec<RealServerView>,
}

/// Status of one real server of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct RealServerView {
    pub address: SocketAddr,
    /// The configured or overridden weight. 0 while the real server is drained or suspect, or a sorry pool replaces its
    /// pool.
    pub weight: u32,
    /// The node that has registered or reported the real server's address, if any.
    pub node: Option<NodeName>,
    /// Whether the health check fails.
    pub failing: bool,
    /// Whether the real server is in the IPVS table for every service address that it can serve.
    pub serving: bool,
    /// One line on why the real server does not serve, serves despite a failing health check, or gets fewer or no new
    /// connections. Otherwise describes its override, if any.
    pub reason: Option<String>,
    /// Whether the state is intended, such as a drain or override by an operator, and not caused by a failure.
    pub meant: bool,
    pub drained: bool,
    /// Whether the real server is suspect. It may keep its weight.
    pub suspect: bool,
    /// Whether it is a discovered server of an address family that the service does not need. A source cannot be
    /// limited to one family, so that is no fault.
    pub is_spare_family: bool,
}

impl ServiceView {
    /// Returns the number of real servers in the primary pool that get new connections.
    #[must_use]
    pub fn ready(&self) -> usize {
        self.real_servers.iter().filter(|view| view.is_ready()).count()
    }

    /// Returns the sorry pool that serves in place of the primary pool, if any.
    #[must_use]
    pub fn active_sorry_pool(&self) -> Option<&SorryView> {
        self.sorry.iter().find(|view| view.because.is_some())
    }
}

impl RealServerView {
    /// Whether the real server is unhealthy or cannot serve, and no operator has overridden that.
    #[must_use]
    pub const fn is_down(&self) -> bool {
        !self.meant && (self.failing || !self.serving)
    }

    /// Whether the real server gets new connections.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.serving && self.weight > 0
    }
}

/// Returns the status that each service on trial would have after a takeover, in document order.
#[must_use]
pub fn explain_trials(state: &State) -> Vec<ServiceView> {
    let groups: BTreeSet<&String> =
        state.declared_document().trial_groups().map(|vip| &vip.name).collect();
    if groups.is_empty() {
        return Vec::new();
    }
    let mut views = explain(&state.as_if_trials_ended());
    views.retain(|view| groups.contains(&view.vip));
    views
}

/// Returns the status of each service in document order, including whether each real server serves and why not.
#[must_use]
pub fn explain(state: &State) -> Vec<ServiceView> {
    let document = state.document();
    let mut lookup = LookupCache::new(state);
    let mut views = Vec::new();
    for (index, service) in document.services.iter().enumerate() {
        let Some((vip, pool)) = lookup.document_index.vip_and_pool(index, service) else {
            continue;
        };
        let pools: Vec<&Pool> = lookup.document_index.pool_and_sorry_pools(pool).collect();
        let mut listings: Vec<(PoolViewBuilder, Option<String>)> =
            pools.iter().map(|_| (PoolViewBuilder::default(), None)).collect();
        let mut primary_shortage = None;
        for address in service.served(vip) {
            let tiers = sorry_pools::assess_tiers(&mut lookup, service, pool, address);
            let shortage = tiers.first().map(sorry_pools::Tier::quorum_shortage_message);
            if tiers.first().is_some_and(|primary| primary.is_active && primary.is_below_quorum()) {
                primary_shortage = primary_shortage.or_else(|| shortage.clone());
            }
            for (tier, (listing, active_reason)) in tiers.into_iter().zip(&mut listings) {
                if tier.is_active && active_reason.is_none() {
                    active_reason.clone_from(&shortage);
                }
                tier.assessments.into_iter().for_each(|assessment| listing.add(assessment));
            }
        }
        let pool_views =
            pools.into_iter().zip(listings).map(|(pool, (listing, active_reason))| SorryView {
                pool: pool.name.clone(),
                because: active_reason,
                real_servers: listing.finish(state, pool),
            });
        let mut pool_views = pool_views.collect::<Vec<_>>().into_iter();
        let real_servers = pool_views.next().map_or_default(|primary| primary.real_servers);
        views.push(ServiceView {
            name: service.name.clone(),
            vip: vip.name.clone(),
            pool: pool.name.clone(),
            listens: service_keys(service, vip),
            scheduler: service.scheduler.name(),
            real_servers,
            shortage: primary_shortage,
            sorry: pool_views.collect(),
        });
    }
    views
}

/// Returns the name of each service that has a sorry pool, and whether a sorry pool is active on at least one address.
#[must_use]
pub fn sorry_pool_activity(state: &State) -> Vec<(&str, bool)> {
    let mut lookup = LookupCache::new(state);
    let mut activity = Vec::new();
    for (index, service) in state.document().services.iter().enumerate() {
        let Some((vip, pool)) = lookup.document_index.vip_and_pool(index, service) else {
            continue;
        };
        if pool.sorry_pool().is_some() {
            let is_sorry_active = service.served(vip).any(|address| {
                let tiers = sorry_pools::assess_tiers(&mut lookup, service, pool, address);
                tiers.iter().skip(1).any(|tier| tier.is_active)
            });
            activity.push((service.name.as_str(), is_sorry_active));
        }
    }
    activity
}

/// Returns whether the primary pool of each IPVS service has its quorum. If no quorum is configured, any real server
/// that is up suffices.
#[must_use]
pub fn quorums(state: &State) -> Vec<Quorum> {
    let mut lookup = LookupCache::new(state);
    let mut quorate_by_key: BTreeMap<ServiceKey, bool> = BTreeMap::new();
    for (index, service) in state.document().services.iter().enumerate() {
        let Some((vip, pool)) = lookup.document_index.vip_and_pool(index, service) else {
            continue;
        };
        for address in service.served(vip) {
            let tiers = sorry_pools::assess_tiers(&mut lookup, service, pool, address);
            let up = tiers.first().is_some_and(sorry_pools::Tier::is_quorate);
            *quorate_by_key.entry(service_key(service, address)).or_default() |= up;
        }
    }
    quorate_by_key.into_iter().map(|(service, up)| Quorum { service, up }).collect()
}

/// Returns whether each real server in the primary pool of each IPVS service is up.
#[must_use]
pub fn real_server_availability(state: &State) -> Vec<RealServerAvailability> {
    let mut lookup = LookupCache::new(state);
    let mut availability = Vec::new();
    for (index, service) in state.document().services.iter().enumerate() {
        let Some((vip, pool)) = lookup.document_index.vip_and_pool(index, service) else {
            continue;
        };
        for address in service.served(vip) {
            let assessments = eligibility::assess_real_servers(&mut lookup, service, pool, address);
            availability.extend(assessments.iter().map(|it| RealServerAvailability {
                service: service_key(service, address),
                real_server: service.destination(it.real_server.socket_addr()),
                up: it.is_up(),
            }));
        }
    }
    availability
}

/// Merges the eligibility results for each of a service's addresses into one status per real server.
#[derive(Default)]
struct PoolViewBuilder {
    views: Vec<RealServerView>,
    index_by_address: BTreeMap<SocketAddr, usize>,
}

impl PoolViewBuilder {
    /// Adds a real server's result for one service address. A failure on any address marks it as not serving.
    fn add(&mut self, assessment: Assessment<'_>) {
        let Assessment { real_server, serving, reason, is_intentional, inputs, .. } = assessment;
        let socket_addr = real_server.socket_addr();
        let existing =
            self.index_by_address.get(&socket_addr).and_then(|&index| self.views.get_mut(index));
        if let Some(view) = existing {
            if view.serving && !serving {
                view.serving = false;
                (view.reason, view.meant) = (reason, is_intentional);
            }
            return;
        }
        self.index_by_address.insert(socket_addr, self.views.len());
        self.views.push(RealServerView {
            address: socket_addr,
            weight: real_server.weight,
            node: assessment.node.or(assessment.reporting_node).map(|node| node.name.clone()),
            failing: inputs.health_failure.is_some(),
            serving,
            reason,
            meant: is_intentional,
            drained: inputs.drain.is_some(),
            suspect: assessment.suspicion.is_some(),
            is_spare_family: false,
        });
    }

    /// Returns the views, including real servers that no service address can use.
    fn finish(mut self, state: &State, pool: &Pool) -> Vec<RealServerView> {
        let discovered = state.discovered(&pool.name);
        let has_usable_family = !self.views.is_empty();
        for (index, real_server) in state.real_servers(pool).iter().enumerate() {
            let socket_addr = real_server.socket_addr();
            if !self.index_by_address.contains_key(&socket_addr) {
                let unlisted = unlisted_reason(state, pool, socket_addr);
                let is_unlisted = unlisted.is_some();
                let is_spare_family = discovered.is_some() && has_usable_family && !is_unlisted;
                let reason = unlisted.unwrap_or_else(|| family_mismatch_reason(socket_addr));
                let view = RealServerView {
                    address: socket_addr,
                    weight: real_server.weight,
                    node: None,
                    failing: false,
                    serving: false,
                    reason: Some(reason),
                    meant: is_unlisted || is_spare_family,
                    drained: false,
                    suspect: false,
                    is_spare_family,
                };
                self.views.insert(index.min(self.views.len()), view);
            }
        }
        self.views
    }
}

/// Returns the IPVS keys of a service: one per listen address, or one per IP version for a firewall mark.
#[must_use]
pub fn service_keys(service: &Service, vip: &Vip) -> Vec<ServiceKey> {
    let mut keys: Vec<ServiceKey> = Vec::new();
    for key in service.served(vip).map(|address| service_key(service, address)) {
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys
}

/// Returns the explanation for a real server whose IP version matches no address of the service.
pub(super) fn family_mismatch_reason(address: SocketAddr) -> String {
    let version = if address.is_ipv6() { "IPv6" } else { "IPv4" };
    format!(
        "it is {version}, but the service has no VIP of that address family; only tunnels without connection synchronization can mix address families"
    )
}

/// Whether the primary pool of an IPVS service has its quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    pub service: ServiceKey,
    /// Whether the pool has its quorum.
    pub up: bool,
}

/// Whether a real server is up for an IPVS service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RealServerAvailability {
    pub service: ServiceKey,
    pub real_server: SocketAddr,
    pub up: bool,
}
