//! Runs every creating ipvsadm command in one namespace, and the equivalent calls of the kernel crate in another.
//! ipvsadm must then list identical output in both.

use std::net::SocketAddr;
use std::sync::mpsc;

use lvsmesh_core::kernel_diff::{
    Action, Destination, Method, ServiceKey, ServiceSpec, TableAction, Timeout,
};
use lvsmesh_core::model::{Encapsulation, Protocol, TunnelChecksum};
use lvsmesh_kernel::ipvs::{Ipvs, SyncDaemon, SyncRole};

use crate::config::{set_timeout, start_daemon};
use crate::ipvs::{dr_destination, service_spec, tcp_service};
use crate::ipvsadm::ipvsadm;
use crate::{assert_succeeded, namespace, socket_addr};

const ADD_SERVICE_COMMANDS: [&str; 9] = [
    "-A -t 10.9.0.100:80 -s wlc -p 300",
    "-A -u 10.9.0.100:53 -s rr -o",
    "-A -t 10.9.0.101:443 -s mh -b mh-fallback,mh-port",
    "-A -t 10.9.0.102:443 -s sh -b sh-fallback,sh-port",
    "-A -u 10.9.0.103:5060 -s rr -p 60 --pe sip -o",
    "-A -f 7 -s wrr -p 60 -M 255.255.255.0",
    "-A -f 8 -6 -s rr",
    "-A -t [2001:db8::1]:80 -s rr -p 100 -M 64",
    "-A --sctp-service 10.9.0.104:5000 -s rr",
];
const ADD_DESTINATION_COMMANDS: [&str; 8] = [
    "-a -t 10.9.0.100:80 -r 10.9.0.3:80 -g -w 5 -x 1000 -y 800",
    "-a -t 10.9.0.100:80 -r 10.9.0.2:80 -g -w 1",
    "-a -t 10.9.0.100:80 -r 10.9.0.4:8080 -m -w 0",
    "-a -t 10.9.0.100:80 -r 10.9.0.5 -i",
    "-a -t 10.9.0.100:80 -r 10.9.0.6 -i --tun-type gue --tun-port 6080 --tun-remcsum",
    "-a -t 10.9.0.100:80 -r 10.9.0.7 -i --tun-type gre --tun-csum",
    "-a -f 7 -r 10.9.0.8 -g",
    "-a -t [2001:db8::1]:80 -r [2001:db8::7]:80 -g",
];
const TIMEOUT_AND_SYNC_COMMANDS: [&str; 3] = [
    "--set 901 121 301",
    "--start-daemon master --mcast-interface lo --syncid 5",
    "--start-daemon backup --mcast-interface lo --syncid 5 --mcast-group 224.0.0.82 --mcast-port 8849 --mcast-ttl 3 --sync-maxlen 1400",
];

const LIST_COMMANDS: [&str; 11] = [
    "-Ln",
    "-Ln --stats",
    "-Ln --rate",
    "-Ln --stats --exact",
    "-Ln --thresholds",
    "-Ln --persistent-conn",
    "-Ln --tun-info",
    "-Ln --timeout",
    "-Ln --daemon",
    "-Sn",
    "-Lnc",
];

/// Returns each command in [`LIST_COMMANDS`] with its output.
fn all_listings() -> Vec<(&'static str, String)> {
    LIST_COMMANDS.iter().map(|command| (*command, run_ipvsadm(command))).collect()
}

fn run_ipvsadm(command: &str) -> String {
    ipvsadm(&command.split(' ').collect::<Vec<_>>())
}

/// Runs `set_up` in a new namespace and returns ipvsadm's listings there.
fn listings_after<F: Future<Output = ()>>(
    set_up: impl FnOnce() -> F + Send + 'static,
) -> Vec<(&'static str, String)> {
    let (sender, receiver) = mpsc::channel();
    namespace::run(move || async move {
        set_up().await;
        sender.send(all_listings()).unwrap();
    });
    receiver.recv().unwrap()
}

#[test]
fn ipvs_state_is_identical_whether_written_by_kernel_crate_or_ipvsadm() {
    let by_ipvsadm = listings_after(|| async {
        for command in ADD_SERVICE_COMMANDS
            .iter()
            .chain(&ADD_DESTINATION_COMMANDS)
            .chain(&TIMEOUT_AND_SYNC_COMMANDS)
        {
            run_ipvsadm(command);
        }
    });
    let by_lvsmesh = listings_after(|| async {
        let mut ipvs = Ipvs::open().await.unwrap();
        for action in service_actions().into_iter().chain(destination_actions()) {
            let outcome = ipvs.perform(&action).await;
            assert_succeeded(&action, outcome);
        }
        set_timeouts_and_start_sync(&mut ipvs).await;
    });
    for ((command, by_ipvsadm), (_, by_lvsmesh)) in by_ipvsadm.iter().zip(&by_lvsmesh) {
        assert_eq!(by_lvsmesh, by_ipvsadm, "ipvsadm {command}");
    }
    let table = &by_lvsmesh[0].1;
    assert_eq!(
        table.lines().count(),
        3 + ADD_SERVICE_COMMANDS.len() + ADD_DESTINATION_COMMANDS.len(),
        "{table}"
    );
}

/// Returns the actions equivalent to [`ADD_SERVICE_COMMANDS`].
fn service_actions() -> Vec<Action> {
    let persistent = |timeout, netmask, scheduler| ServiceSpec {
        flags: ServiceSpec::PERSISTENT,
        timeout,
        netmask,
        ..service_spec(scheduler)
    };
    let flags = |flags, scheduler| ServiceSpec { flags, ..service_spec(scheduler) };
    let sip = ServiceSpec {
        flags: ServiceSpec::PERSISTENT | ServiceSpec::ONE_PACKET,
        timeout: 60,
        engine: Some("sip".into()),
        ..service_spec("rr")
    };
    let mark = |mark, ipv6| ServiceKey::Mark { ipv6, mark };
    let service_key = |protocol, text: &str| {
        let at: SocketAddr = socket_addr(text);
        ServiceKey::Address { protocol, address: at.ip(), port: at.port() }
    };
    [
        (tcp_service("10.9.0.100:80"), persistent(300, u32::MAX, "wlc")),
        (service_key(Protocol::Udp, "10.9.0.100:53"), flags(ServiceSpec::ONE_PACKET, "rr")),
        (tcp_service("10.9.0.101:443"), flags(0x18, "mh")),
        (tcp_service("10.9.0.102:443"), flags(0x18, "sh")),
        (service_key(Protocol::Udp, "10.9.0.103:5060"), sip),
        (mark(7, false), persistent(60, 0xffff_ff00, "wrr")),
        (mark(8, true), ServiceSpec { netmask: 128, ..service_spec("rr") }),
        (tcp_service("[2001:db8::1]:80"), persistent(100, 64, "rr")),
        (service_key(Protocol::Sctp, "10.9.0.104:5000"), service_spec("rr")),
    ]
    .into_iter()
    .map(|(key, spec)| TableAction::AddService(key, spec).into())
    .collect()
}

/// Returns the actions equivalent to [`ADD_DESTINATION_COMMANDS`].
fn destination_actions() -> Vec<Action> {
    let web = tcp_service("10.9.0.100:80");
    let tunnel = |kind| Destination { method: Method::Tunnel(kind), ..dr_destination(1) };
    let gue = Encapsulation::Gue { port: 6080, checksum: TunnelChecksum::Remcsum };
    let gre = Encapsulation::Gre { checksum: TunnelChecksum::Csum };
    [
        (web, "10.9.0.3:80", Destination { upper: 1000, lower: 800, ..dr_destination(5) }),
        (web, "10.9.0.2:80", dr_destination(1)),
        (web, "10.9.0.4:8080", Destination { method: Method::Masq, ..dr_destination(0) }),
        (web, "10.9.0.5:80", tunnel(Encapsulation::Ipip)),
        (web, "10.9.0.6:80", tunnel(gue)),
        (web, "10.9.0.7:80", tunnel(gre)),
        (ServiceKey::Mark { ipv6: false, mark: 7 }, "10.9.0.8:0", dr_destination(1)),
        (tcp_service("[2001:db8::1]:80"), "[2001:db8::7]:80", dr_destination(1)),
    ]
    .into_iter()
    .map(|(key, real, settings)| {
        TableAction::AddDestination(key, socket_addr(real), settings).into()
    })
    .collect()
}

async fn set_timeouts_and_start_sync(ipvs: &mut Ipvs) {
    for (which, seconds) in [(Timeout::Tcp, 901), (Timeout::TcpFin, 121), (Timeout::Udp, 301)] {
        set_timeout(ipvs, which, seconds).await.unwrap();
    }
    let master = SyncDaemon {
        role: SyncRole::Master,
        interface: "lo".into(),
        sync_id: 5,
        max_length: 0,
        group: None,
        port: 0,
        ttl: 0,
    };
    let backup = SyncDaemon {
        role: SyncRole::Backup,
        max_length: 1400,
        group: Some([224, 0, 0, 82].into()),
        port: 8849,
        ttl: 3,
        ..master.clone()
    };
    start_daemon(ipvs, &master).await.unwrap();
    start_daemon(ipvs, &backup).await.unwrap();
}
