//! Neighbour solicitations (RFC 4861 §4.3).

use std::net::Ipv6Addr;

use super::advertisement::{Advertisement, FRAME_LEN};
use super::icmpv6::{
    ALL_NODES, ALL_NODES_MAC, ETHERTYPE, HOP_LIMIT, ICMPV6, IPV6_HEADER_LEN,
    NEIGHBOUR_SOLICITATION, checksum,
};
use crate::packet::arp::{Mac, bytes_at};

/// Option type (RFC 4861 §4.6.1).
const SOURCE_LINK_LAYER_ADDRESS: u8 = 1;

const ETHERNET_HEADER_LEN: usize = 14;
/// ICMPv6 header with its reserved field, and target address.
const MESSAGE_LEN: usize = 8 + 16;
/// Length of the Ethernet header, IPv6 header and a solicitation without options.
pub const PROBE_LEN: usize = ETHERNET_HEADER_LEN + IPV6_HEADER_LEN + MESSAGE_LEN;

/// A neighbour solicitation for `target`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Solicitation {
    /// The IPv6 address being resolved.
    pub target: Ipv6Addr,
    /// The sender's address. Unspecified for duplicate address detection (RFC 4862 §5.4.3).
    pub source: Ipv6Addr,
    /// Destination MAC for the reply: the source link-layer address option, or else the frame's source.
    pub mac: Mac,
}

/// Error from decoding a neighbour solicitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SolicitationError {
    /// The frame is shorter than its payload length or than a solicitation.
    #[error("truncated frame of {0} bytes")]
    Incomplete(usize),
    /// The frame is not IPv6, or its IPv6 header is not followed directly by a solicitation.
    #[error("not a neighbour solicitation")]
    Other,
    /// The hop limit shows that the packet passed through a router.
    #[error("hop limit {0} is not 255")]
    HopLimit(u8),
    #[error("invalid checksum")]
    Checksum,
    /// The packet fails a validity check of RFC 4861 §7.1.1.
    #[error("{0}")]
    Invalid(&'static str),
}

/// Returns the solicited-node multicast address for `address` (RFC 4291 §2.7.1).
#[must_use]
pub fn solicited_node(address: Ipv6Addr) -> Ipv6Addr {
    const PREFIX: u128 = 0xff02_0000_0000_0000_0000_0001_ff00_0000;
    Ipv6Addr::from_bits(PREFIX | (address.to_bits() & 0x00ff_ffff))
}

/// Builds a duplicate address detection probe for `vip` (RFC 4862 §5.4.2). The source is unspecified, so the address's
/// owner replies to all nodes.
#[must_use]
pub fn probe(mac: Mac, vip: Ipv6Addr) -> [u8; PROBE_LEN] {
    let [.., high, middle, low] = vip.octets();
    let mut frame = [0; PROBE_LEN];
    // Ethernet multicast address of the group (RFC 2464 §7).
    frame[0..6].copy_from_slice(&[0x33, 0x33, 0xff, high, middle, low]);
    frame[6..12].copy_from_slice(&mac);
    frame[12..14].copy_from_slice(&ETHERTYPE.to_be_bytes());
    frame[14] = 0x60;
    frame[19] = 8 + 16;
    frame[20] = ICMPV6;
    frame[21] = HOP_LIMIT;
    frame[38..54].copy_from_slice(&solicited_node(vip).octets());
    frame[54] = NEIGHBOUR_SOLICITATION;
    frame[62..78].copy_from_slice(&vip.octets());
    let sum = checksum(&frame[22..54], &frame[54..]);
    frame[56..58].copy_from_slice(&sum.to_be_bytes());
    frame
}

/// Builds a solicitation frame for `target` from `source` at `mac`. `destination` is the target's [`solicited_node`]
/// group or the target itself. An unspecified `source` makes it a duplicate address detection probe, which has no
/// link-layer address option.
#[must_use]
pub fn solicitation(
    mac: Mac,
    source: Ipv6Addr,
    destination: Ipv6Addr,
    target: Ipv6Addr,
) -> Vec<u8> {
    let option: &[u8] = if source.is_unspecified() {
        &[]
    } else {
        &[SOURCE_LINK_LAYER_ADDRESS, 1, mac[0], mac[1], mac[2], mac[3], mac[4], mac[5]]
    };
    let octets = destination.octets();
    // Ethernet multicast address of the group (RFC 2464 §7).
    let mut frame = vec![0x33, 0x33, octets[12], octets[13], octets[14], octets[15]];
    frame.extend(mac);
    frame.extend(ETHERTYPE.to_be_bytes());
    let length = if option.is_empty() { MESSAGE_LEN } else { MESSAGE_LEN + 8 };
    frame.extend([0x60, 0, 0, 0, 0, length.to_be_bytes()[size_of::<usize>() - 1]]);
    frame.extend([ICMPV6, HOP_LIMIT]);
    frame.extend(source.octets());
    frame.extend(destination.octets());
    frame.extend([NEIGHBOUR_SOLICITATION, 0, 0, 0, 0, 0, 0, 0]);
    frame.extend(target.octets());
    frame.extend(option);
    let sum = checksum(&frame[22..54], &frame[54..]);
    frame[56..58].copy_from_slice(&sum.to_be_bytes());
    frame
}

impl Solicitation {
    /// Decodes and validates a frame according to RFC 4861 §7.1.1, ignoring trailing padding.
    ///
    /// # Errors
    ///
    /// If the frame is too short, is not a solicitation, or is invalid.
    pub fn decode(frame: &[u8]) -> Result<Self, SolicitationError> {
        use SolicitationError as Error;

        let Some((head, _)) = frame.split_first_chunk::<PROBE_LEN>() else {
            return Err(Error::Incomplete(frame.len()));
        };
        if head[12..14] != ETHERTYPE.to_be_bytes()
            || head[20] != ICMPV6
            || head[54] != NEIGHBOUR_SOLICITATION
        {
            return Err(Error::Other);
        }
        let length = usize::from(u16::from_be_bytes(bytes_at(head, 18)));
        if length < MESSAGE_LEN {
            return Err(Error::Incomplete(frame.len()));
        }
        let Some(message) = frame.get(
            ETHERNET_HEADER_LEN + IPV6_HEADER_LEN..ETHERNET_HEADER_LEN + IPV6_HEADER_LEN + length,
        ) else {
            return Err(Error::Incomplete(frame.len()));
        };
        if head[21] != HOP_LIMIT {
            return Err(Error::HopLimit(head[21]));
        }
        if checksum(&head[22..54], message) != 0 {
            return Err(Error::Checksum);
        }
        if head[55] != 0 {
            return Err(Error::Invalid("the code is not 0"));
        }
        let source = Ipv6Addr::from(bytes_at::<16, _>(head, 22));
        let destination = Ipv6Addr::from(bytes_at::<16, _>(head, 38));
        let target = Ipv6Addr::from(bytes_at::<16, _>(head, 62));
        if target.is_multicast() {
            return Err(Error::Invalid("the target is a multicast address"));
        }
        let option = find_source_mac_option(&message[MESSAGE_LEN..])?;
        if source.is_unspecified() {
            if destination != solicited_node(target) {
                return Err(Error::Invalid(
                    "duplicate address detection sent to the wrong multicast group",
                ));
            }
            if option.is_some() {
                return Err(Error::Invalid(
                    "duplicate address detection with a source link-layer address",
                ));
            }
        }
        let mac = option.unwrap_or_else(|| bytes_at(head, 6));
        if source.is_multicast() || mac[0] & 1 != 0 {
            return Err(Error::Invalid("the reply would go to a multicast address"));
        }
        Ok(Self { target, source, mac })
    }

    /// Builds the advertisement frame that replies from `mac` (RFC 4861 §7.2.4). Set `router` if the interface
    /// forwards.
    ///
    /// The reply to duplicate address detection goes to all nodes, because the sender has no address yet.
    #[must_use]
    pub fn answer(&self, mac: Mac, router: bool) -> [u8; FRAME_LEN] {
        let solicited = !self.source.is_unspecified();
        let advertisement =
            Advertisement { target: self.target, mac, router, solicited, overriding: true };
        if solicited {
            advertisement.encode(self.mac, self.source)
        } else {
            advertisement.encode(ALL_NODES_MAC, ALL_NODES)
        }
    }
}

/// Returns the source link-layer address option, if present.
fn find_source_mac_option(mut options: &[u8]) -> Result<Option<Mac>, SolicitationError> {
    let mut found = None;
    while let [kind, units, ..] = *options {
        let length = usize::from(units) * 8;
        if length == 0 {
            return Err(SolicitationError::Invalid("an option has length 0"));
        }
        let Some((option, rest)) = options.split_at_checked(length) else {
            return Err(SolicitationError::Invalid("an option is longer than the packet"));
        };
        if kind == SOURCE_LINK_LAYER_ADDRESS && units == 1 {
            let mut mac = [0; 6];
            mac.copy_from_slice(&option[2..]);
            found = found.or(Some(mac));
        }
        options = rest;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::packet::ndp::DecodeError;

    const MAC: Mac = [0x02, 0, 0, 0, 0, 0x0a];
    const VIP: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x100);
    const SOLICITOR: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 9);
    const SOLICITOR_MAC: Mac = [0x02, 0, 0, 0, 0, 9];

    fn from_hex(hex: &str) -> Vec<u8> {
        let digits: Vec<char> = hex.chars().collect();
        let byte = |pair: &[char]| u8::from_str_radix(&String::from_iter(pair), 16).unwrap();
        digits.chunks(2).map(byte).collect()
    }

    /// Builds a solicitation frame independently of the encoder under test.
    fn raw_solicitation(source: Ipv6Addr, destination: Ipv6Addr, options: &[u8]) -> Vec<u8> {
        let mut frame = vec![0x33, 0x33, 0xff, 0, 1, 0];
        frame.extend(SOLICITOR_MAC);
        frame.extend(ETHERTYPE.to_be_bytes());
        frame.extend([
            0x60,
            0,
            0,
            0,
            0,
            u8::try_from(MESSAGE_LEN + options.len()).unwrap(),
            58,
            255,
        ]);
        frame.extend(source.octets());
        frame.extend(destination.octets());
        frame.extend([135, 0, 0, 0, 0, 0, 0, 0]);
        frame.extend(VIP.octets());
        frame.extend(options);
        set_checksum(&mut frame);
        frame
    }

    fn set_checksum(frame: &mut [u8]) {
        frame[56..58].fill(0);
        let sum = checksum(&frame[22..54], &frame[54..]);
        frame[56..58].copy_from_slice(&sum.to_be_bytes());
    }

    /// RFC 4862 §5.4.2, RFC 2464 §7, RFC 4291 §2.7.1.
    #[test]
    fn probe_goes_from_unspecified_address_to_solicited_node_group() {
        let wire = "3333ff0001000200000000_0a86dd6000000000183aff00000000000000000000000000000000\
                    ff0200000000000000000001ff0001008700"
            .replace('_', "");
        let frame = probe(MAC, VIP);
        assert_eq!(frame[..from_hex(&wire).len()], from_hex(&wire));
        assert_eq!(frame[62..78], VIP.octets());
        // RFC 1071: the checksum of a message that includes its checksum is 0.
        assert_eq!(checksum(&frame[22..54], &frame[54..]), 0);
        assert_eq!(Advertisement::decode(&frame), Err(DecodeError::Incomplete(78)));
    }

    /// Captured from Linux 6.18 while it resolved an unknown neighbour.
    #[test]
    fn linux_solicitation_is_decoded_and_answered() {
        let wire = "3333ff000100020000000009\
                    86dd6000000000203aff20010db8000000000000000000000009ff0200000000000000000001ff000100\
                    87001a1b0000000020010db80000000000000000000001000101020000000009";
        let decoded = Solicitation::decode(&from_hex(wire)).unwrap();
        assert_eq!(decoded, Solicitation { target: VIP, source: SOLICITOR, mac: SOLICITOR_MAC });
        assert_eq!(
            solicitation(SOLICITOR_MAC, SOLICITOR, solicited_node(VIP), VIP),
            from_hex(wire)
        );
        let answer = Advertisement::decode(&decoded.answer(MAC, true)).unwrap();
        assert!(answer.router && answer.solicited && answer.overriding);
        assert_eq!((answer.target, answer.mac), (VIP, MAC));
        let frame = decoded.answer(MAC, true);
        assert_eq!((&frame[..6], &frame[38..54]), (&SOLICITOR_MAC[..], &SOLICITOR.octets()[..]));
    }

    #[test]
    fn missing_link_layer_option_falls_back_to_frame_source_mac() {
        let padded = [raw_solicitation(SOLICITOR, VIP, &[]), vec![0xee; 9]].concat();
        let decoded = Solicitation::decode(&padded).unwrap();
        assert_eq!(decoded, Solicitation { target: VIP, source: SOLICITOR, mac: SOLICITOR_MAC });
    }

    #[test]
    fn duplicate_address_detection_is_answered_to_all_nodes() {
        let dad_probe = raw_solicitation(Ipv6Addr::UNSPECIFIED, solicited_node(VIP), &[]);
        let answer = Solicitation::decode(&dad_probe).unwrap().answer(MAC, false);
        assert_eq!((&answer[..6], &answer[38..54]), (&ALL_NODES_MAC[..], &ALL_NODES.octets()[..]));
        assert!(!Advertisement::decode(&answer).unwrap().solicited);
    }

    #[test]
    fn solicited_node_group_uses_last_three_address_bytes() {
        let group = solicited_node("2001:db8::12:3456:789a".parse().unwrap());
        assert_eq!(group, "ff02::1:ff56:789a".parse::<Ipv6Addr>().unwrap());
    }

    #[test]
    fn invalid_solicitations_are_rejected() {
        use SolicitationError as Error;

        let source_mac_option = [1, 1, 2, 0, 0, 0, 0, 9];
        let good = raw_solicitation(SOLICITOR, solicited_node(VIP), &source_mac_option);
        let decode_with_byte = |offset: usize, byte: u8, fix_checksum: bool| {
            let mut bad = good.clone();
            bad[offset] = byte;
            if fix_checksum {
                set_checksum(&mut bad);
            }
            Solicitation::decode(&bad)
        };
        let decode_dad_probe = |to, options: &[u8]| {
            Solicitation::decode(&raw_solicitation(Ipv6Addr::UNSPECIFIED, to, options))
        };
        assert!(Solicitation::decode(&good).is_ok());
        #[rustfmt::skip]
        let cases = [
            ("empty",                   Solicitation::decode(&[]),          Error::Incomplete(0)),
            ("cut",                     Solicitation::decode(&good[..85]),  Error::Incomplete(85)),
            ("a short message",         decode_with_byte(19, 23, true),                 Error::Incomplete(86)),
            ("ARP",                     decode_with_byte(13, 0x06, true),               Error::Other),
            ("UDP",                     decode_with_byte(20, 17, true),                 Error::Other),
            ("an advertisement",        decode_with_byte(54, 136, true),                Error::Other),
            ("through a router",        decode_with_byte(21, 254, true),                Error::HopLimit(254)),
            ("another target",          decode_with_byte(77, 7, false),                 Error::Checksum),
            ("a code",                  decode_with_byte(55, 1, true),                  Error::Invalid("the code is not 0")),
            ("a group",                 decode_with_byte(62, 0xff, true),               Error::Invalid("the target is a multicast address")),
            ("no length",               decode_with_byte(79, 0, true),                  Error::Invalid("an option has length 0")),
            ("too long",                decode_with_byte(79, 2, true),                  Error::Invalid("an option is longer than the packet")),
            ("everybody asks",          decode_with_byte(80, 0xff, true),               Error::Invalid("the reply would go to a multicast address")),
            ("a test elsewhere",        decode_dad_probe(VIP, &[]),                     Error::Invalid("duplicate address detection sent to the wrong multicast group")),
            ("a test from somewhere",   decode_dad_probe(solicited_node(VIP), &source_mac_option), Error::Invalid("duplicate address detection with a source link-layer address")),
        ];
        for (case, found, expected) in cases {
            assert_eq!(found, Err(expected), "{case}");
        }
    }

    proptest! {
        #[test]
        fn decoding_never_panics(tail in proptest::collection::vec(any::<u8>(), 0..120), length in any::<u8>()) {
            let mut frame = raw_solicitation(SOLICITOR, VIP, &[]);
            frame[19] = length;
            frame.truncate(78);
            frame.extend(&tail);
            let _ = Solicitation::decode(&frame);
            if let Some(message) = frame.get(54..54 + usize::from(length)) {
                let sum = {
                    let mut blank = message.to_vec();
                    if blank.len() >= 4 { blank[2..4].fill(0); }
                    checksum(&frame[22..54], &blank)
                };
                frame[56..58].copy_from_slice(&sum.to_be_bytes());
            }
            let _ = Solicitation::decode(&frame);
            let _ = Solicitation::decode(&tail);
        }
    }
}
