//! Computes a node's complete plan from scratch.

use super::director_settings::plan_director_settings;
use super::forwarding_setup;
use super::ipvs_table::virtual_services;
use super::lookup_cache::LookupCache;
use super::real_server_setup::plan_real_server_config;
use crate::model::{NodeId, Vip};
use crate::plan::{NodePlan, Table};
use crate::state::State;

/// Computes the desired kernel state of `node`. `is_holder` is also true while the node prepares to take over.
///
/// The plan of a non-member is empty, but callers must not tear anything down because of that: `lvs-agent leave` cleans
/// up a removed machine, and a node with an empty log has no desired state yet. For repeated planning, use
/// [`IncrementalPlanner`](super::IncrementalPlanner).
#[must_use]
pub fn plan_node(state: &State, node: NodeId, is_holder: bool) -> NodePlan {
    plan_from_scratch(&mut LookupCache::new(state), node, is_holder)
}

pub(super) fn plan_from_scratch(
    lookup: &mut LookupCache<'_>,
    node: NodeId,
    is_holder: bool,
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
        table.extend(virtual_services(lookup, service, vip, pool, is_holder, &real_server));
    }
    let nat_sysctls = forwarding_setup::nat_sysctls(state, &lookup.document_index);
    let director = plan_director_settings(state, is_holder, &real_server, &nat_sysctls);
    NodePlan { revision, table, real_server, director, vips: document.held().cloned().collect() }
}

/// Whether directors need IPVS, which is the case if any service has an address.
#[must_use]
pub fn needs_table(state: &State) -> bool {
    let document = state.document();
    let has_address = |vip: &Vip| vip.served().next().is_some();
    document.services.iter().any(|service| document.vip(&service.vip).is_some_and(has_address))
}
