//! The deployments of `docs/guides/changes.md` fail no request under a steady load.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::pages::{HttpClient, WebServer, fetch_server_name};
use lvsmesh_tests::peers::Etcd;
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::{Lab, eventually};

use crate::markdown::{fenced_blocks, section};

const TIMEOUT: Duration = Duration::from_secs(60);

fn guide_block(heading: &str, language: &str) -> String {
    let text = section(include_str!("../../docs/guides/changes.md"), heading).expect(heading);
    fenced_blocks(text, Some(language)).remove(0)
}

fn start_fleet() -> Fleet {
    Lab::require_ipvs();
    let options =
        Options { dedicated_directors: true, extra_real_servers: &[RS_2.0], ..Options::default() };
    Fleet::start_on(Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]), &options)
}

/// Serves the pool `web` with direct routing, and starts the load once that works.
fn serve_under_load(fleet: &Fleet, pools: &str) -> HttpClient {
    let service = "{ name: web, vip: web, port: 80, scheduler: rr, forwarding: dr, pool: web }";
    fleet.apply(&Document {
        pools_and_services: format!("{pools}\nservices: [{service}]"),
        ..Document::vip_only()
    });
    fleet.wait_until_held_by(LVS_1.0);
    fleet.wait_for_status("all servers are ready", TIMEOUT, |status| {
        status.services.iter().any(|it| it.ready > 0 && it.ready == it.total)
    });
    eventually("the first page", TIMEOUT, || {
        fleet.client().namespace.run_inside(|| fetch_server_name(HTTP_SERVICE, http_timeout())).ok()
    });
    HttpClient::start(fleet.client(), HTTP_SERVICE, Duration::from_millis(50), http_timeout())
}

/// Starts a shell on the client's machine, in which `lvsctl` reaches the fleet.
fn start_shell(fleet: &Fleet, script: &str) -> Child {
    let lvsctl = fleet.ctl.command(&[]);
    let mut shell = Command::new("timeout");
    let script =
        format!("lvsctl=(\"$0\" \"$@\"); lvsctl() {{ \"${{lvsctl[@]}}\" \"$@\"; }}\n{script}");
    shell.args(["300", "bash", "-ec", &script]).arg(lvsctl.get_program()).args(lvsctl.get_args());
    shell.stdin(Stdio::piped()).stdout(Stdio::piped());
    fleet.client().namespace.run_inside(|| shell.spawn()).expect("bash can be started")
}

/// Waits for a new page from `server`, and asserts that no request has failed so far.
fn assert_served_without_loss(client: &HttpClient, server: &str) {
    let known = client.requests().len();
    eventually(&format!("a page from {server}"), TIMEOUT, || {
        client.requests()[known..].iter().any(|it| it.result.as_deref() == Ok(server)).then_some(())
    });
    let failures: Vec<String> =
        client.requests().into_iter().filter_map(|it| it.result.err()).collect();
    assert_eq!(failures, [""; 0], "of {known} requests");
}

#[test]
fn rolling_deployment_of_a_slow_application_fails_no_request() {
    let fleet = start_fleet();
    let start_application = |name: &str| WebServer::start(fleet.lab.node(name), 80);
    let mut applications =
        BTreeMap::from([RS_1.0, RS_2.0].map(|it| (it.to_owned(), start_application(it))));
    let pools = format!(
        "pools:
  - name: web
    suspect: false
    check: {{ kind: http, interval: 1s, retries: 5, delay_before_retry: 1s }}
    real_servers: [{{ address: {}, port: 80 }}, {{ address: {}, port: 80 }}]",
        RS_1.1, RS_2.1
    );
    let client = serve_under_load(&fleet, &pools);

    let ssh = r#"ssh() { echo "restart $1"; read -r; }"#;
    let mut shell =
        start_shell(&fleet, &format!("{ssh}\n{}", guide_block("## Rolling deployment", "sh")));
    // The first server is back before its check's retries run out. The second is marked down.
    let mut start_times = [3, 9].map(Duration::from_secs).into_iter();
    for line in BufReader::new(shell.stdout.take().unwrap()).lines().map(Result::unwrap) {
        let Some(name) = line.strip_prefix("restart ") else { continue };
        applications.remove(name);
        writeln!(shell.stdin.as_ref().unwrap()).unwrap();
        sleep(start_times.next().unwrap());
        applications.insert(name.to_owned(), start_application(name));
    }
    assert!(shell.wait().unwrap().success() && start_times.next().is_none());
    assert_served_without_loss(&client, RS_2.0);

    // An application that never starts.
    let _drained = fleet.ctl.run(&["drain", RS_2.0, "--wait"]).expect_success();
    applications.remove(RS_2.0);
    let waited = fleet.ctl.run(&["undrain", RS_2.0, "--wait", "--deadline", "2s"]);
    assert!(waited.code == 8 && waited.err.contains("refused"), "{waited:?}");
    fleet.wait_for_status("the server is down", TIMEOUT, |it| {
        !it.services[0].real_servers[1].serving
    });
    let output = fleet.ctl.run(&["undrain", RS_2.0]).expect_success();
    assert!(
        output.contains("no longer drained, but is not ready") && output.contains("refused"),
        "{output}"
    );
    assert_served_without_loss(&client, RS_1.0);
}

#[test]
fn ten_blue_green_switches_through_etcd_fail_no_request() {
    const HEADING: &str = "## Blue/green deployment";
    let fleet = start_fleet();
    let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "etcd");
    let etcd = Etcd::start_without_auth(&fleet.lab, fleet.client(), &certificate);
    let (mut old, mut new) = (RS_1, RS_2);
    let mut application = WebServer::start(fleet.lab.node(old.0), 80);
    etcd.etcdctl(&["put", "/web/live", &format!(r#"{{"targets": ["{}:80"]}}"#, old.1)]);
    let client = serve_under_load(
        &fleet,
        &guide_block(HEADING, "yaml").replace("192.168.3.9", &CLIENT.1.to_string()),
    );

    for round in 0..10 {
        let variables = format!(
            "export ETCDCTL_ENDPOINTS=http://{}:2379; old={} new={}",
            CLIENT.1, old.1, new.1
        );
        let mut shell =
            start_shell(&fleet, &format!("{variables}\n{}", guide_block(HEADING, "sh")));
        // In some rounds, the new application starts only after the switch.
        if round % 3 == 0 {
            fleet.wait_for_status("the pool has both servers", TIMEOUT, |it| {
                it.services[0].total == 2
            });
            assert_served_without_loss(&client, old.0);
        }
        let started = WebServer::start(fleet.lab.node(new.0), 80);
        assert!(shell.wait().unwrap().success());
        drop(std::mem::replace(&mut application, started));
        assert_served_without_loss(&client, new.0);
        (old, new) = (new, old);
    }
}
