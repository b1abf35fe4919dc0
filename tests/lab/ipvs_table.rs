//! What the forwarding table holds, and where requests go by it.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::monitor::Monitor;
use lvsmesh_tests::reference::ReferenceDeployment;
use lvsmesh_tests::{eventually, link, scaled};

/// What `ipvsadm -Ln` prints on a node.
pub(crate) fn ipvsadm(running: &ReferenceDeployment, node: &str) -> String {
    let namespace = &running.fleet.lab.node(node).namespace;
    let output = namespace
        .run_inside(|| Command::new("ipvsadm").arg("-Ln").output())
        .expect("ipvsadm is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn pages_alternate_without_persistence_and_stick_with_it() {
    let running = ReferenceDeployment::start();
    running.apply_document("0s");
    let pages = running.fetch_many(8);
    for pair in pages.windows(2) {
        assert_ne!(pair.first(), pair.last(), "persistence 0: {pages:?}");
    }
    running.apply_document("50s");
    eventually("the table has the persistence", Duration::from_secs(20), || {
        ipvsadm(&running, LVS_1.0).contains("persistent 50").then_some(())
    });
    let pages = running.fetch_many(8);
    assert_eq!(pages.iter().collect::<BTreeSet<_>>().len(), 1, "persistence 50 s: {pages:?}");
}

#[test]
fn the_listing_is_ipvsadms_byte_for_byte() {
    let running = ReferenceDeployment::start();
    running.apply_document("50s");
    let same = || {
        let (ours, theirs) = (
            running.fleet.ctl.run(&["ipvs", "list", "--node", LVS_1.0]).expect_success(),
            ipvsadm(&running, LVS_1.0),
        );
        // Connections may come and go between the two questions; then they are asked again.
        if ours == theirs { Ok(ours) } else { Err((ours, theirs)) }
    };
    let mut last = None;
    let listing = lvsmesh_tests::pace::poll_until(Duration::from_secs(10), || {
        same().map_err(|pair| last = Some(pair)).ok()
    });
    let listing = listing.unwrap_or_else(|| panic!("ours and ipvsadm's: {last:#?}"));
    assert!(listing.contains(&format!("TCP  {VIP}:80 wlc persistent 50\n")), "{listing}");
    assert!(
        listing
            .contains("  -> 192.168.3.3:80               Route   3      0          0         \n"),
        "{listing}"
    );

    let _pages = running.fetch_many(4);
    let mut last = None;
    let busy = lvsmesh_tests::pace::poll_until(Duration::from_secs(20), || {
        same().map_err(|pair| last = Some(pair)).ok()
    });
    assert!(busy.is_some(), "with connections, ours and ipvsadm's: {last:#?}");
    // Nothing but the header where a node does not forward.
    assert_eq!(
        running.fleet.ctl.run(&["ipvs", "list", "--node", LVS_2.0]).expect_success(),
        ipvsadm(&running, LVS_2.0)
    );
    assert!(
        !ipvsadm(&running, LVS_2.0).contains("TCP"),
        "a dual-role node that does not hold has no service"
    );
}

#[test]
fn a_server_that_fails_its_check_gets_no_new_connections_until_it_is_well() {
    let mut running = ReferenceDeployment::start();
    running.apply_document("0s");
    let gone = running.web_servers.remove(RS_1.0);
    drop(gone);
    let down =
        running.fleet.wait_for_status("one server is out", Duration::from_secs(30), |status| {
            status.services.iter().any(|service| service.ready == 1)
        });
    let reason = down.services[0]
        .real_servers
        .iter()
        .find(|server| server.address == "192.168.3.3:80")
        .map(|server| server.reason.clone());
    assert!(
        reason.is_some_and(|reason| !reason.is_empty() && !reason.contains('\n')),
        "the status says why: {down:#?}"
    );
    eventually("it is out of the table", Duration::from_secs(20), || {
        (!ipvsadm(&running, LVS_1.0).contains("192.168.3.3:80")).then_some(())
    });
    let pages = running.fetch_many(6);
    assert!(pages.iter().all(|page| page == LVS_2.0), "{pages:?}");

    let server = lvsmesh_tests::pages::WebServer::start(running.fleet.lab.node(RS_1.0), 80);
    running.web_servers.insert(RS_1.0.to_owned(), server);
    running.wait_until_ready();
    eventually("it serves again", Duration::from_secs(20), || {
        running.fetch_many(2).contains(&RS_1.0.to_owned()).then_some(())
    });
    a_sorry_server_stands_in(&mut running);
}

/// One real server, and another that stands in for it.
fn a_sorry_server_stands_in(running: &mut ReferenceDeployment) {
    /// After which a dead real server is out, by the manual: `interval` + `retries` × `delay_before_retry` + (`retries` + 1) × `timeout`. With a second for
    /// the log and the table.
    const OUT: Duration = Duration::from_millis(500 + 200 + 2 * 1000 + 1000);

    let pools_and_services = format!(
        r"pools:
  - name: web
    real_servers: [{{ address: {}, port: 80 }}]
    check: {{ kind: tcp, interval: 500ms, timeout: 1s, retries: 1, delay_before_retry: 200ms }}
    sorry: spare
  - {{ name: spare, real_servers: [{{ address: {}, port: 80 }}] }}
services:
  - {{ name: web, vip: web, port: 80, pool: web }}
",
        LVS_2.1, RS_1.1
    );
    running.fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let served_by = |running: &ReferenceDeployment, name: &str, span: Duration| {
        eventually(&format!("pages come from {name}"), span, || {
            let pages: Vec<_> = (0..4).filter_map(|_| running.fetch_once().ok()).collect();
            (pages == [name; 4]).then_some(())
        });
    };
    served_by(running, LVS_2.0, Duration::from_secs(20));
    running.fleet.wait_for_status("the sorry server is ready", Duration::from_secs(20), |status| {
        let sorry = status.services.first().and_then(|service| service.sorry.first());
        sorry.is_some_and(|it| it.reason.is_empty() && it.real_servers[0].reason.is_empty())
    });

    drop(running.web_servers.remove(LVS_2.0));
    served_by(running, RS_1.0, OUT);
    let screen = running.fleet.ctl.run(&["status"]);
    let why = "on sorry pool spare: no real server of pool web accepts new connections";
    assert!(screen.code == 3 && screen.out.contains(why), "{screen:?}");

    let server = lvsmesh_tests::pages::WebServer::start(running.fleet.lab.node(LVS_2.0), 80);
    running.web_servers.insert(LVS_2.0.to_owned(), server);
    served_by(running, LVS_2.0, Duration::from_secs(20));
}

#[test]
fn a_realserver_whose_side_is_not_in_place_gets_no_traffic_and_the_status_says_why() {
    let running = ReferenceDeployment::start();
    // A directory in the place of a writable file cannot be made in /proc: an agent that is stopped cannot confirm.
    running.fleet.agent(RS_1.0).process().signal(nix::sys::signal::Signal::SIGSTOP);
    running.fleet.apply(&Document::reference("0s"));
    let status = running.fleet.wait_for_status(
        "one server of two gets traffic",
        Duration::from_secs(60),
        |status| status.services.iter().any(|service| service.ready == 1 && service.total == 2),
    );
    let waiting = status.services[0]
        .real_servers
        .iter()
        .find(|server| server.node == RS_1.0)
        .cloned()
        .unwrap_or_default();
    assert!(
        !waiting.serving && !waiting.reason.is_empty() && !waiting.reason.contains('\n'),
        "{waiting:?}"
    );
    let screen = running.fleet.ctl.run(&["status"]);
    assert!(screen.out.contains(&waiting.reason), "lvsctl status says why:\n{}", screen.out);
    running.fleet.wait_for_holder();
    assert!(!ipvsadm(&running, LVS_1.0).contains("192.168.3.3:80"));
    let pages = running.fetch_many(4);
    assert!(pages.iter().all(|page| page == LVS_2.0), "{pages:?}");

    running.fleet.agent(RS_1.0).process().signal(nix::sys::signal::Signal::SIGCONT);
    running.wait_until_ready();
}

#[test]
fn a_realserver_that_lost_its_address_while_its_agent_was_stopped_serves_again() {
    let running = ReferenceDeployment::start();
    running.apply_document("0s");
    let namespace = &running.fleet.lab.node(RS_1.0).namespace;
    // Stopped, it cannot repair; what matters is what the next round finds.
    running.fleet.agent(RS_1.0).process().signal(nix::sys::signal::Signal::SIGSTOP);
    link::delete_address(namespace, "lo", VIP);
    running.fleet.agent(RS_1.0).process().signal(nix::sys::signal::Signal::SIGCONT);
    eventually("the address is back", Duration::from_secs(2), || {
        link::has_address(namespace, "lo", VIP).then_some(())
    });
    eventually("both serve again", Duration::from_secs(20), || {
        let pages: Vec<_> = (0..4).filter_map(|_| running.fetch_once().ok()).collect();
        let both = [LVS_2.0, RS_1.0].iter().all(|name| pages.iter().any(|page| page == name));
        (pages.len() == 4 && both).then_some(())
    });
}

#[test]
fn restarting_an_agent_touches_neither_table_nor_addresses() {
    let mut running = ReferenceDeployment::start();
    running.apply_document("50s");
    let _pages = running.fetch_many(2);
    for name in running.fleet.node_names() {
        let table = || {
            ipvsadm(&running, LVS_1.0)
                .lines()
                .map(|line| line.split_whitespace().take(4).collect::<Vec<_>>().join(" "))
                .collect::<Vec<_>>()
        };
        let before = table();
        let holder = running.fleet.wait_for_holder();
        let monitor = Monitor::start(&running.fleet.lab.node(&name).namespace);
        running.fleet.agent_mut(&name).restart();
        running.fleet.wait_until_converged();
        running.wait_until_ready();
        assert_eq!(monitor.events_excluding(VIP), [], "{name}");
        let status = running.fleet.wait_for_status(
            "the restarted node counts",
            scaled(Duration::from_secs(10)),
            |status| status.node(&name).is_some_and(|node| node.reachable),
        );
        let table = ipvsadm(&running, LVS_1.0)
            .lines()
            .map(|line| line.split_whitespace().take(4).collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>();
        if name == RS_1.0 {
            assert_eq!(status.node(&name).map(|node| node.operations), Some(0), "{name}");
            assert_eq!(running.fleet.wait_for_holder(), holder);
        }
        assert_eq!(table, before, "a pure director keeps its table");
    }
}
