//! Incremental planning: recomputes only the services that a change can affect.
//!
//! A service's IPVS entries depend on the service, its VIP group, its pool and sorry pools, and the discovery, health
//! and readiness data of their real servers. They also depend on the configuration required of those real servers'
//! nodes, which depends on the whole document. The entries are reused while these inputs are unchanged. The whole plan
//! is recomputed if a node's required configuration may have changed, or if members, VIP groups or fleet settings
//! changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::copy_roles::{CopyPolicy, CopyRoles};
use super::director_settings::plan_director_settings;
use super::document_index::ByName;
use super::forwarding_setup::{self, NatSettings};
use super::full_plan::plan_from_scratch;
use super::holdings::{GroupRoles, Holdings};
use super::interfaces::Interfaces;
use super::ipvs_table::{service_key, virtual_services};
use super::lookup_cache::LookupCache;
use super::real_server_setup::RealServerConfigs;
use crate::command::Discovered;
use crate::kernel_diff::{Extent, NodePlan, ServiceKey, Table};
use crate::model::{Forwarding, NodeId, Pool, RealServer, Service, tiers};
use crate::state::State;

/// Keeps one node's plan up to date. The incremental equivalent of [`plan_node`](super::plan_node()).
#[derive(Clone, Debug)]
pub struct IncrementalPlanner {
    node_id: NodeId,
    interfaces: Interfaces,
    cached: Option<CachedPlan>,
}

/// The most recent plan and the inputs it was computed from.
#[derive(Clone, Debug)]
struct CachedPlan {
    interfaces: Interfaces,
    state: Arc<State>,
    roles: GroupRoles,
    plan: Arc<NodePlan>,
    real_server_configs: Option<RealServerConfigs>,
    nat_settings: NatSettings,
    /// Nodes whose readiness report does not match their current configuration. Their eligibility depends on which
    /// revisions are still in the history.
    unconfirmed_nodes: BTreeSet<NodeId>,
}

/// The difference between a plan and the previous plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Exactly the services that were added, changed or removed. All services if there was no previous plan.
    pub services: Extent,
    /// Whether anything other than the IPVS table and the revision changed.
    pub others: bool,
    /// Whether the revision changed.
    pub revision: bool,
}

impl Change {
    #[must_use]
    pub const fn none() -> Self {
        Self { services: Extent::NONE, others: false, revision: false }
    }

    /// Merges a later change into this change.
    pub fn merge(&mut self, later: Self) {
        self.services.add(later.services);
        self.others |= later.others;
        self.revision |= later.revision;
    }

    #[must_use]
    pub fn is_none(&self) -> bool {
        self.services.is_empty() && !self.others && !self.revision
    }
}

impl IncrementalPlanner {
    /// Creates a planner for the node. The plan is empty until the first update.
    #[must_use]
    pub const fn new(node_id: NodeId) -> Self {
        Self { node_id, interfaces: Interfaces(BTreeMap::new()), cached: None }
    }

    /// Sets the mapping from the document's interface names to this machine's.
    #[must_use]
    pub fn with_interfaces(self, interfaces: Interfaces) -> Self {
        Self { interfaces, cached: None, ..self }
    }

    /// Returns the plan from the last update, or an empty plan before the first. Holding on to the `Arc` forces the
    /// next update to clone the plan.
    #[must_use]
    pub fn plan(&self) -> Arc<NodePlan> {
        self.cached.as_ref().map_or_default(|cached| Arc::clone(&cached.plan))
    }

    /// Returns the node's part in the copy of the connections, as of the last update.
    #[must_use]
    pub fn copy_roles(&self) -> CopyRoles {
        self.cached.as_ref().map_or_default(|it| CopyRoles::new(&it.state, &it.roles, &it.plan))
    }

    /// Updates the plan to match `state` and `holdings`, and returns what changed.
    pub fn update_holding(&mut self, state: &Arc<State>, holdings: &Holdings) -> Change {
        let copy_policy = match self.cached.as_ref().filter(|it| Arc::ptr_eq(&it.state, state)) {
            Some(cached) => Arc::clone(&cached.roles.copy_policy),
            None => Arc::new(CopyPolicy::new(state)),
        };
        let roles = GroupRoles::with_policy(state, self.node_id, holdings, copy_policy);
        if let Some(cached) = &mut self.cached
            && let Some(change) = cached.try_update_incrementally(self.node_id, state, &roles)
        {
            return change;
        }
        let mut lookup = LookupCache::new(state);
        let plan =
            Arc::new(self.interfaces.plan(plan_from_scratch(&mut lookup, self.node_id, &roles)));
        let nat_settings = forwarding_setup::nat_settings(state, &lookup.document_index, &roles);
        let (real_server_configs, reported) = lookup.into_configs_and_report_status();
        let unconfirmed_nodes = reported.into_iter().filter(|(_, is_current)| !is_current);
        let unconfirmed_nodes = unconfirmed_nodes.map(|(node, _)| node).collect();
        let change = self.cached.as_ref().map_or(
            Change { services: Extent::All, others: true, revision: true },
            |cached| Change {
                services: Extent::Only(differing_service_keys(&cached.plan.table, &plan.table)),
                others: differs_outside_table(&cached.plan, &plan),
                revision: cached.plan.revision != plan.revision,
            },
        );
        let state = Arc::clone(state);
        self.cached = Some(CachedPlan {
            interfaces: self.interfaces.clone(),
            state,
            roles,
            plan,
            real_server_configs,
            nat_settings,
            unconfirmed_nodes,
        });
        change
    }
}

fn differing_service_keys(old: &Table, new: &Table) -> BTreeSet<ServiceKey> {
    let missing = old.keys().filter(|key| !new.contains_key(key));
    let changed = new.iter().filter(|(key, service)| old.get(key) != Some(service));
    missing.chain(changed.map(|(key, _)| key)).copied().collect()
}

fn differs_outside_table(old: &NodePlan, new: &NodePlan) -> bool {
    let NodePlan { revision: _, table: _, real_server, director, vips } = old;
    *real_server != new.real_server || *director != new.director || *vips != new.vips
}

impl CachedPlan {
    /// Applies a change that affects only individual services. Returns `None` if the change may affect more. The plan
    /// is then unchanged and must be recomputed from scratch.
    fn try_update_incrementally(
        &mut self,
        node_id: NodeId,
        state: &Arc<State>,
        roles: &GroupRoles,
    ) -> Option<Change> {
        if *roles == self.roles && Arc::ptr_eq(&self.state, state) {
            return Some(Change::none());
        }
        let old_state = Arc::clone(&self.state);
        let (old_document, new_document) = (old_state.document(), state.document());
        // On a director that is also a real server for a VIP, the holder role can affect every service.
        let globals_unchanged = (roles.has_same_services(&self.roles)
            || self.plan.real_server.addresses.is_empty())
            && roles.excluded == self.roles.excluded
            && old_state.has_same_members(state)
            && old_state.has_same_reported_addresses(state)
            && old_state.has_same_local_overlay(state)
            && old_state.cluster_version() == state.cluster_version()
            && old_state.ip_forward() == state.ip_forward()
            && old_document.vips == new_document.vips
            && old_document.fleet == new_document.fleet;
        let is_director = state.member(node_id).filter(|_| globals_unchanged)?.is_director();

        let known_changes = state.document_diff().changed_pools_and_services(old_document);
        let services = Indexes {
            old: ByName::new(&old_document.services),
            new: ByName::new(&new_document.services),
        };
        let pools = Indexes {
            old: ByName::new(&old_document.pools),
            new: ByName::new(&new_document.pools),
        };
        let touched = self.possibly_changed_pools(&old_state, state, &pools, is_director);
        let same_document = Arc::ptr_eq(old_document, new_document);
        if same_document && touched.is_empty() {
            return Some(self.replace_services(
                state,
                roles,
                is_director,
                Table::new(),
                &BTreeSet::new(),
            ));
        }
        // Compares only the service definition. `touched` covers changes to its pool.
        let is_unchanged = |old: Option<&Service>, service: &Service| match known_changes {
            Some((_, changed)) => !changed.contains(&service.name),
            None => same_document || old == Some(service),
        };

        // Changes to managed real servers need a full plan, because a node's configuration depends on all services.
        let mut lookup =
            LookupCache::with_real_server_configs(state, self.real_server_configs.take());
        let managed_addresses = lookup.member_addresses();
        let managed_servers_of = |state: &State, service: &Service, pools: &[&Pool]| {
            ManagedRealServers::for_pools(state, service, pools, &managed_addresses)
        };
        let mut old_keys: BTreeSet<ServiceKey> = BTreeSet::new();
        let mut table = Table::new();
        let mut affected_services: Vec<(usize, &Service)> = Vec::new();
        let mut affects_nat = false;
        for (index, service) in new_document.services.iter().enumerate() {
            let old = services.old.get_with_hint(index, &service.name);
            if is_unchanged(old, service) && !touched.contains(service.pool.as_str()) {
                continue;
            }
            let service_pools = pool_tiers(&pools.new, index, service)?;
            let managed_servers = managed_servers_of(state, service, &service_pools);
            affects_nat |= forwarding_setup::uses_nat(state, service, service_pools.into_iter());
            match old {
                Some(old) => {
                    let service_pools = pool_tiers(&pools.old, index, old)?;
                    let old_managed_servers = managed_servers_of(&old_state, old, &service_pools);
                    affects_nat |=
                        forwarding_setup::uses_nat(&old_state, old, service_pools.into_iter());
                    let all_unmanaged = managed_servers.is_none() && old_managed_servers.is_none();
                    if !all_unmanaged && (old != service || managed_servers != old_managed_servers)
                    {
                        return None;
                    }
                    old_keys.extend(ipvs_keys(&old_state, old));
                }
                None if managed_servers.is_some() => return None,
                None => {}
            }
            affected_services.push((index, service));
        }
        for (index, old) in old_document.services.iter().enumerate() {
            if same_document || services.new.get_with_hint(index, &old.name).is_some() {
                continue;
            }
            let service_pools = pool_tiers(&pools.old, index, old)?;
            if managed_servers_of(&old_state, old, &service_pools).is_some() {
                return None;
            }
            affects_nat |= forwarding_setup::uses_nat(&old_state, old, service_pools.into_iter());
            old_keys.extend(ipvs_keys(&old_state, old));
        }

        if is_director {
            let real_server_config = &self.plan.real_server;
            for (index, service) in affected_services {
                let (vip, pool) = lookup.document_index.vip_and_pool(index, service)?;
                let entries =
                    virtual_services(&mut lookup, service, vip, pool, roles, real_server_config);
                table.extend(entries);
            }
        }
        if affects_nat {
            self.nat_settings =
                forwarding_setup::nat_settings(state, &lookup.document_index, roles);
        }
        let (real_server_configs, reported) = lookup.into_configs_and_report_status();
        self.real_server_configs = real_server_configs;
        for (node, is_current) in reported {
            match is_current {
                true => self.unconfirmed_nodes.remove(&node),
                false => self.unconfirmed_nodes.insert(node),
            };
        }
        Some(self.replace_services(state, roles, is_director, table, &old_keys))
    }

    /// Replaces the services in `old_keys` with those in `table`, updates the director settings and returns what
    /// changed.
    fn replace_services(
        &mut self,
        state: &Arc<State>,
        roles: &GroupRoles,
        director: bool,
        table: Table,
        old_keys: &BTreeSet<ServiceKey>,
    ) -> Change {
        let plan = Arc::make_mut(&mut self.plan);
        let mut changed = BTreeSet::new();
        for key in old_keys.iter().filter(|key| !table.contains_key(key)) {
            if plan.table.remove(key).is_some() {
                changed.insert(*key);
            }
        }
        for (key, service) in table {
            if plan.table.get(&key) != Some(&service) {
                changed.insert(key);
                plan.table.insert(key, service);
            }
        }
        let mut others_changed = false;
        let revision_changed = plan.revision != state.revision();
        plan.revision = state.revision();
        if director {
            let director =
                plan_director_settings(state, roles, &plan.real_server, &self.nat_settings);
            let director = self.interfaces.localize_director(director);
            others_changed |= plan.director != director;
            plan.director = director;
        }
        self.state = Arc::clone(state);
        self.roles.clone_from(roles);
        Change {
            services: Extent::Only(changed),
            others: others_changed,
            revision: revision_changed,
        }
    }

    /// Returns the names of the pools in which a real server's eligibility or weight may have changed.
    fn possibly_changed_pools<'a>(
        &self,
        old_state: &'a State,
        state: &'a State,
        pools: &Indexes<'a, Pool>,
        is_director: bool,
    ) -> BTreeSet<&'a str> {
        let (old_document, new_document) = (old_state.document(), state.document());
        let mut touched = BTreeSet::new();
        if !Arc::ptr_eq(old_document, new_document) {
            match state.document_diff().changed_pools_and_services(old_document) {
                Some((changed, _)) => touched.extend(changed.iter().map(String::as_str)),
                None => {
                    let changed = new_document.pools.iter().enumerate().filter(|(index, pool)| {
                        pools.old.get_with_hint(*index, &pool.name).is_none_or(|old| old != *pool)
                    });
                    touched.extend(changed.map(|(_, pool)| pool.name.as_str()));
                }
            }
            // Whether a suspect keeps its weight depends on sysctls that any other service can imply.
            touched.extend(state.suspects().map(|(pool, ..)| pool));
        }
        for (left, right) in [(old_state, state), (state, old_state)] {
            let discovered = left.discovery_results().filter(|(pool, discovery)| {
                right
                    .discovered(pool)
                    .is_none_or(|it| planned_parts(it) != planned_parts(discovery))
            });
            touched.extend(discovered.map(|(pool, _)| pool));
            let removals = left
                .removals()
                .filter(|it| right.removal(&it.pool, it.server.socket_addr()) != Some(it));
            touched.extend(removals.map(|removal| removal.pool.as_str()));
            let faults = left.health_faults().filter(|(pool, real_server, fault)| {
                right.health_fault(pool, *real_server) != Some(fault)
            });
            touched.extend(faults.map(|(pool, ..)| pool));
            let suspects = left
                .suspects()
                .filter(|(pool, real_server, _)| right.suspicion(pool, *real_server).is_none());
            touched.extend(suspects.map(|(pool, ..)| pool));
            touched.extend(left.dynamic_weights().changed_pools(right.dynamic_weights()));
        }
        let collect_shares = |state: &State| state.slow_starts().collect::<Vec<_>>();
        let (old_shares, new_shares) = (collect_shares(old_state), collect_shares(state));
        if old_shares != new_shares {
            let shares = old_shares.iter().chain(&new_shares);
            let slow_start_pools = shares.filter_map(|share| state.document().pool(&share.pool));
            touched.extend(slow_start_pools.map(|pool| pool.name.as_str()));
        }
        let mut nodes = self.unconfirmed_nodes.clone();
        // Readiness affects only the IPVS table, which only directors have.
        if is_director {
            nodes.extend(old_state.all_readiness().changed_nodes(state.all_readiness()));
        }
        let mut addresses: BTreeSet<IpAddr> = nodes
            .iter()
            .filter_map(|node| state.member(*node))
            .flat_map(|member| member.addresses.iter().copied())
            .collect();
        if !old_state.drains().eq(state.drains()) {
            addresses
                .extend(old_state.drains().chain(state.drains()).map(|(place, _)| place.address));
        }
        if !old_state.overrides().eq(state.overrides()) {
            let overrides = old_state.overrides().chain(state.overrides());
            addresses.extend(overrides.map(|(place, _)| place.address));
        }
        if !addresses.is_empty() {
            let pools_with_address = new_document.pools.iter().filter(|pool| {
                state.real_servers(pool).iter().any(|server| addresses.contains(&server.address))
            });
            touched.extend(pools_with_address.map(|pool| pool.name.as_str()));
        }
        let has_sorry = |pool: &&Pool| pool.sorry.is_some();
        let pools_with_sorry = || new_document.pools.iter().filter(has_sorry);
        // The required quorum weight depends on earlier states (hysteresis), so it is compared separately.
        let quorum_changed = pools_with_sorry()
            .filter(|pool| old_state.required_weight(pool) != state.required_weight(pool));
        touched.extend(quorum_changed.map(|pool| pool.name.as_str()));
        if !touched.is_empty() {
            // A change to a sorry pool also affects the pools that fall back to it.
            let pool_by_name = |name: &str| pools.new.get(name);
            let dependent_pools = pools_with_sorry().filter(|pool| {
                tiers(pool, pool_by_name).any(|tier| touched.contains(tier.name.as_str()))
            });
            let dependent_pools: Vec<&str> =
                dependent_pools.map(|pool| pool.name.as_str()).collect();
            touched.extend(dependent_pools);
        }
        touched
    }
}

/// Returns what a plan depends on. The pattern is exhaustive, so that a new field is not overlooked.
fn planned_parts(result: &Discovered) -> impl PartialEq {
    let Discovered {
        pool: _,
        status: _,
        inherited: _,
        real_servers,
        unhealthy,
        unlisted,
        awaiting_vip,
    } = result;
    (real_servers, unhealthy, unlisted, awaiting_vip)
}

/// The services or the pools of the previous and the current document.
struct Indexes<'a, T> {
    old: ByName<'a, T>,
    new: ByName<'a, T>,
}

/// Returns a service's pool followed by its sorry pools. `hint` is the pool's probable position in the list.
fn pool_tiers<'a>(
    pools: &ByName<'a, Pool>,
    hint: usize,
    service: &Service,
) -> Option<Vec<&'a Pool>> {
    let primary = pools.get_with_hint(hint, &service.pool)?;
    Some(tiers(primary, |name| pools.get(name)).collect())
}

/// The managed real servers of one pool of a service. Together with the service and its VIP group, they determine the
/// configuration required of their nodes.
#[derive(PartialEq, Eq)]
struct ManagedRealServers {
    real_servers: Vec<(RealServerEndpoint, Forwarding)>,
    /// Whether the pool has real servers of each IP version, as `[IPv4, IPv6]`. A VIP uses those of the other version
    /// only if the pool has none of its own.
    has_ip_version: [bool; 2],
}

type RealServerEndpoint = (IpAddr, u16);

impl ManagedRealServers {
    /// Returns one entry per pool, or `None` if no pool has a managed real server.
    fn for_pools(
        state: &State,
        service: &Service,
        pools: &[&Pool],
        managed: &BTreeSet<IpAddr>,
    ) -> Option<Vec<Self>> {
        let is_managed = |real_server: &&RealServer| managed.contains(&real_server.address);
        let to_entry = |real_server: &RealServer| {
            ((real_server.address, real_server.port), service.forwarding_to(real_server))
        };
        let for_pool = |pool: &&Pool| {
            let all = state.real_servers(pool);
            let has_version =
                |ipv6| all.iter().any(|real_server| real_server.address.is_ipv6() == ipv6);
            let real_servers = all.iter().filter(is_managed).map(to_entry).collect();
            Self { real_servers, has_ip_version: [has_version(false), has_version(true)] }
        };
        let per_pool: Vec<Self> = pools.iter().map(for_pool).collect();
        per_pool.iter().any(|is_managed| !is_managed.real_servers.is_empty()).then_some(per_pool)
    }
}

fn ipvs_keys(state: &State, service: &Service) -> Vec<ServiceKey> {
    let vip = state.document().vip(&service.vip);
    vip.map_or_default(|vip| {
        service.served(vip).map(|address| service_key(service, address)).collect()
    })
}
