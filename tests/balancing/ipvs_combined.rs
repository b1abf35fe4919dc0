//! Combinations of scheduler, protocol, persistence and slow start, each with an operation, under traffic from many
//! client addresses. No new client may be refused.
//!
//! `core/src/kernel_target/tests/combined.rs` has every pair of features.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, RS_2, Software, Topology};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{eventually, timing};
use socket2::{Domain, Socket, Type};

const CLIENT_ADDRESS_LAST_OCTETS: std::ops::Range<u8> = 200..224;
const TIMEOUT: Duration = Duration::from_secs(60);
const BOTH_SERVERS: &[&str] = &[RS_1.0, RS_2.0];

/// An operation that takes rs-2 out of service and brings it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Drain,
    Discovery,
    /// rs-2 is drained, and rs-1 is its sorry server.
    Sorry,
    /// `apply --drain --confirm-within` without a confirmation.
    Rollback,
    /// The VIPs move while rs-2 is drained.
    Failover,
    /// The health check of rs-2 fails, with `on_failure: drain`.
    Failure,
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    scheduler: &'static str,
    protocol: &'static str,
    persistent: bool,
    slow_start: bool,
    operation: Operation,
}

impl Scenario {
    const fn new(scheduler: &'static str, protocol: &'static str, operation: Operation) -> Self {
        Self { scheduler, protocol, persistent: false, slow_start: false, operation }
    }

    const fn with_persistence(self) -> Self {
        Self { persistent: true, ..self }
    }

    const fn with_slow_start(self) -> Self {
        Self { slow_start: true, ..self }
    }
}

const SCENARIOS: [Scenario; 12] = [
    Scenario::new("sh", "tcp", Operation::Drain).with_slow_start(),
    Scenario::new("rr", "udp", Operation::Failure),
    Scenario::new("mh", "udp", Operation::Drain).with_persistence(),
    Scenario::new("sh", "udp", Operation::Discovery),
    Scenario::new("wlc", "tcp", Operation::Discovery).with_persistence().with_slow_start(),
    Scenario::new("mh", "tcp", Operation::Sorry).with_slow_start(),
    Scenario::new("wrr", "udp", Operation::Sorry),
    Scenario::new("sh", "tcp", Operation::Rollback).with_persistence(),
    Scenario::new("mh", "udp", Operation::Rollback).with_slow_start(),
    Scenario::new("mh", "tcp", Operation::Failover),
    Scenario::new("wrr", "udp", Operation::Failover).with_persistence().with_slow_start(),
    Scenario::new("sh", "tcp", Operation::Failure).with_persistence().with_slow_start(),
];

/// One scenario's service, on a port of its own.
struct Service<'a> {
    cluster: &'a Cluster,
    ctl: Lvsctl,
    scenario: Scenario,
    port: u16,
}

impl Service<'_> {
    /// Starts TCP and UDP servers on both real servers. Each responds with its node's name.
    fn start_servers(&self) {
        for (name, _) in [RS_1, RS_2] {
            let namespace = &self.cluster.lab.node(name).namespace;
            let address = (VIP, self.port);
            let tcp =
                namespace.run_inside(|| TcpListener::bind(address)).expect("the port is free");
            let udp = namespace.run_inside(|| UdpSocket::bind(address)).expect("the port is free");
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

    /// Returns the scenario's document. For `Operation::Discovery`, also writes `members` to the discovery file.
    fn document(&self, members: &[(&str, Ipv4Addr)], check_port: u16) -> String {
        let Scenario { scheduler, protocol, persistent, slow_start, operation } = self.scenario;
        let port = self.port;
        let real_servers_yaml = |members: &[(&str, Ipv4Addr)]| {
            let entries = members
                .iter()
                .map(|(_, address)| format!("{{ address: {address}, port: {port}, weight: 30 }}"));
            format!("real_servers: [{}]", entries.collect::<Vec<_>>().join(", "))
        };
        let pool = match operation {
            Operation::Discovery => {
                let targets: Vec<String> =
                    members.iter().map(|(_, address)| format!("{address}:{port}")).collect();
                let file = self.cluster.lab.root_directory().join(format!("{port}.json"));
                let temp_file = file.with_extension("next");
                std::fs::write(&temp_file, format!(r#"[{{"targets": {targets:?}}}]"#))
                    .expect("the lab's directory is writable");
                std::fs::rename(temp_file, &file).expect("the same");
                format!("discovery: {{ file: {{ path: {} }}, drain: 3s }}", file.display())
            }
            Operation::Sorry => format!("{}, sorry: sorry", real_servers_yaml(&[RS_2])),
            Operation::Failure => format!("{}, on_failure: drain", real_servers_yaml(members)),
            Operation::Drain | Operation::Rollback | Operation::Failover => {
                real_servers_yaml(members)
            }
        };
        let slow_start = if slow_start { ", slow_start: 5s" } else { "" };
        let persistence = if persistent { ", persistence: 1s" } else { "" };
        let check =
            format!("{{ kind: tcp, port: {check_port}, interval: 1s, timeout: 5s, retries: 0 }}");
        let pools_and_services = format!(
            "services: [{{ name: s{port}, vip: web, port: {port}, protocol: {protocol}, scheduler: {scheduler}, pool: p{port}{persistence} }}]
pools: [{{ name: p{port}, {pool}, check: {check}{slow_start} }}, {{ name: sorry, {} }}]\n",
            real_servers_yaml(&[RS_1])
        );
        let mut document = Document { pools_and_services, ..self.cluster.document() };
        document.extra_fleet_keys += match operation {
            _ if protocol == "udp" => "",
            // The connections that are open at the moment of a failover must survive it.
            Operation::Failover => ", ipvs: { connections: keep }",
            Operation::Discovery
            | Operation::Sorry
            | Operation::Rollback
            | Operation::Drain
            | Operation::Failure => "",
        };
        document.to_yaml()
    }

    /// Opens a TCP connection from `client` and returns the name of the server that responds.
    fn connect(&self, client: SocketAddr) -> std::io::Result<[u8; 4]> {
        let (timeout, mut name) = (timing::scaled(Duration::from_secs(10)), [0; 4]);
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&client.into())?;
        socket.connect_timeout(&SocketAddr::from((VIP, self.port)).into(), timeout)?;
        socket.set_read_timeout(Some(timeout))?;
        TcpStream::from(socket).read_exact(&mut name)?;
        Ok(name)
    }

    /// Sends a request from `client` and returns the responding server's name. Lost UDP requests are retried, as real
    /// clients do. Port 0 creates a new flow.
    fn send_request(&self, client: SocketAddr) -> std::io::Result<String> {
        let (to, mut name) = (SocketAddr::from((VIP, self.port)), [0; 4]);
        let timeout = timing::scaled(Duration::from_secs(1));
        if self.scenario.protocol == "tcp" {
            name = self.connect(SocketAddr::new(client.ip(), 0))?;
        } else {
            let socket = UdpSocket::bind(client)?;
            socket.connect(to)?;
            socket.set_read_timeout(Some(timeout))?;
            let mut attempts =
                (0..5).map(|_| socket.send(b"?").and_then(|_| socket.recv(&mut name)));
            let timed_out = |it: &std::io::Result<usize>| {
                it.as_ref().is_err_and(|it| it.kind() == std::io::ErrorKind::WouldBlock)
            };
            attempts
                .find(|it| !timed_out(it))
                .unwrap_or_else(|| Err(std::io::ErrorKind::TimedOut.into()))?;
        }
        Ok(String::from_utf8_lossy(&name).into_owned())
    }

    /// Sends a request from `port` of every client address. Returns the names of the responding servers.
    fn request_from_all_clients(&self, port: u16) -> std::io::Result<BTreeSet<String>> {
        let clients =
            CLIENT_ADDRESS_LAST_OCTETS.map(|octet| SocketAddr::from(([192, 168, 3, octet], port)));
        self.cluster
            .lab
            .node(CLIENT.0)
            .namespace
            .run_inside(|| clients.map(|it| self.send_request(it)).collect())
    }

    /// Waits until exactly the servers in `names` serve. Persistent clients do not move, so with persistence the status
    /// is checked instead.
    fn wait_until_served_by(&self, names: &[&str], port: u16) {
        eventually(&format!("{:?}: {names:?} serve", self.scenario), TIMEOUT, || {
            let responders = self.request_from_all_clients(port).ok()?;
            if self.scenario.persistent
                && (self.scenario.operation != Operation::Failure || names.len() > 1)
            {
                let status = self.ctl.status()?;
                let ready =
                    status.services[0].real_servers.iter().filter(|it| it.serving && it.weight > 0);
                return (ready.count() == names.len()
                    && status.nodes.iter().all(|it| it.converged))
                .then_some(());
            }
            responders.iter().eq(names).then_some(())
        });
    }

    fn take_rs_2_out_and_back(&self) {
        let run = |arguments: &[&str]| drop(self.ctl.run(arguments).expect_success());
        let (operation, rs_2) = (self.scenario.operation, RS_2.1.to_string());
        match operation {
            Operation::Drain | Operation::Sorry | Operation::Failover => {
                run(&["drain", &rs_2]);
                self.wait_until_served_by(&[RS_1.0], 0);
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
                    self.wait_until_served_by(&[RS_1.0], 0);
                }
                run(&["undrain", &rs_2]);
            }
            Operation::Discovery => {
                self.document(&[RS_1], 9);
                self.wait_until_served_by(&[RS_1.0], 0);
                self.document(&[RS_1, RS_2], 9);
            }
            Operation::Rollback => {
                let before = self.ctl.run(&["get"]).expect_success();
                let flags = ["--drain", "3s", "--confirm-within", "8s"];
                let _applied = self.ctl.apply(&self.document(&[RS_1], 9), &flags).expect_success();
                let without_comments =
                    |text: &str| text.lines().filter(|it| !it.starts_with('#')).collect::<String>();
                eventually("the change is rolled back", TIMEOUT, || {
                    (without_comments(&self.ctl.run(&["get"]).out) == without_comments(&before))
                        .then_some(())
                });
            }
            Operation::Failure => unreachable!("it is not planned"),
        }
    }

    /// Unplugs rs-2 and checks that open flows and persistent clients leave it.
    fn fail_rs_2(&self) {
        self.wait_until_served_by(BOTH_SERVERS, 5000);
        self.cluster.lab.unplug(RS_2.0);
        self.cluster.wait_for_status(LVS_1.0, "its check fails", |status| {
            status.all_warnings().contains("check failed")
        });
        self.wait_until_served_by(&[RS_1.0], 5000);
        self.cluster.lab.plug(RS_2.0);
    }

    fn run_scenario(&self) {
        self.start_servers();
        let _ready =
            self.ctl.apply(&self.document(&[RS_1, RS_2], 9), &["--wait", "ready"]).expect_success();
        let initial_servers =
            if self.scenario.operation == Operation::Sorry { &[RS_2.0][..] } else { BOTH_SERVERS };
        self.wait_until_served_by(initial_servers, 0);
        if self.scenario.operation == Operation::Failure {
            self.fail_rs_2();
            return self.wait_until_served_by(initial_servers, 0);
        }
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let operation = scope.spawn(|| {
                self.take_rs_2_out_and_back();
                self.wait_until_served_by(initial_servers, 0);
            });
            while !done.swap(operation.is_finished(), Ordering::Relaxed) {
                self.request_from_all_clients(0).unwrap_or_else(|error| {
                    panic!("{:?}: a client failed: {error}", self.scenario)
                });
                std::thread::sleep(Duration::from_millis(100));
            }
        });
    }
}

fn cluster_with_many_clients() -> Cluster {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), timing::profile());
    cluster.enable_load_balancing();
    cluster.boot(Topology::WithWitness);
    let addresses: Vec<String> = CLIENT_ADDRESS_LAST_OCTETS
        .map(|octet| format!("address add 192.168.3.{octet}/24 dev eth0"))
        .collect();
    cluster.lab.run_on(CLIENT.0, &format!("echo '{}' | ip -batch -", addresses.join("\n")));
    cluster
}

fn run_scenarios(cluster: &Cluster, scenarios: &[Scenario]) {
    for (&scenario, port) in scenarios.iter().zip(100..) {
        Service { cluster, ctl: cluster.ctl(LVS_1.0), scenario, port }.run_scenario();
    }
}

#[test]
fn clients_stay_served_when_server_is_drained_under_sh_or_fails_under_udp_rr() {
    run_scenarios(&cluster_with_many_clients(), &SCENARIOS[..2]);
}

#[test]
fn clients_stay_served_when_a_server_leaves_and_returns_under_each_scheduler() {
    run_scenarios(&cluster_with_many_clients(), &SCENARIOS[2..]);
}

#[test]
fn reused_client_port_reaches_main_pool_after_sorry_server_is_removed() {
    let (cluster, scenario) =
        (cluster_with_many_clients(), Scenario::new("rr", "tcp", Operation::Sorry));
    let service = Service { cluster: &cluster, ctl: cluster.ctl(LVS_1.0), scenario, port: 100 };
    service.start_servers();
    let _ready =
        service.ctl.apply(&service.document(&[], 9), &["--wait", "ready"]).expect_success();
    let client = SocketAddr::from(([192, 168, 3, CLIENT_ADDRESS_LAST_OCTETS.start], 5000));
    for (command, server) in [("drain", RS_1.0), ("undrain", RS_2.0)] {
        let _done = service.ctl.run(&[command, &RS_2.1.to_string()]).expect_success();
        service.wait_until_served_by(&[server], 0);
        let name = cluster.lab.node(CLIENT.0).namespace.run_inside(|| service.connect(client));
        assert_eq!(name.expect("the connection is accepted"), server.as_bytes());
    }
}

#[test]
fn wait_ready_fails_when_a_changed_health_check_fails() {
    let cluster = cluster_with_many_clients();
    let service =
        Service { cluster: &cluster, ctl: cluster.ctl(LVS_1.0), scenario: SCENARIOS[0], port: 100 };
    let _ready = service
        .ctl
        .apply(&service.document(&[RS_1, RS_2], 9), &["--wait", "ready"])
        .expect_success();
    let closed_port_document = service
        .document(&[RS_1, RS_2], 10)
        .replace("retries: 0", "retries: 2, delay_before_retry: 3s");
    let output =
        service.ctl.apply(&closed_port_document, &["--confirm-within", "5m", "--wait", "ready"]);
    assert!(output.code == 5 && output.err.contains("was rolled back: "), "{output:?}");
}

#[test]
fn rebuilt_mh_table_matches_holder_while_a_real_server_is_drained() {
    let mut cluster = cluster_with_many_clients();
    let scenario = Scenario::new("mh", "tcp", Operation::Drain);
    let server_per_client = |cluster: &Cluster| {
        let service = Service { cluster, ctl: cluster.ctl(LVS_1.0), scenario, port: 100 };
        let clients =
            CLIENT_ADDRESS_LAST_OCTETS.map(|octet| SocketAddr::from(([192, 168, 3, octet], 0)));
        cluster
            .lab
            .node(CLIENT.0)
            .namespace
            .run_inside(|| clients.map(|it| service.send_request(it).ok()).collect::<Vec<_>>())
    };
    let service = Service { cluster: &cluster, ctl: cluster.ctl(LVS_1.0), scenario, port: 100 };
    service.start_servers();
    // Most clients hash to the drained server and fall back to another.
    let document = service.document(&[RS_1, RS_2, CLIENT], 9).replace(
        &format!("{}, port: 100, weight: 30", CLIENT.1),
        &format!("{}, port: 100, weight: 300", CLIENT.1),
    );
    let _listener =
        cluster.lab.node(CLIENT.0).namespace.run_inside(|| TcpListener::bind((CLIENT.1, 9)));
    let ctl = service.ctl;
    let _ready = ctl.apply(&document, &["--wait", "ready"]).expect_success();
    let _drained = ctl.run(&["drain", &CLIENT.1.to_string()]).expect_success();
    cluster.stop(LVS_2.0);
    cluster.lab.run_on(LVS_2.0, "ipvsadm -C");
    cluster.start(LVS_2.0);
    cluster.converge_on_first_director();
    let before = server_per_client(&cluster);
    assert!(before.iter().all(Option::is_some), "{before:?}");
    ctl.fail_over(&["--to", LVS_2.0]);
    assert_eq!(server_per_client(&cluster), before);
}
