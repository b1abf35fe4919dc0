//! Blocking listing of the addresses of all interfaces.

use std::collections::BTreeMap;
use std::io;

use ipnet::IpNet;
use libc::NETLINK_ROUTE;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::AddressMessage;
use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use netlink_sys::Socket;

use super::address_list::{self, ListedAddress};
use super::{Interface, Responses, dump_links, exchange, hardware_address};

/// Lists all addresses in the calling thread's network namespace, each with the index of its interface. getifaddrs(3)
/// cannot do that, because it reports an address's label in place of its interface.
///
/// # Errors
///
/// If the process has no file descriptors left, or the request fails.
pub fn machine_addresses() -> io::Result<Vec<(u32, IpNet)>> {
    let listed = address_list::current().or_else(|outdated| {
        let Responses { items, is_interrupted } = dump_addresses()?;
        let listed = items.into();
        if !is_interrupted {
            address_list::store(outdated, &listed);
        }
        io::Result::Ok(listed)
    })?;
    Ok(listed.iter().map(|it| (it.index, it.network)).collect())
}

pub(super) fn dump_addresses() -> io::Result<Responses<ListedAddress>> {
    let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
    exchange(&Socket::new(NETLINK_ROUTE)?, request, NLM_F_DUMP, |it| ListedAddress::parse(&it))
}

/// Lists all interfaces in the calling thread's network namespace, by name.
///
/// # Errors
///
/// As [`machine_addresses`].
pub fn machine_interfaces() -> io::Result<BTreeMap<String, Interface>> {
    let mut by_index = BTreeMap::<u32, Vec<IpNet>>::new();
    for (index, address) in machine_addresses()? {
        by_index.entry(index).or_default().push(address);
    }
    let parse = |link: &LinkMessage| {
        let name = link.attributes.iter().find_map(|attribute| {
            if let LinkAttribute::IfName(name) = attribute { Some(name.clone()) } else { None }
        })?;
        let index = link.header.index;
        let addresses = by_index.remove(&index).unwrap_or_default();
        Some((name, Interface { index, mac: hardware_address(link), addresses }))
    };
    Ok(dump_links(&Socket::new(NETLINK_ROUTE)?, parse)?.items.into_iter().collect())
}
