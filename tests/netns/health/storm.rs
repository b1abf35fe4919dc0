//! New connections always have a real server, even if all real servers flap at once or the director gets no CPU time.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

use lvsmesh_tests::ctl::{Lvsctl, RealServerStatus};
use lvsmesh_tests::document::FLEET;
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Lab, timing};
use nix::sys::signal::{Signal, kill};

use super::silence::{DIRECTOR, REAL_SERVER_HOST, single_director_fleet};

/// Ports of the real servers that the pools `kept` and `own` share.
const SERVER_PORTS: std::ops::Range<u16> = 9001..9007;
/// Port of the sorry server, which never fails.
const SORRY_PORT: u16 = 9100;
const SLOW_SMTP_PORT: u16 = 9025;
/// `min_healthy` of the pool `kept`, and `quorum` of the pool `own`.
const MIN_SERVERS: usize = 2;

fn document() -> String {
    let (address, check) =
        (REAL_SERVER_HOST.1, "{ kind: http, interval: 200ms, timeout: 1500ms, retries: 0 }");
    let slow = check.replace("http", "smtp");
    let servers = SERVER_PORTS.map(|port| format!("{{ address: {address}, port: {port} }}"));
    let servers = servers.collect::<Vec<_>>().join(", ");
    format!(
        "fleet: {{ name: {FLEET} }}
vips: [{{ name: web, addresses: [192.168.3.100], interface: eth0, vrrp: {{ vrid: 51 }} }}]
pools:
  - {{ name: kept, real_servers: [{servers}], check: {check}, min_healthy: {MIN_SERVERS} }}
  - {{ name: own, real_servers: [{servers}], check: {check}, quorum: {MIN_SERVERS}, sorry: sorry }}
  - {{ name: sorry, real_servers: [{{ address: {address}, port: {SORRY_PORT} }}], check: {check} }}
  - {{ name: slow, real_servers: [{{ address: {address}, port: {SLOW_SMTP_PORT} }}], check: {slow} }}
services:
  - {{ name: kept, vip: web, port: 80, forwarding: nat, pool: kept }}
  - {{ name: own, vip: web, port: 81, forwarding: nat, pool: own }}
"
    )
}

/// Counts the real servers that get new connections in the pools `kept`, `own` and `sorry`.
fn serving_counts(ctl: &Lvsctl) -> [usize; 3] {
    let status = ctl.status().expect("the only node answers");
    let count = |real_servers: &[RealServerStatus]| -> usize {
        real_servers.iter().filter(|real| real.serving && real.weight > 0).count()
    };
    let [kept, own] = &status.services[..] else { panic!("the document has two: {status:?}") };
    let sorry = own.sorry.iter().map(|pool| count(&pool.real_servers)).sum();
    [count(&kept.real_servers), count(&own.real_servers), sorry]
}

/// Serves SMTP, with a delay before each reply, until the process exits.
fn serve_slow_smtp(listener: &TcpListener) {
    let handle_connection = |mut connection: TcpStream| -> std::io::Result<()> {
        let mut commands = BufReader::new(connection.try_clone()?);
        for reply in ["220 a\r\n", "250 b\r\n", "221 c\r\n"] {
            std::thread::sleep(Duration::from_millis(100));
            connection.write_all(reply.as_bytes())?;
            let _length = commands.read_line(&mut String::new())?;
        }
        Ok(())
    };
    for connection in listener.incoming().flatten() {
        std::thread::spawn(move || handle_connection(connection));
    }
}

#[test]
fn pools_keep_their_minimum_size_when_servers_flap_or_the_agent_is_paused() {
    let lab = Lab::new(&[DIRECTOR, REAL_SERVER_HOST]);
    let (mut agent, ctl) = single_director_fleet(&lab);
    agent.start();
    let machine = lab.node(REAL_SERVER_HOST.0);
    let _sorry = WebServer::start(machine, SORRY_PORT);
    let slow =
        machine.namespace.run_inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, SLOW_SMTP_PORT)));
    let slow = slow.expect("the port is free");
    std::thread::spawn(move || serve_slow_smtp(&slow));
    let serve = |ports: &BTreeSet<u16>| -> Vec<WebServer> {
        ports.iter().map(|port| WebServer::start(machine, *port)).collect()
    };
    let all: BTreeSet<u16> = SERVER_PORTS.collect();
    let mut servers = serve(&all);
    timing::eventually("the document is taken", Duration::from_secs(60), || {
        (ctl.apply(&document(), &[]).code == 0).then_some(())
    });
    let wait_until_all_serve = || {
        timing::eventually("all serve", Duration::from_secs(60), || {
            (serving_counts(&ctl) == [SERVER_PORTS.len(), SERVER_PORTS.len(), 0]).then_some(())
        });
    };
    wait_until_all_serve();

    let mut sorry_counts = BTreeSet::new();
    for round in 0_u16..12 {
        servers.clear();
        // In every third round all servers fail. Otherwise every second or third server stays up.
        let up = |port: &u16| round % 3 != 0 && (port + round).is_multiple_of(2 + round % 2);
        servers = serve(&all.iter().copied().filter(up).collect());
        for _ in 0..6 {
            let [kept, own, sorry] = serving_counts(&ctl);
            let respects_quorum = if sorry == 0 { own >= MIN_SERVERS } else { own == 0 };
            assert!(
                kept >= MIN_SERVERS && respects_quorum,
                "round {round}: {kept}, {own} and {sorry} serve"
            );
            sorry_counts.insert(sorry);
            // On a fast machine a round would otherwise end before the health checks notice it.
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    assert_eq!(sorry_counts, BTreeSet::from([0, 1]), "both were seen");
    servers.clear();
    servers = serve(&all);
    wait_until_all_serve();

    // Pause the agent for more than twice the probe timeout, often during a probe. Pause its guard too, which would
    // otherwise kill it.
    let down_count = || agent.read_log().matches("real server is down").count();
    let before = down_count();
    for _ in 0..4 {
        let processes = lab.node(DIRECTOR.0).namespace.processes();
        for (signal, ms) in [(Signal::SIGSTOP, 3200), (Signal::SIGCONT, 1000)] {
            processes.iter().for_each(|pid| kill(*pid, signal).expect("it runs"));
            std::thread::sleep(Duration::from_millis(ms));
        }
    }
    assert_eq!(down_count(), before, "{}", agent.read_log());
    wait_until_all_serve();
    drop(servers);
    agent.stop_with(Signal::SIGTERM);
}
