//! Looks one interface up, blocking. Unlike getifaddrs(3), the cost does not grow with the machine's other interfaces and their addresses.

use std::io;

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_ROUTE;
use nix::net::if_::if_nametoindex;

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
