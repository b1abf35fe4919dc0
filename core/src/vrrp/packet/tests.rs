//! Tests with invalid packets and with packets captured from keepalived 2.2.7 (Debian 12, in a network namespace;
//! source 10.88.0.2 or fe80::ff:fe00:a, VRID 51, priority 150).

use std::assert_matches;

use proptest::prelude::*;

use super::super::{GROUP, GROUP_V6};
use super::*;
use crate::model::Vrrp;

const SOURCE: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 2);
const VIP: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 100);
const VIP_2: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 101);
const PEER: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 3);

fn sample_advert(
    version: VrrpVersion,
    milliseconds: u64,
    addresses: &[impl Into<IpAddr> + Copy],
) -> Advert {
    Advert {
        version,
        vrid: 51,
        priority: 150,
        interval: Duration::from_millis(milliseconds),
        addresses: addresses.iter().map(|address| (*address).into()).collect(),
        auth: None,
    }
}

fn from_hex(hex: &str) -> Vec<u8> {
    let digits: Vec<char> = hex.chars().collect();
    digits
        .chunks(2)
        .map(|pair| u8::from_str_radix(&pair.iter().collect::<String>(), 16).unwrap())
        .collect()
}

#[test]
fn keepalived_adverts_are_read_and_written_byte_for_byte() {
    let v2 = sample_advert(VrrpVersion::V2, 1000, &[VIP]);
    let pass = Advert { auth: Some(Auth::Pass("1111".into())), ..v2.clone() };
    let v3 = sample_advert(VrrpVersion::V3, 100, &[VIP]);
    let two_vips = sample_advert(VrrpVersion::V3, 1000, &[VIP, VIP_2]);
    #[rustfmt::skip]
    let cases = [
        ("v2",              v2.clone(),     GROUP,  Checksum::Plain,    "2133960100013e0e0a5800640000000000000000"),
        ("v2 goodbye",      v2.goodbye(),   GROUP,  Checksum::Plain,    "213300010001d40e0a5800640000000000000000"),
        ("v2 PASS",         pass.clone(),   GROUP,  Checksum::Plain,    "213396010101daab0a5800643131313100000000"),
        ("v2 PASS goodbye", pass.goodbye(), GROUP,  Checksum::Plain,    "21330001010170ac0a5800643131313100000000"),
        ("v3",              v3.clone(),     GROUP,  Checksum::Pseudo,   "31339601000a431c0a580064"),
        ("v3 goodbye",      v3.goodbye(),   GROUP,  Checksum::Pseudo,   "31330001000ad91c0a580064"),
        ("v3 unicast",      v3.clone(),     PEER,   Checksum::Pseudo,   "31339601000a18d40a580064"),
        ("v3 two VIPs",     two_vips,            GROUP,  Checksum::Pseudo,   "31339602006438000a5800640a580065"),
    ];
    for (description, advert, destination, checksum, wire) in cases {
        assert_eq!(advert.encode(SOURCE, destination, checksum), from_hex(wire), "{description}");
        let received = Advert::decode(&from_hex(wire), SOURCE, destination);
        assert_eq!(received, Ok(Received { advert, checksum, hmac: false }), "{description}");
    }
}

const SOURCE_V6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0xff, 0xfe00, 0xa);
const VIP_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x100);
const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0x100);

#[test]
fn keepalived_adverts_over_ipv6_are_read_and_written_byte_for_byte() {
    let one_vip = sample_advert(VrrpVersion::V3, 500, &[VIP_V6]);
    let two_vips = sample_advert(VrrpVersion::V3, 500, &[LINK_LOCAL, VIP_V6]);
    #[rustfmt::skip]
    let cases = [
        ("global only",         one_vip.clone(),    "3133960100320cb820010db8000000000000000000000100"),
        ("goodbye",             one_vip.goodbye(),  "313300010032a2b820010db8000000000000000000000100"),
        ("link-local first",    two_vips.clone(),    "3133960200320d26fe80000000000000000000000000010020010db8000000000000000000000100"),
        ("both, goodbye",       two_vips.goodbye(),  "313300020032a326fe80000000000000000000000000010020010db8000000000000000000000100"),
    ];
    for (description, advert, wire) in cases {
        // IPv6 has no checksum variant without the pseudo-header.
        for checksum in Checksum::ALL {
            assert_eq!(
                advert.encode(SOURCE_V6, GROUP_V6, checksum),
                from_hex(wire),
                "{description}"
            );
        }
        let received = Advert::decode(&from_hex(wire), SOURCE_V6, GROUP_V6);
        assert_eq!(
            received,
            Ok(Received { advert, checksum: Checksum::Pseudo, hmac: false }),
            "{description}"
        );
    }
}

/// Captured with `version 2` and IPv6 addresses. With `auth_type PASS`, the packet has that type but no password.
#[test]
fn version_2_over_ipv6_is_decoded() {
    let source: Ipv6Addr = "fe80::2cdd:76ff:fef5:654e".parse().unwrap();
    let expected = sample_advert(VrrpVersion::V2, 1000, &[LINK_LOCAL, VIP_V6]);
    let wires = [
        "2133960200011440fe80000000000000000000000000010020010db8000000000000000000000100",
        "2133960201011340fe80000000000000000000000000010020010db8000000000000000000000100",
    ];
    for wire in wires {
        let received = Advert::decode(&from_hex(wire), source, GROUP_V6);
        let advert = expected.clone();
        assert_eq!(received, Ok(Received { advert, checksum: Checksum::Pseudo, hmac: false }));
    }
    let local = sample_advert(VrrpVersion::V3, 1000, &[LINK_LOCAL, VIP_V6]);
    let (mismatch, text) = local.mismatch(&expected).unwrap();
    assert_eq!((mismatch, text.as_str()), (Mismatch::Version, "version 2 instead of 3"));
}

#[test]
fn ipv6_advert_with_plain_checksum_or_ipv4_length_is_rejected() {
    let mut plain = from_hex("313396010032000020010db8000000000000000000000100");
    let sum = plain_checksum(&plain);
    plain[6..8].copy_from_slice(&sum.to_be_bytes());
    let expected_error = DecodeError::Checksum { found: sum, expected: 0x0cb8 };
    assert_eq!(Advert::decode(&plain, SOURCE_V6, GROUP_V6), Err(expected_error));

    let short = from_hex("3133960100320cb80a580064");
    let expected_error = DecodeError::Length { have: 12, expected: 24 };
    assert_eq!(Advert::decode(&short, SOURCE_V6, GROUP_V6), Err(expected_error));
}

/// The packet is a version 2 advert from holo's tests.
#[test]
fn advert_from_holo_is_decoded() {
    let wire = from_hex("21331e010001b5c50a0001050000000000000000");
    let received = Advert::decode(&wire, PEER, GROUP).unwrap();
    assert_eq!((received.advert.vrid, received.advert.priority), (51, 30));
    assert_eq!(received.advert.addresses, [Ipv4Addr::new(10, 0, 1, 5)]);
}

#[test]
fn v3_advert_is_accepted_with_plain_or_legacy_unicast_checksum() {
    let v3 = sample_advert(VrrpVersion::V3, 100, &[VIP]);
    let plain = v3.encode(SOURCE, GROUP, Checksum::Plain);
    assert_eq!(Advert::decode(&plain, SOURCE, GROUP).unwrap().checksum, Checksum::Plain);

    let old_unicast = v3.encode(SOURCE, GROUP, Checksum::Pseudo);
    let received = Advert::decode(&old_unicast, SOURCE, PEER).unwrap();
    assert_eq!(received.checksum, Checksum::Pseudo);
}

#[test]
fn malformed_packets_are_rejected_with_specific_errors() {
    let good = from_hex("2133960100013e0e0a5800640000000000000000");
    let patched = |changes: &[(usize, u8)]| {
        let mut wire = good.clone();
        for &(offset, byte) in changes {
            wire[offset] = byte;
        }
        wire
    };
    // Also fixes the checksum, so that only the intended fault is detected.
    let patched_with_checksum = |changes: &[(usize, u8)]| {
        let mut wire = patched(changes);
        wire[6..8].fill(0);
        let sum = plain_checksum(&wire);
        wire[6..8].copy_from_slice(&sum.to_be_bytes());
        wire
    };
    let mut long = good.clone();
    long.resize(1000, 0);
    #[rustfmt::skip]
    let cases = [
        ("empty",               vec![],                         DecodeError::Incomplete { have: 0 }),
        ("half a header",       good[..7].to_vec(),             DecodeError::Incomplete { have: 7 }),
        ("cut short",           good[..19].to_vec(),            DecodeError::Length { have: 19, expected: 20 }),
        ("1000 bytes",          long,                           DecodeError::Length { have: 1000, expected: 20 }),
        ("count too high",      patched(&[(3, 2)]),                DecodeError::Length { have: 20, expected: 24 }),
        ("version 4",           patched(&[(0, 0x41)]),             DecodeError::Version(4)),
        ("version 1",           patched(&[(0, 0x11)]),             DecodeError::Version(1)),
        ("another type",        patched(&[(0, 0x22)]),             DecodeError::Type(2)),
        ("checksum zeroed",     patched(&[(6, 0), (7, 0)]),        DecodeError::Checksum { found: 0, expected: 0x3e0e }),
        ("priority changed",    patched(&[(2, 255)]),              DecodeError::Checksum { found: 0x3e0e, expected: 0xd50d }),
        ("VRID 0",              patched_with_checksum(&[(1, 0)]),              DecodeError::Vrid),
        ("AH",                  patched_with_checksum(&[(4, 2)]),              DecodeError::AuthType(2)),
    ];
    for (description, wire, expected) in cases {
        assert_eq!(Advert::decode(&wire, SOURCE, GROUP), Err(expected), "{description}");
    }
}

/// keepalived 2.4's `auth_hmac`: a trailer of 28 bytes, of which the first is 1.
#[test]
fn hmac_trailer_is_skipped_whether_or_not_the_checksum_covers_it() {
    let v3 = sample_advert(VrrpVersion::V3, 100, &[VIP]);
    let mut trailer = [0; 28];
    (trailer[0], trailer[1], trailer[27]) = (1, 7, 0xab);
    let bare = v3.encode(SOURCE, GROUP, Checksum::Pseudo);
    let trailer_uncovered = [bare.as_slice(), &trailer].concat();
    let mut trailer_covered = trailer_uncovered.clone();
    trailer_covered[6..8].fill(0);
    let sum = pseudo_checksum(&trailer_covered, SOURCE.into(), GROUP.into());
    trailer_covered[6..8].copy_from_slice(&sum.to_be_bytes());
    for wire in [trailer_uncovered.clone(), trailer_covered] {
        let received = Advert::decode(&wire, SOURCE, GROUP).unwrap();
        assert_eq!((received.advert, received.hmac), (v3.clone(), true));
    }
    let mut unknown = trailer_uncovered.clone();
    unknown[bare.len()] = 2;
    let expected_error = DecodeError::Length { have: 40, expected: 12 };
    assert_eq!(Advert::decode(&unknown, SOURCE, GROUP), Err(expected_error));
    let mut damaged = trailer_uncovered;
    damaged[2] = 1;
    assert_matches!(Advert::decode(&damaged, SOURCE, GROUP), Err(DecodeError::Checksum { .. }));
}

#[test]
fn excluded_addresses_are_not_advertised() {
    let addresses = vec![VIP.into(), VIP_V6.into(), VIP_2.into()];
    let vrrp = Vrrp {
        version: VrrpVersion::V3,
        advert_interval: Duration::from_millis(100),
        priority: 150,
        ..Vrrp::new(51)
    };
    let vip = Vip { excluded: 2, vrrp, ..Vip::new("web", "eth0", 51, addresses) };
    assert_eq!(Advert::from_vip(&vip), sample_advert(VrrpVersion::V3, 100, &[VIP]));
    // The advertised addresses determine the advert's address family.
    let moved = Vip { addresses: vec![VIP_V6.into(), VIP.into()], excluded: 1, ..vip };
    assert_eq!(Advert::from_vip(&moved), sample_advert(VrrpVersion::V3, 100, &[VIP_V6]));
}

#[test]
fn mismatch_describes_why_keepalived_drops_an_advert() {
    let local = Advert {
        auth: Some(Auth::Pass("1111".into())),
        ..sample_advert(VrrpVersion::V2, 1000, &[VIP, VIP_2])
    };
    let v3 = sample_advert(VrrpVersion::V3, 1000, &[VIP, VIP_2]);
    #[rustfmt::skip]
    let cases = [
        (local.clone(),                                                      None),
        (Advert { priority: 1, ..local.clone() },                            None),
        (Advert { addresses: vec![VIP_2.into(), VIP.into()], ..local.clone() },            None),
        (v3.clone(),                                                     Some("version 3 instead of 2")),
        (Advert { auth: None, ..local.clone() },                             Some("no authentication instead of a password")),
        (Advert { auth: Some(Auth::Pass("2".into())), ..local.clone() },     Some("a different password")),
        (Advert { interval: Duration::from_secs(3), ..local.clone() },       Some("advert interval 3 s instead of 1 s")),
        (Advert { addresses: vec![VIP.into()], ..local.clone() },                   Some("addresses 10.88.0.100 instead of 10.88.0.100, 10.88.0.101")),
    ];
    for (other, expected) in cases {
        let found = local.mismatch(&other).map(|(_, text)| text);
        assert_eq!(found.as_deref(), expected);
    }
    // Version 3 adopts the sender's interval.
    let slower = Advert { interval: Duration::from_secs(3), ..v3.clone() };
    assert_eq!(v3.mismatch(&slower), None);
}

/// IPv4 and IPv6 packets captured from keepalived 2.2.7.
const CAPTURED_PACKETS: [&str; 6] = [
    "2133960100013e0e0a5800640000000000000000",
    "213396010101daab0a5800643131313100000000",
    "31339601000a18d40a580064",
    "31339602006438000a5800640a580065",
    "313300010032a2b820010db8000000000000000000000100",
    "3133960200320d26fe80000000000000000000000000010020010db8000000000000000000000100",
];

fn any_advert() -> impl Strategy<Value = Advert> {
    let common = (1u8.., any::<u8>(), proptest::collection::vec(any::<u32>(), 0..21));
    let auth = proptest::option::of("[ -~]{1,8}");
    (any::<bool>(), common, auth, 1u64..4096).prop_map(
        |(v2, (vrid, priority, ips), auth, units)| {
            let (version, interval, auth) = if v2 {
                (VrrpVersion::V2, Duration::from_secs(units % 255 + 1), auth.map(Auth::Pass))
            } else {
                (VrrpVersion::V3, Duration::from_millis(units * 10), None)
            };
            let addresses = ips.into_iter().map(|ip| Ipv4Addr::from(ip).into()).collect();
            Advert { version, vrid, priority, interval, addresses, auth }
        },
    )
}

proptest! {
    #[test]
    fn decoding_never_panics(wire in proptest::collection::vec(any::<u8>(), 0..1100)) {
        drop(Advert::decode(&wire, SOURCE, GROUP));
    }

    #[test]
    fn decoding_a_damaged_advert_never_panics(
        advert in any_advert(), offset in any::<proptest::sample::Index>(), byte in any::<u8>(), cut in 0usize..12,
    ) {
        let mut wire = advert.encode(SOURCE, GROUP, Checksum::Pseudo);
        let offset = offset.index(wire.len());
        wire[offset] = byte;
        wire.truncate(wire.len().saturating_sub(cut));
        drop(Advert::decode(&wire, SOURCE, GROUP));
    }

    #[test]
    fn decoding_a_mutated_captured_packet_never_panics(
        packet_index in 0usize..CAPTURED_PACKETS.len(),
        changes in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 0..6),
        suffix in proptest::collection::vec(any::<u8>(), 0..32), cut in 0usize..24, over_ipv6 in any::<bool>(),
    ) {
        let mut wire = from_hex(CAPTURED_PACKETS[packet_index]);
        for (at, byte) in changes {
            let at = at.index(wire.len());
            wire[at] = byte;
        }
        wire.extend(suffix);
        wire.truncate(wire.len().saturating_sub(cut));
        let decoded = if over_ipv6 {
            Advert::decode(&wire, SOURCE_V6, GROUP_V6)
        } else {
            Advert::decode(&wire, SOURCE, GROUP)
        };
        // An accepted advert must match its header bytes.
        if let Ok(Received { advert, .. }) = decoded {
            prop_assert_eq!(advert.vrid, wire[1]);
            prop_assert_eq!(advert.addresses.len(), usize::from(wire[3]));
        }
    }

    #[test]
    fn encode_decode_round_trip(advert in any_advert(), pseudo in any::<bool>()) {
        let checksum = if pseudo { Checksum::Pseudo } else { Checksum::Plain };
        let wire = advert.encode(SOURCE, PEER, checksum);
        prop_assert_eq!(Advert::decode(&wire, SOURCE, PEER).map(|received| received.advert), Ok(advert));
    }
}
