//! On which addresses and ports a machine's programs must listen to answer as its real servers.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::document_index::Names;
use crate::model::address_families::{allows_mixed_families, can_serve_vip};
use crate::model::{Listen, Member, Protocol};
use crate::state::State;

/// Where clients' packets arrive on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenAddress {
    /// Of the service.
    pub protocol: Protocol,
    /// The VIP, or the machine's own address where it is translated.
    pub at: SocketAddr,
}

/// Every door of that member. Services of all ports or of firewall marks do not say which they use.
#[must_use]
pub fn doors(state: &State, member: &Member) -> BTreeSet<ListenAddress> {
    let document = state.document();
    let names = Names::of(document);
    let mut doors = BTreeSet::new();
    for (index, service) in document.services.iter().enumerate().filter(|_| member.is_real_server())
    {
        let Listen::Port { protocol, port: 1.. } = service.listen else { continue };
        let Some((vip, pool)) = names.parts(index, service) else { continue };
        for pool in names.tiers(pool) {
            let all = state.real_servers(pool);
            for own in all.iter().filter(|own| member.addresses.contains(&own.address)) {
                let keeps = service.forwarding_to(own).keeps_ports();
                let served = service.served(vip);
                let behind = served.filter(|vip| {
                    can_serve_vip(service, own, *vip, allows_mixed_families(document, all, *vip))
                });
                doors.extend(behind.map(|vip| {
                    let address = if keeps { vip } else { own.address };
                    ListenAddress { protocol, at: SocketAddr::new(address, own.port) }
                }));
            }
        }
    }
    doors
}

/// Whether a socket that is bound there takes what arrives at a door. One of all IPv6 addresses takes IPv4 as well, unless its program has said otherwise.
#[must_use]
pub fn takes(socket: SocketAddr, door: SocketAddr) -> bool {
    let bound = socket.ip().to_canonical();
    let any = match bound {
        IpAddr::V4(address) => address.is_unspecified() && door.is_ipv4(),
        IpAddr::V6(address) => address.is_unspecified(),
    };
    socket.port() == door.port() && (any || bound == door.ip())
}

/// The local address and the kernel's state number in a line of `/proc/net/tcp`, `udp`, `tcp6` or `udp6`.
#[must_use]
pub fn parse_socket(line: &str) -> Option<(SocketAddr, u8)> {
    let mut fields = line.split_whitespace();
    let (local, state) = (fields.nth(1)?, fields.nth(1)?);
    let (address, port) = local.split_once(':')?;
    // Each 32 bits are in host byte order.
    let word =
        |at: usize| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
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
