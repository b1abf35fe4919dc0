//! ICMPv6 constants and checksum (RFC 4443), shared by neighbour solicitations and advertisements.

use std::net::Ipv6Addr;

use crate::packet::arp::Mac;
use crate::packet::internet_checksum;

/// EtherType of IPv6.
pub const ETHERTYPE: u16 = 0x86dd;

/// The link-local all-nodes multicast address (RFC 4291 §2.7.1).
pub const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// The Ethernet multicast address for [`ALL_NODES`] (RFC 2464 §7).
pub(super) const ALL_NODES_MAC: Mac = [0x33, 0x33, 0, 0, 0, 1];

pub(super) const IPV6_HEADER_LEN: usize = 40;

pub(super) const ICMPV6: u8 = 58;
pub(super) const NEIGHBOUR_SOLICITATION: u8 = 135;
pub(super) const NEIGHBOUR_ADVERTISEMENT: u8 = 136;

/// Receivers drop a message with a lower hop limit, because it passed through a router (RFC 4861 §7.1.2).
pub(super) const HOP_LIMIT: u8 = 255;

/// Computes the ICMPv6 checksum (RFC 4443 §2.3). `addresses` is the source followed by the destination. Returns 0 for a
/// message that contains a valid checksum.
pub(super) fn checksum(addresses: &[u8], message: &[u8]) -> u16 {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    internet_checksum(&[addresses, &length.to_be_bytes(), &[0, ICMPV6], message])
}
