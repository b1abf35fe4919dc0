//! Tests for a fleet with a named failover set. Pool `web` (port 80) serves the default set, and `db` (81) the set
//! `db`, which lvs-3 may not hold.

use std::assert_matches;
use std::net::IpAddr;

use super::*;
use crate::health::LocalFailures;
use crate::model::{NodeId, SetName};

fn grpc(last: u8) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, last], 7400))
}

fn fleet_with_named_set() -> TestFleet {
    let mut fleet = TestFleet::new(Vec::new());
    for last in [2, 3] {
        fleet.commit(Command::Admit(Candidate {
            name: format!("lvs-{last}"),
            roles: [Role::Director].into(),
            addresses: vec![grpc(last).ip()],
            grpc: grpc(last),
            lease: grpc(last),
        }));
    }
    let vip = |name: &str, last: u8| {
        Vip::new(name, "eth0", last, vec![IpAddr::from([198, 51, 100, last])])
    };
    let directors = vec!["lvs-1".to_owned(), "lvs-2".to_owned()];
    let mut document = Document {
        vips: vec![
            vip("web", 1),
            Vip { failover_set: SetName::new("db"), directors, ..vip("db", 2) },
        ],
        services: vec![Service::new("web", "web", 80, "web"), Service::new("db", "db", 81, "db")],
        pools: vec![
            pool_with_check("web", tcp_check(1), &[80]),
            pool_with_check("db", tcp_check(1), &[81]),
        ],
        ..Document::default()
    };
    document.fleet.name = "f".into();
    fleet.apply_document(document);
    fleet
}

#[test]
fn director_is_cut_off_only_for_the_set_whose_pool_it_does_not_reach() {
    let (mut fleet, scheduler) = (fleet_with_named_set(), ProbeScheduler::for_standby(usize::MAX));
    let mut standby = Standby { scheduler, tracker: HealthViewTracker::default(), probe_count: 0 };
    standby.advance(&mut fleet, 20, |_| None, |port| (port == 81).then_some("no route"));
    let results = standby.tracker.routed(&standby.scheduler, &LocalFailures::new(), fleet.now);
    assert_eq!(Vec::from_iter(results.failures.keys()), ["db"]);
    assert_eq!(results.groups["web"], Reach::Good);
    assert_matches!(results.groups["db"], Reach::CutOff(_), "{results:?}");
    let is_cut_off = ["default", "db"].map(|set| results.by_set[&SetName::new(set)].is_cut_off());
    assert_eq!(is_cut_off, [false, true]);
}

#[test]
fn leader_asks_the_directors_that_may_hold_a_set_for_a_second_opinion() {
    let fleet = fleet_with_named_set();
    let asked = |pool: &str, port: u16| {
        let all = queries(&fleet.state, pool, server_addr(port)).unwrap();
        Vec::from_iter(fleet.scheduler.second_opinion(&all[0], NodeId(1)).unwrap().directors)
    };
    assert_eq!(asked("web", 80), [grpc(2), grpc(3)]);
    assert_eq!(asked("db", 81), [grpc(2)]);
}
