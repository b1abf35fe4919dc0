//! Real servers that come and go all the time and all at once, and a director without processor time: there is always somebody for new connections.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

use lvsmesh_tests::ctl::{Lvsctl, RealServerStatus};
use lvsmesh_tests::document::FLEET;
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Lab, pace};
use nix::sys::signal::{Signal, kill};

use super::silence::{DIRECTOR, SERVERS, director};

/// Real servers of both pools, by their ports.
const OWN: std::ops::Range<u16> = 9001..9007;
/// The one that says sorry, which never fails.
const SORRY: u16 = 9100;
/// A mail server that thinks before each word.
const SLOW: u16 = 9025;
/// What the one pool must keep, and the other must have.
const LEAST: usize = 2;

fn document() -> String {
    let (address, check) =
        (SERVERS.1, "{ kind: http, interval: 200ms, timeout: 1500ms, retries: 0 }");
    let slow = check.replace("http", "smtp");
    let own = OWN.map(|port| format!("{{ address: {address}, port: {port} }}"));
    let own = own.collect::<Vec<_>>().join(", ");
    format!(
        "fleet: {{ name: {FLEET} }}
vips: [{{ name: web, addresses: [192.168.3.100], interface: eth0, vrrp: {{ vrid: 51 }} }}]
pools:
  - {{ name: kept, real_servers: [{own}], check: {check}, min_healthy: {LEAST} }}
  - {{ name: own, real_servers: [{own}], check: {check}, quorum: {LEAST}, sorry: sorry }}
  - {{ name: sorry, real_servers: [{{ address: {address}, port: {SORRY} }}], check: {check} }}
  - {{ name: slow, real_servers: [{{ address: {address}, port: {SLOW} }}], check: {slow} }}
services:
  - {{ name: kept, vip: web, port: 80, forwarding: nat, pool: kept }}
  - {{ name: own, vip: web, port: 81, forwarding: nat, pool: own }}
"
    )
}

/// How many get new connections: of both pools, and of the one that stands in for the second.
fn serving(ctl: &Lvsctl) -> [usize; 3] {
    let status = ctl.status().expect("the only node answers");
    let count = |real_servers: &[RealServerStatus]| -> usize {
        real_servers.iter().filter(|real| real.serving && real.weight > 0).count()
    };
    let [kept, own] = &status.services[..] else { panic!("the document has two: {status:?}") };
    let sorry = own.sorry.iter().map(|pool| count(&pool.real_servers)).sum();
    [count(&kept.real_servers), count(&own.real_servers), sorry]
}

/// Ends with the program.
fn greet(listener: &TcpListener) {
    let talk = |mut connection: TcpStream| -> std::io::Result<()> {
        let mut questions = BufReader::new(connection.try_clone()?);
        for answer in ["220 a\r\n", "250 b\r\n", "221 c\r\n"] {
            std::thread::sleep(Duration::from_millis(100));
            connection.write_all(answer.as_bytes())?;
            let _length = questions.read_line(&mut String::new())?;
        }
        Ok(())
    };
    for connection in listener.incoming().flatten() {
        std::thread::spawn(move || talk(connection));
    }
}

#[test]
fn floor_and_quorum_hold_while_real_servers_flap_and_a_stopped_director_blames_none() {
    let lab = Lab::new(&[DIRECTOR, SERVERS]);
    let (mut agent, ctl) = director(&lab);
    agent.start();
    let machine = lab.node(SERVERS.0);
    let _sorry = WebServer::start(machine, SORRY);
    let slow = machine.namespace.run_inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, SLOW)));
    let slow = slow.expect("the port is free");
    std::thread::spawn(move || greet(&slow));
    let serve = |ports: &BTreeSet<u16>| -> Vec<WebServer> {
        ports.iter().map(|port| WebServer::start(machine, *port)).collect()
    };
    let all: BTreeSet<u16> = OWN.collect();
    let mut pages = serve(&all);
    pace::eventually("the document is taken", Duration::from_secs(60), || {
        (ctl.apply(&document(), &["--yes"]).code == 0).then_some(())
    });
    let well = || {
        pace::eventually("all serve", Duration::from_secs(60), || {
            (serving(&ctl) == [OWN.len(), OWN.len(), 0]).then_some(())
        });
    };
    well();

    let mut told = BTreeSet::new();
    for round in 0_u16..12 {
        pages.clear();
        // Every third time all of them fail; else each second or third one.
        let up = |port: &u16| round % 3 != 0 && (port + round).is_multiple_of(2 + round % 2);
        pages = serve(&all.iter().copied().filter(up).collect());
        for _ in 0..6 {
            let [kept, own, sorry] = serving(&ctl);
            let right = if sorry == 0 { own >= LEAST } else { own == 0 };
            assert!(kept >= LEAST && right, "round {round}: {kept}, {own} and {sorry} serve");
            told.insert(sorry);
            // On a quick machine a round would otherwise end before the checks have noticed it.
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    assert_eq!(told, BTreeSet::from([0, 1]), "both were seen");
    pages.clear();
    pages = serve(&all);
    well();

    // For more than twice as long as a probe may take, often in the middle of one; and with its guard, which would end it.
    let downs = || agent.read_log().matches("real server is down").count();
    let before = downs();
    for _ in 0..4 {
        let processes = lab.node(DIRECTOR.0).namespace.processes();
        for (signal, ms) in [(Signal::SIGSTOP, 3200), (Signal::SIGCONT, 1000)] {
            processes.iter().for_each(|pid| kill(*pid, signal).expect("it runs"));
            std::thread::sleep(Duration::from_millis(ms));
        }
    }
    assert_eq!(downs(), before, "{}", agent.read_log());
    well();
    drop(pages);
    agent.stop_with(Signal::SIGTERM);
}
