//! Real servers that their registry lists in maintenance mode.
//!
//! The pool treats them like servers that have left the source, but keeps them for as long as they are listed. This
//! happens after the [safeguards](super::Safeguards), which therefore delay nothing.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::command::Discovered;
use crate::model::{Document, Pool, Scheduler};

/// Gives the servers `in_maintenance` weight 0, and marks each as either unlisted or `unhealthy`.
pub fn drain_for_maintenance(
    next: &mut Discovered,
    unhealthy: &mut BTreeSet<SocketAddr>,
    in_maintenance: &BTreeSet<SocketAddr>,
    document: &Document,
) {
    if in_maintenance.is_empty() {
        return;
    }
    let can_drain = document.pool(&next.pool).is_some_and(|pool| can_drain(document, pool));
    for server in &mut next.real_servers {
        let address = server.socket_addr();
        if !in_maintenance.contains(&address) {
            continue;
        }
        server.weight = 0;
        if can_drain && !unhealthy.contains(&address) {
            next.unlisted.insert(address);
        } else {
            next.unlisted.remove(&address);
            unhealthy.insert(address);
        }
    }
}

/// Whether a server may stay in IPVS with weight 0. `dh` would refuse its clients for the whole maintenance, and a UDP
/// flow would never leave it.
fn can_drain(document: &Document, pool: &Pool) -> bool {
    let services = document.services.iter();
    let mut undrainable = services.filter(|it| it.scheduler == Scheduler::Dh || it.is_udp());
    !pool.guard.drain.is_zero()
        && !undrainable.any(|service| document.tiers(service).any(|tier| tier.name == pool.name))
}
