//! Looks one interface up, blocking. Unlike getifaddrs(3), the cost does not grow with the machine's other interfaces and their addresses.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_ROUTE;
use nix::net::if_::{if_indextoname, if_nametoindex};

/// An interface with its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// Its index.
    pub index: u32,
    /// Its hardware address, if that has six bytes.
    pub mac: Option<[u8; 6]>,
    /// In the kernel's order, whatever their labels.
    pub addresses: Vec<IpNet>,
}

/// The interface of that name in the calling thread's network namespace.
///
/// # Errors
///
/// `ENODEV` if there is none.
pub fn look_up(name: &str) -> io::Result<Interface> {
    let index = if_nametoindex(name)?;
    let socket = Socket::new(NETLINK_ROUTE)?;
    // Before Linux 4.20 the kernel ignores the index and lists all addresses.
    let _filters = socket.set_netlink_get_strict_chk(true).is_ok();

    let (mut link, mut address) = (LinkMessage::default(), AddressMessage::default());
    (link.header.index, address.header.index) = (index, index);
    let mut interface = Interface { index, mac: None, addresses: Vec::new() };
    let link = ask(&socket, RouteNetlinkMessage::GetLink(link), 0)?;
    let addresses = ask(&socket, RouteNetlinkMessage::GetAddress(address), NLM_F_DUMP)?;
    for message in link.into_iter().chain(addresses) {
        if let RouteNetlinkMessage::NewLink(link) = message {
            interface.mac = hardware_address(&link);
        } else if let RouteNetlinkMessage::NewAddress(address) = message
            && address.header.index == index
        {
            interface.addresses.extend(local_address(&address));
        }
    }
    Ok(interface)
}

/// The gateways on that interface through which packets from its own addresses leave for other networks.
pub(crate) fn policy_gateways(name: &str) -> io::Result<Vec<IpAddr>> {
    // Reserved addresses, which only a default route covers. Nothing is sent to them.
    const REMOTE: (Ipv4Addr, Ipv6Addr) =
        (Ipv4Addr::new(240, 0, 0, 1), Ipv6Addr::new(0x4000, 0, 0, 0, 0, 0, 0, 1));
    let (Interface { index, addresses, .. }, socket) =
        (look_up(name)?, Socket::new(NETLINK_ROUTE)?);
    let gateway = |own: &IpNet| {
        let remote: IpAddr = if own.addr().is_ipv4() { REMOTE.0.into() } else { REMOTE.1.into() };
        route(&socket, Some(own.addr()), remote).filter(|(interface, _)| *interface == index)?.1
    };
    // VIPs are host addresses.
    let first = |ipv6: bool| {
        addresses
            .iter()
            .find(|it| it.addr().is_ipv6() == ipv6 && it.prefix_len() < it.max_prefix_len())
    };
    Ok([false, true].into_iter().filter_map(first).filter_map(gateway).collect())
}

/// Where the kernel sends a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextHop {
    /// Its name.
    pub interface: String,
    /// `None` if the destination is on that link.
    pub gateway: Option<IpAddr>,
}

/// `None` without a route.
#[must_use]
pub fn next_hop(to: IpAddr) -> Option<NextHop> {
    let (index, gateway) = route(&Socket::new(NETLINK_ROUTE).ok()?, None, to)?;
    Some(NextHop { interface: if_indextoname(index).ok()?.into_string().ok()?, gateway })
}

/// The outgoing interface's index, and the gateway.
fn route(socket: &Socket, from: Option<IpAddr>, to: IpAddr) -> Option<(u32, Option<IpAddr>)> {
    let mut request = RouteMessage::default();
    request.header.address_family =
        if to.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    request.header.destination_prefix_length = IpNet::from(to).prefix_len();
    request.header.source_prefix_length = from.map_or(0, |it| IpNet::from(it).prefix_len());
    request.attributes.push(RouteAttribute::Destination(to.into()));
    request.attributes.extend(from.map(|it| RouteAttribute::Source(it.into())));
    let answer = ask(socket, RouteNetlinkMessage::GetRoute(request), 0).ok()?.pop()?;
    let RouteNetlinkMessage::NewRoute(route) = answer else { return None };
    let (mut index, mut gateway) = (None, None);
    for attribute in route.attributes {
        if let RouteAttribute::Gateway(RouteAddress::Inet(hop)) = attribute {
            gateway = Some(hop.into());
        } else if let RouteAttribute::Gateway(RouteAddress::Inet6(hop)) = attribute {
            gateway = Some(hop.into());
        } else if let RouteAttribute::Oif(interface) = attribute {
            index = Some(interface);
        }
    }
    Some((index?, gateway))
}

/// How many packets each interface has received. This does not wait for the kernel's RTNL lock.
///
/// # Errors
///
/// If `/proc` cannot be read.
pub fn received_packets() -> io::Result<BTreeMap<String, u64>> {
    let counter = |line: &str| {
        let (name, counters) = line.split_once(':')?;
        Some((name.trim().to_owned(), counters.split_whitespace().nth(1)?.parse().ok()?))
    };
    Ok(std::fs::read_to_string("/proc/thread-self/net/dev")?.lines().filter_map(counter).collect())
}

fn hardware_address(link: &LinkMessage) -> Option<[u8; 6]> {
    link.attributes.iter().find_map(|attribute| {
        let LinkAttribute::Address(bytes) = attribute else { return None };
        bytes.as_slice().try_into().ok()
    })
}

/// On a point-to-point link `IFA_ADDRESS` is the peer's.
fn local_address(message: &AddressMessage) -> Option<IpNet> {
    let (mut local, mut address) = (None, None);
    for attribute in &message.attributes {
        if let AddressAttribute::Local(ip) = attribute {
            local = Some(*ip);
        } else if let AddressAttribute::Address(ip) = attribute {
            address = Some(*ip);
        }
    }
    IpNet::new(local.or(address)?, message.header.prefix_len).ok()
}

/// The one answer to a request, or all answers to a dump.
fn ask(
    socket: &Socket,
    request: RouteNetlinkMessage,
    dump: u16,
) -> io::Result<Vec<RouteNetlinkMessage>> {
    let mut request = NetlinkMessage::from(request);
    request.header.flags = NLM_F_REQUEST | dump;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    socket.send(&bytes, 0)?;

    let mut answers = Vec::new();
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while !rest.is_empty() {
            let message = NetlinkMessage::deserialize(rest).map_err(io::Error::other)?;
            let length = (message.header.length as usize).next_multiple_of(4);
            rest = rest.get(length..).unwrap_or_default();
            if let NetlinkPayload::Error(error) = message.payload {
                return Err(error.to_io());
            }
            let NetlinkPayload::InnerMessage(answer) = message.payload else { return Ok(answers) };
            answers.push(answer);
        }
        if dump == 0 {
            return Ok(answers);
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::*;

    #[test]
    fn an_interface_has_its_own_addresses_and_an_unknown_one_is_an_error() {
        let loopback = look_up("lo").unwrap();
        assert_eq!((loopback.index, loopback.mac), (1, Some([0; 6])));
        assert!(loopback.addresses.contains(&"127.0.0.1/8".parse().unwrap()), "{loopback:?}");
        assert_eq!(look_up("no-such-link").unwrap_err().raw_os_error(), Some(Errno::ENODEV as i32));
    }
}
