//! Tests when its clients keep the VIPs on a holder that has no gateway and gets no reply from any member.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::*;
use crate::failover::{Inquiries, Neighbours, Traffic, Uplink};

const IPV4_PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));
const IPV6_PEER: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 2));
const ONLY_CLIENTS: Traffic = Traffic { from_clients: true, from_directors: false };

/// Returns whether the holder stays after 5 s of `traffic`, if `peer` stopped replying at `silent_from_ms`.
fn stays(peer: IpAddr, silent_from_ms: u64, traffic: Traffic) -> bool {
    stays_after(5000, peer, silent_from_ms, |_| traffic)
}

fn stays_after(
    duration_ms: u64,
    peer: IpAddr,
    silent_from_ms: u64,
    traffic_at: impl Fn(u64) -> Traffic,
) -> bool {
    let mut uplink = Uplink::default();
    uplink.neighbours =
        Neighbours { references: [peer].into(), directors: [peer].into(), ..Neighbours::default() };
    let (mut reply, no_inquiries) = (None, Inquiries::new());
    for ms in (0..duration_ms).step_by(10) {
        uplink.record_replies(at_ms(ms), reply.take());
        uplink.record_traffic(at_ms(ms), traffic_at(ms));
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

#[test]
fn only_a_packet_after_the_members_were_declared_silent_counts_for_good() {
    let one_packet = |at: u64| move |ms: u64| Traffic { from_clients: ms == at, ..ONLY_CLIENTS };
    assert!(stays_after(4000, IPV4_PEER, 1000, one_packet(1400)));
    assert!(!stays_after(4400, IPV4_PEER, 1000, one_packet(1400)));
    assert!(stays_after(60_000, IPV4_PEER, 1000, one_packet(3000)));
}
