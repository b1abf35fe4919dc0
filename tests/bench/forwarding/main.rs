//! Measures the work that a request and its reply cost behind lvsmesh, as a ratio to keepalived. Needs root.
//!
//! ```text
//! target/debug/forwarding floating-ip
//! LVSMESH_SLOW=1 tests/vm/boot --virtual-time --limit 1800 target/debug/forwarding dr nat source-nat
//! LVSMESH_SLOW=1 tests/vm/boot --virtual-time --limit 1800 target/debug/forwarding --copy --rounds 5 dr
//! ```
//!
//! One thread is client and server. Packets cross veth pairs inside its system calls, so its CPU time covers the whole
//! path. Short batches alternate between a fleet and two keepalived directors, whose ratio shows the error.

mod copy_cost;

use std::cell::Cell;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::ops::Range;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options as FleetOptions};
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::{Lab, eventually};
use nix::sched::{CloneFlags, setns};
use nix::time::{ClockId, clock_gettime};

const PORT: u16 = 80;
/// Queries come from the ports between these, in turn.
const QUERY_PORTS: Range<u16> = 1024..32_000;
const BATCH_LEN: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Parser)]
struct Options {
    /// The number of batches for each figure.
    #[arg(long, default_value_t = 51)]
    rounds: usize,
    /// Compare the holder's work with and without the copy of the connections instead.
    #[arg(long)]
    copy: bool,
    #[arg(required = true)]
    paths: Vec<Path>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Path {
    FloatingIp,
    Dr,
    Nat,
    /// NAT with `source_nat`, beside keepalived's plain NAT.
    SourceNat,
}

#[derive(Clone, Copy, Debug)]
enum Workload {
    Datagram,
    Connection,
    /// One datagram and its reply, from a new port.
    Query,
    Bulk,
}

fn vips() -> [IpAddr; 2] {
    [VIP.into(), ipv6_address(VIP).into()]
}

/// Returns the real server's address on the second network, in the family of `vip`.
fn real_server(vip: IpAddr) -> IpAddr {
    if vip.is_ipv4() { [192, 168, 4, 3].into() } else { [0xfd00, 4, 0, 0, 0, 0, 0, 3].into() }
}

fn create_lab(path: Path) -> Lab {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]);
    lab.add_network("eth1", [192, 168, 4]);
    lab.run_on(RS_1.0, "ip address add fd00:4::3/64 dev eth1 nodad");
    for (name, address) in [LVS_1, LVS_2] {
        let script = format!(
            "ip address add fd00:4::{}/64 dev eth1 nodad
             sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
             ip route add default via {}; ip route add default via {}",
            address.octets()[3],
            CLIENT.1,
            ipv6_address(CLIENT.1)
        );
        lab.run_on(name, &script);
    }
    let script = match path {
        Path::FloatingIp => return lab,
        Path::Dr => format!(
            "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2
             ip address add {VIP} dev lo; ip address add {} dev lo",
            ipv6_address(VIP)
        ),
        Path::Nat | Path::SourceNat => format!(
            "ip route add {} via 192.168.4.101; ip route add {} via fd00:4::101",
            CLIENT.1,
            ipv6_address(CLIENT.1)
        ),
    };
    lab.run_on(RS_1.0, &script);
    lab
}

fn start_fleet(path: Path, extra_fleet_keys: &str) -> Fleet {
    let options = FleetOptions {
        timing_profile: "wan".to_owned(),
        dedicated_directors: true,
        without_witness: true,
        ..FleetOptions::default()
    };
    let fleet = Fleet::start_on(create_lab(path), &options);
    let mut document = Document {
        addresses: format!("{VIP}, '{}'", ipv6_address(VIP)),
        vrrp_version: 3,
        extra_fleet_keys: extra_fleet_keys.to_owned(),
        ..Document::vip_only()
    };
    if path != Path::FloatingIp {
        let servers =
            vips().map(|vip| format!("{{ address: '{}', port: {PORT} }}", real_server(vip)));
        let forwarding = if path == Path::Dr { "dr" } else { "nat" };
        let source_nat = path == Path::SourceNat;
        let services = ["tcp", "udp"].map(|it| {
            format!(
                "- {{ name: {it}, protocol: {it}, vip: web, port: {PORT}, pool: web, scheduler: rr, \
                 forwarding: {forwarding}, source_nat: {source_nat} }}\n"
            )
        });
        document.attach = "responder";
        document.pools_and_services = format!(
            "pools: [{{ name: web, check: none, real_servers: [{}] }}]\nservices:\n{}",
            servers.join(", "),
            services.concat()
        );
    }
    fleet.apply(&document);
    fleet.wait_until_converged();
    fleet.wait_for_status("the first director holds", TIMEOUT, |it| it.vips[0].holder == LVS_1.0);
    fleet
}

fn start_keepalived(lab: &Lab, path: Path) -> Keepalived {
    let kind = if path == Path::Dr { "DR" } else { "NAT" };
    let mut config = String::new();
    for (vrid, vip) in (51..).zip(vips()) {
        config += &format!(
            "vrrp_instance v{vrid} {{\ninterface eth0\nvirtual_router_id {vrid}\nvirtual_ipaddress {{\n{vip}\n}}\n}}\n"
        );
        for protocol in ["TCP", "UDP"].into_iter().filter(|_| path != Path::FloatingIp) {
            config += &format!(
                "virtual_server {vip} {PORT} {{\nlb_algo rr\nlb_kind {kind}\nprotocol {protocol}\n\
                 real_server {} {PORT} {{\n}}\n}}\n",
                real_server(vip)
            );
        }
    }
    Keepalived::start_with_config(lab, lab.node(LVS_1.0), &config)
}

/// Both ends of the traffic to one VIP.
struct Endpoints<'a> {
    lab: &'a Lab,
    service: SocketAddr,
    listener: TcpListener,
    udp_server: UdpSocket,
    udp_client: UdpSocket,
    tcp_server: TcpStream,
    tcp_client: TcpStream,
    next_query_port: Cell<u16>,
}

fn enter(lab: &Lab, name: &str) -> io::Result<()> {
    Ok(lab.node(name).namespace.with_descriptor(|file| setns(file, CloneFlags::CLONE_NEWNET))?)
}

impl<'a> Endpoints<'a> {
    fn open(lab: &'a Lab, path: Path, vip: IpAddr) -> io::Result<Self> {
        enter(lab, if path == Path::FloatingIp { LVS_1.0 } else { RS_1.0 })?;
        let local =
            if matches!(path, Path::FloatingIp | Path::Dr) { vip } else { real_server(vip) };
        let listener = TcpListener::bind((local, PORT))?;
        let udp_server = UdpSocket::bind((local, PORT))?;
        enter(lab, CLIENT.0)?;
        let service = SocketAddr::new(vip, PORT);
        let tcp_client = TcpStream::connect_timeout(&service, Duration::from_secs(2))?;
        let tcp_server = listener.accept()?.0;
        tcp_client.set_nodelay(true)?;
        let udp_client = UdpSocket::bind((tcp_client.local_addr()?.ip(), 0))?;
        udp_client.connect(service)?;
        udp_client.set_read_timeout(Some(TIMEOUT))?;
        udp_server.set_read_timeout(Some(TIMEOUT))?;
        let next_query_port = Cell::new(QUERY_PORTS.start);
        Ok(Self {
            lab,
            service,
            listener,
            udp_server,
            udp_client,
            tcp_server,
            tcp_client,
            next_query_port,
        })
    }

    fn exchange(&self, workload: Workload, buffer: &mut [u8]) -> io::Result<()> {
        match workload {
            Workload::Datagram => self.exchange_datagrams(&self.udp_client, buffer),
            Workload::Query => {
                let port = self.next_query_port.get();
                self.next_query_port.set(if QUERY_PORTS.contains(&(port + 1)) {
                    port + 1
                } else {
                    QUERY_PORTS.start
                });
                let client = UdpSocket::bind((self.udp_client.local_addr()?.ip(), port))?;
                client.connect(self.service)?;
                self.exchange_datagrams(&client, buffer)
            }
            Workload::Connection => {
                let _client = TcpStream::connect(self.service)?;
                self.listener.accept().map(drop)
            }
            Workload::Bulk => {
                (&self.tcp_client).write_all(buffer)?;
                (&self.tcp_server).read_exact(buffer)
            }
        }
    }

    fn exchange_datagrams(&self, client: &UdpSocket, buffer: &mut [u8]) -> io::Result<()> {
        client.send(&buffer[..64])?;
        let (length, address) = self.udp_server.recv_from(buffer)?;
        self.udp_server.send_to(&buffer[..length], address)?;
        client.recv(buffer).map(drop)
    }

    /// Returns the CPU seconds of a batch of `count` exchanges.
    fn measure(&self, workload: Workload, count: usize) -> io::Result<f64> {
        enter(self.lab, CLIENT.0)?;
        let mut buffer = [0; 16 << 10];
        // Warm up the caches.
        (0..BATCH_LEN / 4).try_for_each(|_| self.exchange(workload, &mut buffer))?;
        let started_at = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)?;
        (0..count).try_for_each(|_| self.exchange(workload, &mut buffer))?;
        Ok(Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)? - started_at)
            .as_secs_f64())
    }
}

/// Returns the median ratios of the second and third site to the first.
fn compare(sites: &[Endpoints<'_>; 3], workload: Workload, rounds: usize) -> io::Result<[f64; 2]> {
    let mut ratios = [Vec::new(), Vec::new()];
    for round in 0..rounds.max(1) {
        let mut times = [0.0; 3];
        for index in (round..round + 3).map(|it| it % 3) {
            times[index] = sites[index].measure(workload, BATCH_LEN)?;
        }
        ratios[0].push(times[1] / times[0]);
        ratios[1].push(times[2] / times[0]);
    }
    Ok(ratios.map(|mut it| {
        it.sort_by(f64::total_cmp);
        it[it.len() / 2]
    }))
}

fn print_rows(labs: [&Lab; 3], path: Path, rounds: usize) -> io::Result<()> {
    for (family, vip) in ["IPv4", "IPv6"].into_iter().zip(vips()) {
        let sites = labs.map(|lab| {
            eventually("the VIP serves", TIMEOUT, || Endpoints::open(lab, path, vip).ok())
        });
        for workload in [Workload::Datagram, Workload::Connection, Workload::Bulk] {
            let [lvsmesh, control] = compare(&sites, workload, rounds)?;
            println!("| {path:?} | {family} | {workload:?} | {lvsmesh:.3} | {control:.3} |");
        }
    }
    Ok(())
}

fn main() -> io::Result<()> {
    let options = Options::parse();
    if options.copy {
        return copy_cost::print_table(&options.paths, options.rounds);
    }
    println!("| path | family | workload | lvsmesh | second keepalived |\n|---|---|---|---|---|");
    for path in options.paths {
        let labs = [create_lab(path), create_lab(path)];
        let _keepalived = labs.each_ref().map(|lab| start_keepalived(lab, path));
        let fleet = start_fleet(path, "");
        // In a thread of its own, because it changes its namespace.
        fleet
            .client()
            .namespace
            .run_inside(|| print_rows([&labs[0], &fleet.lab, &labs[1]], path, options.rounds))?;
    }
    Ok(())
}
