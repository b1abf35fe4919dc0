//! Encodes and decodes ARP frames for IPv4 over Ethernet (RFC 826).

use std::fmt;
use std::net::Ipv4Addr;

/// An Ethernet address.
pub type Mac = [u8; 6];

/// Formats an Ethernet address as six hexadecimal bytes with colons.
#[derive(Clone, Copy, Debug)]
pub struct DisplayMac(pub Mac);

impl fmt::Display for DisplayMac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, last] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{last:02x}")
    }
}

pub const BROADCAST: Mac = [0xff; 6];

/// Length of the Ethernet header and ARP packet. Excludes padding, because the NIC pads to the 60-byte minimum.
pub const FRAME_LEN: usize = 42;

/// EtherType of ARP.
pub const ETHERTYPE: u16 = 0x0806;

/// Hardware type Ethernet, protocol type IPv4, address lengths 6 and 4.
const ETHERNET_IPV4_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];

/// The ARP opcode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Opcode 1.
    Request,
    /// Opcode 2.
    Reply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Packet {
    pub operation: Operation,
    /// Sender's hardware address.
    pub sender_mac: Mac,
    /// Sender's protocol address.
    pub sender: Ipv4Addr,
    /// Target's hardware address; ignored in a request.
    pub target_mac: Mac,
    /// Target's protocol address.
    pub target: Ipv4Addr,
}

/// Error from decoding an ARP frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("frame has {0} bytes, ARP over Ethernet has at least {FRAME_LEN}")]
    Incomplete(usize),
    #[error("EtherType {0:#06x} is not ARP (0x0806)")]
    EtherType(u16),
    #[error("not ARP for IPv4 over Ethernet")]
    Format,
    #[error("ARP operation {0} is neither request (1) nor reply (2)")]
    Operation(u16),
}

/// Builds a gratuitous ARP frame announcing that `vip` is at `mac`: a broadcast request with `vip` as sender and
/// target, and an all-ones target hardware address.
///
/// Requests update more caches than replies do. keepalived 2.2.7 sends the same form.
#[must_use]
pub fn gratuitous(mac: Mac, vip: Ipv4Addr) -> [u8; FRAME_LEN] {
    let packet = Packet {
        operation: Operation::Request,
        sender_mac: mac,
        sender: vip,
        target_mac: BROADCAST,
        target: vip,
    };
    packet.encode(BROADCAST)
}

/// Builds an ARP probe for `vip` (RFC 5227 §2.1.1). The sender address is 0.0.0.0, so no ARP cache is updated.
#[must_use]
pub fn probe(mac: Mac, vip: Ipv4Addr) -> [u8; FRAME_LEN] {
    let packet = Packet {
        operation: Operation::Request,
        sender_mac: mac,
        sender: Ipv4Addr::UNSPECIFIED,
        target_mac: [0; 6],
        target: vip,
    };
    packet.encode(BROADCAST)
}

impl Packet {
    /// Returns the reply from `mac` to this request, to be sent to [`Packet::sender_mac`].
    #[must_use]
    pub fn reply(&self, mac: Mac) -> Self {
        Self {
            operation: Operation::Reply,
            sender_mac: mac,
            sender: self.target,
            target_mac: self.sender_mac,
            target: self.sender,
        }
    }

    /// Builds the reply frame from `mac`. Returns `None` if this packet is a reply, is gratuitous or has a multicast
    /// sender MAC.
    ///
    /// A probe (RFC 5227 §1.1, sender 0.0.0.0) is answered like any request, so that the prober detects that the
    /// address is in use.
    #[must_use]
    pub fn answer(&self, mac: Mac) -> Option<[u8; FRAME_LEN]> {
        let is_query = self.operation == Operation::Request && !self.is_gratuitous();
        let is_unicast_sender = self.sender_mac[0] & 1 == 0;
        (is_query && is_unicast_sender).then(|| self.reply(mac).encode(self.sender_mac))
    }

    /// Returns whether the sender announces its own address.
    #[must_use]
    pub fn is_gratuitous(&self) -> bool {
        self.sender == self.target
    }

    /// Encodes the packet as an Ethernet frame from its sender to `destination`.
    #[must_use]
    pub fn encode(&self, destination: Mac) -> [u8; FRAME_LEN] {
        let operation: u16 = match self.operation {
            Operation::Request => 1,
            Operation::Reply => 2,
        };
        let mut frame = [0; FRAME_LEN];
        frame[0..6].copy_from_slice(&destination);
        frame[6..12].copy_from_slice(&self.sender_mac);
        frame[12..14].copy_from_slice(&ETHERTYPE.to_be_bytes());
        frame[14..20].copy_from_slice(&ETHERNET_IPV4_HEADER);
        frame[20..22].copy_from_slice(&operation.to_be_bytes());
        frame[22..28].copy_from_slice(&self.sender_mac);
        frame[28..32].copy_from_slice(&self.sender.octets());
        frame[32..38].copy_from_slice(&self.target_mac);
        frame[38..42].copy_from_slice(&self.target.octets());
        frame
    }

    /// Decodes an Ethernet frame, ignoring trailing padding.
    ///
    /// # Errors
    ///
    /// If the frame is too short, or is not an ARP request or reply for IPv4 over Ethernet.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let Some(frame) = frame.first_chunk::<FRAME_LEN>() else {
            return Err(DecodeError::Incomplete(frame.len()));
        };
        let ethertype = u16::from_be_bytes(bytes_at(frame, 12));
        if ethertype != ETHERTYPE {
            return Err(DecodeError::EtherType(ethertype));
        }
        if bytes_at(frame, 14) != ETHERNET_IPV4_HEADER {
            return Err(DecodeError::Format);
        }
        let operation = match u16::from_be_bytes(bytes_at(frame, 20)) {
            1 => Operation::Request,
            2 => Operation::Reply,
            other => return Err(DecodeError::Operation(other)),
        };
        Ok(Self {
            operation,
            sender_mac: bytes_at(frame, 22),
            sender: bytes_at::<4, _>(frame, 28).into(),
            target_mac: bytes_at(frame, 32),
            target: bytes_at::<4, _>(frame, 38).into(),
        })
    }
}

/// Returns the `N` bytes at `offset`.
pub(crate) fn bytes_at<const N: usize, const LEN: usize>(
    frame: &[u8; LEN],
    offset: usize,
) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(&frame[offset..offset + N]);
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAC: Mac = [0x02, 0, 0, 0, 0, 0x65];

    #[test]
    fn gratuitous_arp_is_broadcast_request_for_own_address() {
        let frame = gratuitous(MAC, Ipv4Addr::new(192, 168, 3, 100));
        #[rustfmt::skip]
        let expected = [
            0xff, 0xff, 0xff, 0xff, 0xff, 0xff,     0x02, 0, 0, 0, 0, 0x65,     0x08, 0x06,
            0, 1,   0x08, 0,    6,  4,  0, 1,
            0x02, 0, 0, 0, 0, 0x65,                 192, 168, 3, 100,
            0xff, 0xff, 0xff, 0xff, 0xff, 0xff,     192, 168, 3, 100,
        ];
        assert_eq!(frame, expected);
        assert!(Packet::decode(&frame).unwrap().is_gratuitous());
    }

    #[test]
    fn probe_has_unspecified_sender_address() {
        let vip = Ipv4Addr::new(192, 168, 3, 100);
        let frame = probe(MAC, vip);
        assert_eq!((&frame[0..6], &frame[6..12]), (&BROADCAST[..], &MAC[..]));
        let packet = Packet::decode(&frame).unwrap();
        assert_eq!(packet.operation, Operation::Request);
        assert_eq!((packet.sender, packet.target), (Ipv4Addr::UNSPECIFIED, vip));
        assert!(!packet.is_gratuitous());
    }

    #[test]
    fn reply_is_addressed_to_the_requester() {
        let request = Packet {
            operation: Operation::Request,
            sender_mac: [0x02, 0, 0, 0, 0, 9],
            sender: Ipv4Addr::new(192, 168, 3, 9),
            target_mac: [0; 6],
            target: Ipv4Addr::new(192, 168, 3, 100),
        };
        let reply = Packet::decode(&request.reply(MAC).encode(request.sender_mac)).unwrap();
        assert_eq!(reply.operation, Operation::Reply);
        assert_eq!((reply.sender, reply.sender_mac), (request.target, MAC));
        assert_eq!((reply.target, reply.target_mac), (request.sender, request.sender_mac));
        assert!(!reply.is_gratuitous());
    }

    #[test]
    fn only_requests_and_probes_are_answered() {
        let vip = Ipv4Addr::new(192, 168, 3, 100);
        let request = Packet {
            operation: Operation::Request,
            sender_mac: [0x02, 0, 0, 0, 0, 9],
            sender: Ipv4Addr::new(192, 168, 3, 9),
            target_mac: [0; 6],
            target: vip,
        };
        let probe = Packet { sender: Ipv4Addr::UNSPECIFIED, ..request };
        for query in [request, probe] {
            let frame = query.answer(MAC).unwrap();
            assert_eq!(frame[..6], query.sender_mac, "to the one who asked alone");
            assert_eq!(Packet::decode(&frame), Ok(query.reply(MAC)));
        }
        #[rustfmt::skip]
        let others = [
            ("an announcement", Packet { sender: vip, ..request }),
            ("a reply",         Packet { operation: Operation::Reply, ..request }),
            ("from everybody",  Packet { sender_mac: BROADCAST, ..request }),
        ];
        for (case, packet) in others {
            assert_eq!(packet.answer(MAC), None, "{case}");
        }
    }

    #[test]
    fn invalid_frames_return_specific_errors() {
        let good = gratuitous(MAC, Ipv4Addr::LOCALHOST);
        let decode_with_byte = |offset: usize, byte: u8| {
            let mut frame = good;
            frame[offset] = byte;
            Packet::decode(&frame)
        };
        #[rustfmt::skip]
        let cases = [
            ("empty",                   Packet::decode(&[]),            DecodeError::Incomplete(0)),
            ("one byte short",          Packet::decode(&good[..41]),    DecodeError::Incomplete(41)),
            ("IPv4",                    decode_with_byte(13, 0x00),                 DecodeError::EtherType(0x0800)),
            ("8-byte hardware address", decode_with_byte(18, 8),                    DecodeError::Format),
            ("RARP",                    decode_with_byte(21, 3),                    DecodeError::Operation(3)),
        ];
        for (case, found, expected) in cases {
            assert_eq!(found, Err(expected), "{case}");
        }
    }

    proptest! {
        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = Packet::decode(&bytes);
        }

        #[test]
        fn encode_decode_round_trips_with_padding(
            request in any::<bool>(), macs in any::<[Mac; 3]>(), ips in any::<[u32; 2]>(),
        ) {
            let packet = Packet {
                operation: if request { Operation::Request } else { Operation::Reply },
                sender_mac: macs[0],
                sender: ips[0].into(),
                target_mac: macs[1],
                target: ips[1].into(),
            };
            let mut padded = packet.encode(macs[2]).to_vec();
            padded.resize(60, 0);
            prop_assert_eq!(Packet::decode(&padded), Ok(packet));
        }
    }
}
