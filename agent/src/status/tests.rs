//! Tests of the fleet status that is built from the members' responses.

mod failover_sets;
mod summaries;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use lvsmesh_core::command::SourceStatus;
use lvsmesh_core::command::{Command, Discovered, Drain, HealthChange, Place, Readiness};
use lvsmesh_core::failover::SetReport;
use lvsmesh_core::model::SetName;
use lvsmesh_core::model::{Check, CheckKind, Discovery, FileSource, NoQuorum, RealServer};
use lvsmesh_core::model::{Document, PoolSource};
use lvsmesh_core::node_fault::FaultKind;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::probes::Differing;

use lvsmesh_proto::v1::StatusResponse;

use lvsmesh_core::probes::HealthView;

use super::*;
use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1, ip, reference_document};
use crate::fleet::reports::member_report::MemberReport;

const TERM: u64 = 7;

fn leader_raft_status() -> RaftStatus {
    RaftStatus {
        id: LVS_1,
        term: TERM,
        leader: Some(LVS_1),
        leading: true,
        settled: true,
        voters: BTreeSet::from([LVS_1, LVS_2, WEB_1]),
        ..RaftStatus::default()
    }
}

/// Returns the response of a healthy follower of lvs-1.
fn follower_response(revision: u64) -> MemberReport {
    let status =
        v1::NodeStatus { reachable: true, revision, converged: true, ..v1::NodeStatus::default() };
    MemberReport { status, raft_term: TERM, raft_leader: LVS_1.0, ..MemberReport::default() }
}

fn holder_response(revision: u64) -> MemberReport {
    let mut response = MemberReport {
        epoch: TERM,
        lease_remaining_ms: 150,
        served: [ip(100)].into(),
        ..follower_response(revision)
    };
    default_set(&mut response).is_holding = true;
    response
}

fn default_set(response: &mut MemberReport) -> &mut SetReport {
    &mut response.set_mut(&SetName::DEFAULT).state
}

fn fault(sentence: &str) -> NodeFault {
    NodeFault::from_error(FaultKind::KernelError, sentence)
}

fn healthy_responses(fleet: &TestFleet) -> NodeResponses {
    let revision = fleet.state.revision();
    NodeResponses::from([
        (LVS_1, Ok(holder_response(revision))),
        (LVS_2, Ok(follower_response(revision))),
        (WEB_1, Ok(follower_response(revision))),
    ])
}

fn build_status(fleet: &TestFleet, responses: &NodeResponses) -> StatusResponse {
    fleet_status(&fleet.state, &leader_raft_status(), responses, "lvs-2")
}

fn edit_response(
    responses: &mut NodeResponses,
    id: NodeId,
    change: impl FnOnce(&mut MemberReport),
) {
    change(responses.get_mut(&id).unwrap().as_mut().unwrap());
}

#[test]
fn nodes_are_not_converged_when_readiness_changes_during_status_queries() {
    let mut fleet = TestFleet::without_readiness(reference_document());
    let (before_queries, responses) = (fleet.state.clone(), healthy_responses(&fleet));
    fleet.mark_ready(WEB_1);
    for (before_queries, converged) in [(&before_queries, 0), (&fleet.state, 3)] {
        let mut status = build_status(&fleet, &responses);
        clear_converged_if_outdated(&mut status, before_queries, &fleet.state);
        assert_eq!(status.nodes.iter().filter(|node| node.converged).count(), converged);
    }
}

#[test]
fn unsuitable_no_quorum_policy_produces_warning() {
    let mut fleet = TestFleet::new();
    let mut policy = reference_document();
    policy.fleet.no_quorum = NoQuorum::Auto;
    fleet.apply_document(policy);
    // Two directors and a real server vote.
    let status = build_status(&fleet, &healthy_responses(&fleet));
    let [warning] = &status.warnings[..] else { panic!("{:?}", status.warnings) };
    assert!(warning.contains("3 voters") && warning.contains("no_quorum=adaptive"), "{warning}");
}

#[test]
fn healthy_fleet_has_no_warnings() {
    let fleet = TestFleet::new();
    let status = build_status(&fleet, &healthy_responses(&fleet));

    assert_eq!(status.warnings, [""; 0]);
    assert_eq!(
        (status.fleet.as_str(), status.leader.as_str(), status.quorum),
        ("blue", "lvs-1", true)
    );
    let vip = &status.vips[0];
    assert_eq!((vip.holder.as_str(), vip.epoch, vip.lease_remaining_ms), ("lvs-1", TERM, 150));
    assert_eq!(vip.also_on, [""; 0]);
    let service = &status.services[0];
    assert_eq!((service.ready, service.total), (2, 2));
    assert_eq!(service.listens, ["tcp 192.168.3.100:80"]);
    let raft_roles = status.nodes.iter().map(|node| node.raft.as_str()).collect::<Vec<_>>();
    assert_eq!(raft_roles, ["voter", "voter", "witness"]);
}

#[test]
fn real_servers_with_the_same_fault_are_reported_together() {
    let mut fleet = TestFleet::new();
    let mut document = reference_document();
    document.pools[0].checks = vec![Check::new(CheckKind::Tcp)];
    fleet.apply_document(document);
    let concerns = |fleet: &TestFleet| {
        let status = build_status(fleet, &healthy_responses(fleet));
        let concern = |it: v1::Concern| [it.weight, it.what, it.command];
        status.concerns.into_iter().map(concern).collect::<Vec<_>>()
    };
    let mark_down = |last_octet, fault: &str| {
        let real_server = SocketAddr::new(ip(last_octet), 80);
        let fault = Some(fault.into());
        Command::Health(vec![HealthChange { pool: "web".into(), real_server, fault }])
    };
    fleet.apply_command(mark_down(3, "refused"));
    let only = "real server 192.168.3.3:80 (web-1) gets no traffic: health check failed: refused";
    assert_eq!(concerns(&fleet), [["trouble", only, "lvsctl explain web 192.168.3.3:80"]]);
    fleet.apply_command(mark_down(102, "refused"));
    let both = "2 real servers of service web get no traffic: health check failed: refused";
    let none = "service web has no real server that gets traffic";
    assert_eq!(
        concerns(&fleet),
        [["outage", none, "lvsctl explain web"], ["trouble", both, "lvsctl explain web"]]
    );
    let status = build_status(&fleet, &healthy_responses(&fleet));
    let states = status.services[0].real_servers.iter().map(|it| it.state.as_str());
    assert_eq!(states.collect::<Vec<_>>(), ["down", "down"]);
}

#[test]
fn discovered_servers_of_a_spare_family_are_only_a_note() {
    let mut document = reference_document();
    document.pools[0].source = PoolSource::Discovery(Discovery::Push);
    let mut fleet = TestFleet::with_document(document);
    let [ipv4, ipv6] =
        ["10.0.0.1", "2001:db8::1"].map(|it| RealServer::new(it.parse().unwrap(), 80, 1));
    let mut status_with = |servers: &[RealServer]| {
        let found =
            lvsmesh_core::discovery::merge_discovery_result("web", Ok(servers.into()), None);
        fleet.apply_command(Command::Discovered(found));
        let status = build_status(&fleet, &healthy_responses(&fleet));
        let weights = Vec::from_iter(status.concerns.iter().map(|it| it.weight.as_str())).join(" ");
        let service = &status.services[0];
        format!("{weights}; {}; {}", service.verdict, service.real_servers.last().unwrap().state)
    };
    assert_eq!(status_with(&[ipv4, ipv6]), "note; serving; idle");
    assert_eq!(status_with(&[ipv6]), "outage trouble; down; down");
}

#[test]
fn drained_real_server_produces_no_warning() {
    let mut fleet = TestFleet::new();
    let place = Place::all_ports(ip(3));
    let (author, message) = ("operator/ann".into(), "new kernel".into());
    let drain = Drain { author, unix_ms: 1, message, for_reboot: false, closed: false };
    fleet.apply_command(Command::Drain { places: vec![place], drain: Some(drain) });
    let status = build_status(&fleet, &healthy_responses(&fleet));
    let drained = &status.services[0].real_servers[0];
    assert_eq!(
        (drained.weight, drained.reason.as_str()),
        (0, "drained by operator/ann: new kernel")
    );
    assert_eq!(drained.state, "drains");
    assert_eq!((status.warnings, status.concerns), (vec![], vec![]));
}

#[test]
fn quorum_is_reported_only_if_leader_and_majority_name_the_same_leader() {
    let fleet = TestFleet::new();
    let failed = || Err(NodeError::Failed("no answer".into()));
    let reporting_leader = |term, leader: NodeId| {
        Ok(MemberReport { raft_term: term, raft_leader: leader.0, ..follower_response(1) })
    };
    let leader = || Ok(holder_response(1));
    let follower = || Ok(follower_response(1));

    #[rustfmt::skip]
    let cases = [
        // Columns: case, the responses of lvs-1, lvs-2 and web-1, expected quorum, expected leader.
        ("all agree",                               leader(),               follower(),             follower(),             true,   "lvs-1"),
        ("one is silent",                           leader(),               failed(),               follower(),             true,   "lvs-1"),
        ("the leader is silent",                    failed(),               follower(),             follower(),             false,  "lvs-1"),
        ("two are silent",                          leader(),               failed(),               failed(),               false,  "lvs-1"),
        ("one remembers an older term",             leader(),               failed(),               reporting_leader(TERM - 1, LVS_1), false,  "lvs-1"),
        ("all know of none",                        reporting_leader(TERM, NodeId(0)), reporting_leader(TERM, NodeId(0)), reporting_leader(TERM, NodeId(0)), false,  ""),
        ("an old leader beside a new majority",     leader(),               reporting_leader(TERM + 1, LVS_2), reporting_leader(TERM + 1, LVS_2), true,   "lvs-2"),
        ("the one they name knows nothing of it",   leader(),               leader(),               reporting_leader(TERM, LVS_2),     true,   "lvs-1"),
        ("each names itself",                       leader(),               reporting_leader(TERM, LVS_2),     reporting_leader(TERM, WEB_1),     false,  "web-1"),
    ];
    for (case, lvs_1, lvs_2, web_1, quorum, leader) in cases {
        let responses = NodeResponses::from([(LVS_1, lvs_1), (LVS_2, lvs_2), (WEB_1, web_1)]);
        let status = build_status(&fleet, &responses);
        assert_eq!((status.quorum, status.leader.as_str()), (quorum, leader), "{case}");
        let has_warning = |prefix| status.warnings.iter().any(|line| line.starts_with(prefix));
        let warned = has_warning("no quorum") || has_warning("electing a leader");
        assert_eq!(warned, !quorum, "{case}: {:?}", status.warnings);
    }
}

#[test]
fn warnings_are_one_line_each_and_ordered_by_urgency() {
    let mut fleet = TestFleet::new();
    let mut document = reference_document();
    document.vips[0].preference = vec!["web-1".into(), "lvs-9".into()];
    document.pools[0].source = PoolSource::Discovery(Discovery::File(FileSource {
        path: "/etc/pool.json".into(),
        interval: std::time::Duration::from_secs(5),
    }));
    fleet.apply_document(document);
    let real_server = |last_octet| RealServer::new(ip(last_octet), 80, 1);
    fleet.apply_command(Command::Discovered(Discovered {
        pool: "web".into(),
        status: SourceStatus::Stale("the file is gone".into()),
        real_servers: vec![real_server(3), real_server(102)],
        unhealthy: [].into(),
        unlisted: [].into(),
        inherited: [].into(),
        awaiting_vip: BTreeSet::new(),
    }));
    let missing = Some("VIP 192.168.3.100 is not on lo".to_owned());
    fleet.apply_command(Command::Ready(Readiness {
        node: LVS_2,
        digest: 1,
        fault: missing,
        items: None,
    }));

    let mut responses = healthy_responses(&fleet);
    responses.insert(WEB_1, Err(NodeError::Failed("connection refused".into())));
    edit_response(&mut responses, LVS_1, |response| default_set(response).is_holding = false);
    edit_response(&mut responses, LVS_2, |response| {
        default_set(response).ineligible = Some(fault("eth0 has no carrier"));
        let status = &mut response.status;
        status.foreign = vec!["tcp 192.0.2.9:25".into()];
        status.drift_repaired = 2;
        status.last_drift = "service tcp 192.168.3.100:80 was removed".into();
        response.warnings = vec![fault("the table could not be read")];
    });

    insta::assert_snapshot!(build_status(&fleet, &responses).warnings.join("\n"), @r"
    VIP group web has no holder
    VIP group web: one of its addresses is also configured on lvs-1, which is not the holder
    node web-1 (192.168.3.3:7400) is unreachable: connection refused
    real server 192.168.3.102:80 (lvs-2) gets no traffic: VIP 192.168.3.100 is not on lo
    pool web: its file discovery source is stale: the file is gone
    director lvs-2 cannot hold VIPs: eth0 has no carrier
    lvs-2: the table could not be read
    lvs-2: IPVS service tcp 192.0.2.9:25 is not managed by lvsmesh and is left unchanged
    lvs-2: 2 external kernel changes reverted since the agent started, last: service tcp 192.168.3.100:80 was removed
    VIP group web: `preference` lists a node that is not a director: web-1
    VIP group web: `preference` lists an unknown node: lvs-9
    ");
}

#[test]
fn vip_missing_on_holder_or_left_on_standby_is_reported() {
    let fleet = TestFleet::new();
    let mut responses = healthy_responses(&fleet);
    assert!(!build_status(&fleet, &responses).vips[0].silent);
    edit_response(&mut responses, LVS_1, |response| response.served.clear());
    assert!(build_status(&fleet, &responses).vips[0].silent, "it holds, and has nothing");
    edit_response(&mut responses, LVS_1, |response| {
        response.served = [ip(100)].into();
    });
    edit_response(&mut responses, LVS_2, |response| {
        response.served = [ip(100)].into();
    });
    let status = build_status(&fleet, &responses);
    assert_eq!(status.vips[0].also_on, ["lvs-2"]);
    assert_eq!(status.warnings.len(), 1, "{:?}", status.warnings);
    assert!(status.warnings[0].contains("also configured on lvs-2"), "{:?}", status.warnings);
}

#[test]
fn director_with_different_health_results_produces_warning() {
    let fleet = TestFleet::new();
    let mut responses = healthy_responses(&fleet);
    let missed = Differing { count: 1, first: "192.168.3.3:80: refused".into() };
    let health_view = HealthView { probed: 2, missed, ..HealthView::default() };
    edit_response(&mut responses, LVS_2, |response| {
        response.health = Some(HealthView::default());
    });
    assert_eq!(build_status(&fleet, &responses).warnings, [""; 0]);
    edit_response(&mut responses, LVS_2, |response| response.health = Some(health_view.clone()));
    assert_eq!(
        build_status(&fleet, &responses).warnings,
        [
            "director lvs-2 does not reach 1 of 2 real servers that another director reaches, such as 192.168.3.3:80: refused"
        ]
    );
}

#[test]
fn differing_hash_tables_produce_warning_once_they_have_settled() {
    let fleet = TestFleet::new();
    let mut responses = healthy_responses(&fleet);
    let hashed = |digest| {
        let service = "tcp 192.168.3.100:80".to_owned();
        vec![lvsmesh_proto::internal::v1::HashedService { service, digest, is_settling: false }]
    };
    edit_response(&mut responses, LVS_1, |response| response.hashed = hashed(1));
    assert_eq!(
        build_status(&fleet, &responses).warnings,
        [""; 0],
        "a standby of both roles has no table"
    );
    edit_response(&mut responses, LVS_2, |response| response.hashed = hashed(1));
    assert_eq!(build_status(&fleet, &responses).warnings, [""; 0]);
    edit_response(&mut responses, LVS_2, |response| response.hashed = hashed(2));
    let status = build_status(&fleet, &responses);
    let [warning] = &status.warnings[..] else { panic!("{:?}", status.warnings) };
    assert!(
        warning.contains("tcp 192.168.3.100:80: the hash tables of lvs-1, lvs-2 differ"),
        "{warning}"
    );
    edit_response(&mut responses, LVS_2, |response| response.hashed[0].is_settling = true);
    assert_eq!(build_status(&fleet, &responses).warnings, [""; 0]);
}

#[test]
fn node_identity_comes_from_replicated_state_not_from_response() {
    let fleet = TestFleet::new();
    let mut responses = healthy_responses(&fleet);
    edit_response(&mut responses, WEB_1, |response| {
        let status = &mut response.status;
        status.name = "lvs-1".into();
        status.id = 1;
        status.roles = vec!["director".into()];
    });
    let status = build_status(&fleet, &responses);
    let node = &status.nodes[2];
    assert_eq!((node.id, node.name.as_str()), (3, "web-1"));
    assert_eq!(node.roles, ["realserver"]);
}

#[test]
fn no_checks_are_pending_when_state_lags_only_by_a_membership_entry() {
    let mut checked = reference_document();
    checked.pools[0].checks = vec![Check::new(CheckKind::Tcp)];
    let fleet = TestFleet::without_readiness(checked);
    let (mut responses, newest) = (healthy_responses(&fleet), fleet.state.applied() + 1);
    edit_response(&mut responses, LVS_1, |holder| {
        holder.applied = newest;
        holder.checks.get_or_insert_default().revision = fleet.state.revision();
    });
    let pending = |applied: u64| {
        let status = fleet_status(
            &fleet.state,
            &RaftStatus { applied, ..leader_raft_status() },
            &responses,
            "lvs-2",
        );
        status.services[0].pending_checks
    };
    assert_eq!(pending(newest), 0);
    assert_ne!(pending(newest - 1), 0, "this node may lack the holder's results");
}

#[test]
fn holder_can_stop_unless_the_standby_awaits_an_advert_that_the_holder_sends() {
    let fleet = TestFleet::new();
    let group = reference_document().vips[0].name.clone();
    let stop_outage = |responses: &NodeResponses| {
        build_status(&fleet, responses).nodes[0].stop_outage.clone().unwrap()
    };
    let mut responses = healthy_responses(&fleet);
    assert_eq!(stop_outage(&responses), "", "the standby awaits nothing");
    edit_response(&mut responses, LVS_2, |it| it.groups[&group].view.awaits_first_advert = true);
    assert_eq!(stop_outage(&responses), "", "the holder has not claimed the group");
    edit_response(&mut responses, LVS_1, |it| it.groups[&group].is_claimed = true);
    assert!(stop_outage(&responses).contains("has not shown yet"));
}
