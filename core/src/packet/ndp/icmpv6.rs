//! What solicitations and advertisements share: ICMPv6 directly behind an IPv6 header (RFC 4443), from the link itself.

use std::net::Ipv6Addr;

use crate::packet::arp::Mac;

/// EtherType of IPv6.
pub const ETHERTYPE: u16 = 0x86dd;

/// Every node on the segment (RFC 4291 §2.7.1).
pub const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// Where a frame for [`ALL_NODES`] goes (RFC 2464 §7).
pub(super) const ALL_NODES_MAC: Mac = [0x33, 0x33, 0, 0, 0, 1];

/// Length of an IPv6 header.
pub(super) const IPV6: usize = 40;

pub(super) const ICMPV6: u8 = 58;
pub(super) const NEIGHBOUR_SOLICITATION: u8 = 135;
pub(super) const NEIGHBOUR_ADVERTISEMENT: u8 = 136;

/// Receivers drop a message with less: it passed a router (RFC 4861 §7.1.2).
pub(super) const HOP_LIMIT: u8 = 255;

/// RFC 4443 §2.3, over a message with its checksum: 0 if that is right. `addresses`: source and destination.
pub(super) fn checksum(addresses: &[u8], message: &[u8]) -> u16 {
    let words = |bytes: &[u8]| {
        let (pairs, last) = bytes.as_chunks::<2>();
        let odd = last.first().map_or(0, |byte| u32::from(*byte) << 8);
        pairs.iter().map(|pair| u32::from(u16::from_be_bytes(*pair))).sum::<u32>() + odd
    };
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    let mut sum = words(addresses) + words(message) + length + u32::from(ICMPV6);
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(u16::MAX)
}
