//! What clients see without any sysctl in the document, when real servers are drained, fail or leave their discovery
//! source. Both directors are in the pool, and neither has the real server role.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::{Fleet, Lab, scaled, timing};
use socket2::{Domain, Socket, Type};

const TIMEOUT: Duration = Duration::from_secs(60);
const WEB_PORT: u16 = 80;
const CHECK_PORT: u16 = 81;
const STICKY_PORT: u16 = 82;
/// A request after which the server keeps the connection open.
const STAY: u8 = b'?';
/// A request after which the server closes the connection, which frees the client's port at once.
const CLOSE: u8 = b'.';

/// Answers each byte with the last octet of the server's address.
fn serve(mut connection: TcpStream, server: Ipv4Addr) -> io::Result<()> {
    let mut request = [STAY];
    while request == [STAY] {
        connection.read_exact(&mut request)?;
        connection.write_all(&server.octets()[3..])?;
    }
    Ok(())
}

/// Sends one request, and returns the server that answered.
fn ask(mut connection: &TcpStream, request: u8) -> io::Result<Ipv4Addr> {
    let mut last_octet = [0];
    connection.write_all(&[request])?;
    connection.read_exact(&mut last_octet)?;
    Ok(Ipv4Addr::new(192, 168, 3, last_octet[0]))
}

/// An open connection and its real server.
type OpenConnection = (TcpStream, Ipv4Addr);

#[track_caller]
fn assert_all_survive(connections: &[OpenConnection], event: &str) {
    for (connection, server) in connections {
        let answer = ask(connection, STAY).map_err(|error| error.kind());
        assert_eq!(answer, Ok(*server), "{connection:?} after {event}");
    }
}

struct Scene {
    fleet: Fleet,
    /// Closes the health check port of `rs-1`.
    fails_check: Arc<AtomicBool>,
}

impl Scene {
    fn start() -> Self {
        Lab::require_ipvs();
        let options = Options { dedicated_directors: true, ..Options::default() };
        let fleet = Fleet::start_on(reference_lab(), &options);
        let fails_check = Arc::new(AtomicBool::new(false));
        for (name, address) in [LVS_1, LVS_2, RS_1] {
            let listen = |port: u16| {
                let bind = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
                fleet.lab.node(name).namespace.run_inside(bind).expect("the port is free")
            };
            for listener in [WEB_PORT, STICKY_PORT].map(listen) {
                std::thread::spawn(move || {
                    for connection in listener.incoming().filter_map(Result::ok) {
                        std::thread::spawn(move || serve(connection, address));
                    }
                });
            }
            let (checked, fails) = (listen(CHECK_PORT), Arc::clone(&fails_check));
            std::thread::spawn(move || {
                let is_failing = || name == RS_1.0 && fails.load(Ordering::Relaxed);
                while checked.accept().is_ok() && !is_failing() {}
            });
        }
        Self { fleet, fails_check }
    }

    /// Applies the document, with optional further pools and services, and returns the output.
    fn apply(&self, weight: u32, more_pools: &str, more_services: &str) -> String {
        let real_servers = [LVS_1, LVS_2, RS_1].map(|(_, address)| {
            format!("{{ address: {address}, port: {WEB_PORT}, weight: {weight} }}")
        });
        let pools_and_services = format!(
            "pools:
  - name: web
    real_servers: [{}]
    check: {{ kind: tcp, port: {CHECK_PORT}, interval: 1s, timeout: 5s, retries: 2, delay_before_retry: 200ms }}
{more_pools}services:
  - {{ name: web, vip: web, port: {WEB_PORT}, scheduler: rr, pool: web }}
{more_services}",
            real_servers.join(", ")
        );
        // The long timeout keeps the entries of closed connections until their ports are reused.
        let extra_fleet_keys =
            ", ipvs: { connections: keep, sync: { interface: eth0, id: 7 }, timeouts: { tcp_fin: 1h, tcp: 1h } }"
                .to_owned();
        let document = Document { pools_and_services, extra_fleet_keys, ..Document::vip_only() };
        let output = self.fleet.ctl.apply(&document.to_yaml(), &[]).expect_success();
        self.fleet.wait_until_converged();
        output
    }

    fn run(&self, arguments: &[&str]) -> String {
        self.fleet.ctl.run(arguments).expect_success()
    }

    /// Waits until the output of `lvsctl ipvs VIEW` for a director satisfies `predicate`.
    #[track_caller]
    fn wait_for_ipvs(&self, view: &str, director: &str, predicate: impl Fn(&str) -> bool) {
        let mut output = String::new();
        let found = timing::poll_until(TIMEOUT, || {
            let run = self.fleet.ctl.run(&["ipvs", view, "--node", director]);
            output = run.out;
            (run.code == 0 && predicate(&output)).then_some(())
        });
        assert!(found.is_some(), "unexpected `ipvs {view}` of {director}:\n{output}");
    }

    /// Waits until the holder has `server` with this weight, or not at all if it is `None`.
    #[track_caller]
    fn wait_for_weight(&self, server: Ipv4Addr, port: u16, expected: Option<&str>) {
        let address = format!("{server}:{port}");
        self.wait_for_ipvs("list", LVS_1.0, |table| {
            let line = table.lines().find(|line| line.contains(&address));
            line.and_then(|line| line.split_whitespace().nth(3)) == expected
        });
    }

    /// Connects to the VIP and sends one request. Source port 0 selects a fresh port.
    #[track_caller]
    fn connect(&self, source_port: u16, port: u16, request: u8) -> OpenConnection {
        let connect = || -> io::Result<OpenConnection> {
            let timeout = scaled(Duration::from_secs(10));
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.set_reuse_address(true)?;
            socket.bind(&SocketAddr::from((CLIENT.1, source_port)).into())?;
            socket.connect_timeout(&SocketAddr::from((VIP, port)).into(), timeout)?;
            socket.set_read_timeout(Some(timeout))?;
            let mut connection = TcpStream::from(socket);
            let server = ask(&connection, request)?;
            if request == CLOSE {
                connection.read_to_end(&mut Vec::new())?;
            }
            Ok((connection, server))
        };
        match self.fleet.client().namespace.run_inside(connect) {
            Ok(connection) => connection,
            Err(error) => {
                let entries = self.fleet.ctl.run(&["ipvs", "conns", "--node", LVS_1.0]).out;
                panic!("from port {source_port} to port {port}: {error}\n{entries}")
            }
        }
    }

    /// Makes a short connection from each of the ports. Returns the servers that answered.
    fn servers_from(&self, ports: Range<u16>) -> BTreeSet<Ipv4Addr> {
        ports.map(|port| self.connect(port, WEB_PORT, CLOSE).1).collect()
    }

    /// Opens nine connections, which must reach `server_count` servers.
    #[track_caller]
    fn open_connections(&self, server_count: usize) -> Vec<OpenConnection> {
        let connections: Vec<_> = (0..9).map(|_| self.connect(0, WEB_PORT, STAY)).collect();
        let servers: BTreeSet<_> = connections.iter().map(|(_, server)| server).collect();
        assert_eq!(servers.len(), server_count, "{servers:?}");
        connections
    }

    /// Moves the VIP, and waits until the other director has removed the web service. It keeps a persistent service,
    /// under `backup_only`.
    fn fail_over(&self, from: &str, to: &str) {
        self.fleet.ctl.fail_over(&["--to", to]);
        self.fleet.wait_until_held_by(to);
        let web_service = format!("{VIP}:{WEB_PORT}");
        self.wait_for_ipvs("list", from, |table| !table.contains(&web_service));
    }

    fn publish(&self, servers: &[Ipv4Addr]) -> PathBuf {
        let targets: Vec<_> = servers.iter().map(|it| format!("{it}:{STICKY_PORT}")).collect();
        let file = self.fleet.lab.directory("discovery").join("sticky.json");
        let draft = file.with_extension("new");
        std::fs::write(&draft, serde_json::json!([{ "targets": targets }]).to_string())
            .and_then(|()| std::fs::rename(&draft, &file))
            .expect("the lab's directory is writable");
        file
    }

    fn check_that_directors_in_the_pool_cause_no_loop(&self) {
        let output = self.apply(1, "", "");
        for director in [LVS_1.0, LVS_2.0] {
            let warning = format!("`{director}`, which lacks the role `realserver`");
            assert!(output.contains(&warning), "{output}");
        }
        self.fail_over(LVS_2.0, LVS_1.0);
        self.wait_for_weight(RS_1.1, WEB_PORT, Some("1"));
        assert_eq!(self.servers_from(20_000..20_016).len(), 3);
    }

    fn check_weight_change_and_drain(&self) {
        let connections = self.open_connections(3);
        self.apply(2, "", "");
        self.wait_for_weight(RS_1.1, WEB_PORT, Some("2"));
        assert_all_survive(&connections, "a weight change");

        let ports = 21_000..21_009;
        assert!(self.servers_from(ports.clone()).contains(&RS_1.1));
        self.run(&["drain", RS_1.0]);
        self.wait_for_weight(RS_1.1, WEB_PORT, Some("0"));
        assert_all_survive(&connections, "a drain");
        drop(connections);
        self.run(&["drain", RS_1.0, "--wait", "--deadline", "5m"]);
        assert!(!self.servers_from(ports).contains(&RS_1.1), "a reused port reached rs-1");
        self.run(&["undrain", RS_1.0]);
        self.wait_for_weight(RS_1.1, WEB_PORT, Some("2"));
    }

    fn check_failed_health_check(&self) {
        let ports = 22_000..22_009;
        assert!(self.servers_from(ports.clone()).contains(&RS_1.1));
        let (on_failed, on_healthy): (Vec<_>, Vec<_>) =
            self.open_connections(3).into_iter().partition(|(_, server)| *server == RS_1.1);
        self.fails_check.store(true, Ordering::Relaxed);
        self.wait_for_weight(RS_1.1, WEB_PORT, None);
        assert!(!self.servers_from(ports).contains(&RS_1.1), "a reused port reached rs-1");
        for (connection, _) in &on_failed {
            let answer = ask(connection, STAY).map_err(|error| error.kind());
            assert_eq!(answer, Err(ErrorKind::ConnectionReset), "{connection:?}");
        }
        assert_all_survive(&on_healthy, "another server's failure");
    }

    fn check_persistent_clients(&self) {
        let servers = [LVS_2.1, RS_1.1];
        let pool = format!(
            "  - {{ name: sticky, check: none, discovery: {{ file: {{ path: {} }}, drain: 1h }} }}\n",
            self.publish(&servers).display()
        );
        let service = format!(
            "  - {{ name: sticky, vip: web, port: {STICKY_PORT}, scheduler: rr, persistence: 1h, pool: sticky }}\n"
        );
        self.apply(2, &pool, &service);
        for server in servers {
            self.wait_for_weight(server, STICKY_PORT, Some("1"));
        }
        // This connection stays open, so that the pool would go on draining its server.
        let (_connection, first) = self.connect(0, STICKY_PORT, STAY);
        let other = if first == servers[0] { servers[1] } else { servers[0] };

        let address = format!("{first}:{STICKY_PORT}");
        self.run(&["drain", &address]);
        self.wait_for_weight(first, STICKY_PORT, Some("0"));
        assert_eq!(self.connect(0, STICKY_PORT, CLOSE).1, first, "after a drain");
        self.run(&["undrain", &address]);

        self.publish(&[other]);
        self.wait_for_weight(first, STICKY_PORT, None);
        assert_eq!(self.connect(0, STICKY_PORT, CLOSE).1, other, "after {first} left the source");
    }

    fn check_planned_failovers(&self) {
        let connections = self.open_connections(2);
        let clients: Vec<String> = connections
            .iter()
            .map(|(connection, _)| connection.local_addr().expect("it is bound").to_string())
            .collect();
        self.wait_for_ipvs("conns", LVS_2.0, |entries| {
            clients.iter().all(|client| entries.contains(client))
        });
        // The connections are idle, so only the entries that `lvs-1` has kept can serve them when the VIP returns.
        self.fail_over(LVS_1.0, LVS_2.0);
        self.fail_over(LVS_2.0, LVS_1.0);
        assert_all_survive(&connections, "a failover and a failback");
        self.fail_over(LVS_1.0, LVS_2.0);
        assert_all_survive(&connections, "another failover");
    }
}

#[test]
fn clients_leave_servers_that_no_longer_serve_and_healthy_connections_survive() {
    let scene = Scene::start();
    scene.check_that_directors_in_the_pool_cause_no_loop();
    scene.check_weight_change_and_drain();
    scene.check_failed_health_check();
    scene.check_persistent_clients();
    scene.check_planned_failovers();
}
