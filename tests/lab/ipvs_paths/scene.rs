//! A fleet with one service and one real server for each case. The client has an address in another network.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::routed::ROUTER;
use lvsmesh_tests::{Fleet, Lab};
use serde_json::Value;
use socket2::{Domain, Socket, Type};

const REMOTE: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 1);

const FUNCTIONS: &str = r#"cd /proc/sys/net/ipv4/conf
vip() { echo 1 >all/arp_ignore; echo 2 >all/arp_announce; ip address replace $VIP dev lo; }
tunnel() { vip; ip link add t0 up type ipip local $SERVER; ip address add $VIP dev t0; }
filter() { echo $1 >all/rp_filter; }
gateway() { ip route add $CLIENT via $VIP dev eth0 onlink; }
drop() { h=$1; shift; nft "table ip t$PORT { chain c { type filter hook $h priority 0; $* drop; }; }"; }
allow() { nft delete table ip t$PORT; }"#;

/// A service's name, more of its keys, and lines that run on its real server, or on the machine before `: `.
///
/// Parts of the name: `v6`; `mark` (fwmark); `far` (the server is behind the router); `agent` or `director` (it is that
/// node); `bound` (it listens on its own address only); `neighbor` (the client is in its subnet); `idle` (no clients).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Case(pub(super) &'static str, pub(super) &'static str, pub(super) &'static str);

struct Service {
    case: Case,
    machine: String,
    server: IpAddr,
    at: SocketAddr,
}

impl Service {
    fn new((number, case): (u8, &Case)) -> Self {
        let (machine, server) = match case.0 {
            name if name.contains("agent") => (RS_1.0.to_owned(), RS_1.1),
            name if name.contains("director") => (LVS_2.0.to_owned(), LVS_2.1),
            name if name.contains("far") => (format!("s{number}"), [10, 8, 0, number].into()),
            _ => (format!("s{number}"), [192, 168, 3, number].into()),
        };
        let family = |it: Ipv4Addr| {
            if case.0.contains("v6") { ipv6_address(it).into() } else { IpAddr::V4(it) }
        };
        Self {
            case: *case,
            machine,
            server: family(server),
            at: (family(VIP), 8000 + u16::from(number)).into(),
        }
    }

    fn is(&self, part: &str) -> bool {
        self.case.0.contains(part)
    }

    fn run(&self, lab: &Lab, lines: &str) {
        let variables = format!(
            "VIP={} PORT={} SERVER={} CLIENT={REMOTE}",
            self.at.ip(),
            self.at.port(),
            self.server
        );
        for (machine, line) in
            lines.lines().map(|it| it.split_once(": ").unwrap_or((&self.machine, it)))
        {
            lab.run_on(machine, &format!("{variables}\n{FUNCTIONS}\n{line}"));
        }
    }

    fn listen(&self, lab: &Lab, address: IpAddr) {
        let listener = lab
            .node(&self.machine)
            .namespace
            .run_inside(|| TcpListener::bind((address, self.at.port())));
        let listener = listener.expect("the port is free");
        std::thread::spawn(move || listener.incoming().for_each(drop));
    }

    /// Its pool, and itself.
    fn yaml(&self) -> (String, String) {
        let (Case(name, keys, _), server, vip, port) =
            (self.case, self.server, self.at.ip(), self.at.port());
        let listen = if self.is("mark") {
            format!("fwmark: {port}, ports: [{port}]")
        } else {
            format!("port: {port}")
        };
        let servers = format!("[{{ address: '{server}', port: {port} }}]");
        (
            format!(
                "- {{ name: {name}, check: {{ kind: tcp, interval: 10s }}, real_servers: {servers} }}\n"
            ),
            format!(
                "- {{ name: {name}, vip: web, addresses: ['{vip}'], {listen}, pool: {name}, {keys} }}\n"
            ),
        )
    }
}

pub(super) struct Scene {
    pub(super) fleet: Fleet,
    services: Vec<Service>,
}

fn network(services: &[Service]) -> Lab {
    let own = (20..).zip(services).filter(|(_, it)| it.machine.starts_with('s'));
    let own = own.map(|(number, it)| (it.machine.as_str(), Ipv4Addr::new(192, 168, 3, number)));
    let lab = Lab::dual_stack(&Vec::from_iter(
        [LVS_1, LVS_2, RS_1, ROUTER, CLIENT].into_iter().chain(own),
    ));
    for node in lab.nodes() {
        let routes = match node.name.as_str() {
            "client" => format!("echo 2 >all/arp_announce; ip address add {REMOTE} dev lo"),
            "router" => format!(
                "echo 1 >all/forwarding; ip address add 10.8.0.254/24 dev eth0; ip route add {REMOTE} via {}",
                CLIENT.1
            ),
            _ => format!("ip route add default via {}", ROUTER.1),
        };
        lab.run_on(
            &node.name,
            &format!(
                "cd /proc/sys/net/ipv4/conf; for f in */*_redirects; do echo 0 >$f; done; {routes}"
            ),
        );
    }
    for service in services {
        if service.is("far") {
            service.run(
                &lab,
                "ip -4 address flush eth0; ip address add $SERVER/24 dev eth0; \
                 ip route replace default via 10.8.0.254",
            );
        }
        service.run(&lab, service.case.2);
        service.listen(
            &lab,
            if service.is("bound") { service.server } else { Ipv6Addr::UNSPECIFIED.into() },
        );
    }
    lab
}

impl Scene {
    pub(super) fn start(cases: &[Case]) -> Self {
        Lab::require_ipvs();
        let services: Vec<Service> = (20..).zip(cases).map(Service::new).collect();
        let fleet = Fleet::start_on(network(&services), &Options::default());
        let (pools, listed): (String, String) = services.iter().map(Service::yaml).unzip();
        let document = format!(
            "fleet: {{ name: {FLEET} }}\nvips:\n\
             - {{ name: web, addresses: [{VIP}, '{}'], interface: eth0, vrrp: {{ vrid: 51, version: 3 }} }}\n\
             pools:\n{pools}services:\n{listed}",
            ipv6_address(VIP)
        );
        let _applied = fleet.ctl.apply(&document, &["--yes", "--wait", "ready"]).expect_success();
        let _moved = fleet.ctl.run(&["failover", "--to", LVS_1.0]).expect_success();
        Self { fleet, services }
    }

    pub(super) fn lvsctl(&self, command: &str) -> CtlOutput {
        self.fleet.ctl.run(&Vec::from_iter(command.split(' ')))
    }

    pub(super) fn repair(&self, case: Case, lines: &str) {
        for service in self.services.iter().filter(|it| it.case == case) {
            service.run(&self.fleet.lab, lines);
            if service.is("bound") {
                service.listen(&self.fleet.lab, service.at.ip());
            }
        }
    }

    /// Opens `count` connections, and closes all but the one that it returns.
    pub(super) fn connect(&self, case: Case, count: usize) -> TcpStream {
        let service = self.services.iter().find(|it| it.case == case).expect("a known case");
        let connect = || TcpStream::connect(service.at).expect("the service accepts");
        self.fleet.client().namespace.run_inside(|| {
            (1..count).for_each(|_| drop(connect()));
            connect()
        })
    }

    /// Connects to each service once. Returns those that have not accepted after two seconds.
    pub(super) fn failing_clients(&self) -> BTreeSet<String> {
        let connect = |service: &Service| {
            let socket =
                Socket::new(Domain::for_address(service.at), Type::STREAM.nonblocking(), None)
                    .expect("a socket");
            if service.at.is_ipv4() && !service.is("neighbor") {
                socket
                    .bind(&SocketAddr::from((REMOTE, 0)).into())
                    .expect("the client has that address");
            }
            let _in_progress = socket.connect(&service.at.into());
            (service.case.0.to_owned(), socket)
        };
        let used = self.services.iter().filter(|it| !it.is("idle"));
        let sockets: Vec<_> =
            self.fleet.client().namespace.run_inside(|| used.map(connect).collect());
        std::thread::sleep(Duration::from_secs(2));
        sockets
            .into_iter()
            .filter(|(_, socket)| socket.peer_addr().is_err())
            .map(|(name, _)| name)
            .collect()
    }

    /// The services with another verdict than `serving`.
    pub(super) fn not_serving(&self) -> BTreeSet<String> {
        let status: Value =
            serde_json::from_str(&self.lvsctl("status -o json").out).expect("a status");
        let services = status["services"].as_array().expect("services").iter();
        services
            .filter(|it| it["verdict"] != "serving")
            .filter_map(|it| Some(it["name"].as_str()?.to_owned()))
            .collect()
    }
}
