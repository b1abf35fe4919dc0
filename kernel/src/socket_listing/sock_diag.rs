//! Listening sockets from `sock_diag(7)`. Unlike `/proc/net/tcp`, it does not walk the table of established
//! connections, which takes milliseconds even when that table is empty. Unlike `/proc/net/udp`, it formats no line for
//! a connected socket.

use std::net::{IpAddr, SocketAddr};

use libc::NETLINK_SOCK_DIAG;
use netlink_sys::Socket;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLMSG_DONE: u16 = 3;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP_FLAGS: u16 = 0x301;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const IPPROTO_UDP: u8 = 17;
/// Sizes of `nlmsghdr` and `inet_diag_req_v2`.
const HEADER_LEN: usize = 16;
const REQUEST_LEN: u8 = 56;

/// Lists listening TCP sockets or unconnected UDP sockets. Returns `None` on any error, such as a missing module.
pub(super) fn listening(tcp: bool) -> Option<Vec<SocketAddr>> {
    let socket = Socket::new(NETLINK_SOCK_DIAG).ok()?;
    let mut found = Vec::new();
    for family in [AF_INET, AF_INET6] {
        socket.send(&build_request(family, tcp), 0).ok()?;
        while !parse_datagram(&socket.recv_from_full().ok()?.0, &mut found)? {}
    }
    Some(found)
}

fn build_request(family: u8, tcp: bool) -> Vec<u8> {
    let (protocol, state) =
        if tcp { (IPPROTO_TCP, super::TCP_LISTEN) } else { (IPPROTO_UDP, super::UNCONNECTED) };
    let length = HEADER_LEN + usize::from(REQUEST_LEN);
    let mut request = Vec::with_capacity(length);
    request.extend((u32::from(REQUEST_LEN) + 16).to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(DUMP_FLAGS.to_ne_bytes());
    request.resize(HEADER_LEN, 0);
    request.extend([family, protocol, 0, 0]);
    request.extend((1_u32 << state).to_ne_bytes());
    request.resize(length, 0);
    request
}

/// Adds the sockets in one datagram, and returns whether it ends the dump.
fn parse_datagram(mut datagram: &[u8], found: &mut Vec<SocketAddr>) -> Option<bool> {
    while !datagram.is_empty() {
        let length = usize::try_from(u32::from_ne_bytes(array_at(datagram, 0)?)).ok()?;
        let body = datagram.get(HEADER_LEN..length)?;
        match u16::from_ne_bytes(array_at(datagram, 4)?) {
            NLMSG_DONE => return (i32::from_ne_bytes(array_at(body, 0)?) == 0).then_some(true),
            SOCK_DIAG_BY_FAMILY => {
                let address: IpAddr = match *body.first()? {
                    AF_INET => array_at::<4>(body, 8)?.into(),
                    _ => array_at::<16>(body, 8)?.into(),
                };
                found.push(SocketAddr::new(address, u16::from_be_bytes(array_at(body, 4)?)));
            }
            _ => return None,
        }
        datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Some(false)
}

fn array_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..offset + N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn listeners_are_listed_and_connections_are_not() {
        let listeners = ["127.0.0.9:0", "[::]:0"].map(TcpListener::bind);
        let addresses: Vec<SocketAddr> =
            listeners.iter().flatten().map(|it| it.local_addr().unwrap()).collect();
        let client = TcpStream::connect(addresses[0]).unwrap();
        // The `/proc` fallback for kernels without the module must give the same result.
        for found in
            [listening(true), super::super::listening_from_proc(true)].into_iter().flatten()
        {
            assert!(addresses.iter().all(|address| found.contains(address)), "{found:?}");
            assert!(!found.contains(&client.local_addr().unwrap()), "{found:?}");
        }
    }

    #[test]
    fn error_or_truncated_message_returns_none() {
        let done = |code: i32| {
            [&20_u32.to_ne_bytes()[..], &NLMSG_DONE.to_ne_bytes(), &[0; 10], &code.to_ne_bytes()]
                .concat()
        };
        assert_eq!(parse_datagram(&done(0), &mut Vec::new()), Some(true));
        assert_eq!(parse_datagram(&done(-2), &mut Vec::new()), None);
        for length in 1..20 {
            assert_eq!(parse_datagram(&done(0)[..length], &mut Vec::new()), None);
        }
    }
}
