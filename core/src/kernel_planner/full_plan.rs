//! The whole plan of a node, placed at once.

use super::director_settings::director_side;
use super::forwarding_setup;
use super::ipvs_table::virtual_services;
use super::lookup_cache::Lookup;
use super::real_server_setup::real_server_side;
use crate::model::{NodeId, Vip};
use crate::plan::{NodePlan, RealServerSide, Table};
use crate::state::State;

/// What that node's kernel should look like. `holding`: its tenure is being prepared or runs.
///
/// The plan of a node that is no member is empty. That is no reason to take anything down: a machine that was removed is cleaned by
/// `lvs-agent leave`, and one whose log is still empty has nothing to compare with. Whoever places again and again asks a [`Placer`](super::Placer).
#[must_use]
pub fn place(state: &State, node: NodeId, holding: bool) -> NodePlan {
    place_all(&mut Lookup::new(state), node, holding)
}

pub(super) fn place_all(lookup: &mut Lookup<'_>, node: NodeId, holding: bool) -> NodePlan {
    let state = lookup.state;
    let revision = state.revision();
    let Some(member) = state.member(node) else {
        return NodePlan { revision, ..NodePlan::default() };
    };
    let document = state.document();
    if !member.is_director() {
        // Only a director needs the settings of all real servers.
        let real_server = real_server_side(state, document, &lookup.names, member);
        return NodePlan { revision, real_server, ..NodePlan::default() };
    }
    let real_server = match member.is_real_server() {
        true => lookup.side(member).clone(),
        false => RealServerSide::default(),
    };

    let mut table = Table::new();
    for (index, service) in document.services.iter().enumerate() {
        let Some((vip, pool)) = lookup.names.parts(index, service) else { continue };
        table.extend(virtual_services(lookup, service, vip, pool, holding, &real_server));
    }
    let routing = forwarding_setup::routing(state, &lookup.names);
    let director = director_side(state, holding, &real_server, &routing);
    NodePlan { revision, table, real_server, director, vips: document.held().cloned().collect() }
}

/// Whether directors need IPVS at all: there is a service with an address.
#[must_use]
pub fn needs_table(state: &State) -> bool {
    let document = state.document();
    let serves = |vip: &Vip| vip.served().next().is_some();
    document.services.iter().any(|service| document.vip(&service.vip).is_some_and(serves))
}
