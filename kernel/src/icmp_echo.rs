//! ICMP echo (RFC 792, RFC 4443 §4): asks whether a machine is there.

use std::io;
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;

use crate::datagram_error_queue::{hear_errors, receive};

/// Type, code, checksum, id and sequence number.
const HEADER: usize = 8;

/// Bytes that ping(8) sends behind the header.
const PAYLOAD: usize = 56;

/// A socket for one question.
#[derive(Debug)]
pub struct EchoSocket {
    /// It is none of UDP, but is used as one.
    socket: UdpSocket,
    ipv6: bool,
    /// Whether it hears every ICMP message from the other machine, with its IPv4 header, and not only what answers it.
    raw: bool,
}

impl EchoSocket {
    /// Opens a socket. The kernel allows it to groups in the sysctl `net.ipv4.ping_group_range`, and to whoever has CAP_NET_RAW.
    ///
    /// # Errors
    ///
    /// `EPERM` if neither holds; `EMFILE` and the like.
    pub fn open(ipv6: bool) -> io::Result<Self> {
        let (domain, protocol) =
            if ipv6 { (Domain::IPV6, Protocol::ICMPV6) } else { (Domain::IPV4, Protocol::ICMPV4) };
        let open = |kind: Type| Socket::new(domain, kind.nonblocking().cloexec(), Some(protocol));
        let (socket, raw) = match open(Type::DGRAM) {
            Ok(socket) => (socket, false),
            Err(_) => (open(Type::RAW)?, true),
        };
        hear_errors(&socket, ipv6)?;
        let socket = UdpSocket::from_std(socket.into())?;
        Ok(Self { socket, ipv6, raw })
    }

    /// Asks for an echo and waits until it comes. `number` tells it from answers to other questions.
    ///
    /// # Errors
    ///
    /// What the kernel or a router says, such as `EHOSTUNREACH`. Silence is no error: the caller has a deadline.
    pub async fn ask(self, target: IpAddr, number: u32) -> io::Result<()> {
        self.socket.connect(SocketAddr::new(target, 0)).await?;
        let [high, low, sequence @ ..] = number.to_be_bytes();
        let id = if self.raw {
            [high, low]
        } else {
            // The kernel puts its own number for the socket there, and shows it as a port.
            self.socket.local_addr()?.port().to_be_bytes()
        };
        self.socket.send(&request(self.ipv6, id, sequence)).await?;
        let mut answer = [0; 256];
        loop {
            let length = receive(&self.socket, &mut answer).await?;
            let message = answer.get(..length).unwrap_or_default();
            let message = if self.raw && !self.ipv6 { behind_ipv4(message) } else { Some(message) };
            if message.is_some_and(|message| is_answer(self.ipv6, id, sequence, message)) {
                return Ok(());
            }
        }
    }
}

fn request(ipv6: bool, id: [u8; 2], sequence: [u8; 2]) -> [u8; HEADER + PAYLOAD] {
    let mut message = [0; HEADER + PAYLOAD];
    message[0] = if ipv6 { 128 } else { 8 };
    message[4..6].copy_from_slice(&id);
    message[6..8].copy_from_slice(&sequence);
    // The kernel has the addresses, which an ICMPv6 checksum covers.
    if !ipv6 {
        let sum = checksum(&message);
        message[2..4].copy_from_slice(&sum.to_be_bytes());
    }
    message
}

/// RFC 1071.
fn checksum(message: &[u8]) -> u16 {
    let (words, _) = message.as_chunks::<2>();
    let mut sum: u32 = words.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(u16::MAX)
}

/// What follows the IPv4 header, whose length is in its first byte.
fn behind_ipv4(packet: &[u8]) -> Option<&[u8]> {
    packet.get(usize::from(packet.first()? & 0xf) * 4..)
}

fn is_answer(ipv6: bool, id: [u8; 2], sequence: [u8; 2], message: &[u8]) -> bool {
    let kind = if ipv6 { 129 } else { 0 };
    matches!(message, [found, 0, _, _, a, b, c, d, ..]
        if *found == kind && [*a, *b] == id && [*c, *d] == sequence)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_an_echo_with_this_id_and_number_is_the_answer() {
        let (id, sequence) = ([1, 2], [3, 4]);
        for ipv6 in [false, true] {
            let mut answer = request(ipv6, id, sequence);
            assert!(!is_answer(ipv6, id, sequence, &answer), "the question itself");
            answer[0] = if ipv6 { 129 } else { 0 };
            assert!(is_answer(ipv6, id, sequence, &answer));
            for place in [0, 1, 4, 5, 6, 7] {
                let mut other = answer;
                other[place] ^= 1;
                assert!(!is_answer(ipv6, id, sequence, &other), "byte {place}");
            }
            for length in 0..HEADER {
                assert!(!is_answer(ipv6, id, sequence, &answer[..length]), "{length} bytes");
            }
        }
    }

    #[test]
    fn a_header_may_be_longer_than_the_packet() {
        assert_eq!(behind_ipv4(&[]), None);
        assert_eq!(behind_ipv4(&[0x4f; 20]), None);
        assert_eq!(behind_ipv4(&[&[0x45; 20][..], &[7]].concat()), Some(&[7][..]));
    }

    #[test]
    fn a_message_with_its_checksum_sums_up_to_nothing() {
        assert_eq!(checksum(&request(false, [0xff, 0xfe], [0x12, 0x34])), 0);
    }

    proptest! {
        #[test]
        fn bytes_are_an_answer_only_if_each_that_counts_is_right(
            ipv6: bool, id: [u8; 2], sequence: [u8; 2], packet in proptest::collection::vec(any::<u8>(), 0..40),
        ) {
            let kind = if ipv6 { 129 } else { 0 };
            let right = packet.len() >= HEADER
                && (packet[0], packet[1], &packet[4..6], &packet[6..8]) == (kind, 0, &id[..], &sequence[..]);
            prop_assert_eq!(is_answer(ipv6, id, sequence, &packet), right);
            prop_assert!(behind_ipv4(&packet).is_none_or(|rest| packet.ends_with(rest)));
        }
    }
}
