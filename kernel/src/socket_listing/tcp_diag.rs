//! Listening TCP sockets from `sock_diag(7)`. Unlike `/proc/net/tcp`, it does not walk the table of established connections, which takes
//! milliseconds even when that table is empty.

use std::net::{IpAddr, SocketAddr};

use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_SOCK_DIAG;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLMSG_DONE: u16 = 3;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 0x301;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
/// Sizes of `nlmsghdr` and `inet_diag_req_v2`.
const HEADER: usize = 16;
const REQUEST: u8 = 56;

/// `None` if the kernel lacks the module `tcp_diag`, or on any other error.
pub(super) fn listening() -> Option<Vec<SocketAddr>> {
    let socket = Socket::new(NETLINK_SOCK_DIAG).ok()?;
    let mut found = Vec::new();
    for family in [AF_INET, AF_INET6] {
        socket.send(&request(family), 0).ok()?;
        while !parse(&socket.recv_from_full().ok()?.0, &mut found)? {}
    }
    Some(found)
}

fn request(family: u8) -> Vec<u8> {
    let length = HEADER + usize::from(REQUEST);
    let mut request = Vec::with_capacity(length);
    request.extend((u32::from(REQUEST) + 16).to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(DUMP.to_ne_bytes());
    request.resize(HEADER, 0);
    request.extend([family, IPPROTO_TCP, 0, 0]);
    request.extend((1_u32 << super::LISTENS).to_ne_bytes());
    request.resize(length, 0);
    request
}

/// Adds the sockets in one datagram, and returns whether it ends the dump.
fn parse(mut datagram: &[u8], found: &mut Vec<SocketAddr>) -> Option<bool> {
    while !datagram.is_empty() {
        let length = usize::try_from(u32::from_ne_bytes(bytes(datagram, 0)?)).ok()?;
        let body = datagram.get(HEADER..length)?;
        match u16::from_ne_bytes(bytes(datagram, 4)?) {
            NLMSG_DONE => return (i32::from_ne_bytes(bytes(body, 0)?) == 0).then_some(true),
            SOCK_DIAG_BY_FAMILY => {
                let address: IpAddr = match *body.first()? {
                    AF_INET => bytes::<4>(body, 8)?.into(),
                    _ => bytes::<16>(body, 8)?.into(),
                };
                found.push(SocketAddr::new(address, u16::from_be_bytes(bytes(body, 4)?)));
            }
            _ => return None,
        }
        datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Some(false)
}

fn bytes<const N: usize>(from: &[u8], offset: usize) -> Option<[u8; N]> {
    from.get(offset..offset + N)?.try_into().ok()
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
        // A kernel without the module uses `/proc`, which must give the same.
        for found in [listening(), super::super::from_proc(true)].into_iter().flatten() {
            assert!(addresses.iter().all(|address| found.contains(address)), "{found:?}");
            assert!(!found.contains(&client.local_addr().unwrap()), "{found:?}");
        }
    }

    #[test]
    fn an_error_or_a_truncated_message_is_not_an_empty_list() {
        let done = |code: i32| {
            [&20_u32.to_ne_bytes()[..], &NLMSG_DONE.to_ne_bytes(), &[0; 10], &code.to_ne_bytes()]
                .concat()
        };
        assert_eq!(parse(&done(0), &mut Vec::new()), Some(true));
        assert_eq!(parse(&done(-2), &mut Vec::new()), None);
        for length in 1..20 {
            assert_eq!(parse(&done(0)[..length], &mut Vec::new()), None);
        }
    }
}
