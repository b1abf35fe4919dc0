//! Neighbour advertisements (RFC 4861 §4.4).

use std::net::Ipv6Addr;

use super::icmpv6::{
    ALL_NODES, ALL_NODES_MAC, ETHERTYPE, HOP_LIMIT, ICMPV6, IPV6_HEADER_LEN,
    NEIGHBOUR_ADVERTISEMENT, checksum,
};
use crate::packet::arp::{Mac, bytes_at};

/// Length of the Ethernet header, IPv6 header, advertisement and one option.
pub const FRAME_LEN: usize = 14 + IPV6_HEADER_LEN + MESSAGE_LEN;

/// ICMPv6 header with flags, target address, and one link-layer address option.
const MESSAGE_LEN: usize = 8 + 16 + 8;

const ROUTER_FLAG: u8 = 0x80;
const SOLICITED_FLAG: u8 = 0x40;
const OVERRIDE_FLAG: u8 = 0x20;

/// Option type and length, in units of 8 bytes (RFC 4861 §4.6.1).
const TARGET_LINK_LAYER_ADDRESS: [u8; 2] = [2, 1];

/// A neighbour advertisement, which maps `target` to `mac`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Advertisement {
    /// The advertised IPv6 address.
    pub target: Ipv6Addr,
    /// The target link-layer address option.
    pub mac: Mac,
    /// Router flag. If it is clear, hosts remove the sender from their default routers (RFC 4861 §7.2.5).
    pub router: bool,
    /// Solicited flag: the advertisement is a response to a solicitation.
    pub solicited: bool,
    /// Override flag: receivers replace their existing cache entry.
    pub overriding: bool,
}

/// Error from decoding a neighbour advertisement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error(
        "frame has {0} bytes, a neighbour advertisement with an option has at least {FRAME_LEN}"
    )]
    Incomplete(usize),
    /// The IPv6 payload length is too small for an advertisement with an option, or runs past the end of the frame.
    #[error("payload length {0} is less than {MESSAGE_LEN} or more than the frame holds")]
    Length(u16),
    #[error("EtherType {0:#06x} is not IPv6 (0x86dd)")]
    EtherType(u16),
    /// The IPv6 header is not followed directly by ICMPv6.
    #[error("next header {0} is not ICMPv6 (58)")]
    NextHeader(u8),
    #[error("ICMPv6 type {0} is not a neighbour advertisement (136)")]
    Type(u8),
    /// The hop limit shows that the packet passed through a router.
    #[error("hop limit {0} is not 255")]
    HopLimit(u8),
    /// The first option is not a target link-layer address.
    #[error("option {0} is not a target link-layer address (2)")]
    Option(u8),
    #[error("checksum {found:#06x} should be {expected:#06x}")]
    Checksum { found: u16, expected: u16 },
}

/// Builds an unsolicited advertisement to all nodes that maps `vip` to `mac`, with the Override flag (RFC 4861 §7.2.6).
/// The source address is `vip`, as in keepalived 2.2.7. Set `router` if the interface forwards.
#[must_use]
pub fn unsolicited(mac: Mac, vip: Ipv6Addr, router: bool) -> [u8; FRAME_LEN] {
    Advertisement { target: vip, mac, router, solicited: false, overriding: true }
        .encode(ALL_NODES_MAC, ALL_NODES)
}

impl Advertisement {
    /// Encodes an Ethernet frame from the advertised address to `destination` at `destination_mac`.
    #[must_use]
    pub fn encode(&self, destination_mac: Mac, destination: Ipv6Addr) -> [u8; FRAME_LEN] {
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        let mut frame = [0; FRAME_LEN];
        frame[0..6].copy_from_slice(&destination_mac);
        frame[6..12].copy_from_slice(&self.mac);
        frame[12..14].copy_from_slice(&ETHERTYPE.to_be_bytes());
        // Version 6, traffic class 0 and flow label 0, followed by the payload length.
        frame[14] = 0x60;
        frame[19] = MESSAGE_LEN.to_be_bytes()[size_of::<usize>() - 1];
        frame[20] = ICMPV6;
        frame[21] = HOP_LIMIT;
        frame[22..38].copy_from_slice(&self.target.octets());
        frame[38..54].copy_from_slice(&destination.octets());
        frame[54] = NEIGHBOUR_ADVERTISEMENT;
        frame[58] = flag(self.router, ROUTER_FLAG)
            | flag(self.solicited, SOLICITED_FLAG)
            | flag(self.overriding, OVERRIDE_FLAG);
        frame[62..78].copy_from_slice(&self.target.octets());
        frame[78..80].copy_from_slice(&TARGET_LINK_LAYER_ADDRESS);
        frame[80..86].copy_from_slice(&self.mac);
        let sum = checksum(&frame[22..54], &frame[54..]);
        frame[56..58].copy_from_slice(&sum.to_be_bytes());
        frame
    }

    /// Decodes a frame whose first option is the target link-layer address. Further options are ignored.
    ///
    /// # Errors
    ///
    /// If the frame is too short or is not such an advertisement.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let payload = frame.get(14 + IPV6_HEADER_LEN..).unwrap_or_default();
        let Some(frame) = frame.first_chunk::<FRAME_LEN>() else {
            return Err(DecodeError::Incomplete(frame.len()));
        };
        let ethertype = u16::from_be_bytes(bytes_at(frame, 12));
        if ethertype != ETHERTYPE {
            return Err(DecodeError::EtherType(ethertype));
        }
        if frame[20] != ICMPV6 {
            return Err(DecodeError::NextHeader(frame[20]));
        }
        if frame[54] != NEIGHBOUR_ADVERTISEMENT {
            return Err(DecodeError::Type(frame[54]));
        }
        if frame[21] != HOP_LIMIT {
            return Err(DecodeError::HopLimit(frame[21]));
        }
        if bytes_at(frame, 78) != TARGET_LINK_LAYER_ADDRESS {
            return Err(DecodeError::Option(frame[78]));
        }
        // The checksum covers all options, but not the padding of the frame.
        let length = u16::from_be_bytes(bytes_at(frame, 18));
        let Some(message) = payload.get(..length.into()).filter(|it| it.len() >= MESSAGE_LEN)
        else {
            return Err(DecodeError::Length(length));
        };
        if checksum(&frame[22..54], message) != 0 {
            let mut zeroed = message.to_vec();
            zeroed[2..4].fill(0);
            let expected = checksum(&frame[22..54], &zeroed);
            let found = u16::from_be_bytes(bytes_at(frame, 56));
            return Err(DecodeError::Checksum { found, expected });
        }
        let flags = frame[58];
        Ok(Self {
            target: Ipv6Addr::from(bytes_at::<16, _>(frame, 62)),
            mac: bytes_at(frame, 80),
            router: flags & ROUTER_FLAG != 0,
            solicited: flags & SOLICITED_FLAG != 0,
            overriding: flags & OVERRIDE_FLAG != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;

    const MAC: Mac = [0x02, 0, 0, 0, 0, 0x0a];
    const VIP: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x100);
    const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0x100);

    fn from_hex(hex: &str) -> Vec<u8> {
        let digits: Vec<char> = hex.chars().collect();
        let byte = |pair: &[char]| u8::from_str_radix(&String::from_iter(pair), 16).unwrap();
        digits.chunks(2).map(byte).collect()
    }

    /// Captured from keepalived 2.2.7 (Debian 12) between network namespaces, with net.ipv6.conf.eth0.forwarding 0
    /// and 1.
    #[test]
    fn unsolicited_advertisement_matches_keepalived_capture() {
        #[rustfmt::skip]
        let cases = [
            ("a host",      VIP,        false, "33330000000102000000000a86dd6000000000203aff20010db8000000000000000000000100\
                                                ff0200000000000000000000000000018800f7232000000020010db8000000000000000000000100020102000000000a"),
            ("a router",    VIP,        true,  "33330000000102000000000a86dd6000000000203aff20010db8000000000000000000000100\
                                                ff02000000000000000000000000000188007723a000000020010db8000000000000000000000100020102000000000a"),
            ("link-local",  LINK_LOCAL, false, "33330000000102000000000a86dd6000000000203afffe800000000000000000000000000100\
                                                ff0200000000000000000000000000018800559420000000fe800000000000000000000000000100020102000000000a"),
        ];
        for (case, vip, router, wire) in cases {
            assert_eq!(unsolicited(MAC, vip, router)[..], from_hex(wire), "{case}");
            let decoded = Advertisement::decode(&from_hex(wire)).unwrap();
            let expected =
                Advertisement { target: vip, mac: MAC, router, solicited: false, overriding: true };
            assert_eq!(decoded, expected, "{case}");
        }
    }

    #[test]
    fn invalid_frames_return_specific_errors() {
        let good = unsolicited(MAC, VIP, false);
        let decode_with_byte = |offset: usize, byte: u8| {
            let mut frame = good;
            frame[offset] = byte;
            Advertisement::decode(&frame)
        };
        #[rustfmt::skip]
        let cases = [
            ("empty",               Advertisement::decode(&[]),         DecodeError::Incomplete(0)),
            ("one byte short",      Advertisement::decode(&good[..85]), DecodeError::Incomplete(85)),
            ("ARP",                 decode_with_byte(13, 0x06),                     DecodeError::EtherType(0x8606)),
            ("UDP",                 decode_with_byte(20, 17),                       DecodeError::NextHeader(17)),
            ("solicitation",        decode_with_byte(54, 135),                      DecodeError::Type(135)),
            ("through a router",    decode_with_byte(21, 254),                      DecodeError::HopLimit(254)),
            ("source's address",    decode_with_byte(78, 1),                        DecodeError::Option(1)),
            ("no room for option",  decode_with_byte(19, 24),                       DecodeError::Length(24)),
            ("cut short",           decode_with_byte(19, 40),                       DecodeError::Length(40)),
            ("another target",      decode_with_byte(77, 1),                        DecodeError::Checksum { found: 0xf723, expected: 0xf722 }),
        ];
        for (case, found, expected) in cases {
            assert_eq!(found, Err(expected), "{case}");
        }
    }

    /// RFC 4861 §4.4: receivers ignore unknown options.
    #[test]
    fn checksum_covers_extra_options_but_not_padding() {
        let plain = unsolicited(MAC, VIP, false);
        let nonce = [14, 1, 1, 2, 3, 4, 5, 6];
        let mut frame = [&plain[..], &nonce].concat();
        frame[19] += 8;
        frame[56..58].fill(0);
        let sum = checksum(&frame[22..54], &frame[54..]);
        frame[56..58].copy_from_slice(&sum.to_be_bytes());
        frame.extend([0xaa; 4]);
        assert_eq!(Advertisement::decode(&frame), Ok(Advertisement::decode(&plain).unwrap()));

        frame[FRAME_LEN + 2] ^= 1;
        assert_matches!(Advertisement::decode(&frame), Err(DecodeError::Checksum { .. }));
    }

    proptest! {
        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..120)) {
            let _ = Advertisement::decode(&bytes);
        }

        #[test]
        fn encode_decode_round_trips(
            target in any::<u128>(), mac in any::<Mac>(), flags in any::<[bool; 3]>(), to in any::<Mac>(), destination in any::<u128>(),
        ) {
            let [router, solicited, overriding] = flags;
            let advertisement = Advertisement { target: target.into(), mac, router, solicited, overriding };
            prop_assert_eq!(Advertisement::decode(&advertisement.encode(to, destination.into())), Ok(advertisement));
        }
    }
}
