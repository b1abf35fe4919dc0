//! Callers without a certificate cannot exhaust an agent, nor keep machines from joining.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use lvsmesh_agent::pki::anonymous_client;
use lvsmesh_agent::pki::join_token::JoinToken;
use lvsmesh_agent::transport::dial::connect_tls;
use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::cluster::{Cluster, RS_2, Topology};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, Document, FLEET, LVS_1, LVS_2, VIP};
use lvsmesh_tests::probe::probe_once;
use lvsmesh_tests::process::memory_kib;
use lvsmesh_tests::{Fleet, Lab, timing};
use tokio::io::AsyncWriteExt as _;

const ENROL_PATH: &str = "/lvsmesh.internal.v1.Peer/Enrol";
/// The first director's address on the client's network.
const AGENT: Ipv4Addr = LVS_1.1;
/// More than an agent admits.
const CONNECTION_COUNT: usize = 300;

fn http2_frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a frame is short").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the start of a connection with three requests that each lack the end of their message.
fn unfinished_requests() -> Vec<u8> {
    let path_len = u8::try_from(ENROL_PATH.len()).expect("the path is short");
    // In HPACK: POST, https and the path.
    let headers = [&[0x83, 0x87, 0x04, path_len], ENROL_PATH.as_bytes()].concat();
    let message = [&[0], &16_000_u32.to_be_bytes()[..], &[0; 15_999]].concat();
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(http2_frame(4, 0, 0, &[]));
    for stream in [1, 3, 5] {
        bytes.extend(http2_frame(1, 4, stream, &headers));
        bytes.extend(http2_frame(0, 0, stream, &message));
    }
    bytes
}

fn start_slow_requests(cluster: &Cluster, from: &str, to: Ipv4Addr) -> Vec<TcpStream> {
    open_tls_connections(cluster, from, to, &unfinished_requests())
}

/// Opens connections without a certificate, and sends `bytes` on each.
fn open_tls_connections(
    cluster: &Cluster,
    from: &str,
    to: Ipv4Addr,
    bytes: &[u8],
) -> Vec<TcpStream> {
    let token = JoinToken::read(&cluster.create_join_token("realserver")).expect("it is a token");
    let config = anonymous_client::with_pin(token.pin);
    let open_all = async {
        let mut connections = Vec::new();
        for _ in 0..CONNECTION_COUNT {
            let mut stream =
                connect_tls(config.clone(), (to, 7400).into(), Duration::from_secs(10)).await?;
            // The agent closes the connections past its limit.
            drop(stream.write_all(bytes).await);
            connections.push(stream.into_inner().0.into_std()?);
        }
        io::Result::Ok(connections)
    };
    let run =
        || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(open_all);
    cluster.lab.node(from).namespace.run_inside(run).expect("every handshake succeeds")
}

fn open_silent_connections(cluster: &Cluster, from: &str, to: Ipv4Addr) -> Vec<TcpStream> {
    let connect = |_| TcpStream::connect(SocketAddr::from((to, 7400)));
    cluster
        .lab
        .node(from)
        .namespace
        .run_inside(|| (0..CONNECTION_COUNT).flat_map(connect).collect())
}

/// Reads what has arrived, and returns whether the agent has left the connection open.
fn is_open(mut connection: &TcpStream) -> bool {
    connection.set_nonblocking(true).expect("it is a socket");
    let result = io::copy(&mut connection, &mut io::sink());
    result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

fn wait_until_open(connections: &[TcpStream], count: usize) {
    timing::eventually(&format!("{count} connections are open"), Duration::from_secs(90), || {
        (connections.iter().filter(|it| is_open(it)).count() == count).then_some(())
    });
}

#[test]
fn web_ui_admits_256_strangers_and_silent_connections_last_until_their_deadlines() {
    lvsmesh_kernel::raw::raise_open_files().expect("the limit can be read");
    let mut fleet = Fleet::start();
    fleet.agent_mut(LVS_1.0).enable_web_ui();
    let connect = |port: u16, count: usize| -> Vec<TcpStream> {
        let connect_one = |_| TcpStream::connect((LVS_1.1, port)).unwrap();
        fleet.client().namespace.run_inside(|| (0..count).map(connect_one).collect())
    };
    let started_at = Instant::now();
    let (handshake, browsers) = (connect(7400, 1), connect(7403, 257));
    wait_until_open(&handshake, 0);
    assert!(started_at.elapsed() >= Duration::from_secs(2));
    wait_until_open(&browsers[256..], 0);
    let admitted = &browsers[..256];
    assert!(admitted.iter().all(is_open) || started_at.elapsed() >= Duration::from_secs(10));
    wait_until_open(admitted, 0);
    assert!(started_at.elapsed() >= Duration::from_secs(10));
}

#[test]
fn api_answers_at_the_holders_address_but_not_at_its_vip() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let holder = fleet.lab.node(&fleet.wait_for_holder()).address;
    timing::eventually("the VIP accepts a connection", Duration::from_secs(20), || {
        let connect = || TcpStream::connect_timeout(&(VIP, 7400).into(), Duration::from_secs(1));
        fleet.client().namespace.run_inside(connect).ok()
    });
    let status_at = |address: Ipv4Addr| {
        let endpoints = vec![format!("{address}:7400")];
        Lvsctl { endpoints, ..fleet.ctl.clone() }.status()
    };
    assert!(status_at(holder).is_some());
    assert!(status_at(VIP).is_none());
}

#[test]
fn caller_without_a_certificate_gets_256_connections_and_16_kib_for_a_request() {
    lvsmesh_kernel::raw::raise_open_files().expect("the limit can be read");
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let file = cluster.lab.directory(CLIENT.0).join("request");
    // Returns the response's headers.
    let enrol = |message_len: Option<u32>, header_len: usize| {
        let mut curl = Command::new("curl");
        curl.args(["-ski", "--noproxy", "*", "-m", "20", "-X", "POST"]);
        if let Some(length) = message_len {
            let message = vec![0; length as usize];
            std::fs::write(&file, [&[0], &length.to_be_bytes()[..], &message].concat()).unwrap();
            curl.arg("-T").arg(&file);
        }
        curl.args(["-H", &format!("long: {}", "x".repeat(header_len))]);
        curl.arg(format!("https://{AGENT}:7400{ENROL_PATH}"));
        let output = cluster.lab.node(CLIENT.0).namespace.run_inside(|| curl.output()).unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    // The other headers take a few hundred bytes.
    let response = enrol(Some(16 << 10), 15 << 10);
    assert!(response.contains("decode%20Protobuf"), "zeros are read, but invalid: {response}");
    let response = enrol(Some((16 << 10) + 1), 1);
    assert!(response.contains("too%20large"), "{response}");
    // With a message, the agent would also reset the unfinished stream, and curl could then discard the response.
    let response = enrol(None, 16 << 10);
    assert!(response.starts_with("HTTP/2 431"), "{response}");

    // Before HTTP/2 has begun, no keepalive closes a silent connection, so only the deadline does.
    let started_at = Instant::now();
    let silent = open_tls_connections(&cluster, CLIENT.0, AGENT, &[]);
    wait_until_open(&silent, 256);
    wait_until_open(&silent, 0);
    assert!(started_at.elapsed() >= Duration::from_secs(60));
}

#[test]
fn capped_agent_keeps_its_vip_and_members_through_oversized_slow_and_numerous_requests() {
    lvsmesh_kernel::raw::raise_open_files().expect("the limit can be read");
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.restart_with_prelude(LVS_1.0, "ulimit -d 262144; export TOKIO_WORKER_THREADS=2");
    cluster.converge_on_first_director();
    let pid = cluster.agents[LVS_1.0].process().pid();
    let peak_before = memory_kib(pid, "VmHWM");
    let before = cluster.wait_for_status(LVS_1.0, "it holds", |it| it.vips[0].holder == LVS_1.0);

    let request = cluster.lab.directory(CLIENT.0).join("request").display().to_string();
    cluster.lab.run_on(
        CLIENT.0,
        &format!(
            r"printf '\0\3\300\0\0' >{request}; truncate -s +60M {request}
            for it in $(seq 8); do
              curl -sk --noproxy '*' -m 20 -X POST -T {request} https://{AGENT}:7400{ENROL_PATH} &
            done; wait"
        ),
    );
    let _slow = start_slow_requests(&cluster, CLIENT.0, AGENT);
    let _silent = open_silent_connections(&cluster, CLIENT.0, AGENT);
    cluster.join(RS_2.0);
    cluster.kill(LVS_2.0);
    let _silent = open_silent_connections(&cluster, CLIENT.0, AGENT);
    cluster.start(LVS_2.0);

    let after = cluster.wait_for_status(LVS_2.0, "all four nodes answer", |status| {
        status.quorum && status.nodes.iter().filter(|it| it.reachable).count() == 4
    });
    assert_eq!(after.vips[0].epoch, before.vips[0].epoch);
    assert!(probe_once(cluster.lab.node(CLIENT.0), VIP).is_some_and(|it| it.contains(LVS_1.0)));
    let growth_mib = (memory_kib(pid, "VmHWM") - peak_before) >> 10;
    timing::log_line(&format!("the peak memory grew by {growth_mib} MiB"));
    assert!(growth_mib < 64, "{growth_mib} MiB");
}

#[test]
fn join_retries_while_its_address_has_all_slots() {
    lvsmesh_kernel::raw::raise_open_files().expect("the limit can be read");
    let mut cluster = Cluster::start_fleet("strict", Topology::Pair);
    let leader = cluster.agent_address(LVS_1.0);
    let slow = start_slow_requests(&cluster, RS_2.0, leader);
    let _silent = open_silent_connections(&cluster, RS_2.0, leader);
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_secs(8));
        drop(slow);
    });
    cluster.run_join_command(RS_2.0);
    cluster.wait_for_status(LVS_1.0, "it is a member", |it| it.node(RS_2.0).is_some());
}

#[test]
fn slow_requests_are_closed_at_the_deadline() {
    lvsmesh_kernel::raw::raise_open_files().expect("the limit can be read");
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let started_at = Instant::now();
    let connect = || TcpStream::connect((Ipv4Addr::LOCALHOST, 7402));
    let mut scrape = cluster.lab.node(LVS_1.0).namespace.run_inside(connect).unwrap();
    scrape.write_all(b"GET /metrics HTTP/1.1\r\n").unwrap();
    for mut connection in start_slow_requests(&cluster, CLIENT.0, AGENT).into_iter().chain([scrape])
    {
        connection.set_nonblocking(false).unwrap();
        connection.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        let result = io::copy(&mut connection, &mut io::sink());
        assert!(!result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock));
    }
    assert!(started_at.elapsed() >= Duration::from_secs(60));
}

#[test]
fn hundred_machines_join_at_once() {
    let names: Vec<String> = (1..=100).map(|number| format!("rs-{number}")).collect();
    let joiners = names.iter().zip(1..).map(|(name, it)| (name.as_str(), [192, 168, 3, it].into()));
    let lab = Lab::new(&Vec::from_iter(joiners.chain([LVS_1])));
    let create_agent = |name: &str, role| {
        let settings = Settings {
            roles: vec![role],
            tls: None,
            timing_profile: "wan".to_owned(),
            realtime: false,
            egress_filter: true,
            otlp_endpoint: None,
        };
        Agent::new(&lab, lab.node(name), &settings).with_own_ca()
    };
    let mut leader = create_agent(LVS_1.0, "director");
    leader.init(FLEET);
    leader.start();
    let ctl = Lvsctl {
        namespace: lab.node(LVS_1.0).namespace.clone(),
        endpoints: vec![leader.socket_endpoint()],
        identity: None,
        directory: lab.directory(LVS_1.0),
        otlp_endpoint: None,
        release_directory: None,
    };
    let command = timing::eventually("a token", Duration::from_secs(20), || {
        Some(ctl.run(&["token", "create", "--uses", "100"])).filter(|it| it.code == 0)
    });
    let arguments = lvsmesh_tests::ctl::join_arguments(&command.out);
    std::thread::scope(|scope| {
        for name in &names {
            scope.spawn(|| create_agent(name, "realserver").run_subcommand_ok(&arguments));
        }
    });
    assert_eq!(ctl.status().unwrap().nodes.len(), 101);
}
