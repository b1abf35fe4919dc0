//! Tests for pools of routed VIP groups. `edge` (ports 80 and 81) serves the routed group `a`, `shared` (82) serves `b`
//! and an unrouted group, and `inner` serves only the unrouted group.

use std::net::IpAddr;

use super::*;
use crate::command::{Announcement, Export, Route, RouteReport};
use crate::health::LocalFailures;
use crate::model::NodeId;
use crate::state::Journal;

const ALL_HEALTHY: fn(u16) -> Option<&'static str> = |_| None;

fn fleet_with_routed_groups(checks: Vec<model::Check>) -> (TestFleet, Standby) {
    let address = |last| vec![IpAddr::from([198, 51, 100, last])];
    let mut document = Document {
        vips: vec![
            Vip::new_routed("a", address(1)),
            Vip::new_routed("b", address(2)),
            Vip::new("held", "eth0", 7, address(3)),
        ],
        services: vec![
            Service::new("s1", "a", 80, "edge"),
            Service::new("s2", "b", 82, "shared"),
            Service::new("s3", "held", 82, "shared"),
            Service::new("s4", "held", 83, "inner"),
        ],
        pools: vec![
            Pool { checks, ..pool_with_check("edge", tcp_check(1), &[80, 81]) },
            pool_with_check("shared", tcp_check(1), &[82]),
            pool_with_check("inner", tcp_check(1), &[83, 84, 85, 86]),
        ],
        ..Document::default()
    };
    document.fleet.name = "f".into();
    let mut fleet = TestFleet::new(Vec::new());
    fleet.apply_document(document);
    let scheduler = ProbeScheduler::for_standby(usize::MAX);
    (fleet, Standby { scheduler, tracker: HealthViewTracker::default(), probe_count: 0 })
}

fn routed_results(standby: &Standby, fleet: &TestFleet) -> RoutedResults {
    standby.tracker.routed(&standby.scheduler, &LocalFailures::new(), fleet.now)
}

fn failing_ports(standby: &Standby, fleet: &TestFleet) -> Vec<u16> {
    let failures = routed_results(standby, fleet).failures;
    failures.values().flat_map(|it| it.keys()).map(SocketAddr::port).collect()
}

#[test]
fn every_director_probes_routed_pools_at_the_full_rate() {
    let (mut fleet, mut standby) = fleet_with_routed_groups(vec![tcp_check(1)]);
    standby.advance(&mut fleet, 600, ALL_HEALTHY, ALL_HEALTHY);
    assert_eq!(
        standby.probe_count,
        3 * 100 + 4 * 10,
        "every 6 s for routed pools, else once a minute"
    );
}

#[test]
fn only_groups_using_pool_are_cut_off_when_half_of_it_fails_locally() {
    let (mut fleet, mut standby) = fleet_with_routed_groups(vec![tcp_check(1)]);
    let port_80_down = |port: u16| (port == 80).then_some("no route");
    standby.advance(&mut fleet, 2, ALL_HEALTHY, port_80_down);
    let pending = Reach::Pending("its health checks of pool edge have not passed yet".into());
    assert_eq!(routed_results(&standby, &fleet).groups["a"], pending);

    standby.advance(&mut fleet, 4, ALL_HEALTHY, port_80_down);
    assert_eq!(failing_ports(&standby, &fleet), [80], "as soon as its own check fails");
    assert_eq!(
        routed_results(&standby, &fleet).groups["a"],
        pending,
        "the leader may yet find the same"
    );

    standby.advance(&mut fleet, 9, ALL_HEALTHY, port_80_down);
    let reason = "it does not reach 1 of 2 real servers of pool edge, such as 192.0.2.1:80: no route (2 probes in a row)";
    let groups = routed_results(&standby, &fleet).groups;
    assert_eq!((&groups["a"], &groups["b"]), (&Reach::CutOff(reason.into()), &Reach::Good));

    standby.advance(&mut fleet, 20, port_80_down, port_80_down);
    assert_eq!(
        routed_results(&standby, &fleet).groups["a"],
        Reach::Good,
        "it is down for everybody"
    );
    assert_eq!(
        failing_ports(&standby, &fleet),
        [80],
        "and stays out here, whoever finds it up first"
    );
    while fleet.state.health_fault("edge", server_addr(80)).is_some() {
        standby.advance(&mut fleet, 1, ALL_HEALTHY, port_80_down);
    }
    assert_eq!(failing_ports(&standby, &fleet), [80], "it is up again, but not for this director");
    standby.advance(&mut fleet, 7, ALL_HEALTHY, ALL_HEALTHY);
    assert!(failing_ports(&standby, &fleet).is_empty());
}

#[test]
fn pool_stays_failed_until_a_local_check_passes() {
    let (mut fleet, mut standby) = fleet_with_routed_groups(vec![tcp_check(1)]);
    let edge_down = |port: u16| (port <= 81).then_some("no route");
    standby.advance(&mut fleet, 20, edge_down, edge_down);
    assert_eq!(Vec::from_iter(routed_results(&standby, &fleet).with_failed_pool), ["a"]);
    standby.advance(&mut fleet, 20, edge_down, |port| (port == 80).then_some("no route"));
    assert!(routed_results(&standby, &fleet).with_failed_pool.is_empty());
}

#[test]
fn failure_saved_before_restart_persists_until_check_passes() {
    let (mut fleet, mut standby) = fleet_with_routed_groups(vec![tcp_check(1)]);
    let saved_failures =
        LocalFailures::from([("edge".into(), [(server_addr(80), "no route".into())].into())]);
    standby.advance(&mut fleet, 2, ALL_HEALTHY, |port| (port == 80).then_some("no route"));
    assert!(failing_ports(&standby, &fleet).is_empty(), "the new check is still retrying");
    assert_eq!(
        *standby.tracker.routed(&standby.scheduler, &saved_failures, fleet.now).failures,
        saved_failures
    );
    standby.advance(&mut fleet, 7, ALL_HEALTHY, ALL_HEALTHY);
    assert!(
        standby.tracker.routed(&standby.scheduler, &saved_failures, fleet.now).failures.is_empty()
    );
}

#[test]
fn no_director_is_cut_off_when_all_see_the_same_failure() {
    for phase in 0..6 {
        let (mut fleet, mut standby) = fleet_with_routed_groups(vec![tcp_check(1)]);
        fleet.advance(phase * SECOND, ALL_HEALTHY);
        let dead = |port: u16| (port == 80).then_some("refused");
        standby.advance(&mut fleet, 10, ALL_HEALTHY, ALL_HEALTHY);
        for _ in 0..30 {
            standby.advance(&mut fleet, 1, dead, dead);
            assert!(!matches!(routed_results(&standby, &fleet).groups["a"], Reach::CutOff(_)));
        }
        for _ in 0..30 {
            standby.advance(&mut fleet, 1, ALL_HEALTHY, ALL_HEALTHY);
            let up = fleet.state.health_fault("edge", server_addr(80)).is_none();
            assert!(!up || failing_ports(&standby, &fleet).is_empty(), "it probes again at once");
        }
    }
}

#[test]
fn second_opinion_applies_only_to_pools_of_routed_groups() {
    let file = model::Check { file: Some("/run/x".into()), ..model::Check::new(CheckKind::File) };
    let on_agent = model::Check { by: By::Agent, ..file.clone() };
    let (mut fleet, _) = fleet_with_routed_groups(vec![file, tcp_check(1), tcp_check(1), on_agent]);
    let grpc = |last| SocketAddr::from(([192, 0, 2, last], 7400));
    for (last, role) in
        [(1, Role::RealServer), (12, Role::Director), (13, Role::Director), (14, Role::Director)]
    {
        fleet.commit(Command::Admit(Candidate {
            name: format!("node-{last}"),
            roles: [role].into(),
            addresses: vec![grpc(last).ip()],
            grpc: grpc(last),
            lease: grpc(last),
        }));
    }
    for (node, announcement) in [
        (1, Announcement::Ready),
        (3, Announcement::Ready),
        (4, Announcement::Spare),
        (5, Announcement::Withdrawn),
    ] {
        let report = |group: &str| RouteReport {
            group: group.into(),
            route: Route { announcement, export: Export::Yes },
            reason: String::new(),
        };
        fleet.commit(Command::Routes {
            node: NodeId(node),
            reports: vec![report("a"), report("b")],
        });
    }
    let second_opinions = |fleet: &TestFleet, pool, port| {
        let all = queries(&fleet.state, pool, server_addr(port)).unwrap();
        all.iter().map(|it| fleet.scheduler.second_opinion(it, NodeId(1))).collect::<Vec<_>>()
    };
    let expected_at = |position| {
        let directors = [grpc(12), grpc(13)].into();
        Some(SecondOpinion {
            pool: "edge".into(),
            real_server: server_addr(80),
            position,
            directors,
        })
    };
    assert_eq!(second_opinions(&fleet, "edge", 80), [None, expected_at(1), expected_at(2)]);
    assert_eq!(
        (second_opinions(&fleet, "shared", 82), second_opinions(&fleet, "inner", 83)),
        (vec![None], vec![None])
    );

    fleet.advance(30 * SECOND, |_| Some("no route"));
    assert!(fleet.state.health_fault("edge", server_addr(80)).is_some());
    assert_eq!(
        second_opinions(&fleet, "edge", 80)[1],
        expected_at(1),
        "or only the leader could bring it back"
    );
}

#[test]
fn uncommitted_failures_are_dropped_for_routed_only_pools() {
    let (fleet, _) = fleet_with_routed_groups(vec![tcp_check(1)]);
    let (mut journal, mut view) = (Journal::default(), fleet.state.clone());
    for (pool, port) in [("edge", 80), ("shared", 82), ("inner", 83)] {
        let change = HealthChange {
            pool: pool.into(),
            real_server: server_addr(port),
            fault: Some("no route".into()),
        };
        journal.push(&fleet.state, &mut view, 0, Command::Health(vec![change]));
    }
    journal.forget_unconfirmed_failures(&fleet.state);
    let view = journal.view(&fleet.state);
    assert_eq!(
        view.health_faults().map(|(pool, ..)| pool).collect::<Vec<_>>(),
        ["inner", "shared"]
    );
}
