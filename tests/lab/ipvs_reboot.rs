//! Real servers are drained, rebooted and lost behind two directors that serve nothing themselves, while the VIPs move.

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

/// What the check below takes at most to notice that nobody answers.
const BOUND: Duration = Duration::from_millis(2700);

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

/// What the agent does elsewhere.
fn set_up(lab: &Lab) {
    let all = "/proc/sys/net/ipv4/conf/all";
    let script = format!(
        "echo 1 >{all}/arp_ignore; echo 2 >{all}/arp_announce; ip address add {VIP}/32 dev lo"
    );
    let mut command = Command::new("sh");
    command.args(["-ec", &script]);
    let done = lab.node(RS_2.0).namespace.run_inside(|| command.status()).expect("sh can be run");
    assert!(done.success());
}

/// Waits until the last pages came from these alone.
fn served(client: &HttpClient, by: &[&str]) {
    eventually(&format!("pages come from {by:?}"), Duration::from_secs(60), || {
        let requests = client.requests();
        let last = requests.get(requests.len().checked_sub(20)?..)?;
        let seen = |name: &&str| last.iter().any(|it| it.result.as_deref() == Ok(*name));
        let fine = last.iter().all(|request| request.result.is_ok());
        (fine && [RS_1.0, RS_2.0].iter().all(|name| seen(name) == by.contains(name))).then_some(())
    });
}

fn failed(requests: &[Request]) -> Vec<&Request> {
    requests.iter().filter(|request| request.result.is_err()).collect()
}

#[test]
fn drains_and_reboots_lose_no_request_though_the_vips_move_and_a_dead_machine_only_for_a_while() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    let mut fleet =
        Fleet::start_on(lab, &Options { dedicated_directors: true, ..Options::default() });
    set_up(&fleet.lab);
    let mut first = Some(WebServer::start(fleet.lab.node(RS_1.0), 80));
    let _second = WebServer::start(fleet.lab.node(RS_2.0), 80);
    fleet.apply(&document());
    fleet.wait_until_held_by(LVS_1.0);
    // A client that has lost a packet sends it again after a second.
    let patience = scaled(Duration::from_secs(5));
    let client = HttpClient::start(
        fleet.client(),
        HTTP_SERVICE,
        scaled(Duration::from_millis(20)),
        patience,
    );
    let both = [RS_1.0, RS_2.0];
    served(&client, &both);
    let begun = client.requests().len();

    let move_to = |fleet: &Fleet, name: &str| {
        eventually("the VIPs move", Duration::from_secs(30), || {
            (fleet.ctl.run(&["failover", "--to", name]).code == 0).then_some(())
        });
        fleet.wait_until_held_by(name);
    };
    let drain = |fleet: &Fleet, more: &[&str], to: &str| {
        let arguments =
            [&["--timeout", "60s", "drain", RS_1.0, "--wait", "--deadline", "5m"], more].concat();
        std::thread::scope(|scope| {
            let drained = scope.spawn(|| fleet.ctl.run(&arguments).expect_success());
            move_to(fleet, to);
            let said = drained.join().expect("lvsctl has run");
            assert!(said.contains("192.168.3.3:80 gets no new connection"), "{said}");
        });
    };
    drain(&fleet, &["-m", "new kernel"], LVS_2.0);
    served(&client, &[RS_2.0]);
    let _back = fleet.ctl.run(&["undrain", RS_1.0]).expect_success();
    served(&client, &both);

    // What `lvs-drain` does when the machine goes down, and when it is back.
    drain(&fleet, &["--for-reboot"], LVS_1.0);
    served(&client, &[RS_2.0]);
    drop(first.take());
    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    first = Some(WebServer::start(fleet.lab.node(RS_1.0), 80));
    fleet.agent_mut(RS_1.0).start();
    eventually("it takes itself back", Duration::from_secs(60), || {
        (fleet.ctl.run(&["undrain", RS_1.0, "--for-reboot"]).code == 0).then_some(())
    });
    served(&client, &both);
    let requests = client.requests();
    assert_eq!(failed(&requests[begun..]).len(), 0, "{:?}", failed(&requests[begun..]));

    let died = Instant::now();
    fleet.lab.unplug(RS_1.0);
    served(&client, &[RS_2.0]);
    let requests = client.requests();
    let late = failed(&requests).into_iter().filter(|it| it.started_at > died + scaled(BOUND * 2));
    assert_eq!(late.count(), 0, "its check has noticed by then: {:?}", failed(&requests));
    drop(first);
}

/// The first real server leaves its pool, and comes back, while each step loses its leader, who holds the VIPs besides.
#[test]
fn a_change_that_drains_first_is_whole_and_loses_no_request_though_its_leaders_are_killed() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    let mut fleet =
        Fleet::start_on(lab, &Options { dedicated_directors: true, ..Options::default() });
    set_up(&fleet.lab);
    let _pages = [RS_1.0, RS_2.0].map(|name| WebServer::start(fleet.lab.node(name), 80));
    fleet.apply(&document());
    fleet.wait_until_held_by(LVS_1.0);
    let patience = scaled(Duration::from_secs(10));
    let client = HttpClient::start(
        fleet.client(),
        HTTP_SERVICE,
        scaled(Duration::from_millis(20)),
        patience,
    );
    served(&client, &[RS_1.0, RS_2.0]);
    let begun = client.requests().len();

    let mut ctl = fleet.ctl.clone();
    // Whom nobody kills while lvsctl runs; a busy machine may close a connection.
    ctl.endpoints = [RS_1, LVS_2].map(|(_, address)| format!("{address}:7400")).into();
    let before = document();
    let leaves = format!("{{ address: {}, port: 80 }}, ", RS_1.1);
    let after =
        Document { pools_and_services: before.pools_and_services.replace(&leaves, ""), ..before };
    let file = fleet.ctl.directory.join("after.yaml");
    std::fs::write(&file, after.to_yaml()).expect("the lab's directory is writable");
    let file = file.to_string_lossy().into_owned();
    let apply =
        ["apply", "-f", &file, "--drain", "2m", "--confirm-within", "1h", "--timeout", "1m"];
    // Without open connections the drain takes two seconds, which polling can miss.
    let connect = || TcpStream::connect(HTTP_SERVICE).expect("the service is up");
    let open: Vec<TcpStream> =
        fleet.client().namespace.run_inside(|| repeat_with(connect).take(8).collect());
    let applied = std::thread::scope(|scope| {
        let applied = scope.spawn(|| ctl.run(&apply));
        let status = fleet
            .wait_for_status("it drains", Duration::from_secs(60), |status| status.revision > 1);
        assert_eq!(status.revision, 2, "the drain did not wait for open connections");
        fleet.kill(LVS_1.0);
        drop(open);
        applied.join().expect("lvsctl has run")
    });
    let said = applied.expect_success();
    assert!(said.contains("real server 192.168.3.3:80 removed"), "{said}");
    served(&client, &[RS_2.0]);

    // Nobody confirms, and the next leader goes, too.
    fleet.agent_mut(LVS_1.0).start();
    fleet.wait_until_held_by(LVS_2.0);
    let within = ["apply", "-f", &file, "--confirm-within", "20s", "--timeout", "1m"];
    let _renewed = ctl.run(&within).expect_success();
    fleet.kill(LVS_2.0);
    served(&client, &[RS_1.0, RS_2.0]);
    let requests = client.requests();
    assert_eq!(failed(&requests[begun..]).len(), 0, "{:?}", failed(&requests[begun..]));
    let history = fleet.ctl.run(&["history"]).expect_success();
    for told in [
        "draining 1 real server before its removal",
        "revision 3 was rolled back: it was not confirmed",
    ] {
        assert!(history.contains(told), "no {told} in {history}");
    }
}
