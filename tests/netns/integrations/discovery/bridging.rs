//! A real server that has left its source serves in place of its replacement only while it works.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::time::Duration;

use lvsmesh_tests::document::{self, Document};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Fleet, eventually, timing};

use super::registries::{File, Registry as _};
use super::{LVS_2, RS_1, real_servers, wait_for_real_servers};

const TIMEOUT: Duration = Duration::from_secs(20);

fn is_shown(fleet: &Fleet) -> bool {
    fleet.ctl.run(&["pool", "list", "web"]).out.contains("bridging")
}

#[test]
fn removed_server_bridges_until_it_refuses_a_probe_also_under_a_new_leader() {
    let mut fleet = Fleet::start();
    let application = WebServer::start(fleet.lab.node(document::RS_1.0), 80);
    let mut registry = File::start(&fleet);
    registry.publish(&[(RS_1, 3)]);
    let pools_and_services = format!(
        "pools:
  - name: web
    suspect: false
    check: {{ kind: tcp, interval: 1s, retries: 10, delay_before_retry: 30s }}
    discovery: {{ {} }}
services: [{{ name: web, vip: web, port: 80, pool: web }}]",
        registry.source()
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    wait_for_real_servers(&fleet, "the old server", &[(RS_1, 3)]);
    fleet.wait_for_status("it is ready", TIMEOUT, |it| it.services[0].ready == 1);

    registry.publish(&[(LVS_2, 3)]);
    eventually("it bridges", TIMEOUT, || is_shown(&fleet).then_some(()));
    let leader = fleet.wait_for_status("a leader", TIMEOUT, |it| !it.leader.is_empty()).leader;
    fleet.kill(&leader);
    fleet.agent_mut(&leader).start();
    eventually("the new leader shows it", TIMEOUT, || is_shown(&fleet).then_some(()));
    let weight = || real_servers(&fleet).get(RS_1).copied();
    timing::assert_no_fault_for("it keeps its weight", Duration::from_secs(3), || {
        (weight() != Some(3)).then(|| format!("{:?}", weight()))
    });

    drop(application);
    eventually("it stops serving before its retries end", TIMEOUT, || {
        (weight() != Some(3) && !is_shown(&fleet)).then_some(())
    });
}

/// Waits for a probe, and answers it with this HTTP status.
fn answer_probe(listener: &TcpListener, status: u16) {
    let mut connection = eventually("a probe", TIMEOUT, || {
        let (connection, _) = listener.accept().ok()?;
        connection.set_read_timeout(Some(TIMEOUT)).expect("it is open");
        let lines = BufReader::new(&connection).lines().map_while(Result::ok);
        // A probe that the agent has cancelled sends nothing.
        let has_request = lines.take_while(|line| !line.is_empty()).count() > 0;
        has_request.then_some(connection)
    });
    let response = format!("HTTP/1.0 {status} -\r\nContent-Length: 0\r\n\r\n");
    connection.write_all(response.as_bytes()).expect("it is sent");
}

#[test]
fn bridge_outlasts_single_errors_and_ends_with_two_in_a_row() {
    // Another director would send probes of its own.
    let options = Options { voters: &[(document::LVS_1.0, &["director"])], ..Options::default() };
    let fleet = Fleet::start_on(reference_lab(), &options);
    let server = &fleet.lab.node(document::RS_1.0).namespace;
    let listener = server.run_inside(|| TcpListener::bind(RS_1)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut registry = File::start(&fleet);
    registry.publish(&[(RS_1, 3)]);
    let pools_and_services = format!(
        "pools:
  - name: web
    suspect: false
    check: {{ kind: http, interval: 10m, timeout: 20s, retries: 10 }}
    discovery: {{ {} }}
services: [{{ name: web, vip: web, port: 80, pool: web, probe: false }}]",
        registry.source()
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    answer_probe(&listener, 200);
    fleet.wait_for_status("it is ready", TIMEOUT, |it| it.services[0].ready == 1);

    registry.publish(&[(LVS_2, 3)]);
    // The regular check may probe too when the pool changes. After a success, it waits for its interval.
    for _ in 0..5 {
        answer_probe(&listener, 200);
    }
    for status in [503, 200, 503, 200, 200] {
        answer_probe(&listener, status);
    }
    assert_eq!(real_servers(&fleet).get(RS_1), Some(&3));
    assert!(is_shown(&fleet));

    answer_probe(&listener, 503);
    answer_probe(&listener, 503);
    eventually("it stops serving", Duration::from_secs(10), || {
        (real_servers(&fleet).get(RS_1) != Some(&3)).then_some(())
    });
}
