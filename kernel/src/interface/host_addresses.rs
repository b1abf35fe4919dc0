//! Lists an interface's host addresses with their lifetimes, to find the VIPs of a previous agent.

use std::io;
use std::time::Duration;

use libc::NETLINK_ROUTE;
use lvsmesh_core::vip_engine::HostAddress;
use netlink_packet_route::address::{AddressAttribute, AddressMessage, AddressProtocol};
use netlink_sys::Socket;

use super::{list_addresses, local_address};
use crate::PROTOCOL_MARK;

/// Lists the /32 and /128 addresses of the interface with this index, and the VIPs that have kept their prefix.
///
/// # Errors
///
/// If the kernel cannot be queried.
pub fn host_addresses(index: u32) -> io::Result<Vec<HostAddress>> {
    let mark = AddressAttribute::Protocol(AddressProtocol::from(PROTOCOL_MARK));
    let convert = |message: &AddressMessage| {
        let address = local_address(message).filter(|it| it.prefix_len() == it.max_prefix_len())?;
        let seconds = message.attributes.iter().find_map(|attribute| {
            let AddressAttribute::CacheInfo(info) = attribute else { return None };
            Some(info.ifa_valid)
        });
        Some(HostAddress {
            address: address.addr(),
            lifetime: Duration::from_secs(seconds.unwrap_or(u32::MAX).into()),
            is_marked: message.attributes.contains(&mark),
        })
    };
    Ok(list_addresses(&Socket::new(NETLINK_ROUTE)?, index)?.iter().filter_map(convert).collect())
}
