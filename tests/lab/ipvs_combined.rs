//! Schedulers, protocols, persistence and slow start, each with an operation, under traffic from many client addresses. No new client is refused.
//!
//! `core/src/kernel_planner/tests/combined.rs` has every pair of features.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, RS_2, Software};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{eventually, pace};
use socket2::{Domain, Socket, Type};

const CLIENTS: std::ops::Range<u8> = 200..224;
const PATIENCE: Duration = Duration::from_secs(60);
const BOTH: &[&str] = &[RS_1.0, RS_2.0];

/// What takes rs-2 out, and brings it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Drain,
    Discovery,
    /// rs-1 is its sorry server, and it is drained.
    Sorry,
    /// `apply --drain --confirm-within`, and nobody confirms.
    Rollback,
    /// The VIPs move while it is drained.
    Failover,
    /// Its check fails, with `on_failure: drain`.
    Failure,
}

/// Scheduler, protocol, persistence, slow start.
type Scenario = (&'static str, &'static str, bool, bool, Operation);

const SCENARIOS: [Scenario; 12] = [
    ("sh", "tcp", false, true, Operation::Drain),
    ("rr", "udp", false, false, Operation::Failure),
    ("mh", "udp", true, false, Operation::Drain),
    ("sh", "udp", false, false, Operation::Discovery),
    ("wlc", "tcp", true, true, Operation::Discovery),
    ("mh", "tcp", false, true, Operation::Sorry),
    ("wrr", "udp", false, false, Operation::Sorry),
    ("sh", "tcp", true, false, Operation::Rollback),
    ("mh", "udp", false, true, Operation::Rollback),
    ("mh", "tcp", false, false, Operation::Failover),
    ("wrr", "udp", true, true, Operation::Failover),
    ("sh", "tcp", true, true, Operation::Failure),
];

/// One scenario's service, on a port of its own.
struct Service<'a> {
    cluster: &'a Cluster,
    ctl: Lvsctl,
    scenario: Scenario,
    port: u16,
}

impl Service<'_> {
    /// Has both real servers answer with their names.
    fn listen(&self) {
        for (name, _) in [RS_1, RS_2] {
            let namespace = &self.cluster.lab.node(name).namespace;
            let at = (VIP, self.port);
            let tcp = namespace.run_inside(|| TcpListener::bind(at)).expect("the port is free");
            let udp = namespace.run_inside(|| UdpSocket::bind(at)).expect("the port is free");
            std::thread::spawn(move || {
                tcp.incoming().flatten().for_each(|mut it| drop(it.write_all(name.as_bytes())));
            });
            std::thread::spawn(move || {
                while let Ok((_, from)) = udp.recv_from(&mut [0]) {
                    drop(udp.send_to(name.as_bytes(), from));
                }
            });
        }
    }

    fn document(&self, members: &[(&str, Ipv4Addr)], check_port: u16) -> String {
        let ((scheduler, protocol, persistent, slow, operation), port) = (self.scenario, self.port);
        let listed = |members: &[(&str, Ipv4Addr)]| {
            let all = members
                .iter()
                .map(|(_, at)| format!("{{ address: {at}, port: {port}, weight: 30 }}"));
            format!("real_servers: [{}]", all.collect::<Vec<_>>().join(", "))
        };
        let pool = match operation {
            Operation::Discovery => {
                let targets: Vec<String> =
                    members.iter().map(|(_, at)| format!("{at}:{port}")).collect();
                let file = self.cluster.lab.root().join(format!("{port}.json"));
                let next = file.with_extension("next");
                std::fs::write(&next, format!(r#"[{{"targets": {targets:?}}}]"#))
                    .expect("the lab's directory is writable");
                std::fs::rename(next, &file).expect("the same");
                format!("discovery: {{ file: {{ path: {} }}, drain: 3s }}", file.display())
            }
            Operation::Sorry => format!("{}, sorry: sorry", listed(&[RS_2])),
            Operation::Failure => format!("{}, on_failure: drain", listed(members)),
            Operation::Drain | Operation::Rollback | Operation::Failover => listed(members),
        };
        let slow = if slow { ", slow_start: 5s" } else { "" };
        let persistence = if persistent { ", persistence: 1s" } else { "" };
        let check =
            format!("{{ kind: tcp, port: {check_port}, interval: 1s, timeout: 5s, retries: 0 }}");
        let pools_and_services = format!(
            "services: [{{ name: s{port}, vip: web, port: {port}, protocol: {protocol}, scheduler: {scheduler}, pool: p{port}{persistence} }}]
pools: [{{ name: p{port}, {pool}, check: {check}{slow} }}, {{ name: sorry, {} }}]\n",
            listed(&[RS_1])
        );
        let mut document = Document { pools_and_services, ..self.cluster.document() };
        document.extra_fleet_keys += match operation {
            _ if protocol == "udp" => "",
            // By default, a failover resets the connections that are open at that moment.
            Operation::Failover => ", ipvs: { connections: keep }",
            // By default, IPVS drops a SYN from a port whose last connection went to a server that has been removed.
            Operation::Discovery | Operation::Sorry | Operation::Rollback => {
                ", ipvs: { sysctls: { values: [{ name: expire_nodest_conn, value: 1 }] } }"
            }
            Operation::Drain | Operation::Failure => "",
        };
        document.to_yaml()
    }

    /// The name that a new TCP connection from that address gets.
    fn connect(&self, client: SocketAddr) -> std::io::Result<[u8; 4]> {
        let (patience, mut name) = (pace::scaled(Duration::from_secs(10)), [0; 4]);
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&client.into())?;
        socket.connect_timeout(&SocketAddr::from((VIP, self.port)).into(), patience)?;
        socket.set_read_timeout(Some(patience))?;
        TcpStream::from(socket).read_exact(&mut name)?;
        Ok(name)
    }

    /// Who answers a client. A lost packet is sent again, as clients do. Port 0 makes a new flow.
    fn ask(&self, client: SocketAddr) -> std::io::Result<String> {
        let (to, mut name) = (SocketAddr::from((VIP, self.port)), [0; 4]);
        let patience = pace::scaled(Duration::from_secs(1));
        if self.scenario.1 == "tcp" {
            name = self.connect(SocketAddr::new(client.ip(), 0))?;
        } else {
            let socket = UdpSocket::bind(client)?;
            socket.connect(to)?;
            socket.set_read_timeout(Some(patience))?;
            let mut tries = (0..5).map(|_| socket.send(b"?").and_then(|_| socket.recv(&mut name)));
            let lost = |it: &std::io::Result<usize>| {
                it.as_ref().is_err_and(|it| it.kind() == std::io::ErrorKind::WouldBlock)
            };
            tries
                .find(|it| !lost(it))
                .unwrap_or_else(|| Err(std::io::ErrorKind::TimedOut.into()))?;
        }
        Ok(String::from_utf8_lossy(&name).into_owned())
    }

    /// Who answers the clients, each from that port.
    fn sweep(&self, port: u16) -> std::io::Result<BTreeSet<String>> {
        let clients = CLIENTS.map(|last| SocketAddr::from(([192, 168, 3, last], port)));
        self.cluster
            .lab
            .node(CLIENT.0)
            .namespace
            .run_inside(|| clients.map(|it| self.ask(it)).collect())
    }

    /// Persistent clients stay where they are, so for them the table has to do.
    fn served_by(&self, names: &[&str], port: u16) {
        eventually(&format!("{:?}: {names:?} serve", self.scenario), PATIENCE, || {
            let seen = self.sweep(port).ok()?;
            if self.scenario.2 && (self.scenario.4 != Operation::Failure || names.len() > 1) {
                let status = self.ctl.status()?;
                let ready =
                    status.services[0].real_servers.iter().filter(|it| it.serving && it.weight > 0);
                return (ready.count() == names.len()
                    && status.nodes.iter().all(|it| it.converged))
                .then_some(());
            }
            seen.iter().eq(names).then_some(())
        });
    }

    fn operate(&self) {
        let run = |arguments: &[&str]| drop(self.ctl.run(arguments).expect_success());
        let (operation, rs_2) = (self.scenario.4, RS_2.1.to_string());
        match operation {
            Operation::Drain | Operation::Sorry | Operation::Failover => {
                run(&["drain", &rs_2]);
                self.served_by(&[RS_1.0], 0);
                let status = self.ctl.run(&["status"]);
                assert_eq!(
                    status.code,
                    if operation == Operation::Sorry { 3 } else { 0 },
                    "{status:?}"
                );
                for director in
                    [LVS_2.0, LVS_1.0].iter().filter(|_| operation == Operation::Failover)
                {
                    run(&["failover", "--to", director]);
                    self.served_by(&[RS_1.0], 0);
                }
                run(&["undrain", &rs_2]);
            }
            Operation::Discovery => {
                self.document(&[RS_1], 9);
                self.served_by(&[RS_1.0], 0);
                self.document(&[RS_1, RS_2], 9);
            }
            Operation::Rollback => {
                let before = self.ctl.run(&["get"]).expect_success();
                let flags = ["--yes", "--drain", "3s", "--confirm-within", "5s"];
                let _tried = self.ctl.apply(&self.document(&[RS_1], 9), &flags).expect_success();
                let body =
                    |text: &str| text.lines().filter(|it| !it.starts_with('#')).collect::<String>();
                eventually("both revisions are rolled back", PATIENCE, || {
                    (body(&self.ctl.run(&["get"]).out) == body(&before)).then_some(())
                });
            }
            Operation::Failure => unreachable!("it is not planned"),
        }
    }

    /// Flows that stay open, and persistent clients, leave the dead server.
    fn fail(&self) {
        self.served_by(BOTH, 5000);
        self.cluster.lab.unplug(RS_2.0);
        self.cluster.wait_for_status(LVS_1.0, "its check fails", |status| {
            status.all_warnings().contains("check failed")
        });
        self.served_by(&[RS_1.0], 5000);
        self.cluster.lab.plug(RS_2.0);
    }

    fn play(&self) {
        self.listen();
        let _ready = self
            .ctl
            .apply(&self.document(&[RS_1, RS_2], 9), &["--yes", "--wait", "ready"])
            .expect_success();
        let all = if self.scenario.4 == Operation::Sorry { &[RS_2.0][..] } else { BOTH };
        self.served_by(all, 0);
        if self.scenario.4 == Operation::Failure {
            self.fail();
            return self.served_by(all, 0);
        }
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let operation = scope.spawn(|| {
                self.operate();
                self.served_by(all, 0);
            });
            while !done.swap(operation.is_finished(), Ordering::Relaxed) {
                self.sweep(0).unwrap_or_else(|error| {
                    panic!("{:?}: a client failed: {error}", self.scenario)
                });
                std::thread::sleep(Duration::from_millis(100));
            }
        });
    }
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), pace::profile(), false);
    cluster.enable_load_balancing();
    cluster.boot(true);
    let addresses: Vec<String> =
        CLIENTS.map(|last| format!("address add 192.168.3.{last}/24 dev eth0")).collect();
    cluster.lab.run_on(CLIENT.0, &format!("echo '{}' | ip -batch -", addresses.join("\n")));
    cluster
}

fn play(cluster: &Cluster, scenarios: &[Scenario]) {
    for (&scenario, port) in scenarios.iter().zip(100..) {
        Service { cluster, ctl: cluster.ctl(LVS_1.0), scenario, port }.play();
    }
}

#[test]
fn a_drain_under_sh_refuses_nobody_and_udp_flows_leave_a_dead_server() {
    play(&cluster(), &SCENARIOS[..2]);
}

#[test]
fn no_other_combination_refuses_a_client() {
    play(&cluster(), &SCENARIOS[2..]);
}

#[test]
fn a_client_that_reuses_its_port_after_a_sorry_server_is_removed_gets_the_main_pool() {
    let (cluster, scenario) = (cluster(), ("rr", "tcp", false, false, Operation::Sorry));
    let service = Service { cluster: &cluster, ctl: cluster.ctl(LVS_1.0), scenario, port: 100 };
    service.listen();
    let _ready = service
        .ctl
        .apply(&service.document(&[], 9), &["--yes", "--wait", "ready"])
        .expect_success();
    let client = SocketAddr::from(([192, 168, 3, CLIENTS.start], 5000));
    for (command, server) in [("drain", RS_1.0), ("undrain", RS_2.0)] {
        let _done = service.ctl.run(&[command, &RS_2.1.to_string()]).expect_success();
        service.served_by(&[server], 0);
        let name = cluster.lab.node(CLIENT.0).namespace.run_inside(|| service.connect(client));
        assert_eq!(name.expect("the connection is accepted"), server.as_bytes());
    }
}

#[test]
fn waiting_for_ready_outlasts_a_changed_check_that_fails() {
    let cluster = cluster();
    let service =
        Service { cluster: &cluster, ctl: cluster.ctl(LVS_1.0), scenario: SCENARIOS[0], port: 100 };
    let _ready = service
        .ctl
        .apply(&service.document(&[RS_1, RS_2], 9), &["--yes", "--wait", "ready"])
        .expect_success();
    let closed = service
        .document(&[RS_1, RS_2], 10)
        .replace("retries: 0", "retries: 2, delay_before_retry: 3s");
    let waited = service.ctl.apply(&closed, &["--confirm-within", "5m", "--wait", "ready"]);
    assert!(waited.code != 0 && waited.err.contains("was superseded"), "{waited:?}");
}

#[test]
fn a_rebuilt_director_hashes_as_the_holder_while_a_real_server_is_drained() {
    let mut cluster = cluster();
    let scenario = ("mh", "tcp", false, false, Operation::Drain);
    let choices = |cluster: &Cluster| {
        let service = Service { cluster, ctl: cluster.ctl(LVS_1.0), scenario, port: 100 };
        let clients = CLIENTS.map(|last| SocketAddr::from(([192, 168, 3, last], 0)));
        cluster
            .lab
            .node(CLIENT.0)
            .namespace
            .run_inside(|| clients.map(|it| service.ask(it).ok()).collect::<Vec<_>>())
    };
    let service = Service { cluster: &cluster, ctl: cluster.ctl(LVS_1.0), scenario, port: 100 };
    service.listen();
    // Most clients hash to the drained one, and fall back.
    let document = service.document(&[RS_1, RS_2, CLIENT], 9).replace(
        &format!("{}, port: 100, weight: 30", CLIENT.1),
        &format!("{}, port: 100, weight: 300", CLIENT.1),
    );
    let _open =
        cluster.lab.node(CLIENT.0).namespace.run_inside(|| TcpListener::bind((CLIENT.1, 9)));
    let ctl = service.ctl;
    let _ready = ctl.apply(&document, &["--yes", "--wait", "ready"]).expect_success();
    let _drained = ctl.run(&["drain", &CLIENT.1.to_string()]).expect_success();
    cluster.stop(LVS_2.0);
    cluster.lab.run_on(LVS_2.0, "ipvsadm -C");
    cluster.start(LVS_2.0);
    cluster.converge_on_first_director();
    let before = choices(&cluster);
    assert!(before.iter().all(Option::is_some), "{before:?}");
    eventually("the VIPs move", PATIENCE, || {
        (ctl.run(&["failover", "--to", LVS_2.0]).code == 0).then_some(())
    });
    assert_eq!(choices(&cluster), before);
}
