//! Recognizes the VIPs that a holder has added with their prefix length, for `keep_prefix`.
//!
//! Address listings report such a VIP as a host address, like every other VIP, so that no caller takes it for the
//! machine's own address in that subnet. Only its removal and its subnet's route need the real prefix.

use std::io;

use ipnet::IpNet;
use libc::NETLINK_ROUTE;
use lvsmesh_core::vip_engine::FENCED_LIFETIME;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressMessage, AddressProtocol};
use netlink_sys::Socket;

use super::{list_addresses, local_address};
use crate::PROTOCOL_MARK;

/// Returns the prefix length that listings report for an address.
pub(crate) fn reported_prefix_len(message: &AddressMessage) -> u8 {
    if is_prefixed_vip(message) { 32 } else { message.header.prefix_len }
}

/// Linux before 5.18 stores no protocol mark, so there only the short lifetime shows a VIP.
fn is_prefixed_vip(message: &AddressMessage) -> bool {
    let mark = AddressAttribute::Protocol(AddressProtocol::from(PROTOCOL_MARK));
    let shows_vip = |attribute: &AddressAttribute| {
        let AddressAttribute::CacheInfo(info) = attribute else { return *attribute == mark };
        u64::from(info.ifa_valid) <= FENCED_LIFETIME.as_secs()
    };
    message.header.family == AddressFamily::Inet
        && message.header.prefix_len < 32
        && message.attributes.iter().any(shows_vip)
}

/// Returns the address with its real prefix length if it is such a VIP.
pub(crate) fn as_prefixed_vip(message: &AddressMessage) -> Option<IpNet> {
    let address = local_address(message).filter(|_| is_prefixed_vip(message))?;
    IpNet::new(address.addr(), message.header.prefix_len).ok()
}

/// Lists such VIPs on the interface with this index, with their real prefix lengths.
///
/// # Errors
///
/// If the kernel cannot be queried. An interface that is gone has none.
pub fn prefixed_vips(index: u32) -> io::Result<Vec<IpNet>> {
    match list_addresses(&Socket::new(NETLINK_ROUTE)?, index) {
        Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(Vec::new()),
        listed => Ok(listed?.iter().filter_map(as_prefixed_vip).collect()),
    }
}
