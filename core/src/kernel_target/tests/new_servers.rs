//! With `new_servers: auto`, a new real server waits for its first result only while another is ready.

use super::*;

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
