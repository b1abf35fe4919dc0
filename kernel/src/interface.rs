//! Blocking lookup of a single interface. Unlike with getifaddrs(3), the cost does not grow with the number of other
//! interfaces and addresses.

pub(crate) mod address_list;
pub(crate) mod default_routes;
pub(crate) mod host_addresses;
pub(crate) mod ipv6_uplinks;
pub(crate) mod machine_addresses;
pub(crate) mod machine_macs;
pub(crate) mod prefixed_vips;
pub(crate) mod reply_routes;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use libc::NETLINK_ROUTE;
use netlink_packet_core::{
    Emitable as _, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::address::AddressMessage;
use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_sys::Socket;
use nix::net::if_::{if_indextoname, if_nametoindex};

/// The kernel fills a dump's datagrams up to the reader's buffer, or 32 KiB. A link that fits in none ends the dump.
const MAX_DATAGRAM_LEN: usize = 64 << 10;

/// An interface with its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    pub index: u32,
    /// Hardware address, if the interface has a six-byte one.
    pub mac: Option<[u8; 6]>,
    /// All addresses regardless of label, in the kernel's order. A VIP that lvsmesh has added is a host address here,
    /// even if it has kept its prefix.
    pub addresses: Vec<IpNet>,
}

/// Looks up an interface by name in the calling thread's network namespace.
///
/// # Errors
///
/// `ENODEV` if there is no such interface.
pub fn look_up(name: &str) -> io::Result<Interface> {
    let index = if_nametoindex(name)?;
    let socket = Socket::new(NETLINK_ROUTE)?;
    let mut link = LinkMessage::default();
    link.header.index = index;
    let mac =
        send_request(&socket, RouteNetlinkMessage::GetLink(link), 0)?.iter().find_map(|message| {
            let RouteNetlinkMessage::NewLink(link) = message else { return None };
            hardware_address(link)
        });
    let addresses = match address_list::current() {
        Ok(all) => all.iter().filter(|it| it.index == index).map(|it| it.network).collect(),
        Err(_) => list_addresses(&socket, index)?.iter().filter_map(local_address).collect(),
    };
    Ok(Interface { index, mac, addresses })
}

fn list_addresses(socket: &Socket, index: u32) -> io::Result<Vec<AddressMessage>> {
    // Before Linux 4.20 the kernel ignores the index and lists all addresses.
    let _filters = socket.set_netlink_strict_chk(true).is_ok();
    let mut request = AddressMessage::default();
    request.header.index = index;
    let messages = send_request(socket, RouteNetlinkMessage::GetAddress(request), NLM_F_DUMP)?;
    let addresses = messages.into_iter().filter_map(|message| {
        let RouteNetlinkMessage::NewAddress(address) = message else { return None };
        (address.header.index == index).then_some(address)
    });
    Ok(addresses.collect())
}

/// The outgoing interface and gateway for a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextHop {
    pub interface: String,
    /// `None` if the destination is on-link.
    pub gateway: Option<IpAddr>,
}

/// Looks up the next hop for `destination`. Returns `None` if there is no route.
#[must_use]
pub fn next_hop(destination: IpAddr) -> Option<NextHop> {
    let (index, gateway) = look_up_route(&Socket::new(NETLINK_ROUTE).ok()?, None, destination)?;
    Some(NextHop { interface: if_indextoname(index).ok()?.into_string().ok()?, gateway })
}

/// Returns the outgoing interface's index and the gateway.
fn look_up_route(
    socket: &Socket,
    from: Option<IpAddr>,
    to: IpAddr,
) -> Option<(u32, Option<IpAddr>)> {
    let route = query_route(socket, route_request(from, to))?;
    let index = route.attributes.iter().find_map(|attribute| {
        if let RouteAttribute::Oif(index) = attribute { Some(*index) } else { None }
    });
    Some((index?, gateway_of(&route.attributes)))
}

pub(crate) fn route_request(from: Option<IpAddr>, to: IpAddr) -> RouteMessage {
    let mut request = RouteMessage::default();
    request.header.address_family =
        if to.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    request.header.destination_prefix_length = IpNet::from(to).prefix_len();
    request.header.source_prefix_length = from.map_or(0, |it| IpNet::from(it).prefix_len());
    request.attributes.push(RouteAttribute::Destination(to.into()));
    request.attributes.extend(from.map(|it| RouteAttribute::Source(it.into())));
    request
}

fn query_route(socket: &Socket, request: RouteMessage) -> Option<RouteMessage> {
    let response = send_request(socket, RouteNetlinkMessage::GetRoute(request), 0).ok()?.pop()?;
    if let RouteNetlinkMessage::NewRoute(route) = response { Some(route) } else { None }
}

pub(crate) fn gateway_of(attributes: &[RouteAttribute]) -> Option<IpAddr> {
    attributes.iter().find_map(|attribute| {
        if let RouteAttribute::Gateway(hop) = attribute { ip_address_of(hop) } else { None }
    })
}

/// Returns the indexes of the interfaces of all of a route's next hops.
fn interfaces_of(route: &RouteMessage) -> Vec<u32> {
    let mut indexes = Vec::new();
    for attribute in &route.attributes {
        if let RouteAttribute::Oif(index) = attribute {
            indexes.push(*index);
        } else if let RouteAttribute::MultiPath(hops) = attribute {
            indexes.extend(hops.iter().map(|hop| hop.interface_index));
        }
    }
    indexes
}

pub(crate) fn ip_address_of(address: &RouteAddress) -> Option<IpAddr> {
    if let RouteAddress::Inet(address) = *address {
        Some(address.into())
    } else if let RouteAddress::Inet6(address) = *address {
        Some(address.into())
    } else {
        None
    }
}

/// Returns each interface's count of received packets, without waiting for the kernel's RTNL lock.
///
/// # Errors
///
/// If `/proc` cannot be read.
pub fn received_packets() -> io::Result<BTreeMap<String, u64>> {
    let parse_line = |line: &str| {
        let (name, counters) = line.split_once(':')?;
        Some((name.trim().to_owned(), counters.split_whitespace().nth(1)?.parse().ok()?))
    };
    let table = std::fs::read_to_string("/proc/thread-self/net/dev")?;
    Ok(table.lines().filter_map(parse_line).collect())
}

fn hardware_address(link: &LinkMessage) -> Option<[u8; 6]> {
    link.attributes.iter().find_map(|attribute| {
        let LinkAttribute::Address(bytes) = attribute else { return None };
        bytes.as_slice().try_into().ok()
    })
}

/// Returns the interface's own address with the prefix length that lvsmesh reports for it.
fn local_address(message: &AddressMessage) -> Option<IpNet> {
    let address = crate::address::local_address(message)?;
    IpNet::new(address, prefixed_vips::reported_prefix_len(message)).ok()
}

/// Sends a request and returns its response, or all responses if `dump_flag` is `NLM_F_DUMP`.
fn send_request(
    socket: &Socket,
    request: RouteNetlinkMessage,
    dump_flag: u16,
) -> io::Result<Vec<RouteNetlinkMessage>> {
    Ok(exchange(socket, request, dump_flag, Some)?.items)
}

pub(crate) struct Responses<T> {
    pub(crate) items: Vec<T>,
    /// Whether a concurrent change may have made a dump inconsistent.
    pub(crate) is_interrupted: bool,
}

/// Reduces each link as it arrives, because its parsed message takes kilobytes.
pub(crate) fn dump_links<T>(
    socket: &Socket,
    mut reduce: impl FnMut(&LinkMessage) -> Option<T>,
) -> io::Result<Responses<T>> {
    exchange(socket, RouteNetlinkMessage::GetLink(LinkMessage::default()), NLM_F_DUMP, |message| {
        let RouteNetlinkMessage::NewLink(link) = message else { return None };
        reduce(&link)
    })
}

fn exchange<T>(
    socket: &Socket,
    request: RouteNetlinkMessage,
    dump_flag: u16,
    mut reduce: impl FnMut(RouteNetlinkMessage) -> Option<T>,
) -> io::Result<Responses<T>> {
    let mut request = NetlinkMessage::from(request);
    request.header.flags = NLM_F_REQUEST | dump_flag;
    let mut bytes = Vec::new();
    request.emit(&mut bytes).map_err(io::Error::other)?;
    socket.send(&bytes, 0)?;
    let mut responses = Responses { items: Vec::new(), is_interrupted: false };
    let mut datagram = vec![0; MAX_DATAGRAM_LEN];
    loop {
        let received = socket.recv(&mut datagram, 0)?;
        let mut rest = &datagram[..received];
        while let Some(length) = rest.first_chunk().map(|it| u32::from_ne_bytes(*it) as usize) {
            let parsed = NetlinkMessage::deserialize(rest);
            rest = rest.get(length.max(1).next_multiple_of(4)..).unwrap_or_default();
            let message = match parsed {
                Ok(message) => message,
                Err(error) if dump_flag == 0 => return Err(io::Error::other(error)),
                // One device of an unknown kind must not hide the others.
                Err(_) => continue,
            };
            responses.is_interrupted |= message.header.flags & NLM_F_DUMP_INTR != 0;
            if let Some(errno) = crate::address::reported_error(&message) {
                return Err(errno.into());
            }
            let NetlinkPayload::InnerMessage(response) = message.payload else {
                return Ok(responses);
            };
            responses.items.extend(reduce(response));
        }
        if dump_flag == 0 {
            return Ok(responses);
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::*;

    #[test]
    fn interface_lookup_finds_loopback_and_fails_for_an_unknown_name() {
        let loopback = look_up("lo").unwrap();
        assert_eq!((loopback.index, loopback.mac), (1, Some([0; 6])));
        assert!(loopback.addresses.contains(&"127.0.0.1/8".parse().unwrap()), "{loopback:?}");
        assert_eq!(look_up("no-such-link").unwrap_err().raw_os_error(), Some(Errno::ENODEV as i32));
    }
}
