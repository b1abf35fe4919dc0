//! Tests when its clients keep the VIPs on a holder that has no gateway and gets no reply from any member.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::*;
use crate::failover::internal::{Inquiries, Neighbours, Traffic, Uplink};

const IPV4_PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));
const IPV6_PEER: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 2));
const ONLY_CLIENTS: Traffic = Traffic { from_clients: true, from_directors: false };

/// Returns whether the holder stays after 5 s of `traffic`, if `peer` stopped replying at `silent_from_ms`.
fn stays(peer: IpAddr, silent_from_ms: u64, traffic: Traffic) -> bool {
    let mut uplink = Uplink::default();
    uplink.neighbours =
        Neighbours { references: [peer].into(), directors: [peer].into(), ..Neighbours::default() };
    let (mut reply, no_inquiries) = (None, Inquiries::new());
    for ms in (0..5000).step_by(10) {
        uplink.record_replies(at_ms(ms), reply.take());
        uplink.record_traffic(at_ms(ms), traffic);
        let probes = uplink.step((at_ms(ms), ms % 400 == 0), (HOLDER, &no_inquiries), || 0);
        reply = (probes && ms < silent_from_ms).then_some(peer);
    }
    assert_eq!(uplink.is_connected(), Some(false));
    uplink.has_clients()
}

#[test]
fn holder_stays_only_if_clients_reach_it_and_directors_do_not() {
    for peer in [IPV4_PEER, IPV6_PEER] {
        assert!(stays(peer, 1000, ONLY_CLIENTS));
        assert!(!stays(peer, 1000, Traffic::default()), "it has no clients");
        assert!(
            !stays(peer, 1000, Traffic { from_directors: true, ..ONLY_CLIENTS }),
            "it receives but cannot send"
        );
    }
}

#[test]
fn holder_that_has_never_had_a_reply_stays_only_beside_an_ipv4_director() {
    assert!(stays(IPV4_PEER, 0, ONLY_CLIENTS));
    assert!(!stays(IPV6_PEER, 0, ONLY_CLIENTS));
}
