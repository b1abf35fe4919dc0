//! Tests how much evidence a director needs that receives many packets, but no reply from its gateway.

use std::net::{IpAddr, Ipv4Addr};

use super::*;
use crate::failover::{Inquiries, Neighbours, Uplink};

const GATEWAY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));
const FIRST_LOSS_MS: u64 = 2000;

#[derive(Default)]
struct Record {
    /// The results since the first lost probe, each with the time since then.
    changes: Vec<(u64, Option<bool>)>,
    gateway_probes: usize,
    peer_probes: usize,
}

/// Runs 25 rounds. One packet arrives each millisecond, until `busy_ms` after the first lost probe.
fn run(has_arbiters: bool, busy_ms: u64) -> Record {
    run_with_own_packets(has_arbiters, busy_ms, 0)
}

/// Like [`run`]. In addition, `own_per_step` packets of the fleet arrive every 10 ms.
fn run_with_own_packets(has_arbiters: bool, busy_ms: u64, own_per_step: usize) -> Record {
    let mut uplink = Uplink::default();
    uplink.has_arbiters = has_arbiters;
    uplink.neighbours = Neighbours {
        references: [GATEWAY].into(),
        has_gateway: true,
        directors: [PEER].into(),
        own: None,
    };
    let mut record = Record::default();
    let mut replies = BTreeSet::new();
    for ms in (0..10_000).step_by(10) {
        uplink.record_replies(at_ms(ms), std::mem::take(&mut replies));
        let before = uplink.is_connected();
        let received = || ms.min(FIRST_LOSS_MS + busy_ms) + ms / 10 * own_per_step as u64;
        if uplink.counts_own_packets() {
            uplink.record_own_packets(own_per_step);
        }
        if uplink.step((at_ms(ms), ms % 400 == 0), (HOLDER, &Inquiries::new()), received) {
            replies = uplink.targets();
            record.gateway_probes += usize::from(replies.contains(&GATEWAY));
            record.peer_probes += usize::from(replies.contains(&PEER));
            replies.retain(|_| ms < FIRST_LOSS_MS);
        }
        if uplink.is_connected() != before {
            record.changes.push((ms - FIRST_LOSS_MS, uplink.is_connected()));
        }
    }
    record
}

#[test]
fn arriving_packets_postpone_the_result_for_four_rounds() {
    let record = run(false, 10_000);
    assert_eq!(record.changes, [(1200, None), (2800, Some(false))]);
    assert_eq!((record.gateway_probes, record.peer_probes), (32, 25));
}

#[test]
fn postponement_ends_with_the_packets() {
    assert_eq!(run(false, 1200).changes, [(1200, None), (1600, Some(false))]);
}

#[test]
fn clean_cut_under_load_and_silent_arbiters_count_after_three_rounds() {
    for record in [run(false, 100), run(true, 10_000)] {
        assert_eq!(record.changes, [(1200, Some(false))]);
        assert_eq!(record.gateway_probes, 25);
    }
}

#[test]
fn own_packets_neither_postpone_the_result_nor_hide_the_clients() {
    for own_per_step in [2, 100] {
        assert_eq!(run_with_own_packets(false, 0, own_per_step).changes, [(1200, Some(false))]);
        let with_clients = run_with_own_packets(false, 10_000, own_per_step);
        assert_eq!(with_clients.changes, [(1200, None), (2800, Some(false))]);
    }
}

#[test]
fn flood_to_the_own_address_postpones_the_result() {
    assert_eq!(run_with_own_packets(false, 0, 110).changes, [(1200, None), (2800, Some(false))]);
}
