//! Finds the services whose connections a change cuts by giving them another pool. Only within its pool does a real
//! server drain.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::kernel_target;
use crate::model::{Document, Pool, RealServer};
use crate::state::State;

/// Returns a line for each served service whose new pool in `document` lacks some of its serving real servers.
#[must_use]
pub fn cutting_switches(state: &State, document: &Document) -> Vec<String> {
    let old_pools: BTreeMap<&String, &String> =
        state.document().services.iter().map(|it| (&it.name, &it.pool)).collect();
    let switched = document
        .services
        .iter()
        .filter(|it| old_pools.get(&it.name).is_some_and(|old| **old != it.pool));
    let new_pools: BTreeMap<&String, &Pool> =
        switched.filter_map(|it| Some((&it.name, document.pool(&it.pool)?))).collect();
    if new_pools.is_empty() {
        return Vec::new();
    }
    let mut lines = Vec::new();
    for view in kernel_target::explain(state) {
        let Some(pool) = new_pools.get(&view.name) else { continue };
        let kept: BTreeSet<SocketAddr> =
            state.real_servers(pool).iter().map(RealServer::socket_addr).collect();
        // Port 0 stands for the service's port.
        let is_kept = |server: SocketAddr| {
            let ports = [0, server.port()].into_iter();
            let own_ports = document.services.iter().filter(|it| it.name == view.name);
            let mut ports =
                ports.chain(own_ports.filter(|_| server.port() == 0).map(|it| it.port()));
            ports.any(|port| kept.contains(&SocketAddr::new(server.ip(), port)))
        };
        let serving = view.real_servers.iter().filter(|it| it.is_ready());
        let lost = serving.clone().filter(|it| !is_kept(it.address)).count();
        if lost > 0 {
            lines.push(format!(
                "service {}: pool {} lacks {lost} of the {} real servers that serve in pool {}",
                view.name,
                pool.name,
                serving.count(),
                view.pool
            ));
        }
    }
    lines
}
