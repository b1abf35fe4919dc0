//! What clients receive from a real server that is drained, removed or replaced.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread::{self, sleep};
use std::time::Duration;

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::{Lab, eventually, scaled};

const TIMEOUT: Duration = Duration::from_secs(60);
const ECHO_PORT: u16 = 80;
const DOWNLOAD_PORT: u16 = 81;

/// Longer than a removed real server without connections stays in the table.
const IDLE_DRAIN_TIME: Duration = Duration::from_secs(10);

struct Scene(Fleet);

impl Scene {
    /// Starts a fleet whose pool has `rs-1`, with one service for each port. `keys` are for both services.
    fn start(keys: &str) -> Self {
        let scene = Self::start_empty();
        let server = |port| format!("{{ address: {}, port: {port} }}", RS_1.1);
        scene.apply(&format!(
            "pools:
  - {{ name: echo, check: {{ kind: tcp }}, real_servers: [{}] }}
  - {{ name: download, check: none, real_servers: [{}] }}
services:
  - {{ name: echo, vip: web, port: {ECHO_PORT}, pool: echo, {keys} }}
  - {{ name: download, vip: web, port: {DOWNLOAD_PORT}, pool: download, {keys} }}",
            server(ECHO_PORT),
            server(DOWNLOAD_PORT)
        ));
        scene
    }

    fn start_empty() -> Self {
        Lab::require_ipvs();
        let options = Options {
            dedicated_directors: true,
            extra_real_servers: &[RS_2.0],
            ..Options::default()
        };
        let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]), &options);
        for (name, _) in [RS_1, RS_2] {
            start_tcp_echo(fleet.lab.node(name), ECHO_PORT);
        }
        Self(fleet)
    }

    fn apply(&self, pools_and_services: &str) {
        let pools_and_services = pools_and_services.to_owned();
        self.0.apply(&Document { pools_and_services, ..Document::vip_only() });
        self.0.wait_until_held_by(LVS_1.0);
        eventually("the service answers", TIMEOUT, || self.ask());
    }

    fn run(&self, command: &str) -> CtlOutput {
        self.0.ctl.run(&Vec::from_iter(command.split(' ')))
    }

    fn connect(&self, port: u16) -> io::Result<TcpStream> {
        let timeout = scaled(Duration::from_secs(5));
        let connect = || TcpStream::connect_timeout(&SocketAddr::from((VIP, port)), timeout);
        let connection = self.0.client().namespace.run_inside(connect)?;
        connection.set_read_timeout(Some(timeout))?;
        Ok(connection)
    }

    /// Returns the last octet of the server that answers a new connection.
    fn ask(&self) -> Option<u8> {
        let mut connection = self.connect(ECHO_PORT).ok()?;
        let mut answer = [0];
        connection.write_all(b"?").and_then(|()| connection.read_exact(&mut answer)).ok()?;
        Some(answer[0])
    }

    fn has_in_table(&self, port: u16) -> bool {
        let table = self.run(&format!("ipvs list --node {}", LVS_1.0)).expect_success();
        table.contains(&format!("{}:{port}", RS_1.1))
    }

    /// Starts a download whose client has closed its own direction. It ends when the returned function is called,
    /// which returns whether the client has received all of it.
    fn start_half_closed_download(&self) -> impl FnOnce() -> bool + use<> {
        let bind = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, DOWNLOAD_PORT));
        let listener =
            self.0.lab.node(RS_1.0).namespace.run_inside(bind).expect("the port is free");
        let mut client =
            eventually("the download starts", TIMEOUT, || self.connect(DOWNLOAD_PORT).ok());
        client.shutdown(Shutdown::Write).expect("it is connected");
        let (mut server, _) = listener.accept().expect("the client has connected");
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        thread::spawn(move || -> io::Result<()> {
            let _listening = listener;
            while stopped.recv_timeout(Duration::from_millis(200)).is_err() {
                server.write_all(b".")?;
            }
            server.write_all(b"end")
        });
        let received = thread::spawn(move || io::read_to_string(&mut client));
        move || {
            stop.send(()).is_ok()
                && received.join().expect("it does not panic").is_ok_and(|it| it.ends_with("end"))
        }
    }
}

#[test]
fn removed_server_of_a_persistent_service_keeps_its_connections_until_it_is_cut() {
    let scene = Scene::start("persistence: 5m");
    let service = SocketAddr::from((VIP, ECHO_PORT));
    let mut connections = Connections::open(scene.0.client(), service, 3, scaled(TIMEOUT / 12));
    let servers = connections.probe_servers();
    let _added = scene.run("realserver add rs-2 --pool echo --wait ready").expect_success();

    let removed = scene.run("realserver remove rs-1 --pool echo --wait").expect_success();
    assert!(removed.contains("drains for up to 5m"), "{removed}");
    sleep(IDLE_DRAIN_TIME);
    assert_eq!(connections.count_survivors(&servers), 3);

    let repeated = scene.run("realserver remove rs-1 --pool echo");
    assert!(repeated.code != 0 && repeated.err.contains("add `--drain 0`"), "{repeated:#?}");
    let preview = scene.run("realserver remove rs-1 --pool echo --drain 0 --dry-run");
    assert!(preview.code == 3 && preview.out.contains("would be cut"), "{preview:#?}");
    assert_eq!(connections.count_survivors(&servers), 3);

    let cut = scene.run("realserver remove rs-1 --pool echo --drain 0").expect_success();
    assert_eq!(cut, format!("pool echo: the connections of {}:80 are cut\n", RS_1.1));
    eventually("rs-1 has left the table", TIMEOUT, || {
        (!scene.has_in_table(ECHO_PORT)).then_some(())
    });
    assert_eq!(connections.count_survivors(&servers), 0);
    assert_eq!(scene.ask(), Some(RS_2.1.octets()[3]));
    assert!(scene.has_in_table(DOWNLOAD_PORT), "the other pool keeps it");
}

#[test]
fn drain_and_removal_wait_for_a_half_closed_download() {
    let scene = Scene::start("probe: false");
    let finish_download = scene.start_half_closed_download();

    let drain = scene.run("drain rs-1 --service download --yes --wait --deadline 1s");
    assert!(drain.code == 8 && drain.err.contains("half-closed connections"), "{drain:#?}");

    let _removed = scene.run("realserver remove rs-1 --pool download --yes").expect_success();
    sleep(IDLE_DRAIN_TIME);
    assert!(scene.has_in_table(DOWNLOAD_PORT));
    assert!(finish_download(), "the download was cut");
    eventually("the drain ends with the download", TIMEOUT, || {
        (!scene.has_in_table(DOWNLOAD_PORT)).then_some(())
    });
}

#[test]
fn every_client_reaches_the_sorry_server_behind_many_heavy_servers() {
    let scene = Scene::start_empty();
    let dead =
        (110..200).map(|host| format!("{{ address: 192.168.3.{host}, port: 80, weight: 100 }}"));
    let pools_and_services = format!(
        "pools:
  - name: web
    sorry: page
    on_failure: drain
    new_servers: down
    check: {{ kind: tcp, interval: 1h }}
    real_servers: [{}]
  - {{ name: page, check: none, real_servers: [{{ address: {}, port: 80 }}] }}
services: [{{ name: web, vip: web, port: 80, pool: web, scheduler: mh, flags: [mh-port], probe: false }}]",
        Vec::from_iter(dead).join(", "),
        RS_2.1
    );
    scene.apply(&pools_and_services);
    let answers: Vec<Option<u8>> = (0..100).map(|_| scene.ask()).collect();
    assert_eq!(answers, [Some(RS_2.1.octets()[3]); 100]);
}
