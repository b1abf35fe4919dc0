//! Health check results reach the kernel: a failed real server stays in the table with weight 0, and a recovered one
//! goes through slow start.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pages::{HttpClient, WebServer};
use lvsmesh_tests::reference::{HTTP_SERVICE, ReferenceDeployment, http_timeout};
use lvsmesh_tests::{Fleet, Lab, eventually, link, scaled};

const AGENTLESS_SERVER: (&str, Ipv4Addr) = ("bare", Ipv4Addr::new(192, 168, 3, 4));

/// Maximum time for the reference deployment's health check to detect an unresponsive real server.
const MAX_DETECTION_TIME: Duration = Duration::from_millis(2700);

fn kernel_weight_of_rs_1(fleet: &Fleet, director: &str) -> Option<u32> {
    let table = fleet.ctl.run(&["ipvs", "list", "--node", director]).out;
    let line = table.lines().find(|line| line.contains("192.168.3.3:80"))?;
    line.split_whitespace().nth(3)?.parse().ok()
}

#[test]
fn command_check_sets_dynamic_weight_on_every_director() {
    Lab::require_ipvs();
    let lab = reference_lab();
    let file = lab.directory("files").join("status");
    let set_exit_status = |status: &str| std::fs::write(&file, status).unwrap();
    let extra_config = format!(
        "[checks]\nuser = 'root'\ncommands.load = ['/bin/sh', '-c', 'read n <$0; exit $n', {file:?}]\n"
    );
    let fleet = Fleet::start_on(
        lab,
        &Options { dedicated_directors: true, extra_config, ..Options::default() },
    );
    let apply = |runner: &str| {
        let document = Document::reference("0s");
        let check = format!("kind: command, command: load, dynamic: true, by: {runner}");
        // A standby that is in the pool would have no IPVS table.
        let without_lvs_2 = document
            .pools_and_services
            .replace(&LVS_2.1.to_string(), &AGENTLESS_SERVER.1.to_string());
        fleet.apply(&Document {
            pools_and_services: without_lvs_2.replace("kind: tcp", &check),
            ..document
        });
    };
    for (runner, status, expected) in [
        ("director", "12", Some(10)),
        ("director", "0", Some(3)),
        ("director", "1", None),
        ("agent", "7", Some(5)),
    ] {
        set_exit_status(status);
        apply(runner);
        eventually(&format!("status {status} gives {expected:?}"), Duration::from_secs(20), || {
            [LVS_1.0, LVS_2.0]
                .iter()
                .all(|name| kernel_weight_of_rs_1(&fleet, name) == expected)
                .then_some(())
        });
    }
    let output = fleet.ctl.run(&["explain", "web", RS_1.0]).out;
    assert!(output.contains("5, from the exit status of its health check"), "{output}");
}

#[test]
fn failed_real_server_gets_weight_0_and_recovers_with_slow_start() {
    let mut deployment = ReferenceDeployment::start();
    let document = Document::reference("0s");
    let pool_settings = "    on_failure: drain\n    slow_start: 30s\n    check:";
    let pools_and_services = document.pools_and_services.replacen("    check:", pool_settings, 1);
    assert_ne!(pools_and_services, document.pools_and_services, "its pool has a check");
    deployment.fleet.apply(&Document { pools_and_services, ..document });
    let _served = deployment.wait_until_ready();
    deployment.fleet.wait_until_held_by(LVS_1.0);

    let wait_for_weight =
        |deployment: &ReferenceDeployment, description: &str, predicate: &dyn Fn(u32) -> bool| {
            eventually(description, Duration::from_secs(60), || {
                kernel_weight_of_rs_1(&deployment.fleet, LVS_1.0).filter(|it| predicate(*it))
            })
        };
    // Slow start scales the document's weight by ten, so that the weight can rise in tenths.
    wait_for_weight(&deployment, "the whole weight", &|weight| weight == 30);
    drop(deployment.web_servers.remove(RS_1.0));
    wait_for_weight(&deployment, "no new connections", &|weight| weight == 0);
    // A server that was only suspect returns without slow start.
    eventually("it is down", Duration::from_secs(60), || {
        deployment
            .fleet
            .ctl
            .run(&["events", "-o", "json"])
            .out
            .contains("real-server-down")
            .then_some(())
    });
    let restarted_server = WebServer::start(deployment.fleet.lab.node(RS_1.0), 80);
    deployment.web_servers.insert(RS_1.0.to_owned(), restarted_server);
    wait_for_weight(&deployment, "a part of the weight", &|weight| (1..30).contains(&weight));
    wait_for_weight(&deployment, "the whole weight again", &|weight| weight == 30);
}

#[test]
fn check_through_vip_detects_missing_vip_on_agentless_server() {
    Lab::require_ipvs();
    let options = Options { without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, CLIENT, AGENTLESS_SERVER]), &options);
    let agentless = fleet.lab.node(AGENTLESS_SERVER.0);
    agentless.namespace.run_inside(|| {
        for (name, value) in [("arp_ignore", "1"), ("arp_announce", "2")] {
            std::fs::write(format!("/proc/sys/net/ipv4/conf/all/{name}"), value).unwrap();
        }
    });
    link::add_address(&agentless.namespace, "lo", VIP);
    let _pages =
        [AGENTLESS_SERVER.0, LVS_2.0].map(|name| WebServer::start(fleet.lab.node(name), 80));
    let document = Document::reference("0s");
    let rest =
        document.pools_and_services.replace(&RS_1.1.to_string(), &AGENTLESS_SERVER.1.to_string());
    let pools_and_services = rest.replace("kind: tcp", "kind: http, through: vip");
    assert!(
        pools_and_services.contains("through: vip")
            && pools_and_services.contains(&AGENTLESS_SERVER.1.to_string())
    );
    fleet.apply(&Document { pools_and_services, ..document });
    fleet.wait_until_held_by(LVS_1.0);

    let client = HttpClient::start(
        fleet.client(),
        HTTP_SERVICE,
        scaled(Duration::from_millis(20)),
        http_timeout(),
    );
    // Waits until the last 40 requests all succeeded and were answered by exactly the given servers.
    let wait_until_served_by = |servers: &[&str]| {
        eventually(&format!("pages come from {servers:?}"), Duration::from_secs(60), || {
            let requests = client.requests();
            let recent = requests.get(requests.len().checked_sub(40)?..)?;
            let has_answered =
                |name: &&str| recent.iter().any(|request| request.result.as_deref() == Ok(*name));
            let all_succeeded = recent.iter().all(|request| request.result.is_ok());
            (all_succeeded
                && [AGENTLESS_SERVER.0, LVS_2.0]
                    .iter()
                    .all(|name| has_answered(name) == servers.contains(name)))
            .then_some(())
        });
    };
    wait_until_served_by(&[AGENTLESS_SERVER.0, LVS_2.0]);
    link::delete_address(&agentless.namespace, "lo", VIP);
    let deleted_at = Instant::now();
    wait_until_served_by(&[LVS_2.0]);
    let failed = client.requests().into_iter().filter(|request| request.result.is_err());
    let late =
        failed.filter(|request| request.started_at > deleted_at + scaled(MAX_DETECTION_TIME * 2));
    assert_eq!(late.count(), 0, "its check has noticed by then");
    let output = fleet.ctl.run(&["status"]).out;
    assert!(output.contains("through the VIP: http://192.168.3.100:80/: no response"), "{output}");
    let restored_at = Instant::now();
    link::add_address(&agentless.namespace, "lo", VIP);
    wait_until_served_by(&[AGENTLESS_SERVER.0, LVS_2.0]);
    let failed = client.requests().into_iter().filter(|request| request.result.is_err());
    assert_eq!(
        failed.filter(|request| request.started_at > restored_at).count(),
        0,
        "it came back in order"
    );
}
