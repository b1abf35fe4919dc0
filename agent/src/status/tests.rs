//! What an operator reads, from what the members said.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use lvsmesh_core::command::{Command, Discovered, Drain, HealthChange, Place, Readiness};
use lvsmesh_core::health_probes::Differing;
use lvsmesh_core::model::{Check, CheckKind, Discovery, FileSource, NoQuorum, RealServer};

use lvsmesh_core::state::Parts;
use lvsmesh_proto::v1::StatusResponse;

use lvsmesh_core::health_probes::HealthView;

use super::*;
use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1, document, ip};

const TERM: u64 = 7;

fn raft() -> RaftStatus {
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

/// A follower of lvs-1 to which nothing happened.
fn said(revision: u64) -> SelfResponse {
    let status =
        v1::NodeStatus { reachable: true, revision, converged: true, ..v1::NodeStatus::default() };
    SelfResponse {
        status: Some(status),
        raft_term: TERM,
        raft_leader: LVS_1.0,
        eligible: true,
        ..SelfResponse::default()
    }
}

fn holding(revision: u64) -> SelfResponse {
    SelfResponse {
        holding: true,
        epoch: TERM,
        lease_remaining_ms: 150,
        vips_attached: vec![ip(100).to_string()],
        ..said(revision)
    }
}

fn all_well(fleet: &TestFleet) -> Answers {
    let revision = fleet.state.revision();
    Answers::from([
        (LVS_1, Ok(holding(revision))),
        (LVS_2, Ok(said(revision))),
        (WEB_1, Ok(said(revision))),
    ])
}

fn see(fleet: &TestFleet, answers: &Answers) -> StatusResponse {
    fleet_status(&fleet.state, &raft(), answers, "lvs-2")
}

fn change(answers: &mut Answers, id: NodeId, change: impl FnOnce(&mut SelfResponse)) {
    change(answers.get_mut(&id).unwrap().as_mut().unwrap());
}

#[test]
fn no_node_is_converged_if_a_real_server_became_ready_while_the_nodes_were_asked() {
    let mut fleet = TestFleet::unready(document());
    let (asked_in, answers) = (fleet.state.clone(), all_well(&fleet));
    fleet.ready(WEB_1);
    for (asked_in, converged) in [(&asked_in, 0), (&fleet.state, 3)] {
        let mut status = see(&fleet, &answers);
        discount_outdated(&mut status, asked_in, &fleet.state);
        assert_eq!(status.nodes.iter().filter(|node| node.converged).count(), converged);
    }
}

#[test]
fn a_policy_that_does_not_suit_the_voters_is_named() {
    let mut fleet = TestFleet::new();
    let mut policy = document();
    policy.fleet.no_quorum = NoQuorum::Auto;
    fleet.apply(policy);
    // Two directors and a real server vote.
    let status = see(&fleet, &all_well(&fleet));
    let [warning] = &status.warnings[..] else { panic!("{:?}", status.warnings) };
    assert!(warning.contains("3 voters") && warning.contains("`strict`"), "{warning}");
}

#[test]
fn a_fleet_that_is_well_has_nothing_to_warn_of() {
    let fleet = TestFleet::new();
    let status = see(&fleet, &all_well(&fleet));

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
    let raft = status.nodes.iter().map(|node| node.raft.as_str()).collect::<Vec<_>>();
    assert_eq!(raft, ["voter", "voter", "witness"]);
}

#[test]
fn real_servers_with_the_same_fault_are_one_concern_with_the_command_that_tells_more() {
    let mut fleet = TestFleet::new();
    let mut document = document();
    document.pools[0].checks = vec![Check::new(CheckKind::Tcp)];
    fleet.apply(document);
    let concerns = |fleet: &TestFleet| {
        let status = see(fleet, &all_well(fleet));
        let concern = |it: v1::Concern| [it.weight, it.what, it.command];
        status.concerns.into_iter().map(concern).collect::<Vec<_>>()
    };
    let down = |last, fault: &str| {
        let real_server = SocketAddr::new(ip(last), 80);
        let fault = Some(fault.into());
        Command::Health(vec![HealthChange { pool: "web".into(), real_server, fault }])
    };
    fleet.run(down(3, "refused"));
    let only = "real server 192.168.3.3:80 (web-1) gets no traffic: health check failed: refused";
    assert_eq!(concerns(&fleet), [["trouble", only, "lvsctl explain web 192.168.3.3:80"]]);
    fleet.run(down(102, "refused"));
    let both = "2 real servers of service web get no traffic: health check failed: refused";
    let none = "service web has no real server that gets traffic";
    assert_eq!(
        concerns(&fleet),
        [["outage", none, "lvsctl explain web"], ["trouble", both, "lvsctl explain web"]]
    );
    let status = see(&fleet, &all_well(&fleet));
    let states = status.services[0].real_servers.iter().map(|it| it.state.as_str());
    assert_eq!(states.collect::<Vec<_>>(), ["down", "down"]);
}

#[test]
fn a_drained_real_server_is_no_fault() {
    let mut fleet = TestFleet::new();
    let place = Place::all_ports(ip(3));
    let (author, message) = ("operator/ann".into(), "new kernel".into());
    let drain = Drain { author, unix_ms: 1, message, for_reboot: false };
    fleet.run(Command::Drain { places: vec![place], drain: Some(drain) });
    let status = see(&fleet, &all_well(&fleet));
    let drained = &status.services[0].real_servers[0];
    assert_eq!(
        (drained.weight, drained.reason.as_str()),
        (0, "drained by operator/ann: new kernel")
    );
    assert_eq!(drained.state, "drains");
    assert_eq!((status.warnings, status.concerns), (vec![], vec![]));
}

#[test]
fn a_quorum_is_a_majority_that_names_a_leader_who_agrees() {
    let fleet = TestFleet::new();
    let silent = || Err(NodeError::Failed("no answer".into()));
    let other = |term, leader: NodeId| {
        Ok(SelfResponse { raft_term: term, raft_leader: leader.0, ..said(1) })
    };
    let leader = || Ok(holding(1));
    let follower = || Ok(said(1));

    #[rustfmt::skip]
    let cases = [
        // why                                      lvs-1                   lvs-2                   web-1                   quorum  leader
        ("all agree",                               leader(),               follower(),             follower(),             true,   "lvs-1"),
        ("one is silent",                           leader(),               silent(),               follower(),             true,   "lvs-1"),
        ("the leader is silent",                    silent(),               follower(),             follower(),             false,  "lvs-1"),
        ("two are silent",                          leader(),               silent(),               silent(),               false,  "lvs-1"),
        ("one remembers an older term",             leader(),               silent(),               other(TERM - 1, LVS_1), false,  "lvs-1"),
        ("all know of none",                        other(TERM, NodeId(0)), other(TERM, NodeId(0)), other(TERM, NodeId(0)), false,  ""),
        ("an old leader beside a new majority",     leader(),               other(TERM + 1, LVS_2), other(TERM + 1, LVS_2), true,   "lvs-2"),
        ("the one they name knows nothing of it",   leader(),               leader(),               other(TERM, LVS_2),     true,   "lvs-1"),
        ("each names itself",                       leader(),               other(TERM, LVS_2),     other(TERM, WEB_1),     false,  "web-1"),
    ];
    for (why, one, two, three, quorum, leader) in cases {
        let answers = Answers::from([(LVS_1, one), (LVS_2, two), (WEB_1, three)]);
        let status = see(&fleet, &answers);
        assert_eq!((status.quorum, status.leader.as_str()), (quorum, leader), "{why}");
        let says = |what| status.warnings.iter().any(|line| line.starts_with(what));
        let warned = says("no quorum") || says("electing a leader");
        assert_eq!(warned, !quorum, "{why}: {:?}", status.warnings);
    }
}

#[test]
fn what_is_wrong_is_told_in_one_line_each_most_urgent_first() {
    let mut fleet = TestFleet::new();
    let mut document = document();
    document.vips[0].preference = vec!["web-1".into(), "lvs-9".into()];
    document.pools[0].source = PoolSource::Discovery(Discovery::File(FileSource {
        path: "/etc/pool.json".into(),
        interval: std::time::Duration::from_secs(5),
    }));
    fleet.apply(document);
    let real_server = |last| RealServer::new(ip(last), 80, 1);
    fleet.run(Command::Discovered(Discovered {
        pool: "web".into(),
        status: SourceStatus::Stale("the file is gone".into()),
        real_servers: vec![real_server(3), real_server(102)],
        unhealthy: [].into(),
    }));
    let fault = Some("VIP 192.168.3.100 is not on lo".to_owned());
    fleet.run(Command::Ready(Readiness { node: LVS_2, digest: 1, fault, items: None }));

    let mut answers = all_well(&fleet);
    answers.insert(WEB_1, Err(NodeError::Failed("connection refused".into())));
    change(&mut answers, LVS_1, |said| said.holding = false);
    change(&mut answers, LVS_2, |said| {
        said.eligible = false;
        said.ineligible_reason = "eth0 has no carrier".into();
        let status = said.status.as_mut().unwrap();
        status.foreign = vec!["tcp 192.0.2.9:25".into()];
        status.drift_repaired = 2;
        status.last_drift = "service tcp 192.168.3.100:80 was removed".into();
        status.warnings = vec!["the table could not be read".into()];
    });

    insta::assert_snapshot!(see(&fleet, &answers).warnings.join("\n"), @r"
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
fn an_address_that_stayed_behind_is_seen() {
    let fleet = TestFleet::new();
    let mut answers = all_well(&fleet);
    assert!(!see(&fleet, &answers).vips[0].silent);
    change(&mut answers, LVS_1, |said| said.vips_attached.clear());
    assert!(see(&fleet, &answers).vips[0].silent, "it holds, and has nothing");
    change(&mut answers, LVS_1, |said| said.vips_attached = vec![ip(100).to_string()]);
    change(&mut answers, LVS_2, |said| said.vips_attached = vec![ip(100).to_string()]);
    let status = see(&fleet, &answers);
    assert_eq!(status.vips[0].also_on, ["lvs-2"]);
    assert_eq!(status.warnings.len(), 1, "{:?}", status.warnings);
    assert!(status.warnings[0].contains("also configured on lvs-2"), "{:?}", status.warnings);
}

#[test]
fn directors_that_reach_other_real_servers_than_the_leader_are_named() {
    let fleet = TestFleet::new();
    let mut answers = all_well(&fleet);
    let missed = Differing { count: 1, first: "192.168.3.3:80: refused".into() };
    let opinion = HealthView { probed: 2, missed, ..HealthView::default() };
    change(&mut answers, LVS_2, |said| said.opinion = Some((&HealthView::default()).into()));
    assert_eq!(see(&fleet, &answers).warnings, [""; 0]);
    change(&mut answers, LVS_2, |said| said.opinion = Some((&opinion).into()));
    assert_eq!(
        see(&fleet, &answers).warnings,
        [
            "director lvs-2 does not reach 1 of 2 real servers that another director reaches, such as 192.168.3.3:80: refused"
        ]
    );
}

#[test]
fn directors_that_would_choose_differently_are_named() {
    let fleet = TestFleet::new();
    let mut answers = all_well(&fleet);
    let hashed = |digest| {
        let service = "tcp 192.168.3.100:80".to_owned();
        vec![lvsmesh_proto::internal::v1::HashedService { service, digest }]
    };
    change(&mut answers, LVS_1, |said| said.hashed = hashed(1));
    assert_eq!(see(&fleet, &answers).warnings, [""; 0], "a standby of both roles has no table");
    change(&mut answers, LVS_2, |said| said.hashed = hashed(1));
    assert_eq!(see(&fleet, &answers).warnings, [""; 0]);
    change(&mut answers, LVS_2, |said| said.hashed = hashed(2));
    let status = see(&fleet, &answers);
    let [warning] = &status.warnings[..] else { panic!("{:?}", status.warnings) };
    assert!(
        warning.contains("tcp 192.168.3.100:80: the hash tables of lvs-1, lvs-2 differ"),
        "{warning}"
    );
}

#[test]
fn who_a_node_is_comes_from_the_fleet_and_not_from_itself() {
    let fleet = TestFleet::new();
    let mut answers = all_well(&fleet);
    change(&mut answers, WEB_1, |said| {
        let status = said.status.as_mut().unwrap();
        status.name = "lvs-1".into();
        status.id = 1;
        status.roles = vec!["director".into()];
    });
    let status = see(&fleet, &answers);
    let node = &status.nodes[2];
    assert_eq!((node.id, node.name.as_str()), (3, "web-1"));
    assert_eq!(node.roles, ["realserver"]);
}

#[test]
fn a_lease_key_that_the_cluster_version_keeps_in_force_is_named_with_who_took_it_along() {
    let mut fleet = TestFleet::new();
    fleet.state = State::from_parts(Parts { version: 2, ..fleet.state.parts() }).unwrap();
    let mut answers = all_well(&fleet);
    let lines = |fleet: &TestFleet, answers: &Answers| {
        let lines = see(fleet, answers).warnings.into_iter();
        lines.filter(|line| line.contains("lease key")).collect::<Vec<_>>()
    };
    assert_eq!(lines(&fleet, &answers), [""; 0], "nobody has left");
    fleet.run(Command::Remove { name: "web-1".into(), vacates: false });
    answers.remove(&WEB_1);
    assert_eq!(
        lines(&fleet, &answers),
        [
            "removed node web-1 still knows the lease key: upgrade every node and run `lvsctl upgrade finalize` to rotate it"
        ]
    );
    fleet.run(Command::Finalize { level: 4 });
    assert_eq!(lines(&fleet, &answers), [""; 0], "it is replaced in a moment");
}

#[test]
fn health_check_results_count_when_the_newest_log_entry_is_a_membership_change() {
    let mut checked = document();
    checked.pools[0].checks = vec![Check::new(CheckKind::Tcp)];
    let fleet = TestFleet::unready(checked);
    let (mut answers, newest) = (all_well(&fleet), fleet.state.applied() + 1);
    change(&mut answers, LVS_1, |holder| {
        (holder.level, holder.applied) = (lvsmesh_core::version::LEVEL, newest);
        holder.checks.get_or_insert_default().revision = fleet.state.revision();
    });
    let pending = |applied: u64| {
        let status =
            fleet_status(&fleet.state, &RaftStatus { applied, ..raft() }, &answers, "lvs-2");
        status.services[0].pending_checks
    };
    assert_eq!(pending(newest), 0);
    assert_ne!(pending(newest - 1), 0, "this node may lack the holder's results");
}
