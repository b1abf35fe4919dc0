//! The expected bytes follow <linux/ip_vs.h>, little-endian. `tests/conformance/config.rs` tests against a real kernel.

use std::net::Ipv6Addr;

use super::*;
use crate::ipvs::codec::tests::{attributes_from_hex, hex_to_bytes, wire_bytes};

fn daemon_with_defaults() -> SyncDaemon {
    SyncDaemon {
        role: SyncRole::Master,
        interface: "e0".into(),
        sync_id: 5,
        max_length: 0,
        group: None,
        port: 0,
        ttl: 0,
    }
}

fn daemon_with_all_options() -> SyncDaemon {
    SyncDaemon {
        role: SyncRole::Backup,
        max_length: 1400,
        group: Some([224, 0, 0, 82].into()),
        port: 8849,
        ttl: 3,
        ..daemon_with_defaults()
    }
}

/// STATE, MCAST_IFN and SYNC_ID of [`daemon_with_all_options`].
const REQUIRED_ATTRIBUTES: [&str; 3] = ["0800010002000000", "0700020065300000", "0800030005000000"];
/// SYNC_MAXLEN, MCAST_GROUP, MCAST_PORT and MCAST_TTL of [`daemon_with_all_options`].
const OPTIONAL_ATTRIBUTES: [&str; 4] =
    ["0600040078050000", "08000500e0000052", "0600070091220000", "0500080003000000"];

#[test]
fn timeouts_match_kernel_wire_format() {
    let timeouts = Timeouts { tcp: 900, tcp_fin: 120, udp: 300 };
    let attributes = encode_timeouts(timeouts);
    let layout = ["0800040084030000", "0800050078000000", "080006002c010000"].concat();
    assert_eq!(wire_bytes(&attributes), hex_to_bytes(&layout));
    assert_eq!(decode_timeouts(&attributes), Ok(timeouts));

    let without_udp = Attributes::from(&attributes.as_bytes()[..16]);
    assert_eq!(decode_timeouts(&without_udp), Ok(Timeouts { udp: 0, ..timeouts }));
    assert_eq!(decode_timeouts(&Attributes::new()), Ok(Timeouts::default()));
    let short = Attributes::from(&hex_to_bytes("0600040084030000")[..]);
    let malformed = Malformed("IPVS_CMD_ATTR_TIMEOUT_TCP has 2 bytes instead of 4".into());
    assert_eq!(decode_timeouts(&short), Err(malformed));
}

#[test]
fn sync_daemon_matches_kernel_wire_format() {
    let hex = format!("3c000380{}{}", REQUIRED_ATTRIBUTES.concat(), OPTIONAL_ATTRIBUTES.concat());
    assert_eq!(wire_bytes(&encode_daemon(&daemon_with_all_options())), hex_to_bytes(&hex));
    assert_eq!(decode_daemon(&attributes_from_hex(&hex)), Ok(daemon_with_all_options()));
}

#[test]
fn unset_sync_daemon_options_are_omitted() {
    let required_only =
        format!("1c000380{}", REQUIRED_ATTRIBUTES.concat().replacen("02000000", "01000000", 1));
    assert_eq!(wire_bytes(&encode_daemon(&daemon_with_defaults())), hex_to_bytes(&required_only));
    assert_eq!(
        decode_daemon(&attributes_from_hex(&required_only)),
        Ok(daemon_with_defaults()),
        "nor by old kernels"
    );
    assert_eq!(
        wire_bytes(&encode_role(SyncRole::Backup)),
        hex_to_bytes("0c0003800800010002000000")
    );
}

#[test]
fn ipv6_multicast_group_round_trips() {
    let group = Some(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x81).into());
    let daemon = SyncDaemon { group, ..daemon_with_all_options() };
    assert_eq!(decode_daemon(&encode_daemon(&daemon)), Ok(daemon));
}

#[test]
fn unknown_sync_daemon_state_is_rejected() {
    let hex =
        format!("1c000380{}", REQUIRED_ATTRIBUTES.concat().replacen("02000000", "03000000", 1));
    let expected = Malformed("IPVS_DAEMON_ATTR_STATE is 3, not 1 or 2".into());
    assert_eq!(decode_daemon(&attributes_from_hex(&hex)), Err(expected));
}
