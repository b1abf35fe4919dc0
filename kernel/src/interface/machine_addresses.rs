//! Blocking listing of the addresses of all interfaces.

use std::io;

use ipnet::IpNet;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::AddressMessage;
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_ROUTE;

use super::{local_address, send_request};

/// Lists all addresses in the calling thread's network namespace, each with the index of its interface. getifaddrs(3)
/// cannot do that, because it reports an address's label in place of its interface.
///
/// # Errors
///
/// If the process has no file descriptors left, or the request fails.
pub fn machine_addresses() -> io::Result<Vec<(u32, IpNet)>> {
    let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
    let messages = send_request(&Socket::new(NETLINK_ROUTE)?, request, NLM_F_DUMP)?;
    let parse = |message: RouteNetlinkMessage| {
        let RouteNetlinkMessage::NewAddress(message) = message else { return None };
        Some((message.header.index, local_address(&message)?))
    };
    Ok(messages.into_iter().filter_map(parse).collect())
}
