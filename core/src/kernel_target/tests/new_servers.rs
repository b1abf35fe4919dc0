//! With `new_servers: auto`, a new real server waits for its first result only while the ready ones are enough.

use super::*;
use crate::events::Kind;

fn document_with(servers: &[u8]) -> Document {
    let servers: Vec<RealServer> = servers.iter().map(|it| real_server_at(*it, 1)).collect();
    let pool = Pool { new_servers: NewServers::Auto, ..pool("web", &servers) };
    Document { pools: vec![pool], ..reference_document() }
}

fn serving(fleet: &TestFleet) -> Vec<u8> {
    let servers = fleet.table().remove(0).1;
    servers.into_iter().filter(|(_, weight)| *weight > 0).map(|(server, _)| server).collect()
}

#[test]
fn new_server_waits_for_its_first_result_beside_a_ready_one() {
    let mut fleet = TestFleet::new(document_with(&[21]));
    assert_eq!(serving(&fleet), [21], "the first servers have nothing to wait behind");
    fleet.apply_document(document_with(&[21, 22, 23]));
    assert_eq!(serving(&fleet), [21]);
    fleet.report_health(22, None);
    fleet.report_health(23, Some("refused"));
    assert_eq!(serving(&fleet), [21, 22]);
}

#[test]
fn waiting_server_serves_once_no_other_does() {
    let losses: [FleetAction; 3] = [
        |fleet| fleet.report_health(21, Some("refused")),
        |fleet| fleet.drain(21),
        |fleet| fleet.apply_document(document_with(&[22])),
    ];
    for lose_old_server in losses {
        let mut fleet = TestFleet::new(document_with(&[21]));
        fleet.apply_document(document_with(&[21, 22]));
        lose_old_server(&mut fleet);
        assert_eq!(serving(&fleet), [22]);
        fleet.report_health(22, Some("refused"));
        assert_eq!(serving(&fleet), [0; 0]);
    }
}

#[test]
fn servers_that_replace_all_others_do_not_wait_for_each_other() {
    let mut fleet = TestFleet::new(document_with(&[21]));
    fleet.apply_document(document_with(&[22, 23]));
    fleet.report_health(22, None);
    assert_eq!(serving(&fleet), [22, 23]);
}

/// Returns a document whose pool has the sorry server 29.
fn with_quorum(servers: &[u8], quorum: u32, hysteresis: u32) -> Document {
    let mut document = document_with(servers);
    document.pools[0].sorry = Some(Sorry { pool: Some("sorry".into()), quorum, hysteresis });
    document.pools.push(pool("sorry", &[real_server_at(29, 1)]));
    document
}

fn count_shortages(fleet: &TestFleet) -> usize {
    fleet.state.events().all().filter(|event| event.kind == Kind::PoolShort).count()
}

#[test]
fn replacement_does_not_wait_if_the_pool_needs_it_for_its_quorum() {
    let mut fleet = TestFleet::new(with_quorum(&[21, 22], 2, 0));
    fleet.apply_document(with_quorum(&[21, 23], 2, 0));
    assert_eq!(serving(&fleet), [21, 23]);
    fleet.apply_document(with_quorum(&[21, 23, 24], 2, 0));
    assert_eq!((serving(&fleet), count_shortages(&fleet)), (vec![21, 23], 0));
}

#[test]
fn replacements_do_not_trip_the_hysteresis() {
    let mut fleet = TestFleet::new(with_quorum(&[21, 22, 23, 24], 3, 1));
    fleet.drain(24);
    fleet.apply_document(with_quorum(&[21, 25, 26, 24], 3, 1));
    fleet.report_health(25, None);
    assert_eq!((serving(&fleet), count_shortages(&fleet)), (vec![21, 25, 26], 0));
}

#[test]
fn waiting_server_keeps_the_quorum_when_an_old_one_goes() {
    let losses: [FleetAction; 3] = [
        |fleet| fleet.report_health(21, Some("refused")),
        |fleet| fleet.drain(21),
        |fleet| fleet.apply_document(with_quorum(&[22, 23], 3, 1)),
    ];
    for lose_old_server in losses {
        let mut fleet = TestFleet::new(with_quorum(&[21, 22], 3, 1));
        fleet.apply_document(with_quorum(&[21, 22, 23], 3, 1));
        lose_old_server(&mut fleet);
        assert_eq!((serving(&fleet), count_shortages(&fleet)), (vec![22, 23], 0));
        fleet.report_health(23, Some("refused"));
        assert_eq!((serving(&fleet), count_shortages(&fleet)), (vec![29], 1));
    }
}

#[test]
fn replacement_waits_below_cluster_version_12_as_on_the_directors_of_that_release() {
    let mut fleet = TestFleet::new(with_quorum(&[21, 22], 2, 0));
    fleet.set_cluster_version(11);
    fleet.apply_document(with_quorum(&[21, 23], 2, 0));
    assert_eq!(serving(&fleet), [29]);
}

#[test]
fn pool_regains_its_quorum_at_the_raise_as_it_does_on_a_replica_that_loads_a_snapshot() {
    let mut fleet = TestFleet::new(with_quorum(&[21, 22], 3, 1));
    fleet.set_cluster_version(11);
    fleet.apply_document(with_quorum(&[21, 23, 24, 25], 3, 1));
    fleet.run_command(Command::Finalize { level: 12 });
    assert_eq!(State::from_parts(fleet.state.parts()).as_ref(), Ok(&fleet.state));
    assert_eq!(serving(&fleet), [21, 23, 24, 25]);
}
