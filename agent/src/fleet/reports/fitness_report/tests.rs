//! Tests the encodings of a node's view, and their size.

use std::net::IpAddr;

use lvsmesh_core::failover::director_ranking::Score;
use lvsmesh_core::failover::{Inquiry, Question, SetReport, Subject};
use lvsmesh_core::model::{SetName, Vip};
use lvsmesh_core::time::Mono;
use prost::Message as _;

use super::parts::MAX_PART_LEN;
use super::*;

fn node_with_faults(reason: &str) -> NodeView {
    let mut node = NodeView {
        hold: Hold::Unleased,
        lowered: true,
        commit: u64::MAX,
        revision: u64::MAX,
        ..NodeView::default()
    };
    node.unreachable = node_ids(&[2, 3]);
    node.silent_voters = node_ids(&[4]);
    node.groups["1"].is_unadvertised = true;
    let groups = &mut node.fitness.groups;
    groups["0"].unclaimable = Some(NodeFault::default());
    groups["0"].reaches_members = Some(true);
    groups["1"].connected = Some(false);
    groups["2"] = GroupFitness {
        incomplete: Some(NodeFault::default()),
        connected: Some(true),
        reaches_members: Some(false),
        has_clients: true,
        ..GroupFitness::default()
    };
    node.fitness.programs = Programs::Fail(NodeFault::unclassified(reason));
    node.fitness.drained = true;
    node.fitness.score.lowered = Some(NodeFault::unclassified(reason));
    node.fitness.score.adjustment = -20;
    node
}

fn set_name(number: usize) -> SetName {
    SetName::new(&format!("set-{number}"))
}

/// Returns a document whose first `set_count` groups each form a named set.
fn document(group_count: usize, set_count: usize) -> Document {
    let group = |number: usize| Vip {
        failover_set: if number < set_count { set_name(number) } else { SetName::DEFAULT },
        ..Vip::new(&number.to_string(), "eth0", 51, Vec::new())
    };
    Document { vips: (0..group_count).map(group).collect(), ..Document::default() }
}

fn failing_set(reason: &str) -> SetReport {
    let mut real_servers = HealthView { probed: 9000, ..HealthView::default() };
    (real_servers.missed.count, real_servers.reached.count) = (5000, 200);
    SetReport {
        programs: Programs::Fail(NodeFault::unclassified(reason)),
        score: Score {
            failing: 2,
            priority: Some(200),
            adjustment: -70,
            lowered: Some(NodeFault::unclassified(reason)),
        },
        real_servers,
        ..SetReport::default()
    }
}

/// Returns reports that each differ from a healthy standby in another way.
fn varied_sets() -> impl Iterator<Item = (SetName, SetReport)> + use<> {
    let reports = [
        SetReport::default(),
        SetReport { ineligible: Some(NodeFault::default()), ..SetReport::default() },
        SetReport { is_holding: true, ..SetReport::default() },
        SetReport { is_interim: true, ..SetReport::default() },
        SetReport { is_partial: true, ..SetReport::default() },
        SetReport { is_lowered: true, ..SetReport::default() },
        SetReport { is_outdated: true, ..SetReport::default() },
        SetReport { programs: Programs::Unknown, ..SetReport::default() },
        failing_set("proxy"),
        failing_set("mysqld"),
    ];
    (0..).map(set_name).zip(reports)
}

#[test]
fn report_round_trips_unless_vip_groups_differ() {
    let report = encode(NodeId(1), 1, &node_with_faults("proxy"), &document(4, 0));
    assert_eq!(decode(&report, &document(4, 0), &Fitness::default()), node_with_faults("proxy"));
    let mut own = Fitness::default();
    own.groups["3"].unclaimable = Some(NodeFault::default());
    let other = decode(&report, &document(5, 0), &own).fitness;
    assert_eq!((other.groups, other.drained), (own.groups, true));
}

#[test]
fn report_has_no_output_of_a_script() {
    let sets = [(set_name(0), failing_set("`db`: exit status: 2: hunter2"))].into();
    let node = NodeView { sets, ..node_with_faults("`proxy`: exit status: 1: hunter2") };
    let report = encode(NodeId(1), 1, &node, &document(2, 1));
    assert!(!String::from_utf8_lossy(&report.encode_to_vec()).contains("hunter2"), "{report:?}");
    let sets = [(set_name(0), failing_set("`db`: exit status: 2"))].into();
    let expected = NodeView { sets, ..node_with_faults("`proxy`: exit status: 1") };
    let decoded = decode(&report, &document(2, 1), &Fitness::default());
    assert_eq!(
        (decoded.fitness.programs, decoded.sets),
        (expected.fitness.programs, expected.sets)
    );
}

#[test]
fn named_sets_round_trip_even_if_the_revisions_differ() {
    let node = NodeView { sets: varied_sets().collect(), ..node_with_faults("proxy") };
    let report = encode(NodeId(1), 1, &node, &document(12, 10));
    let decode_with = |document: Document| decode(&report, &document, &Fitness::default());
    assert_eq!(decode_with(document(12, 10)), node);
    assert_eq!(decode_with(document(20, 15)).sets, node.sets);
    assert!(decode_with(document(3, 3)).sets.into_iter().eq(varied_sets().take(3)));
    assert_eq!(split(report.clone()), [report]);
}

#[test]
fn largest_report_fits_minimum_ipv6_mtu() {
    let mut node = node_with_faults(&"€".repeat(9000));
    let encode_largest = |node: &NodeView| FitnessReport {
        relayed: true,
        ..encode(NodeId(u64::MAX), u64::MAX, node, &document(9000, 64))
    };
    let length = encode_largest(&node).encoded_len();
    assert!(length < MAX_PART_LEN - 20, "{length}");

    node.sets = (0..64).map(|number| (set_name(number), failing_set(&"ü".repeat(900)))).collect();
    node.senders = Some((0..).map(SenderId).take(MAX_SENDERS).collect());
    let address = |number: u16| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, number]);
    let question =
        |number: u16| Question { subject: Subject::Uplink(address(number)), since: Mono(u64::MAX) };
    node.set_inquiry(Inquiry {
        addresses: (0..99).map(address).collect(),
        questions: (0..99)
            .map(question)
            .chain([Question { subject: Subject::Item(7), since: Mono(1) }])
            .collect(),
        confirmed: (0..99).map(|number| (NodeId(u64::MAX), question(number))).collect(),
    });
    let report = FitnessReport { is_urgent: true, ..encode_largest(&node) };
    let decoded = decode(&report, &document(9000, 64), &Fitness::default());
    assert_eq!((decoded.senders, decoded.inquiry), (node.senders, node.inquiry));
    let mut reassembler = Reassembler::default();
    let received = split(report.clone()).into_iter().filter_map(|part| {
        assert!(part.encoded_len() <= MAX_PART_LEN, "{}", part.encoded_len());
        reassembler.push(part)
    });
    assert_eq!(received.collect::<Vec<_>>(), [report]);
}

#[test]
fn report_is_complete_when_all_its_parts_have_arrived_in_any_order() {
    let sets = (0..64).map(|number| (set_name(number), failing_set("mysqld is down"))).collect();
    let node = NodeView { sets, ..NodeView::default() };
    let [first, second] =
        [1, 2].map(|sequence| split(encode(NodeId(1), sequence, &node, &document(250, 64))));
    assert!(first.len() > 2, "{} parts", first.len());
    let count_reports = |parts: Vec<FitnessReport>| {
        let mut reassembler = Reassembler::default();
        parts.into_iter().filter_map(|part| reassembler.push(part)).count()
    };
    assert_eq!(count_reports([&first[..1], &first[2..]].concat()), 0, "a gap");
    assert_eq!(count_reports([&first[..1], &second[1..]].concat()), 0, "parts of two reports");
    let interleaved = first.iter().zip(&second).flat_map(|(late, new)| [new.clone(), late.clone()]);
    assert_eq!(count_reports(interleaved.collect()), 2, "a slow path delivers older copies");
    assert_eq!(count_reports(first.into_iter().rev().collect()), 1, "reordered");
    assert_eq!(count_reports([&second[..2], &second[..]].concat()), 1, "duplicated");
}
