//! Blocking listing of the MAC addresses from which this machine may answer ARP.

use std::io;

use libc::NETLINK_ROUTE;
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use netlink_sys::Socket;

use super::{dump_links, hardware_address};

/// Lists the MAC addresses in the calling thread's network namespace. Those of veth devices come last, because a
/// container host has many. By default, Linux answers ARP for any local address on every interface.
///
/// # Errors
///
/// If the process has no file descriptors left, or the request fails.
pub fn machine_macs() -> io::Result<Vec<[u8; 6]>> {
    let parse = |link: &LinkMessage| {
        let is_veth = link.attributes.iter().any(|attribute| {
            matches!(attribute, LinkAttribute::LinkInfo(info) if info.contains(&LinkInfo::Kind(InfoKind::Veth)))
        });
        let uses_arp = !link.header.flags.intersects(LinkFlags::Loopback | LinkFlags::NoArp);
        uses_arp.then_some((is_veth, hardware_address(link)?))
    };
    let mut macs = dump_links(&Socket::new(NETLINK_ROUTE)?, parse)?.items;
    macs.sort_by_key(|(is_veth, _)| *is_veth);
    Ok(macs.into_iter().map(|(_, mac)| mac).collect())
}
