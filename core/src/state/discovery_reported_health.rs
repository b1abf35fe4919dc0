//! Real servers that their discovery source reports as unhealthy.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::LazyLock;

use crate::command::Discovered;
use crate::health::Unhealthy;
use crate::model::RealServer;

static REPORTED_UNHEALTHY: LazyLock<Unhealthy> =
    LazyLock::new(|| "the discovery source reports it as unhealthy".into());

/// Returns a fault if the discovery source reports the real server as unhealthy.
pub(super) fn reported_fault(
    discovered: &Discovered,
    address: SocketAddr,
) -> Option<&'static Unhealthy> {
    discovered.unhealthy.contains(&address).then_some(&*REPORTED_UNHEALTHY)
}

/// Returns the real servers that are in both results and whose reported health differs.
pub(super) fn servers_with_changed_health(
    previous: &Discovered,
    next: &Discovered,
) -> Vec<SocketAddr> {
    if previous.unhealthy == next.unhealthy {
        return Vec::new();
    }
    let addresses = |discovered: &Discovered| -> BTreeSet<SocketAddr> {
        discovered.real_servers.iter().map(RealServer::socket_addr).collect()
    };
    let common = &addresses(previous) & &addresses(next);
    previous
        .unhealthy
        .symmetric_difference(&next.unhealthy)
        .filter(|address| common.contains(address))
        .copied()
        .collect()
}
