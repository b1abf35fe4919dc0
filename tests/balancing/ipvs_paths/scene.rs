//! A fleet with one service and one real server for each case. The client has addresses in another network.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::routed::ROUTER;
use lvsmesh_tests::{Fleet, Lab};
use serde_json::Value;
use socket2::{Domain, Socket, Type};

/// The client connects from three addresses in turn, because fewer do not outweigh a successful probe.
const REMOTE_CLIENTS: [[u8; 4]; 3] = [[10, 9, 0, 1], [10, 9, 0, 2], [10, 9, 0, 3]];
const REMOTE_NETWORK: &str = "10.9.0.0/29";
const NEIGHBOR_CLIENTS: [[u8; 4]; 3] = [[192, 168, 3, 201], [192, 168, 3, 202], [192, 168, 3, 203]];

const SHELL_FUNCTIONS: &str = r#"cd /proc/sys/net/ipv4/conf
vip() { echo 1 >all/arp_ignore; echo 2 >all/arp_announce; ip address replace $VIP dev lo; }
tunnel() { vip; ip link add t0 up type ipip local $SERVER; ip address add $VIP dev t0; }
filter() { echo $1 >all/rp_filter; }
gateway() { ip route add $CLIENT via $VIP dev eth0 onlink; }
drop() { h=$1; shift; nft "table ip t$PORT { chain c { type filter hook $h priority 0; $* drop; }; }"; }
allow() { nft delete table ip t$PORT; }"#;

/// A test case: the service's name, its extra YAML keys, and a setup script. A script line runs on the service's real
/// server, or on the machine named by a `MACHINE: ` prefix.
///
/// Substrings of the name select options: `v6`; `mark` (fwmark); `far` (the server is behind the router); `agent` or
/// `director` (the server runs on that node); `bound` (it listens only on its own address); `neighbor` (the client is
/// in its subnet); `idle` (no clients).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Case {
    pub(super) name: &'static str,
    extra_yaml_keys: &'static str,
    setup_script: &'static str,
}

pub(super) const fn case(
    name: &'static str,
    extra_yaml_keys: &'static str,
    setup_script: &'static str,
) -> Case {
    Case { name, extra_yaml_keys, setup_script }
}

struct Service {
    case: Case,
    machine: String,
    server: IpAddr,
    endpoint: SocketAddr,
    /// The number of connections from directors to the VIP that the application has accepted.
    accepted_probes: Arc<AtomicUsize>,
}

impl Service {
    fn new((number, case): (u8, &Case)) -> Self {
        let (machine, server) = match case.name {
            name if name.contains("agent") => (RS_1.0.to_owned(), RS_1.1),
            name if name.contains("director") => (LVS_2.0.to_owned(), LVS_2.1),
            name if name.contains("far") => (format!("s{number}"), [10, 8, 0, number].into()),
            _ => (format!("s{number}"), [192, 168, 3, number].into()),
        };
        let to_family = |it: Ipv4Addr| {
            if case.name.contains("v6") { ipv6_address(it).into() } else { IpAddr::V4(it) }
        };
        Self {
            case: *case,
            machine,
            server: to_family(server),
            endpoint: (to_family(VIP), 8000 + u16::from(number)).into(),
            accepted_probes: Arc::default(),
        }
    }

    fn has_option(&self, option: &str) -> bool {
        self.case.name.contains(option)
    }

    fn run_script(&self, lab: &Lab, script: &str) {
        let variables = format!(
            "VIP={} PORT={} SERVER={} CLIENT={REMOTE_NETWORK}",
            self.endpoint.ip(),
            self.endpoint.port(),
            self.server
        );
        for (machine, line) in
            script.lines().map(|it| it.split_once(": ").unwrap_or((&self.machine, it)))
        {
            lab.run_on(machine, &format!("{variables}\n{SHELL_FUNCTIONS}\n{line}"));
        }
    }

    fn listen(&self, lab: &Lab, address: IpAddr) {
        let listener = lab
            .node(&self.machine)
            .namespace
            .run_inside(|| TcpListener::bind((address, self.endpoint.port())));
        let listener = listener.expect("the port is free");
        let accepted_probes = Arc::clone(&self.accepted_probes);
        std::thread::spawn(move || {
            for (stream, peer) in std::iter::repeat_with(|| listener.accept()).flatten() {
                let is_from_director =
                    [LVS_1.1, LVS_2.1].map(IpAddr::V4).contains(&peer.ip().to_canonical());
                let is_for_vip = stream.local_addr().is_ok_and(|it| it.ip().to_canonical() == VIP);
                accepted_probes
                    .fetch_add(usize::from(is_from_director && is_for_vip), Ordering::Relaxed);
            }
        });
    }

    /// Returns the YAML entries of the service's pool and of the service.
    fn yaml(&self) -> (String, String) {
        let (Case { name, extra_yaml_keys, .. }, server, vip, port) =
            (self.case, self.server, self.endpoint.ip(), self.endpoint.port());
        let listen = if self.has_option("mark") {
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
                "- {{ name: {name}, vip: web, addresses: ['{vip}'], {listen}, pool: {name}, {extra_yaml_keys} }}\n"
            ),
        )
    }
}

pub(super) struct PathTestbed {
    pub(super) fleet: Fleet,
    services: Vec<Service>,
    /// Selects the client's next source address.
    connection_rounds: AtomicUsize,
}

fn build_lab(services: &[Service]) -> Lab {
    let dedicated_servers = (20..).zip(services).filter(|(_, it)| it.machine.starts_with('s'));
    let dedicated_servers = dedicated_servers
        .map(|(number, it)| (it.machine.as_str(), Ipv4Addr::new(192, 168, 3, number)));
    let lab = Lab::dual_stack(&Vec::from_iter(
        [LVS_1, LVS_2, RS_1, ROUTER, CLIENT].into_iter().chain(dedicated_servers),
    ));
    let add_addresses = |addresses: [[u8; 4]; 3], device: &str| {
        addresses.map(|it| format!("; ip address add {} dev {device}", Ipv4Addr::from(it))).concat()
    };
    for node in lab.nodes() {
        let routes = match node.name.as_str() {
            "client" => format!(
                "echo 2 >all/arp_announce{}{}",
                add_addresses(REMOTE_CLIENTS, "lo"),
                add_addresses(NEIGHBOR_CLIENTS, "eth0")
            ),
            "router" => format!(
                "echo 1 >all/forwarding; ip address add 10.8.0.254/24 dev eth0; ip route add {REMOTE_NETWORK} via {}",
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
        if service.has_option("far") {
            service.run_script(
                &lab,
                "ip -4 address flush eth0; ip address add $SERVER/24 dev eth0; \
                 ip route replace default via 10.8.0.254",
            );
        }
        service.run_script(&lab, service.case.setup_script);
        service.listen(
            &lab,
            if service.has_option("bound") { service.server } else { Ipv6Addr::UNSPECIFIED.into() },
        );
    }
    lab
}

impl PathTestbed {
    pub(super) fn start(cases: &[Case]) -> Self {
        Lab::require_ipvs();
        let services: Vec<Service> = (20..).zip(cases).map(Service::new).collect();
        let fleet = Fleet::start_on(build_lab(&services), &Options::default());
        let (pools, service_entries): (String, String) = services.iter().map(Service::yaml).unzip();
        let document = format!(
            "fleet: {{ name: {FLEET} }}\nvips:\n\
             - {{ name: web, addresses: [{VIP}, '{}'], interface: eth0, vrrp: {{ vrid: 51, version: 3 }} }}\n\
             pools:\n{pools}services:\n{service_entries}",
            ipv6_address(VIP)
        );
        let _applied = fleet.ctl.apply(&document, &["--wait", "ready"]).expect_success();
        let _moved = fleet.ctl.run(&["failover", "--to", LVS_1.0]).expect_success();
        Self { fleet, services, connection_rounds: AtomicUsize::new(0) }
    }

    pub(super) fn lvsctl(&self, command: &str) -> CtlOutput {
        self.fleet.ctl.run(&Vec::from_iter(command.split(' ')))
    }

    pub(super) fn repair(&self, case: Case, script: &str) {
        for service in self.services.iter().filter(|it| it.case == case) {
            service.run_script(&self.fleet.lab, script);
            if service.has_option("bound") {
                service.listen(&self.fleet.lab, service.endpoint.ip());
            }
        }
    }

    pub(super) fn endpoint(&self, case: Case) -> SocketAddr {
        self.services.iter().find(|it| it.case == case).expect("a known case").endpoint
    }

    /// Returns how many probes of IPv4 services without NAT became connections of the application.
    pub(super) fn accepted_probes(&self) -> usize {
        self.services.iter().map(|it| it.accepted_probes.load(Ordering::Relaxed)).sum()
    }

    /// Opens `count` connections, closes all but the last, and returns that one.
    pub(super) fn connect(&self, case: Case, count: usize) -> TcpStream {
        let endpoint = self.endpoint(case);
        let connect = || TcpStream::connect(endpoint).expect("the service accepts");
        self.fleet.client().namespace.run_inside(|| {
            (1..count).for_each(|_| drop(connect()));
            connect()
        })
    }

    /// Connects once to each service that has clients. Returns the services that have not accepted after two seconds.
    pub(super) fn unreachable_services(&self) -> BTreeSet<String> {
        let round = self.connection_rounds.fetch_add(1, Ordering::Relaxed);
        let connect = |service: &Service| {
            let socket = Socket::new(
                Domain::for_address(service.endpoint),
                Type::STREAM.nonblocking(),
                None,
            )
            .expect("a socket");
            if service.endpoint.is_ipv4() {
                let clients =
                    if service.has_option("neighbor") { NEIGHBOR_CLIENTS } else { REMOTE_CLIENTS };
                socket
                    .bind(&SocketAddr::from((clients[round % clients.len()], 0)).into())
                    .expect("the client has that address");
            }
            let _in_progress = socket.connect(&service.endpoint.into());
            (service.case.name.to_owned(), socket)
        };
        let active_services = self.services.iter().filter(|it| !it.has_option("idle"));
        let sockets: Vec<_> =
            self.fleet.client().namespace.run_inside(|| active_services.map(connect).collect());
        std::thread::sleep(Duration::from_secs(2));
        sockets
            .into_iter()
            .filter(|(_, socket)| socket.peer_addr().is_err())
            .map(|(name, _)| name)
            .collect()
    }

    /// Returns the services whose verdict is not `serving`.
    pub(super) fn services_not_serving(&self) -> BTreeSet<String> {
        let status: Value =
            serde_json::from_str(&self.lvsctl("status -o json").out).expect("a status");
        let services = status["services"].as_array().expect("services").iter();
        services
            .filter(|it| it["verdict"] != "serving")
            .filter_map(|it| Some(it["name"].as_str()?.to_owned()))
            .collect()
    }
}
