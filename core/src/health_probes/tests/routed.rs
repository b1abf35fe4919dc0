//! Pools of routed VIP groups. `edge` (ports 80 and 81) serves the routed group `a`; `shared` (82) serves `b` and a held group; `inner` only the held one.

use std::net::IpAddr;

use super::*;
use crate::command::{Announcement, Export, Route, RouteReport};
use crate::health::LocalFailures;
use crate::model::NodeId;
use crate::state::Journal;

const WELL: fn(u16) -> Option<&'static str> = |_| None;

fn site(checks: Vec<model::Check>) -> (Site, Standby) {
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
            Pool { checks, ..pool("edge", settings(1), &[80, 81]) },
            pool("shared", settings(1), &[82]),
            pool("inner", settings(1), &[83, 84, 85, 86]),
        ],
        ..Document::default()
    };
    document.fleet.name = "f".into();
    let mut site = Site::new(Vec::new());
    site.apply_document(document);
    let rounds = ProbeScheduler::sparse(usize::MAX);
    (site, Standby { rounds, opinions: HealthViewTracker::default(), probes: 0 })
}

fn results(standby: &Standby, site: &Site) -> RoutedResults {
    standby.opinions.routed(&standby.rounds, &LocalFailures::new(), site.now)
}

fn failing(standby: &Standby, site: &Site) -> Vec<u16> {
    let failures = results(standby, site).failures;
    failures.values().flat_map(|it| it.keys()).map(SocketAddr::port).collect()
}

#[test]
fn every_director_probes_routed_pools_at_the_full_rate() {
    let (mut site, mut standby) = site(vec![settings(1)]);
    standby.follow(&mut site, 600, WELL, WELL);
    assert_eq!(standby.probes, 3 * 100 + 4 * 10, "every 6 s for routed pools, else once a minute");
}

#[test]
fn a_director_that_misses_half_of_a_pool_is_cut_off_from_that_pools_groups_only() {
    let (mut site, mut standby) = site(vec![settings(1)]);
    let lost = |port: u16| (port == 80).then_some("no route");
    standby.follow(&mut site, 2, WELL, lost);
    let pending = Reach::Pending("its health checks of pool edge have not passed yet".into());
    assert_eq!(results(&standby, &site).groups["a"], pending);

    standby.follow(&mut site, 4, WELL, lost);
    assert_eq!(failing(&standby, &site), [80], "as soon as its own check fails");
    assert_eq!(results(&standby, &site).groups["a"], pending, "the leader may yet find the same");

    standby.follow(&mut site, 9, WELL, lost);
    let why = "it does not reach 1 of 2 real servers of pool edge, such as 192.0.2.1:80: no route (2 probes in a row)";
    let groups = results(&standby, &site).groups;
    assert_eq!((&groups["a"], &groups["b"]), (&Reach::CutOff(why.into()), &Reach::Good));

    standby.follow(&mut site, 20, lost, lost);
    assert_eq!(results(&standby, &site).groups["a"], Reach::Good, "it is down for everybody");
    assert_eq!(failing(&standby, &site), [80], "and stays out here, whoever finds it up first");
    while site.state.health_fault("edge", at(80)).is_some() {
        standby.follow(&mut site, 1, WELL, lost);
    }
    assert_eq!(failing(&standby, &site), [80], "it is up again, but not for this director");
    standby.follow(&mut site, 7, WELL, WELL);
    assert!(failing(&standby, &site).is_empty());
}

#[test]
fn a_pool_has_failed_until_one_of_this_directors_own_checks_passes() {
    let (mut site, mut standby) = site(vec![settings(1)]);
    let lost = |port: u16| (port <= 81).then_some("no route");
    standby.follow(&mut site, 20, lost, lost);
    assert_eq!(Vec::from_iter(results(&standby, &site).with_failed_pool), ["a"]);
    standby.follow(&mut site, 20, lost, |port| (port == 80).then_some("no route"));
    assert!(results(&standby, &site).with_failed_pool.is_empty());
}

#[test]
fn a_failure_from_before_a_restart_lasts_until_the_check_passes() {
    let (mut site, mut standby) = site(vec![settings(1)]);
    let earlier = LocalFailures::from([("edge".into(), [(at(80), "no route".into())].into())]);
    standby.follow(&mut site, 2, WELL, |port| (port == 80).then_some("no route"));
    assert!(failing(&standby, &site).is_empty(), "the new check is still retrying");
    assert_eq!(*standby.opinions.routed(&standby.rounds, &earlier, site.now).failures, earlier);
    standby.follow(&mut site, 7, WELL, WELL);
    assert!(standby.opinions.routed(&standby.rounds, &earlier, site.now).failures.is_empty());
}

#[test]
fn a_real_server_that_dies_and_returns_for_all_cuts_no_director_off() {
    for phase in 0..6 {
        let (mut site, mut standby) = site(vec![settings(1)]);
        site.pass(phase * SECOND, WELL);
        let dead = |port: u16| (port == 80).then_some("refused");
        standby.follow(&mut site, 10, WELL, WELL);
        for _ in 0..30 {
            standby.follow(&mut site, 1, dead, dead);
            assert!(!matches!(results(&standby, &site).groups["a"], Reach::CutOff(_)));
        }
        for _ in 0..30 {
            standby.follow(&mut site, 1, WELL, WELL);
            let up = site.state.health_fault("edge", at(80)).is_none();
            assert!(!up || failing(&standby, &site).is_empty(), "it probes again at once");
        }
    }
}

#[test]
fn the_other_directors_repeat_probes_that_only_routed_groups_depend_on() {
    let file = model::Check { file: Some("/run/x".into()), ..model::Check::new(CheckKind::File) };
    let on_agent = model::Check { by: By::Agent, ..file.clone() };
    let (mut site, _) = site(vec![file, settings(1), settings(1), on_agent]);
    let grpc = |last| SocketAddr::from(([192, 0, 2, last], 7400));
    for (last, role) in
        [(1, Role::RealServer), (12, Role::Director), (13, Role::Director), (14, Role::Director)]
    {
        site.run(Command::Admit(Candidate {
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
        site.run(Command::Routes { node: NodeId(node), reports: vec![report("a"), report("b")] });
    }
    let repeated = |site: &Site, pool, port| {
        let all = queries(&site.state, pool, at(port)).unwrap();
        all.iter().map(|it| site.rounds.second_opinion(it, NodeId(1))).collect::<Vec<_>>()
    };
    let second = |position| {
        let directors = [grpc(12), grpc(13)].into();
        Some(SecondOpinion { pool: "edge".into(), real_server: at(80), position, directors })
    };
    assert_eq!(repeated(&site, "edge", 80), [None, second(1), second(2)]);
    assert_eq!(
        (repeated(&site, "shared", 82), repeated(&site, "inner", 83)),
        (vec![None], vec![None])
    );

    site.pass(30 * SECOND, |_| Some("no route"));
    assert!(site.state.health_fault("edge", at(80)).is_some());
    assert_eq!(repeated(&site, "edge", 80)[1], second(1), "or only the leader could bring it back");
}

#[test]
fn failures_that_a_director_found_without_the_log_do_not_reach_routed_pools() {
    let (site, _) = site(vec![settings(1)]);
    let (mut journal, mut view) = (Journal::default(), site.state.clone());
    for (pool, port) in [("edge", 80), ("shared", 82), ("inner", 83)] {
        let change = HealthChange {
            pool: pool.into(),
            real_server: at(port),
            fault: Some("no route".into()),
        };
        journal.push(&site.state, &mut view, 0, Command::Health(vec![change]));
    }
    journal.forget_unconfirmed_failures(&site.state);
    let view = journal.view(&site.state);
    assert_eq!(view.faults().map(|(pool, ..)| pool).collect::<Vec<_>>(), ["inner", "shared"]);
}
