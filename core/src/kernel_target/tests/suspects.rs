//! Tests for the weights of suspect real servers.

use super::*;
use crate::model::{OnFailure, Sorry};

/// Returns a fleet whose pool has `count` unmanaged real servers from .10 on, of which the first `suspects` are suspect.
fn fleet_with(count: u8, suspects: u8, change: fn(&mut Document)) -> TestFleet {
    let mut document = reference_document();
    document.pools[0] =
        pool("web", &(10..10 + count).map(|it| real_server_at(it, 1)).collect::<Vec<_>>());
    change(&mut document);
    let mut fleet = TestFleet::new(document);
    (10..10 + suspects).for_each(|last_octet| set_suspect(&mut fleet, last_octet, true));
    fleet
}

fn set_suspect(fleet: &mut TestFleet, last_octet: u8, is_suspect: bool) {
    let (real_server, fault) =
        (real_server_at(last_octet, 1).socket_addr(), is_suspect.then(|| "refused".into()));
    fleet.run_command(Command::Suspect(vec![HealthChange {
        pool: "web".into(),
        real_server,
        fault,
    }]));
}

fn weights(fleet: &TestFleet) -> Vec<u32> {
    fleet.table()[0].1.iter().map(|(_, weight)| *weight).collect()
}

fn make_persistent(document: &mut Document) {
    document.services[0].persistence.timeout = Duration::from_secs(50);
}

#[test]
fn suspect_has_weight_zero_unless_that_harms_other_clients() {
    type Case = (&'static str, u8, u8, fn(&mut Document), &'static [u32]);
    let cases: [Case; 18] = [
        ("one of three", 3, 1, |_| {}, &[0, 1, 1]),
        ("the last server", 1, 1, |_| {}, &[1]),
        ("at most half", 5, 4, |_| {}, &[0, 0, 1, 1, 1]),
        ("all are suspect", 2, 2, |_| {}, &[1, 1]),
        ("min_healthy", 4, 2, |it| it.pools[0].min_healthy = 3, &[0, 1, 1, 1]),
        ("turned off", 2, 1, |it| it.pools[0].suspect = false, &[1, 1]),
        ("no check", 2, 1, |it| it.pools[0].checks.clear(), &[1, 1]),
        (
            "udp",
            2,
            1,
            |it| it.services[0].listen = Listen::Port { protocol: Protocol::Udp, port: 80 },
            &[0, 1],
        ),
        ("dh", 2, 1, |it| it.services[0].scheduler = Scheduler::Dh, &[1, 1]),
        ("fo", 2, 1, |it| it.services[0].scheduler = Scheduler::Fo, &[1, 1]),
        ("ovf", 2, 1, |it| it.services[0].scheduler = Scheduler::Ovf, &[1, 1]),
        ("lblc", 2, 1, |it| it.services[0].scheduler = Scheduler::Lblc, &[1, 1]),
        ("lblcr", 2, 1, |it| it.services[0].scheduler = Scheduler::Lblcr, &[1, 1]),
        ("sh", 2, 1, |it| it.services[0].scheduler = Scheduler::Sh, &[0, 1]),
        (
            "weighted sh",
            2,
            1,
            |it| {
                it.services[0].scheduler = Scheduler::Sh;
                it.pools[0] = pool("web", &[real_server_at(10, 2), real_server_at(11, 1)]);
            },
            &[2, 1],
        ),
        ("persistent", 2, 1, make_persistent, &[0, 1]),
        (
            "the sysctl is set",
            2,
            1,
            |it| {
                make_persistent(it);
                it.fleet.ipvs.sysctls.values.insert("expire_quiescent_template", 1);
            },
            &[1, 1],
        ),
        (
            "the sysctl is implied",
            2,
            1,
            |it| {
                make_persistent(it);
                it.pools[0].on_failure = OnFailure::Drain;
            },
            &[1, 1],
        ),
    ];
    for (case, count, suspects, change, expected) in cases {
        assert_eq!(weights(&fleet_with(count, suspects, change)), expected, "{case}");
    }
}

#[test]
fn suspect_gets_its_weight_back_when_the_other_server_fails_or_an_operator_says_so() {
    let mut fleet = fleet_with(2, 1, |_| {});
    fleet.set_override(10, Some(Verdict::Up));
    assert_eq!(weights(&fleet), [1, 1]);
    fleet.set_override(10, None);
    fleet.report_health(11, Some("refused"));
    assert_eq!(fleet.table()[0].1, [(10, 1)]);
    let pools = explain_weights(&fleet.state, "web").unwrap();
    let check = pools[0].real_servers[0].links.iter().find(|link| link.name == "check").unwrap();
    assert_eq!(
        check.what,
        "suspect: refused; it keeps its weight because too few real servers would be left"
    );
}

#[test]
fn suspect_counts_for_no_quorum_and_its_clearing_starts_no_slow_start() {
    let mut fleet = fleet_with(2, 1, |it| {
        it.pools[0].sorry = Some(Sorry { quorum: 2, ..Sorry::new("sorry") });
        it.pools[0].slow_start = Some(Duration::from_secs(30));
        it.pools.push(pool("sorry", &[real_server_at(50, 1)]));
    });
    assert_eq!(fleet.table()[0].1, [(10, 0), (11, 10)]);
    assert!(
        quorums(&fleet.state)[0].up
            && real_server_availability(&fleet.state).iter().all(|it| it.up)
    );
    assert_eq!(
        fleet.status_lines()[0],
        "web 192.168.3.10:80 unmanaged true it is suspect: refused"
    );
    set_suspect(&mut fleet, 10, false);
    assert_eq!(weights(&fleet), [10, 10]);
    let events: Vec<_> = fleet.state.events().all().map(|event| event.kind.name()).collect();
    assert_eq!(events, ["real-server-suspect", "real-server-cleared"]);
    assert_eq!(fleet.state.events().last_notified(), 0);
}

#[test]
fn mh_goes_on_hashing_a_suspect_with_the_weight_that_it_had() {
    let mut fleet = fleet_with(2, 1, |it| it.services[0].scheduler = Scheduler::Mh);
    fleet.set_override(10, Some(Verdict::Weight(7)));
    let table = plan_node(&fleet.state, LVS_1, false).table;
    let resting: Vec<u32> =
        table.values().flat_map(|service| service.resting.values().copied()).collect();
    assert_eq!((weights(&fleet), resting), (vec![0, 1], vec![7]));
}
