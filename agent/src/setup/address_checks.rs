//! Checks addresses where they are given. An address may be translated, so these checks refuse nothing.

use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::doctor::missing_addresses;
use lvsmesh_core::model::{Document, Member};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::config::Config;
use crate::doctor::own_addresses::own_interfaces;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_LISTED_ALTERNATIVES: usize = 5;

/// Returns the first of an agent's addresses that accepts a connection, or else the first of all.
///
/// IPv6 is tried first, so that a joining machine registers an address of the fleet's family: by default, an agent with
/// an IPv6 address accepts both families, and one with an IPv4 address accepts only IPv4.
pub(super) fn answering_address(mut addresses: Vec<SocketAddr>) -> Option<SocketAddr> {
    let first = *addresses.first()?;
    if addresses.len() == 1 {
        return Some(first);
    }
    addresses.sort_by_key(SocketAddr::is_ipv4);
    let accepts = |address: &SocketAddr| {
        std::net::TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok()
    };
    Some(addresses.into_iter().find(accepts).unwrap_or(first))
}

/// Warns of each address in `agent.toml` that this machine does not have.
pub(super) fn warn_of_missing_addresses(config: &Config) {
    for address in
        missing_addresses(&config.addresses, &own_interfaces(config, &Document::default()))
    {
        tracing::warn!(
            "this machine does not have the address {address}; unless that is translated to it, other nodes cannot \
             reach this one there: see \"Change addresses\" in docs/recovery.md"
        );
    }
}

/// Warns if the leader accepts no connection at its registered address, which need not be the one that `join` used.
pub(super) async fn warn_of_unreachable_leader(config: &Config, leader: Option<&Member>) {
    let Some(Member { name, grpc, .. }) = leader else { return };
    let Err(error) = async { timeout(CONNECT_TIMEOUT, TcpStream::connect(grpc)).await? }.await
    else {
        return;
    };
    let interfaces = own_interfaces(config, &Document::default());
    let is_also_here =
        interfaces.iter().flat_map(|it| &it.addresses).any(|it| it.addr() == grpc.ip());
    let advice = match is_also_here {
        true => format!("this machine has that address too, so give {name} another one"),
        false => format!("open that port, or give {name} another address"),
    };
    tracing::warn!(
        "cannot reach the leader {name} at its registered address {grpc} ({error}), so this node cannot take part; \
         {advice}: see \"Change addresses\" in docs/recovery.md"
    );
}

/// Returns this machine's other addresses of the same family as the node's, each with its interface.
pub(super) fn alternative_addresses(config: &Config) -> Vec<String> {
    let chosen = config.advertise.grpc.ip();
    let mut labels = Vec::new();
    for interface in own_interfaces(config, &Document::default()) {
        let Some(name) = interface.names.last() else { continue };
        let addresses = interface.addresses.iter().map(ipnet::IpNet::addr);
        let others = addresses.filter(|it| *it != chosen && it.is_ipv4() == chosen.is_ipv4());
        labels.extend(others.map(|address| format!("{address} ({name})")));
    }
    labels.truncate(MAX_LISTED_ALTERNATIVES);
    labels
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn address_that_refuses_the_connection_is_skipped() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap();
        let closed = SocketAddr::from(([127, 0, 0, 2], open.port()));
        assert_eq!(answering_address(vec![closed, open]), Some(open));
        drop(listener);
        assert_eq!(answering_address(vec![closed, open]), Some(closed));
    }
}
