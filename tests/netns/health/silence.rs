//! Thousands of real servers that say nothing, and an agent that may open few files.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::FLEET;
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::{Lab, pace};
use nix::sys::signal::Signal;
use socket2::{Domain, Socket, Type};

pub(super) const DIRECTOR: (&str, Ipv4Addr) = ("lvs-1", Ipv4Addr::new(192, 168, 3, 1));
/// Has the addresses of all real servers.
pub(super) const SERVERS: (&str, Ipv4Addr) = ("servers", Ipv4Addr::new(192, 168, 3, 2));
const FILES: u32 = 1024;
const SILENT: u32 = 8000;
/// The one of the twenty healthy ones that dies.
const VICTIM: Ipv4Addr = Ipv4Addr::new(10, 3, 0, 7);
/// The manual's for the check of the healthy ones. Behind all silent ones it would take several times as long.
const BOUND: Duration = Duration::from_millis(7200);

/// A fleet of one director, which was not started yet, and lvsctl on the same machine.
pub(super) fn director(lab: &Lab) -> (Agent, Lvsctl) {
    let authority = CertificateAuthority::new(FLEET);
    let node = lab.node(DIRECTOR.0);
    let settings = Settings {
        roles: vec!["director"],
        tls: Some(authority.issue_node(&lab.directory(DIRECTOR.0), DIRECTOR.0)),
        profile: pace::profile().to_owned(),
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
fn silent_real_servers_hide_none_that_dies_from_an_agent_with_few_files() {
    let lab = Lab::new(&[DIRECTOR, SERVERS]);
    let route = |machine: &str, words: &str| {
        let mut ip = Command::new("ip");
        ip.arg("route").args(words.split(' '));
        let ended = lab.node(machine).namespace.spawn_process(&mut ip).and_then(|mut it| it.wait());
        assert!(ended.is_ok_and(|status| status.success()), "ip route {words}");
    };
    route(DIRECTOR.0, &format!("add 10.0.0.0/8 via {}", SERVERS.1));
    route(SERVERS.0, "add local 10.0.0.0/8 dev lo");
    let servers = &lab.node(SERVERS.0).namespace;
    let healthy = servers.run_inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80))).unwrap();
    let (probe, probes) = mpsc::channel();
    // Ends with the program.
    std::thread::spawn(move || {
        healthy.incoming().try_for_each(|taken| probe.send(taken.ok()?.local_addr().ok()?).ok())
    });
    // Nobody takes its connections, and there is room for one that waits: others get no answer.
    let _silent = servers.run_inside(|| {
        let silent = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        silent.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 81)).into()).unwrap();
        silent.listen(0).unwrap();
        (TcpStream::connect((Ipv4Addr::LOCALHOST, 81)).unwrap(), silent)
    });

    let (mut agent, ctl) = director(&lab);
    agent.limit_open_files(FILES);
    agent.start();
    let document = document();
    pace::eventually("the document is taken", Duration::from_secs(60), || {
        (ctl.apply(&document, &["--yes"]).code == 0).then_some(())
    });

    let down = |pool: &str| {
        let log = agent.read_log();
        let lines = log.lines().filter(|line| line.contains("real server is down"));
        lines.filter(|line| line.contains(pool)).map(str::to_owned).collect::<Vec<_>>()
    };
    // Until then it waits among the silent ones, as the manual says.
    pace::eventually("the one that is to die has answered", Duration::from_secs(120), || {
        probes.try_iter().find(|at| at.ip() == VICTIM)
    });
    pace::eventually("most silent ones are found", Duration::from_secs(120), || {
        (down("pool=silent").len() > SILENT as usize / 2).then_some(())
    });
    assert_eq!(down("pool=well"), Vec::<String>::new());
    route(SERVERS.0, &format!("add blackhole {VICTIM} table local"));
    pace::eventually("the dead one is found", BOUND * 2, || {
        (!down("pool=well").is_empty()).then_some(())
    });
    let found = down("pool=well");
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
    let silent = list(Ipv4Addr::new(10, 2, 0, 1), SILENT, 81);
    let well = list(Ipv4Addr::new(10, 3, 0, 1), 20, 80);
    let check = |timeout: &str, retries: u32| {
        format!(
            "    check: {{ kind: tcp, interval: 1s, timeout: {timeout}, retries: {retries}, delay_before_retry: 100ms }}"
        )
    };
    let (brief, patient) = (check("500ms", 0), check("2s", 2));
    format!(
        "fleet: {{ name: {FLEET} }}
vips:
  - {{ name: web, addresses: [192.168.3.100], interface: eth0, vrrp: {{ vrid: 51 }} }}
pools:
  - name: silent
    real_servers:
{silent}{brief}
  - name: well
    real_servers:
{well}{patient}
services:
  - {{ name: silent, vip: web, port: 81, pool: silent }}
  - {{ name: well, vip: web, port: 80, pool: well }}
"
    )
}
