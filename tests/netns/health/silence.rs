//! Thousands of unresponsive real servers, checked by an agent with a low file descriptor limit.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::FLEET;
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::{Lab, timing};
use nix::sys::signal::Signal;
use socket2::{Domain, Socket, Type};

pub(super) const DIRECTOR: (&str, Ipv4Addr) = ("lvs-1", Ipv4Addr::new(192, 168, 3, 1));
pub(super) const REAL_SERVER_HOST: (&str, Ipv4Addr) = ("servers", Ipv4Addr::new(192, 168, 3, 2));
const MAX_OPEN_FILES: u32 = 1024;
const UNRESPONSIVE_SERVER_COUNT: u32 = 8000;
/// The real server that fails, out of twenty healthy ones.
const VICTIM: Ipv4Addr = Ipv4Addr::new(10, 3, 0, 7);
/// The documented detection time for the healthy pool's check. A probe queued behind all unresponsive servers would
/// take several times as long.
const MAX_DETECTION_TIME: Duration = Duration::from_millis(7200);

/// Creates a fleet of one director, not yet started, and an `lvsctl` on the same machine.
pub(super) fn single_director_fleet(lab: &Lab) -> (Agent, Lvsctl) {
    let authority = CertificateAuthority::new(FLEET);
    let node = lab.node(DIRECTOR.0);
    let settings = Settings {
        roles: vec!["director"],
        tls: Some(authority.issue_node(&lab.directory(DIRECTOR.0), DIRECTOR.0)),
        timing_profile: timing::profile().to_owned(),
        realtime: false,
        egress_filter: false,
        otlp_endpoint: None,
    };
    let agent = Agent::new(lab, node, &settings);
    agent.init(FLEET);
    let directory = lab.directory("operator");
    let ctl = Lvsctl {
        namespace: node.namespace.clone(),
        endpoints: vec![format!("{}:7400", node.address)],
        identity: Some(authority.issue_operator(&directory, "ops")),
        directory,
        otlp_endpoint: None,
        release_directory: None,
    };
    (agent, ctl)
}

#[test]
fn unresponsive_servers_do_not_delay_failure_detection_with_few_descriptors() {
    let lab = Lab::new(&[DIRECTOR, REAL_SERVER_HOST]);
    let route = |machine: &str, arguments: &str| {
        let mut ip = Command::new("ip");
        ip.arg("route").args(arguments.split(' '));
        let exit_status =
            lab.node(machine).namespace.spawn_process(&mut ip).and_then(|mut it| it.wait());
        assert!(exit_status.is_ok_and(|status| status.success()), "ip route {arguments}");
    };
    route(DIRECTOR.0, &format!("add 10.0.0.0/8 via {}", REAL_SERVER_HOST.1));
    route(REAL_SERVER_HOST.0, "add local 10.0.0.0/8 dev lo");
    let servers = &lab.node(REAL_SERVER_HOST.0).namespace;
    let healthy = servers.run_inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80))).unwrap();
    let (probe, probes) = mpsc::channel();
    // This thread runs until the process exits.
    std::thread::spawn(move || {
        healthy
            .incoming()
            .try_for_each(|connection| probe.send(connection.ok()?.local_addr().ok()?).ok())
    });
    // Nothing accepts on this socket and its backlog of one is filled, so further SYNs get no reply.
    let _silent = servers.run_inside(|| {
        let silent = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        silent.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 81)).into()).unwrap();
        silent.listen(0).unwrap();
        (TcpStream::connect((Ipv4Addr::LOCALHOST, 81)).unwrap(), silent)
    });

    let (mut agent, ctl) = single_director_fleet(&lab);
    agent.limit_open_files(MAX_OPEN_FILES);
    agent.start();
    let document = document();
    timing::eventually("the document is taken", Duration::from_secs(60), || {
        (ctl.apply(&document, &[]).code == 0).then_some(())
    });

    let down_log_lines = |pool: &str| {
        let log = agent.read_log();
        let lines = log.lines().filter(|line| line.contains("real server is down"));
        lines.filter(|line| line.contains(pool)).map(str::to_owned).collect::<Vec<_>>()
    };
    // As documented, a real server is queued with the unresponsive ones until its first response.
    timing::eventually("the one that is to die has answered", Duration::from_secs(120), || {
        probes.try_iter().find(|at| at.ip() == VICTIM)
    });
    timing::eventually("most silent ones are found", Duration::from_secs(120), || {
        (down_log_lines("pool=silent").len() > UNRESPONSIVE_SERVER_COUNT as usize / 2).then_some(())
    });
    assert_eq!(down_log_lines("pool=well"), Vec::<String>::new());
    route(REAL_SERVER_HOST.0, &format!("add blackhole {VICTIM} table local"));
    timing::eventually("the dead one is found", MAX_DETECTION_TIME * 2, || {
        (!down_log_lines("pool=well").is_empty()).then_some(())
    });
    let found = down_log_lines("pool=well");
    assert!(found.len() == 1 && found[0].contains(&VICTIM.to_string()), "{found:?}");
    agent.stop_with(Signal::SIGTERM);
}

fn document() -> String {
    let list = |first: Ipv4Addr, count: u32, port: u16| {
        (0..count).fold(String::new(), |mut text, number| {
            let address = Ipv4Addr::from_bits(first.to_bits() + number);
            let _infallible = writeln!(text, "      - {{ address: {address}, port: {port} }}");
            text
        })
    };
    let silent = list(Ipv4Addr::new(10, 2, 0, 1), UNRESPONSIVE_SERVER_COUNT, 81);
    let healthy = list(Ipv4Addr::new(10, 3, 0, 1), 20, 80);
    let check = |timeout: &str, retries: u32| {
        format!(
            "    check: {{ kind: tcp, interval: 1s, timeout: {timeout}, retries: {retries}, delay_before_retry: 100ms }}"
        )
    };
    let (short_check, long_check) = (check("500ms", 0), check("2s", 2));
    format!(
        "fleet: {{ name: {FLEET} }}
vips:
  - {{ name: web, addresses: [192.168.3.100], interface: eth0, vrrp: {{ vrid: 51 }} }}
pools:
  - name: silent
    real_servers:
{silent}{short_check}
  - name: well
    real_servers:
{healthy}{long_check}
services:
  - {{ name: silent, vip: web, port: 81, pool: silent }}
  - {{ name: well, vip: web, port: 80, pool: well }}
"
    )
}
