//! Encapsulates probe packets as IPVS does for tunnelled real servers.

use std::net::IpAddr;

use crate::model::{Encapsulation, TunnelChecksum};
use crate::packet::internet_checksum;

// IANA protocol numbers.
const IPV4: u8 = 4;
const UDP: u8 = 17;
const IPV6: u8 = 41;
const GRE: u8 = 47;

/// TTL or hop limit of the outer packet.
const HOP_LIMIT: u8 = 64;

/// Encapsulates the IP packet `inner` in a packet from `source` to `real_server`. Returns `None` if the two addresses
/// differ in IP version or the packet is too long. The kernel fills in an IPv4 header's length and checksum.
///
/// If the document configures checksum offload, the packet gets an ordinary checksum, which every real server accepts.
#[must_use]
pub fn wrap(
    encapsulation: Encapsulation,
    source: IpAddr,
    real_server: IpAddr,
    inner: &[u8],
) -> Option<Vec<u8>> {
    let ipv6 = inner.first()? >> 4 == 6;
    let inner_protocol = if ipv6 { IPV6 } else { IPV4 };
    let (protocol, header) = match encapsulation {
        Encapsulation::Ipip => (inner_protocol, Vec::new()),
        Encapsulation::Gre { checksum } => {
            // RFC 2784 §2: checksum-present flag, version 0, and the EtherType.
            let ether_type: [u8; 2] = if ipv6 { [0x86, 0xdd] } else { [0x08, 0x00] };
            let mut header = vec![0, 0, ether_type[0], ether_type[1]];
            if checksum != TunnelChecksum::None {
                header[0] = 0x80;
                header.extend([0; 4]);
                let sum = internet_checksum(&[&header, inner]);
                header[4..6].copy_from_slice(&sum.to_be_bytes());
            }
            (GRE, header)
        }
        Encapsulation::Gue { port, checksum } => {
            // draft-ietf-intarea-gue §3.1: version 0 without options, after a UDP header.
            let length = u16::try_from(8 + 4 + inner.len()).ok()?.to_be_bytes();
            let port = port.to_be_bytes();
            let mut header = [port, port, length, [0, 0], [0, inner_protocol], [0, 0]].concat();
            if checksum != TunnelChecksum::None {
                let pseudo = [&octets(source)[..], &octets(real_server), &[0, UDP], &length];
                let sum = internet_checksum(&[&pseudo.concat(), &header, inner]);
                // RFC 768: a value of 0 marks the checksum as absent.
                let sum = if sum == 0 { u16::MAX } else { sum };
                header[6..8].copy_from_slice(&sum.to_be_bytes());
            }
            (UDP, header)
        }
    };
    let length = u16::try_from(header.len() + inner.len()).ok()?;
    let mut packet = match (source, real_server) {
        (IpAddr::V4(_), IpAddr::V4(_)) => {
            let mut outer = vec![0x45, 0];
            outer.extend(length.checked_add(20)?.to_be_bytes());
            outer.extend([0, 0, 0, 0, HOP_LIMIT, protocol, 0, 0]);
            outer
        }
        (IpAddr::V6(_), IpAddr::V6(_)) => {
            let mut outer = vec![0x60, 0, 0, 0];
            outer.extend(length.to_be_bytes());
            outer.extend([protocol, HOP_LIMIT]);
            outer
        }
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return None,
    };
    packet.extend(octets(source));
    packet.extend(octets(real_server));
    packet.extend(header);
    packet.extend(inner);
    Some(packet)
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encapsulate(
        encapsulation: Encapsulation,
        endpoints: [&str; 2],
        inner: &[u8],
    ) -> Option<Vec<u8>> {
        let [source, real_server] = endpoints.map(|end| end.parse().unwrap());
        wrap(encapsulation, source, real_server, inner)
    }

    const V4: [&str; 2] = ["192.0.2.1", "192.0.2.3"];
    const V6: [&str; 2] = ["2001:db8::1", "2001:db8::3"];

    #[test]
    fn each_encapsulation_writes_expected_headers() {
        let inner = [0x45, 1, 2];
        let endpoints = [192, 0, 2, 1, 192, 0, 2, 3];
        let outer = |length: u8, protocol: u8, rest: &[u8]| {
            let header = [0x45, 0, 0, length, 0, 0, 0, 0, 64, protocol, 0, 0];
            Some([&header[..], &endpoints, rest, &inner].concat())
        };
        let (none, csum) = (TunnelChecksum::None, TunnelChecksum::Csum);
        let gre = |checksum| encapsulate(Encapsulation::Gre { checksum }, V4, &inner);
        assert_eq!(encapsulate(Encapsulation::Ipip, V4, &inner), outer(23, 4, &[]));
        assert_eq!(gre(none), outer(27, 47, &[0, 0, 8, 0]));
        // 0x8000 + 0x0800 + 0x4501 + 0x0200 = 0xcf01
        assert_eq!(gre(csum), outer(31, 47, &[0x80, 0, 8, 0, 0x30, 0xfe, 0, 0]));
        let gue = encapsulate(Encapsulation::Gue { port: 6080, checksum: none }, V4, &inner);
        let header = [0x17, 0xc0, 0x17, 0xc0, 0, 15, 0, 0, 0, 4, 0, 0];
        assert_eq!(gue, outer(35, 17, &header));

        let packet = encapsulate(Encapsulation::Ipip, V6, &[0x60, 1]).unwrap();
        assert_eq!(packet[..8], [0x60, 0, 0, 0, 0, 2, 41, 64]);
        assert_eq!((packet.len(), &packet[40..]), (42, &[0x60, 1][..]));
    }

    #[test]
    fn gue_udp_checksum_is_valid() {
        let gue = Encapsulation::Gue { port: 6080, checksum: TunnelChecksum::Remcsum };
        for (endpoints, address_offset, header_len) in [(V4, 12, 20), (V6, 8, 40)] {
            for inner in [&[0x45, 1, 2][..], &[0x60, 9]] {
                let packet = encapsulate(gue, endpoints, inner).unwrap();
                let datagram = &packet[header_len..];
                let pseudo =
                    [&packet[address_offset..header_len], &[0, UDP], &datagram[4..6]].concat();
                assert_eq!(internet_checksum(&[&pseudo, datagram]), 0, "{endpoints:?}");
            }
        }
    }

    #[test]
    fn empty_oversized_or_mixed_family_packet_is_rejected() {
        assert_eq!(encapsulate(Encapsulation::Ipip, V4, &[]), None);
        assert_eq!(encapsulate(Encapsulation::Ipip, [V4[0], V6[1]], &[0x45]), None);
        assert_eq!(encapsulate(Encapsulation::Ipip, V4, &vec![0x45; 65_520]), None);
    }
}
