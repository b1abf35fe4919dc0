//! Computes a node's complete plan from scratch.

use std::collections::BTreeSet;

use super::director_settings::plan_director_settings;
use super::forwarding_setup;
use super::holdings::{GroupRoles, Holdings};
use super::ipvs_table::virtual_services;
use super::lookup_cache::LookupCache;
use super::real_server_setup::plan_real_server_config;
use crate::kernel_diff::{NodePlan, Table};
use crate::model::{Document, NodeId, Vip, VipIndex};
use crate::state::State;

/// Computes the desired kernel state of `node`. If `is_holder` is set, it holds every VIP group.
///
/// The plan of a non-member is empty, but callers must not tear anything down because of that: `lvs-agent leave` cleans
/// up a removed machine, and a node with an empty log has no desired state yet. For repeated planning, use
/// [`IncrementalPlanner`](super::IncrementalPlanner).
#[must_use]
pub fn plan_node(state: &State, node: NodeId, is_holder: bool) -> NodePlan {
    plan_node_holding(state, node, &Holdings::all_or_nothing(state.document(), is_holder))
}

/// Like [`plan_node`], for a node that may hold only some failover sets.
#[must_use]
pub fn plan_node_holding(state: &State, node: NodeId, holdings: &Holdings) -> NodePlan {
    plan_from_scratch(&mut LookupCache::new(state), node, &GroupRoles::new(state, node, holdings))
}

pub(super) fn plan_from_scratch(
    lookup: &mut LookupCache<'_>,
    node: NodeId,
    roles: &GroupRoles,
) -> NodePlan {
    let state = lookup.state;
    let revision = state.revision();
    let Some(member) = state.member(node) else {
        return NodePlan { revision, ..NodePlan::default() };
    };
    let document = state.document();
    if !member.is_director() {
        // Only a director needs the settings of all real servers.
        let real_server = plan_real_server_config(state, document, &lookup.document_index, member);
        return NodePlan { revision, real_server, ..NodePlan::default() };
    }
    let real_server = lookup.real_server_config(member).clone();

    let mut table = Table::new();
    for (index, service) in document.services.iter().enumerate() {
        let Some((vip, pool)) = lookup.document_index.vip_and_pool(index, service) else {
            continue;
        };
        table.extend(virtual_services(lookup, service, vip, pool, roles, &real_server));
    }
    let nat_settings = forwarding_setup::nat_settings(state, &lookup.document_index, roles);
    let director = plan_director_settings(state, roles, &real_server, &nat_settings);
    let vips = document.held().filter(|vip| !roles.excludes(vip)).cloned().collect();
    NodePlan { revision, table, real_server, director, vips }
}

/// Whether the director with this `plan` needs IPVS, which is the case if any service has an address. Ignores the
/// groups that it may not hold.
#[must_use]
pub fn node_needs_table(state: &State, plan: &NodePlan) -> bool {
    let planned: BTreeSet<&String> = plan.vips.iter().map(|vip| &vip.name).collect();
    has_service_in(state.document(), |vip| vip.is_routed() || planned.contains(&vip.name))
}

pub(crate) fn has_service_in(document: &Document, is_included: impl Fn(&Vip) -> bool) -> bool {
    let index = VipIndex::new(document);
    let mut groups = document.services.iter().filter_map(|service| index.get(&service.vip));
    groups.any(|vip| vip.served().next().is_some() && is_included(vip))
}
