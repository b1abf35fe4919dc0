//! VRRP advertisements. Input: one byte of flags, then the message.

#![no_main]

#[path = "common/checksum.rs"]
mod checksum;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use lvsmesh_core::model::{Auth, VrrpVersion};
use lvsmesh_core::vrrp::packet::Received;
use lvsmesh_core::vrrp::{Advert, DecodeError, PROTOCOL, group};

const IPV6: u8 = 1;
const UNICAST: u8 = 2;
const FIX_CHECKSUM: u8 = 4;
/// Version 3 over IPv4 only: the checksum has no pseudo-header.
const PLAIN: u8 = 8;

fuzz_target!(|data: &[u8]| {
    let Some((&flags, message)) = data.split_first() else { return };
    let host = |last: u8| match flags & IPV6 {
        0 => IpAddr::from(Ipv4Addr::new(192, 0, 2, last)),
        _ => IpAddr::from(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, last.into())),
    };
    let source = host(1);
    let destination = if flags & UNICAST == 0 { group(source) } else { host(2) };

    let mut message = message.to_vec();
    let fixed = flags & FIX_CHECKSUM != 0 && message.len() >= 8;
    if fixed {
        message[6..8].fill(0);
        let sum = if source.is_ipv4() && (message[0] >> 4 == 2 || flags & PLAIN != 0) {
            checksum::plain(&message)
        } else {
            checksum::pseudo(&[octets(source), octets(destination)].concat(), PROTOCOL, &message)
        };
        message[6..8].copy_from_slice(&sum);
    }

    match Advert::decode(&message, source, destination) {
        Ok(received) => check(&received, source, destination),
        Err(error) => {
            assert!(!(fixed && matches!(error, DecodeError::Checksum { .. })), "{error}");
        }
    }
});

fn check(Received { advert, checksum, .. }: &Received, source: IpAddr, destination: IpAddr) {
    assert_ne!(advert.vrid, 0);
    assert!(advert.addresses.iter().all(|address| address.is_ipv4() == source.is_ipv4()));
    assert_eq!(advert.mismatch(advert), None);

    // lvsmesh accepts such adverts but never sends them, so they do not round-trip.
    let v2_over_ipv6 = advert.version == VrrpVersion::V2 && source.is_ipv6();
    let lossy = matches!(&advert.auth, Some(Auth::Pass(text)) if text.contains('\u{fffd}'));
    if v2_over_ipv6 || lossy || advert.interval == Duration::ZERO {
        return;
    }
    let encoded = advert.encode(source, destination, *checksum);
    let again = Advert::decode(&encoded, source, destination).expect("an encoded advert decodes");
    assert_eq!(&again.advert, advert);
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}
