//! Real servers that their discovery source reports as unhealthy.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::LazyLock;

use crate::command::Discovered;
use crate::health::Unhealthy;
use crate::model::RealServer;

static REPORTED: LazyLock<Unhealthy> =
    LazyLock::new(|| "the discovery source reports it as unhealthy".into());

/// Why that real server is down, if its source says so.
pub(super) fn fault(found: &Discovered, at: SocketAddr) -> Option<&'static Unhealthy> {
    found.unhealthy.contains(&at).then_some(&*REPORTED)
}

/// Real servers that both answers name, and only one as unhealthy.
pub(super) fn changed(last: &Discovered, next: &Discovered) -> Vec<SocketAddr> {
    if last.unhealthy == next.unhealthy {
        return Vec::new();
    }
    let named = |found: &Discovered| -> BTreeSet<SocketAddr> {
        found.real_servers.iter().map(RealServer::socket_addr).collect()
    };
    let both = &named(last) & &named(next);
    last.unhealthy
        .symmetric_difference(&next.unhealthy)
        .filter(|at| both.contains(at))
        .copied()
        .collect()
}
