//! The addresses and ports on which a real server's applications must listen.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::document_index::DocumentIndex;
use crate::model::address_families::{allows_mixed_families, can_serve_vip};
use crate::model::{Listen, Member, Protocol};
use crate::state::State;

/// An address at which client packets arrive on a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenAddress {
    pub protocol: Protocol,
    /// The destination of the packets: the VIP, or the real server's own address with NAT.
    pub at: SocketAddr,
}

/// Returns the addresses on which `member` must listen. Skips all-ports and firewall mark services, whose ports are
/// unknown.
#[must_use]
pub fn required_listen_addresses(state: &State, member: &Member) -> BTreeSet<ListenAddress> {
    let document = state.document();
    let document_index = DocumentIndex::new(document);
    let mut addresses = BTreeSet::new();
    for (index, service) in document.services.iter().enumerate().filter(|_| member.is_real_server())
    {
        let Listen::Port { protocol, port: 1.. } = service.listen else { continue };
        let Some((vip, pool)) = document_index.vip_and_pool(index, service) else { continue };
        for pool in document_index.pool_and_sorry_pools(pool) {
            let real_servers = state.real_servers(pool);
            let own = real_servers.iter().filter(|it| member.addresses.contains(&it.address));
            for real_server in own {
                let keeps_destination = service.forwarding_to(real_server).keeps_ports();
                let port = service.destination(real_server.socket_addr()).port();
                for vip in service.served(vip) {
                    let mixed = allows_mixed_families(document, real_servers, vip);
                    if can_serve_vip(service, real_server, vip, mixed) {
                        let address = if keeps_destination { vip } else { real_server.address };
                        let at = SocketAddr::new(address, port);
                        addresses.insert(ListenAddress { protocol, at });
                    }
                }
            }
        }
    }
    addresses
}

/// Whether a socket bound to `socket` receives packets sent to `destination`. Assumes that a socket bound to `::` also
/// receives IPv4, which is true unless the application opts out.
#[must_use]
pub fn socket_accepts(socket: SocketAddr, destination: SocketAddr) -> bool {
    let bound = socket.ip().to_canonical();
    let is_wildcard_match = match bound {
        IpAddr::V4(address) => address.is_unspecified() && destination.is_ipv4(),
        IpAddr::V6(address) => address.is_unspecified(),
    };
    socket.port() == destination.port() && (is_wildcard_match || bound == destination.ip())
}

/// Parses the local address and the socket state number from a line of `/proc/net/tcp`, `udp`, `tcp6` or `udp6`.
#[must_use]
pub fn parse_socket(line: &str) -> Option<(SocketAddr, u8)> {
    let mut fields = line.split_whitespace();
    let (local, state) = (fields.nth(1)?, fields.nth(1)?);
    let (address, port) = local.split_once(':')?;
    // Each 32 bits are in host byte order.
    let word = |offset: usize| {
        Some(u32::from_str_radix(address.get(offset..offset + 8)?, 16).ok()?.to_ne_bytes())
    };
    let address: IpAddr = match address.len() {
        8 => word(0)?.into(),
        32 => {
            <[u8; 16]>::try_from([word(0)?, word(8)?, word(16)?, word(24)?].concat()).ok()?.into()
        }
        _ => return None,
    };
    let local = SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?);
    Some((local, u8::from_str_radix(state, 16).ok()?))
}
