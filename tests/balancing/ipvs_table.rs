//! The contents of the IPVS table, and how it distributes requests.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::monitor::Monitor;
use lvsmesh_tests::reference::ReferenceDeployment;
use lvsmesh_tests::{eventually, link, scaled};

/// Returns the output of `ipvsadm -Ln` on a node.
pub(crate) fn ipvsadm_listing(deployment: &ReferenceDeployment, node: &str) -> String {
    let namespace = &deployment.fleet.lab.node(node).namespace;
    let output = namespace
        .run_inside(|| Command::new("ipvsadm").arg("-Ln").output())
        .expect("ipvsadm is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn requests_alternate_without_persistence_and_stick_with_it() {
    let deployment = ReferenceDeployment::start();
    deployment.apply_document("0s");
    let pages = deployment.fetch_many(8);
    for pair in pages.windows(2) {
        assert_ne!(pair.first(), pair.last(), "persistence 0: {pages:?}");
    }
    deployment.apply_document("50s");
    eventually("the table has the persistence", Duration::from_secs(20), || {
        ipvsadm_listing(&deployment, LVS_1.0).contains("persistent 50").then_some(())
    });
    let pages = deployment.fetch_many(8);
    assert_eq!(pages.iter().collect::<BTreeSet<_>>().len(), 1, "persistence 50 s: {pages:?}");
}

#[test]
fn ipvs_list_matches_ipvsadm_byte_for_byte() {
    let deployment = ReferenceDeployment::start();
    deployment.apply_document("50s");
    let compare_listings = || {
        let (from_lvsctl, from_ipvsadm) = (
            deployment.fleet.ctl.run(&["ipvs", "list", "--node", LVS_1.0]).expect_success(),
            ipvsadm_listing(&deployment, LVS_1.0),
        );
        // Connections can change between the two commands, so callers retry on a mismatch.
        if from_lvsctl == from_ipvsadm { Ok(from_lvsctl) } else { Err((from_lvsctl, from_ipvsadm)) }
    };
    let mut last_mismatch = None;
    let listing = lvsmesh_tests::timing::poll_until(Duration::from_secs(10), || {
        compare_listings().map_err(|pair| last_mismatch = Some(pair)).ok()
    });
    let listing = listing.unwrap_or_else(|| panic!("ours and ipvsadm's: {last_mismatch:#?}"));
    assert!(listing.contains(&format!("TCP  {VIP}:80 wlc persistent 50\n")), "{listing}");
    assert!(
        listing
            .contains("  -> 192.168.3.3:80               Route   3      0          0         \n"),
        "{listing}"
    );

    let _pages = deployment.fetch_many(4);
    let mut last_mismatch = None;
    let busy = lvsmesh_tests::timing::poll_until(Duration::from_secs(20), || {
        compare_listings().map_err(|pair| last_mismatch = Some(pair)).ok()
    });
    assert!(busy.is_some(), "with connections, ours and ipvsadm's: {last_mismatch:#?}");
    eventually("the standby's listing matches too", Duration::from_secs(20), || {
        let listing =
            deployment.fleet.ctl.run(&["ipvs", "list", "--node", LVS_2.0]).expect_success();
        (listing == ipvsadm_listing(&deployment, LVS_2.0)).then_some(())
    });
    assert!(!deployment.forwards(LVS_2.0), "a dual-role node forwards only while it holds");
}

#[test]
fn unhealthy_server_gets_no_new_connections_until_it_recovers() {
    let mut deployment = ReferenceDeployment::start();
    deployment.apply_document("0s");
    let stopped_server = deployment.web_servers.remove(RS_1.0);
    drop(stopped_server);
    let down =
        deployment.fleet.wait_for_status("one server is out", Duration::from_secs(30), |status| {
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
        (!ipvsadm_listing(&deployment, LVS_1.0).contains("192.168.3.3:80")).then_some(())
    });
    let pages = deployment.fetch_many(6);
    assert!(pages.iter().all(|page| page == LVS_2.0), "{pages:?}");

    let server = lvsmesh_tests::pages::WebServer::start(deployment.fleet.lab.node(RS_1.0), 80);
    deployment.web_servers.insert(RS_1.0.to_owned(), server);
    deployment.wait_until_ready();
    eventually("it serves again", Duration::from_secs(20), || {
        deployment.fetch_many(2).contains(&RS_1.0.to_owned()).then_some(())
    });
    assert_sorry_server_takes_over(&mut deployment);
}

/// Asserts that a sorry server serves while the pool's only real server is down.
fn assert_sorry_server_takes_over(deployment: &mut ReferenceDeployment) {
    /// Time until a dead real server is removed, as documented: `interval` + `retries` × `delay_before_retry` +
    /// (`retries` + 1) × `timeout`, plus one second for the log and the table.
    const MAX_REMOVAL_TIME: Duration = Duration::from_millis(500 + 200 + 2 * 1000 + 1000);

    let pools_and_services = format!(
        r"pools:
  - name: web
    real_servers: [{{ address: {}, port: 80 }}]
    check: {{ kind: tcp, interval: 500ms, timeout: 1s, retries: 1, delay_before_retry: 200ms }}
    sorry: spare
  - {{ name: spare, check: none, real_servers: [{{ address: {}, port: 80 }}] }}
services:
  - {{ name: web, vip: web, port: 80, scheduler: wlc, pool: web }}
",
        LVS_2.1, RS_1.1
    );
    let document = Document { pools_and_services, ..Document::vip_only() };
    // The sorry server would otherwise also be draining in the pool that it leaves.
    let _applied =
        deployment.fleet.ctl.apply(&document.to_yaml(), &["--drain", "0"]).expect_success();
    let wait_until_served_by = |deployment: &ReferenceDeployment, name: &str, timeout: Duration| {
        eventually(&format!("pages come from {name}"), timeout, || {
            let pages: Vec<_> = (0..4).filter_map(|_| deployment.fetch_once().ok()).collect();
            (pages == [name; 4]).then_some(())
        });
    };
    wait_until_served_by(deployment, LVS_2.0, Duration::from_secs(20));
    deployment.fleet.wait_for_status(
        "the sorry server is ready",
        Duration::from_secs(20),
        |status| {
            let sorry = status.services.first().and_then(|service| service.sorry.first());
            sorry.is_some_and(|it| it.reason.is_empty() && it.real_servers[0].reason.is_empty())
        },
    );

    drop(deployment.web_servers.remove(LVS_2.0));
    wait_until_served_by(deployment, RS_1.0, MAX_REMOVAL_TIME);
    let output = deployment.fleet.ctl.run(&["status"]);
    let expected = "on sorry pool spare: no real server of pool web accepts new connections";
    assert!(output.code == 3 && output.out.contains(expected), "{output:?}");

    let server = lvsmesh_tests::pages::WebServer::start(deployment.fleet.lab.node(LVS_2.0), 80);
    deployment.web_servers.insert(LVS_2.0.to_owned(), server);
    wait_until_served_by(deployment, LVS_2.0, Duration::from_secs(20));
}

#[test]
fn unconfigured_real_server_gets_no_traffic_and_status_gives_the_reason() {
    let deployment = ReferenceDeployment::start();
    // A sysctl write cannot be made to fail by replacing the file in /proc. Stop the agent instead, so that it cannot
    // confirm readiness.
    deployment.fleet.agent(RS_1.0).process().signal(nix::sys::signal::Signal::SIGSTOP);
    deployment.fleet.apply(&Document::reference("0s"));
    let status = deployment.fleet.wait_for_status(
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
    let output = deployment.fleet.ctl.run(&["status"]);
    assert!(output.out.contains(&waiting.reason), "lvsctl status says why:\n{}", output.out);
    deployment.fleet.wait_for_holder();
    assert!(!ipvsadm_listing(&deployment, LVS_1.0).contains("192.168.3.3:80"));
    let pages = deployment.fetch_many(4);
    assert!(pages.iter().all(|page| page == LVS_2.0), "{pages:?}");

    deployment.fleet.agent(RS_1.0).process().signal(nix::sys::signal::Signal::SIGCONT);
    deployment.wait_until_ready();
}

#[test]
fn vip_deleted_while_agent_is_stopped_is_restored_on_resume() {
    let deployment = ReferenceDeployment::start();
    deployment.apply_document("0s");
    let namespace = &deployment.fleet.lab.node(RS_1.0).namespace;
    // The stopped agent cannot repair the drift, so its next reconciliation must detect it.
    deployment.fleet.agent(RS_1.0).process().signal(nix::sys::signal::Signal::SIGSTOP);
    link::delete_address(namespace, "lo", VIP);
    deployment.fleet.agent(RS_1.0).process().signal(nix::sys::signal::Signal::SIGCONT);
    eventually("the address is back", Duration::from_secs(2), || {
        link::has_address(namespace, "lo", VIP).then_some(())
    });
    eventually("both serve again", Duration::from_secs(20), || {
        let pages: Vec<_> = (0..4).filter_map(|_| deployment.fetch_once().ok()).collect();
        let both = [LVS_2.0, RS_1.0].iter().all(|name| pages.iter().any(|page| page == name));
        (pages.len() == 4 && both).then_some(())
    });
}

#[test]
fn restarting_an_agent_touches_neither_table_nor_addresses() {
    let mut deployment = ReferenceDeployment::start();
    deployment.apply_document("50s");
    let _pages = deployment.fetch_many(2);
    for name in deployment.fleet.node_names() {
        let table = || {
            ipvsadm_listing(&deployment, LVS_1.0)
                .lines()
                .map(|line| line.split_whitespace().take(4).collect::<Vec<_>>().join(" "))
                .collect::<Vec<_>>()
        };
        let before = table();
        let holder = deployment.fleet.wait_for_holder();
        let monitor = Monitor::start(&deployment.fleet.lab.node(&name).namespace);
        deployment.fleet.agent_mut(&name).restart();
        deployment.fleet.wait_until_converged();
        deployment.wait_until_ready();
        assert_eq!(monitor.events_excluding(VIP), [], "{name}");
        let status = deployment.fleet.wait_for_status(
            "the restarted node counts",
            scaled(Duration::from_secs(10)),
            |status| status.node(&name).is_some_and(|node| node.reachable),
        );
        let table = ipvsadm_listing(&deployment, LVS_1.0)
            .lines()
            .map(|line| line.split_whitespace().take(4).collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>();
        if name == RS_1.0 {
            assert_eq!(status.node(&name).map(|node| node.operations), Some(0), "{name}");
            assert_eq!(deployment.fleet.wait_for_holder(), holder);
        }
        assert_eq!(table, before, "a pure director keeps its table");
    }
}
