//! Puts a packet into another one, as a director's IPVS does for real servers that are reached through a tunnel.

use std::net::IpAddr;

use crate::model::{Encapsulation, TunnelChecksum};

// Protocol numbers of IANA.
const IPV4: u8 = 4;
const UDP: u8 = 17;
const IPV6: u8 = 41;
const GRE: u8 = 47;

/// Of the outer packet.
const HOPS: u8 = 64;

/// The packet from `source` to the real server with the IP packet `inner` in it; `None` if their addresses are not of one IP version, or it gets too long. The kernel fills in length and checksum of an IPv4 header.
///
/// Where the document leaves checksums to network cards, it has an ordinary one, which every real server takes.
#[must_use]
pub fn wrap(
    encapsulation: Encapsulation,
    source: IpAddr,
    real_server: IpAddr,
    inner: &[u8],
) -> Option<Vec<u8>> {
    let ipv6 = inner.first()? >> 4 == 6;
    let carried = if ipv6 { IPV6 } else { IPV4 };
    let (protocol, header) = match encapsulation {
        Encapsulation::Ipip => (carried, Vec::new()),
        Encapsulation::Gre { checksum } => {
            // RFC 2784 §2: whether there is a checksum, version 0, and the type of an Ethernet frame.
            let kind: [u8; 2] = if ipv6 { [0x86, 0xdd] } else { [0x08, 0x00] };
            let mut header = vec![0, 0, kind[0], kind[1]];
            if checksum != TunnelChecksum::None {
                header[0] = 0x80;
                header.extend([0; 4]);
                let sum = checksum_of(&[&header, inner]);
                header[4..6].copy_from_slice(&sum.to_be_bytes());
            }
            (GRE, header)
        }
        Encapsulation::Gue { port, checksum } => {
            // draft-ietf-intarea-gue §3.1: version 0 without options, behind a header of UDP.
            let length = u16::try_from(8 + 4 + inner.len()).ok()?.to_be_bytes();
            let port = port.to_be_bytes();
            let mut header = [port, port, length, [0, 0], [0, carried], [0, 0]].concat();
            if checksum != TunnelChecksum::None {
                let pseudo = [&octets(source)[..], &octets(real_server), &[0, UDP], &length];
                let sum = checksum_of(&[&pseudo.concat(), &header, inner]);
                // RFC 768: 0 would say that there is none.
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
            outer.extend([0, 0, 0, 0, HOPS, protocol, 0, 0]);
            outer
        }
        (IpAddr::V6(_), IpAddr::V6(_)) => {
            let mut outer = vec![0x60, 0, 0, 0];
            outer.extend(length.to_be_bytes());
            outer.extend([protocol, HOPS]);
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

/// RFC 1071, over parts of which all but the last have an even length.
fn checksum_of(parts: &[&[u8]]) -> u16 {
    let words = |bytes: &&[u8]| {
        let (pairs, last) = bytes.as_chunks::<2>();
        let odd = last.first().map_or(0, |byte| u32::from(*byte) << 8);
        pairs.iter().map(|pair| u32::from(u16::from_be_bytes(*pair))).sum::<u32>() + odd
    };
    let mut sum: u32 = parts.iter().map(words).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrapped(encapsulation: Encapsulation, ends: [&str; 2], inner: &[u8]) -> Option<Vec<u8>> {
        let [source, real_server] = ends.map(|end| end.parse().unwrap());
        wrap(encapsulation, source, real_server, inner)
    }

    const V4: [&str; 2] = ["192.0.2.1", "192.0.2.3"];
    const V6: [&str; 2] = ["2001:db8::1", "2001:db8::3"];

    #[test]
    fn each_encapsulation_has_its_headers() {
        let inner = [0x45, 1, 2];
        let ends = [192, 0, 2, 1, 192, 0, 2, 3];
        let outer = |length: u8, protocol: u8, rest: &[u8]| {
            let header = [0x45, 0, 0, length, 0, 0, 0, 0, 64, protocol, 0, 0];
            Some([&header[..], &ends, rest, &inner].concat())
        };
        let (none, csum) = (TunnelChecksum::None, TunnelChecksum::Csum);
        let gre = |checksum| wrapped(Encapsulation::Gre { checksum }, V4, &inner);
        assert_eq!(wrapped(Encapsulation::Ipip, V4, &inner), outer(23, 4, &[]));
        assert_eq!(gre(none), outer(27, 47, &[0, 0, 8, 0]));
        // 0x8000 + 0x0800 + 0x4501 + 0x0200 = 0xcf01
        assert_eq!(gre(csum), outer(31, 47, &[0x80, 0, 8, 0, 0x30, 0xfe, 0, 0]));
        let gue = wrapped(Encapsulation::Gue { port: 6080, checksum: none }, V4, &inner);
        let header = [0x17, 0xc0, 0x17, 0xc0, 0, 15, 0, 0, 0, 4, 0, 0];
        assert_eq!(gue, outer(35, 17, &header));

        let packet = wrapped(Encapsulation::Ipip, V6, &[0x60, 1]).unwrap();
        assert_eq!(packet[..8], [0x60, 0, 0, 0, 0, 2, 41, 64]);
        assert_eq!((packet.len(), &packet[40..]), (42, &[0x60, 1][..]));
    }

    #[test]
    fn a_datagram_with_its_checksum_sums_up_to_nothing() {
        let gue = Encapsulation::Gue { port: 6080, checksum: TunnelChecksum::Remcsum };
        for (ends, addresses, header) in [(V4, 12, 20), (V6, 8, 40)] {
            for inner in [&[0x45, 1, 2][..], &[0x60, 9]] {
                let packet = wrapped(gue, ends, inner).unwrap();
                let datagram = &packet[header..];
                let pseudo = [&packet[addresses..header], &[0, UDP], &datagram[4..6]].concat();
                assert_eq!(checksum_of(&[&pseudo, datagram]), 0, "{ends:?}");
            }
        }
    }

    #[test]
    fn what_cannot_be_sent_is_nothing() {
        assert_eq!(wrapped(Encapsulation::Ipip, V4, &[]), None);
        assert_eq!(wrapped(Encapsulation::Ipip, [V4[0], V6[1]], &[0x45]), None);
        assert_eq!(wrapped(Encapsulation::Ipip, V4, &vec![0x45; 65_520]), None);
    }
}
