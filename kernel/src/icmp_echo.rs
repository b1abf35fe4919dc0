//! ICMP echo probes (RFC 792, RFC 4443 §4).

use std::io;
use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::packet::internet_checksum;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;

use crate::datagram_error_queue::{enable_icmp_errors, receive, send};

/// Length of the echo header: type, code, checksum, ID and sequence number.
const HEADER_LEN: usize = 8;

/// The default payload length of ping(8).
const PAYLOAD_LEN: usize = 56;

/// A socket for a single echo request.
#[derive(Debug)]
pub struct EchoSocket {
    /// An ICMP socket, wrapped in `UdpSocket` for async I/O.
    socket: UdpSocket,
    ipv6: bool,
    /// Whether this is a raw socket, which receives every ICMP message from the peer, including the IPv4 header.
    is_raw: bool,
}

impl EchoSocket {
    /// Opens a socket. Needs a group in the sysctl `net.ipv4.ping_group_range`, or CAP_NET_RAW.
    ///
    /// # Errors
    ///
    /// `EPERM` without either permission, or a resource error such as `EMFILE`.
    pub fn open(ipv6: bool) -> io::Result<Self> {
        let (domain, protocol) =
            if ipv6 { (Domain::IPV6, Protocol::ICMPV6) } else { (Domain::IPV4, Protocol::ICMPV4) };
        let open = |kind: Type| Socket::new(domain, kind.nonblocking().cloexec(), Some(protocol));
        let (socket, is_raw) = match open(Type::DGRAM) {
            Ok(socket) => (socket, false),
            Err(_) => (open(Type::RAW)?, true),
        };
        enable_icmp_errors(&socket, ipv6)?;
        let socket = UdpSocket::from_std(socket.into())?;
        Ok(Self { socket, ipv6, is_raw })
    }

    /// Sends an echo request and waits for the reply. `probe_id` distinguishes it from replies to other requests.
    ///
    /// # Errors
    ///
    /// An error from the kernel or a router, such as `EHOSTUNREACH`. The caller must apply a timeout.
    pub async fn ping(self, target: IpAddr, probe_id: u32) -> io::Result<()> {
        self.socket.connect(SocketAddr::new(target, 0)).await?;
        let [high, low, sequence @ ..] = probe_id.to_be_bytes();
        let id = if self.is_raw {
            [high, low]
        } else {
            // On a ping socket the kernel sets the ID, and reports it as the local port.
            self.socket.local_addr()?.port().to_be_bytes()
        };
        send(&self.socket, &build_echo_request(self.ipv6, id, sequence)).await?;
        let mut buffer = [0; 256];
        loop {
            let length = receive(&self.socket, &mut buffer).await?;
            let message = buffer.get(..length).unwrap_or_default();
            let message =
                if self.is_raw && !self.ipv6 { strip_ipv4_header(message) } else { Some(message) };
            if message.is_some_and(|message| is_echo_reply(self.ipv6, id, sequence, message)) {
                return Ok(());
            }
        }
    }
}

fn build_echo_request(
    ipv6: bool,
    id: [u8; 2],
    sequence: [u8; 2],
) -> [u8; HEADER_LEN + PAYLOAD_LEN] {
    let mut message = [0; HEADER_LEN + PAYLOAD_LEN];
    message[0] = if ipv6 { 128 } else { 8 };
    message[4..6].copy_from_slice(&id);
    message[6..8].copy_from_slice(&sequence);
    // The kernel computes the ICMPv6 checksum, which covers the IP addresses.
    if !ipv6 {
        let sum = internet_checksum(&[&message]);
        message[2..4].copy_from_slice(&sum.to_be_bytes());
    }
    message
}

fn strip_ipv4_header(packet: &[u8]) -> Option<&[u8]> {
    packet.get(usize::from(packet.first()? & 0xf) * 4..)
}

fn is_echo_reply(ipv6: bool, id: [u8; 2], sequence: [u8; 2], message: &[u8]) -> bool {
    let kind = if ipv6 { 129 } else { 0 };
    matches!(message, [found, 0, _, _, a, b, c, d, ..]
        if *found == kind && [*a, *b] == id && [*c, *d] == sequence)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn echo_reply_must_match_id_and_sequence() {
        let (id, sequence) = ([1, 2], [3, 4]);
        for ipv6 in [false, true] {
            let mut reply = build_echo_request(ipv6, id, sequence);
            assert!(!is_echo_reply(ipv6, id, sequence, &reply), "the question itself");
            reply[0] = if ipv6 { 129 } else { 0 };
            assert!(is_echo_reply(ipv6, id, sequence, &reply));
            for byte_index in [0, 1, 4, 5, 6, 7] {
                let mut corrupted = reply;
                corrupted[byte_index] ^= 1;
                assert!(!is_echo_reply(ipv6, id, sequence, &corrupted), "byte {byte_index}");
            }
            for length in 0..HEADER_LEN {
                assert!(!is_echo_reply(ipv6, id, sequence, &reply[..length]), "{length} bytes");
            }
        }
    }

    #[test]
    fn stripping_ipv4_header_handles_truncated_packets() {
        assert_eq!(strip_ipv4_header(&[]), None);
        assert_eq!(strip_ipv4_header(&[0x4f; 20]), None);
        assert_eq!(strip_ipv4_header(&[&[0x45; 20][..], &[7]].concat()), Some(&[7][..]));
    }

    #[test]
    fn echo_request_has_valid_checksum() {
        assert_eq!(internet_checksum(&[&build_echo_request(false, [0xff, 0xfe], [0x12, 0x34])]), 0);
    }

    proptest! {
        #[test]
        fn random_bytes_are_a_reply_only_if_type_code_id_and_sequence_match(
            ipv6: bool, id: [u8; 2], sequence: [u8; 2], packet in proptest::collection::vec(any::<u8>(), 0..40),
        ) {
            let kind = if ipv6 { 129 } else { 0 };
            let right = packet.len() >= HEADER_LEN
                && (packet[0], packet[1], &packet[4..6], &packet[6..8]) == (kind, 0, &id[..], &sequence[..]);
            prop_assert_eq!(is_echo_reply(ipv6, id, sequence, &packet), right);
            prop_assert!(strip_ipv4_header(&packet).is_none_or(|rest| packet.ends_with(rest)));
        }
    }
}
