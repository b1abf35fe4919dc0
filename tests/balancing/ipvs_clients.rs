//! The example clients of `docs/reference/grpc.md`, which `tests/clients` builds from the package.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::disk::delay_syncs;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::pages::{WebServer, fetch_server_name};
use lvsmesh_tests::process::Process;
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::{Lab, eventually, timing};
use nix::sys::signal::Signal;

use crate::markdown::{fenced_blocks, section};

const PAGE: &str = include_str!("../../docs/reference/grpc.md");
const BUILD_DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/clients");
const TIMEOUT: Duration = Duration::from_secs(60);

/// A command of the page, and the output that the page shows for it.
struct Example {
    arguments: String,
    output: String,
}

impl Example {
    fn under(heading: &str) -> Self {
        let block = fenced_blocks(section(PAGE, heading).expect(heading), Some("text")).remove(0);
        let (command, output) = block.split_once('\n').expect("a whole line");
        let arguments = command.strip_prefix("$ ./client ").expect("it runs the client");
        Self { arguments: arguments.to_owned(), output: output.to_owned() }
    }
}

/// One of the clients, with its credentials, and a fleet that serves two real servers in turn.
struct Session {
    program: Vec<PathBuf>,
    directory: PathBuf,
    started_count: usize,
    _web_servers: [WebServer; 2],
    fleet: Fleet,
}

impl Session {
    fn start(program: &[&str]) -> Self {
        Lab::require_ipvs();
        let options = Options {
            dedicated_directors: true,
            extra_real_servers: &[RS_2.0],
            ..Options::default()
        };
        let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]), &options);
        let web_servers = [RS_1.0, RS_2.0].map(|name| WebServer::start(fleet.lab.node(name), 80));
        let pools_and_services = format!(
            "pools:
  - name: web
    check: {{ kind: http }}
    real_servers: [{{ address: {}, port: 80 }}, {{ address: {}, port: 80 }}]
services: [{{ name: web, vip: web, port: 80, scheduler: rr, forwarding: dr, pool: web }}]",
            RS_1.1, RS_2.1
        );
        fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
        fleet.wait_until_held_by(LVS_1.0);
        eventually("all is well", TIMEOUT, || {
            let status = fleet.ctl.run(&["status"]).out;
            (status.starts_with("SERVING") && status.contains("2/2 ready")).then_some(())
        });
        fleet.wait_until_converged();

        let directory = fleet.lab.directory(CLIENT.0);
        fleet.ca.issue_operator(&directory, "deployer").copy_to(&directory.join("deployer"));
        let program = program.iter().map(|it| Path::new(BUILD_DIRECTORY).join(it)).collect();
        Self { program, directory, started_count: 0, _web_servers: web_servers, fleet }
    }

    fn spawn(&mut self, arguments: &str) -> Process {
        self.started_count += 1;
        let log = self.directory.join(format!("client-{}.log", self.started_count));
        let mut command = Command::new(&self.program[0]);
        command.args(&self.program[1..]).args(arguments.split(' ')).current_dir(&self.directory);
        Process::start(&self.fleet.client().namespace, "client", &mut command, &log)
            .expect("tests/clients has built it")
    }

    fn assert_prints_the_example(&mut self, heading: &str) {
        let example = Example::under(heading);
        assert_eq!(successful_output(self.spawn(&example.arguments)), example.output);
    }

    fn assert_drain_waits_for_a_connection(&mut self) {
        let namespace = self.fleet.client().namespace.clone();
        // Round robin gives one connection to each server.
        let connections = [(); 2].map(|()| {
            namespace.run_inside(|| TcpStream::connect(HTTP_SERVICE)).expect("the VIP is served")
        });
        let example = Example::under("## Drain a real server");
        let mut drain = self.spawn(&example.arguments);
        self.fleet.wait_for_status("the drain", TIMEOUT, |status| status.services[0].ready == 1);
        timing::assert_no_fault_for("the client waits", Duration::from_secs(4), || {
            drain.try_wait().map(|_| drain.output())
        });
        let pages = connections.map(|mut connection| {
            let mut page = String::new();
            connection.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("it is still open");
            connection.read_to_string(&mut page).expect("it is still open");
            page
        });
        assert!(pages.concat().contains(RS_1.0), "{pages:?}");
        assert_eq!(successful_output(drain), example.output);
        for _ in 0..2 {
            let server = namespace.run_inside(|| fetch_server_name(HTTP_SERVICE, http_timeout()));
            assert_eq!(server.expect("the other server works"), RS_2.0);
        }
    }

    /// Without `expected_revision`, the later change would undo the earlier one.
    fn assert_concurrent_changes_both_stand(&mut self) {
        // Both clients read the same revision, because the first change takes long to commit.
        let slow_log = delay_syncs(self.fleet.agent(LVS_1.0), Duration::from_millis(400));
        let changes = [(RS_1.1, 7), (RS_2.1, 8)].map(|(address, weight)| {
            self.spawn(&format!("deployer {}:7400 weight web {address} {weight}", LVS_1.1))
        });
        for change in changes {
            successful_output(change);
        }
        drop(slow_log);
        let document = self.fleet.ctl.run(&["get"]).expect_success();
        assert!(document.contains("weight: 7") && document.contains("weight: 8"), "{document}");
    }

    fn assert_events_survive_restarts(&mut self) {
        let watch = self.spawn(&Example::under("## Watch events and the status").arguments);
        let wait_for_drains = |count: usize| {
            eventually(&format!("{count} drains"), TIMEOUT, || {
                let output = watch.output();
                let drains = output.lines().filter(|it| it.split(' ').nth(1) == Some("drained"));
                (drains.count() == count).then_some(output)
            })
        };
        let mut output = wait_for_drains(1);
        // The watch is at the first agent, and then at the second.
        for (name, count) in [(LVS_1.0, 2), (LVS_2.0, 3)] {
            self.fleet.agent_mut(name).stop_with(Signal::SIGTERM);
            self.fleet.agent_mut(name).start();
            self.fleet.wait_until_converged();
            // The first drain is the example client's, so ending it needs consent.
            let _ended = self.fleet.ctl.run(&["undrain", RS_1.0, "--yes"]).expect_success();
            let _drained = self.fleet.ctl.run(&["drain", RS_1.0]).expect_success();
            output = wait_for_drains(count);
        }
        let numbers: Vec<usize> =
            output.lines().filter_map(|line| line.split(' ').next()?.parse().ok()).collect();
        assert_eq!(numbers, Vec::from_iter(1..=numbers.len()), "{output}");
        assert!(output.matches("reconnecting").count() >= 2, "{output}");
    }

    fn follow_the_page(mut self) {
        self.assert_prints_the_example("## Connect");
        self.assert_drain_waits_for_a_connection();
        self.assert_prints_the_example("## Change the document");
        self.assert_concurrent_changes_both_stand();
        self.assert_events_survive_restarts();
    }
}

#[track_caller]
fn successful_output(mut client: Process) -> String {
    let status = client.wait(timing::scaled(TIMEOUT));
    assert!(status.success(), "{}", client.output());
    client.output()
}

#[test]
fn python_client_follows_the_page() {
    Session::start(&["venv/bin/python", "client.py"]).follow_the_page();
}

#[test]
fn go_client_follows_the_page() {
    Session::start(&["client"]).follow_the_page();
}
