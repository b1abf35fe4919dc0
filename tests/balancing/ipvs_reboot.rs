//! Real servers are drained, rebooted and lost behind two dedicated directors, while the VIPs move.

use std::iter::repeat_with;
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::lab::Lab;
use lvsmesh_tests::pages::{HttpClient, Request, WebServer};
use lvsmesh_tests::reference::HTTP_SERVICE;
use lvsmesh_tests::{Fleet, eventually, scaled};
use nix::sys::signal::Signal;

/// A real server without an agent.
const RS_2: (&str, std::net::Ipv4Addr) = ("rs-2", std::net::Ipv4Addr::new(192, 168, 3, 4));

/// Maximum time for the document's health check to detect an unresponsive real server.
const MAX_DETECTION_TIME: Duration = Duration::from_millis(2700);

fn document() -> Document {
    let pools_and_services = format!(
        "pools:
  - name: web
    real_servers: [{{ address: {}, port: 80 }}, {{ address: {}, port: 80 }}]
    check: {{ kind: tcp, interval: 500ms, timeout: 1s, retries: 1, delay_before_retry: 200ms }}
services:
  - {{ name: web, vip: web, port: 80, scheduler: rr, pool: web }}
",
        RS_1.1, RS_2.1
    );
    Document { pools_and_services, ..Document::vip_only() }
}

/// Configures the VIP and the ARP settings on the agentless real server, as an agent would.
fn configure_agentless_server(lab: &Lab) {
    let conf_dir = "/proc/sys/net/ipv4/conf/all";
    let script = format!(
        "echo 1 >{conf_dir}/arp_ignore; echo 2 >{conf_dir}/arp_announce; ip address add {VIP}/32 dev lo"
    );
    let mut command = Command::new("sh");
    command.args(["-ec", &script]);
    let status = lab.node(RS_2.0).namespace.run_inside(|| command.status()).expect("sh can be run");
    assert!(status.success());
}

/// Waits until the last 20 requests all succeeded and were answered by exactly `servers`.
fn wait_until_served_by(client: &HttpClient, servers: &[&str]) {
    eventually(&format!("pages come from {servers:?}"), Duration::from_secs(60), || {
        let requests = client.requests();
        let recent = requests.get(requests.len().checked_sub(20)?..)?;
        let has_answered = |name: &&str| recent.iter().any(|it| it.result.as_deref() == Ok(*name));
        let all_succeeded = recent.iter().all(|request| request.result.is_ok());
        (all_succeeded
            && [RS_1.0, RS_2.0].iter().all(|name| has_answered(name) == servers.contains(name)))
        .then_some(())
    });
}

fn failed_requests(requests: &[Request]) -> Vec<&Request> {
    requests.iter().filter(|request| request.result.is_err()).collect()
}

#[test]
fn drain_and_reboot_lose_no_request_and_dead_server_is_removed_in_time() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    let mut fleet =
        Fleet::start_on(lab, &Options { dedicated_directors: true, ..Options::default() });
    configure_agentless_server(&fleet.lab);
    let mut first = Some(WebServer::start(fleet.lab.node(RS_1.0), 80));
    let _second = WebServer::start(fleet.lab.node(RS_2.0), 80);
    fleet.apply(&document());
    fleet.wait_until_held_by(LVS_1.0);
    // The client retransmits a lost packet after one second.
    let timeout = scaled(Duration::from_secs(5));
    let client =
        HttpClient::start(fleet.client(), HTTP_SERVICE, scaled(Duration::from_millis(20)), timeout);
    let both = [RS_1.0, RS_2.0];
    wait_until_served_by(&client, &both);
    let first_request = client.requests().len();

    let move_to = |fleet: &Fleet, name: &str| {
        fleet.ctl.fail_over(&["--to", name]);
        fleet.wait_until_held_by(name);
    };
    let drain = |fleet: &Fleet, extra_arguments: &[&str], to: &str| {
        let arguments =
            [&["--timeout", "60s", "drain", RS_1.0, "--wait", "--deadline", "5m"], extra_arguments]
                .concat();
        std::thread::scope(|scope| {
            let drained = scope.spawn(|| fleet.ctl.run(&arguments).expect_success());
            move_to(fleet, to);
            let output = drained.join().expect("lvsctl has run");
            assert!(output.contains("192.168.3.3:80 gets no new connection"), "{output}");
        });
    };
    drain(&fleet, &["-m", "new kernel"], LVS_2.0);
    wait_until_served_by(&client, &[RS_2.0]);
    let _undrained = fleet.ctl.run(&["undrain", RS_1.0]).expect_success();
    wait_until_served_by(&client, &both);

    // The commands that `lvs-drain` runs at shutdown and at boot.
    drain(&fleet, &["--for-reboot"], LVS_1.0);
    wait_until_served_by(&client, &[RS_2.0]);
    drop(first.take());
    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    first = Some(WebServer::start(fleet.lab.node(RS_1.0), 80));
    fleet.agent_mut(RS_1.0).start();
    eventually("it takes itself back", Duration::from_secs(60), || {
        (fleet.ctl.run(&["undrain", RS_1.0, "--for-reboot"]).code == 0).then_some(())
    });
    wait_until_served_by(&client, &both);
    let requests = client.requests();
    assert_eq!(
        failed_requests(&requests[first_request..]).len(),
        0,
        "{:?}",
        failed_requests(&requests[first_request..])
    );

    let died_at = Instant::now();
    fleet.lab.unplug(RS_1.0);
    wait_until_served_by(&client, &[RS_2.0]);
    let requests = client.requests();
    let late = failed_requests(&requests)
        .into_iter()
        .filter(|it| it.started_at > died_at + scaled(MAX_DETECTION_TIME * 2));
    assert_eq!(late.count(), 0, "its check has noticed by then: {:?}", failed_requests(&requests));
    drop(first);
}

/// The first real server is removed from its pool and restored by a rollback. In each step the leader, which also holds
/// the VIPs, is killed.
#[test]
fn drained_removal_and_rollback_lose_no_request_when_leaders_are_killed() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    let mut fleet =
        Fleet::start_on(lab, &Options { dedicated_directors: true, ..Options::default() });
    configure_agentless_server(&fleet.lab);
    let _pages = [RS_1.0, RS_2.0].map(|name| WebServer::start(fleet.lab.node(name), 80));
    fleet.apply(&document());
    fleet.wait_until_held_by(LVS_1.0);
    let timeout = scaled(Duration::from_secs(10));
    let client =
        HttpClient::start(fleet.client(), HTTP_SERVICE, scaled(Duration::from_millis(20)), timeout);
    wait_until_served_by(&client, &[RS_1.0, RS_2.0]);
    let first_request = client.requests().len();

    let mut ctl = fleet.ctl.clone();
    // Use two agents that are not killed while lvsctl runs, because a busy machine may close a connection.
    ctl.endpoints = [RS_1, LVS_2].map(|(_, address)| format!("{address}:7400")).into();
    let before = document();
    let removed_entry = format!("{{ address: {}, port: 80 }}, ", RS_1.1);
    let after = Document {
        pools_and_services: before.pools_and_services.replace(&removed_entry, ""),
        ..before
    };
    let file = fleet.ctl.directory.join("after.yaml");
    std::fs::write(&file, after.to_yaml()).expect("the lab's directory is writable");
    let file = file.to_string_lossy().into_owned();
    let apply =
        ["apply", "-f", &file, "--drain", "20s", "--confirm-within", "1h", "--timeout", "1m"];
    // Without open connections the drain takes two seconds, which polling can miss.
    let connect = || TcpStream::connect(HTTP_SERVICE).expect("the service is up");
    let open: Vec<TcpStream> =
        fleet.client().namespace.run_inside(|| repeat_with(connect).take(8).collect());
    let applied = std::thread::scope(|scope| {
        let applied = scope.spawn(|| ctl.run(&apply));
        fleet.wait_for_status("it drains", Duration::from_secs(60), |status| status.revision > 1);
        fleet.kill(LVS_1.0);
        drop(open);
        applied.join().expect("lvsctl has run")
    });
    let output = applied.expect_success();
    assert!(output.contains("real server 192.168.3.3:80 removed"), "{output}");
    wait_until_served_by(&client, &[RS_2.0]);

    // The change is not confirmed, and the next leader is killed too.
    fleet.agent_mut(LVS_1.0).start();
    fleet.wait_until_held_by(LVS_2.0);
    let apply_with_deadline = ["apply", "-f", &file, "--confirm-within", "20s", "--timeout", "1m"];
    let _renewed = ctl.run(&apply_with_deadline).expect_success();
    fleet.kill(LVS_2.0);
    wait_until_served_by(&client, &[RS_1.0, RS_2.0]);
    let requests = client.requests();
    assert_eq!(
        failed_requests(&requests[first_request..]).len(),
        0,
        "{:?}",
        failed_requests(&requests[first_request..])
    );
    let history = fleet.ctl.run(&["history"]).expect_success();
    assert!(history.contains("revision 2 was rolled back: it was not confirmed"), "{history}");
}
