//! The table that another VRRP daemon gets back.

use std::collections::{BTreeMap, BTreeSet};

use crate::kernel_diff::diff::ipvs_table;
use crate::kernel_diff::{Extent, Op, ServiceKey, Table, VirtualService};
use crate::kernel_target::document_index::DocumentIndex;
use crate::kernel_target::ipvs_table::{ipvs_destination, service_key, service_spec};
use crate::model::RealServer;
use crate::model::address_families::{allows_mixed_families, can_serve_vip};
use crate::state::State;

/// Lists the operations that leave the services `keys` as the daemon expects them.
///
/// keepalived writes a real server only when its own check changes, so it would never undo a drain, an override or a
/// slow start. A server that fails the fleet's checks stays out, unless all do: the checks are then the likely fault.
#[must_use]
pub fn hand_back(state: &State, observed: &Table, keys: &BTreeSet<ServiceKey>) -> Vec<Op> {
    let document = state.document();
    let document_index = DocumentIndex::new(document);
    let mut table = Table::new();
    for (index, service) in document.services.iter().enumerate() {
        let Some((vip, pool)) = document_index.vip_and_pool(index, service) else { continue };
        let listed = state.real_servers(pool);
        let passes = |it: &&RealServer| state.health_fault(&pool.name, it.socket_addr()).is_none();
        for address in service.served(vip) {
            let mixed = allows_mixed_families(document, listed, address);
            let mut servers: Vec<&RealServer> =
                listed.iter().filter(|it| can_serve_vip(service, it, address, mixed)).collect();
            if servers.iter().any(passes) {
                servers.retain(passes);
            }
            let destinations = servers.into_iter().map(|server| {
                let destination = ipvs_destination(service, server, server.weight);
                (service.destination(server.socket_addr()), destination)
            });
            let entry = VirtualService {
                spec: service_spec(service, address, false, false),
                destinations: destinations.collect(),
                resting: BTreeMap::new(),
            };
            table.insert(service_key(service, address), entry);
        }
    }
    let extent = Extent::Only(keys.clone());
    let source = "the VRRP daemon that serves again";
    let diff = ipvs_table::diff(&extent, Some(observed), &table, &BTreeSet::new(), source);
    [diff.services, diff.additions, diff.reductions, diff.removals].concat()
}
