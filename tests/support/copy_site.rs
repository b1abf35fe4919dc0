//! Two directors and up to three real servers, with a service of each kind, and clients that remember their servers.

mod large_table;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::cluster::RS_2;
use crate::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP, VIP_V6};
use crate::fleet::Options;
use crate::lab::{Node, ipv6_address};
use crate::timing::log_line;
use crate::{Fleet, Lab, eventually};
use nix::sys::signal::Signal;
use socket2::{Domain, Protocol, Socket, Type};

/// The first holder.
pub const A: &str = LVS_1.0;
pub const B: &str = LVS_2.0;
pub const TIMEOUT: Duration = Duration::from_mins(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Has the default scheduler.
pub const HASHED_PORT: u16 = 80;
pub const WLC_PORT: u16 = 81;
const PERSISTENT_PORT: u16 = 82;
/// Belongs to a persistent service with a firewall mark.
const MARKED_PORT: u16 = 83;
const TCP_PORTS: [u16; 4] = [HASHED_PORT, WLC_PORT, PERSISTENT_PORT, MARKED_PORT];
pub const UDP_PORT: u16 = 84;

/// The number of client addresses that each call of [`Site::connect`] uses.
const ADDRESSES_PER_CALL: u8 = 3;

pub const SYN: u8 = 0x02;
pub const RST: u8 = 0x04;
pub const ACK: u8 = 0x10;
/// The clients of [`Site::send_segments`] are numbered from here.
const RAW_CLIENTS: Ipv4Addr = Ipv4Addr::new(100, 64, 0, 0);

/// What differs between the sites. The texts are YAML, and start with a comma.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub fleet_keys: &'static str,
    pub group_keys: &'static str,
    pub groups: &'static str,
    pub service_keys: &'static str,
    /// Whether `lvs-2` is also a real server.
    pub has_dual_role: bool,
    pub is_ipv6: bool,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            fleet_keys: "",
            group_keys: "",
            groups: "",
            service_keys: "",
            has_dual_role: true,
            is_ipv6: false,
        }
    }
}

impl Shape {
    fn address(self, ipv4: Ipv4Addr) -> IpAddr {
        if self.is_ipv6 { ipv6_address(ipv4).into() } else { ipv4.into() }
    }

    fn vip(self) -> IpAddr {
        if self.is_ipv6 { VIP_V6.into() } else { VIP.into() }
    }

    fn servers(self) -> Vec<(&'static str, Ipv4Addr)> {
        [RS_1, RS_2].into_iter().chain(self.has_dual_role.then_some(LVS_2)).collect()
    }

    /// Returns the document. `pools` and `services` are further items.
    #[must_use]
    pub fn document(self, pools: &str, services: &str) -> String {
        let Self { fleet_keys, group_keys, groups, service_keys, .. } = self;
        let servers = self
            .servers()
            .into_iter()
            .map(|(_, it)| format!("{{ address: '{}' }}", self.address(it)));
        let (servers, vip) = (Vec::from_iter(servers).join(", "), self.vip());
        let common = format!("vip: web, pool: web{service_keys}");
        format!(
            "fleet: {{ name: {FLEET}{fleet_keys} }}
vips: [{{ name: web, addresses: ['{vip}'], interface: eth0, vrrp: {{ vrid: 51, version: 3 }}{group_keys} }}{groups}]
pools: [{{ name: web, check: {{ kind: tcp, port: {HASHED_PORT} }}, real_servers: [{servers}] }}{pools}]
services:
  - {{ name: hashed, port: {HASHED_PORT}, {common} }}
  - {{ name: plain, port: {WLC_PORT}, scheduler: wlc, {common} }}
  - {{ name: sticky, port: {PERSISTENT_PORT}, scheduler: wlc, persistence: 600s, {common} }}
  - {{ name: marked, fwmark: 7, ports: [{MARKED_PORT}], scheduler: rr, persistence: 600s, {common} }}
  - {{ name: flows, port: {UDP_PORT}, protocol: udp, scheduler: rr, {common} }}
{services}"
        )
    }
}

#[derive(Debug)]
enum Client {
    Tcp(TcpStream),
    Udp(UdpSocket),
}

impl Client {
    fn open(source: IpAddr, service: SocketAddr) -> io::Result<Self> {
        let is_udp = service.port() == UDP_PORT;
        let kind = if is_udp { Type::DGRAM } else { Type::STREAM };
        let socket = Socket::new(Domain::for_address(service), kind, None)?;
        socket.bind(&SocketAddr::new(source, 0).into())?;
        socket.connect_timeout(&service.into(), ANSWER_TIMEOUT)?;
        socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        Ok(if is_udp { Self::Udp(socket.into()) } else { Self::Tcp(socket.into()) })
    }

    /// Returns the last octet of the real server's address.
    fn ask(&mut self) -> io::Result<u8> {
        let mut answer = [0];
        match self {
            Self::Tcp(stream) => {
                stream.write_all(b"?").and_then(|()| stream.read_exact(&mut answer))?;
            }
            Self::Udp(socket) => drop(socket.send(b"?").and_then(|_| socket.recv(&mut answer))?),
        }
        Ok(answer[0])
    }
}

#[derive(Debug)]
pub struct Site {
    /// Each with its source address, its service's port and its real server.
    clients: Vec<(Client, IpAddr, u16, u8)>,
    next_source: u8,
    pub shape: Shape,
    pub fleet: Fleet,
}

impl Site {
    /// Starts the fleet, and waits until `lvs-1` holds and `lvs-2` has its connections.
    #[must_use]
    pub fn start(shape: Shape) -> Self {
        let site = Self::start_release(shape, None);
        site.wait_for_copy(B, "complete");
        site
    }

    /// Starts the agents in `release_directory`, or this build, and waits until `lvs-1` holds.
    #[must_use]
    pub fn start_release(shape: Shape, release_directory: Option<PathBuf>) -> Self {
        Lab::require_ipvs();
        let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
        for (name, address) in shape.servers() {
            start_servers(lab.node(name), [shape.address(address), shape.vip()]);
        }
        let dedicated_directors = !shape.has_dual_role;
        let options = Options {
            dedicated_directors,
            extra_real_servers: &[RS_2.0],
            release_directory,
            ..Options::default()
        };
        let site = Self {
            clients: Vec::new(),
            next_source: 20,
            shape,
            fleet: Fleet::start_on(lab, &options),
        };
        site.apply(&shape.document("", ""));
        site.wait_until_ready();
        site.move_to(A);
        site
    }

    pub fn apply(&self, document: &str) {
        let _applied = self.fleet.ctl.apply(document, &["--timeout", "60s"]).expect_success();
        self.fleet.wait_until_converged();
    }

    pub fn lvsctl(&self, line: &str) -> String {
        let arguments = Vec::from_iter(["--timeout", "60s"].into_iter().chain(line.split(' ')));
        self.fleet.ctl.run(&arguments).expect_success()
    }

    pub fn shell(&self, node: &str, script: &str) -> String {
        let run = || Command::new("sh").args(["-c", script]).output();
        let output = self.fleet.lab.node(node).namespace.run_inside(run).expect("there is a shell");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub fn wait_until_ready(&self) {
        let servers = self.shape.servers().len();
        self.fleet.wait_for_status("every real server gets traffic", TIMEOUT, |status| {
            let is_ready =
                status.services.iter().all(|it| usize::try_from(it.ready) == Ok(servers));
            is_ready && status.vips.iter().all(|it| !it.holder.is_empty())
        });
        self.fleet.wait_until_converged();
    }

    pub fn wait_until_held_by(&self, director: &str) {
        self.fleet.wait_for_status(&format!("{director} holds"), TIMEOUT, |status| {
            status.vips.iter().all(|it| it.holder == director)
        });
    }

    /// Waits until the status shows this `state` of the copy on `standby`. Returns the reason.
    pub fn wait_for_copy(&self, standby: &str, state: &str) -> String {
        let status =
            self.fleet.wait_for_status(&format!("{standby} is {state}"), TIMEOUT, |status| {
                status
                    .node(standby)
                    .and_then(|it| it.connections.as_ref())
                    .is_some_and(|it| it.state == state)
            });
        status.node(standby).and_then(|it| it.connections.clone()).unwrap_or_default().reason
    }

    pub fn wait_until_holder_can_stop(&self, holder: &str) {
        eventually("the holder can be stopped", TIMEOUT, || {
            (self.fleet.ctl.run(&["node", "can-stop", holder]).code == 0).then_some(())
        });
    }

    /// Returns the command's warnings.
    pub fn move_to(&self, director: &str) -> String {
        log_line(&format!("moving to {director}"));
        let warnings = eventually("the VIP moves", TIMEOUT, || {
            let arguments = ["--timeout", "60s", "failover", "--vip", "web", "--to", director];
            Some(self.fleet.ctl.run(&arguments)).filter(|it| it.code == 0).map(|it| it.err)
        });
        self.wait_until_held_by(director);
        warnings
    }

    /// Restarts a standby's agent on a kernel without services and connections.
    pub fn reboot(&mut self, standby: &str) {
        log_line(&format!("rebooting {standby}"));
        self.fleet.agent_mut(standby).stop_with(Signal::SIGTERM);
        assert_eq!(self.shell(standby, "ipvsadm -L --daemon; nft list tables | grep copy"), "");
        // The kernel forgets a connection whose real server is removed, so the agent has to add them first.
        let script = "echo 1 >/proc/sys/net/ipv4/vs/expire_nodest_conn; ipvsadm -C
                      ipvsadm -A -t 192.0.2.1:1; ipvsadm -a -t 192.0.2.1:1 -r 192.0.2.2; ipvsadm -C";
        self.fleet.lab.run_on(standby, script);
        eventually("the kernel has no connections", TIMEOUT, || {
            (self.shell(standby, "grep -v 7F4C /proc/net/ip_vs_conn | wc -l") == "1\n")
                .then_some(())
        });
        self.fleet.agent_mut(standby).start();
    }

    /// Connects to every service from some new addresses.
    pub fn connect(&mut self) {
        let octets = self.next_source..self.next_source + ADDRESSES_PER_CALL;
        self.next_source = octets.end;
        for octet in octets {
            let source = self.shape.address(Ipv4Addr::new(192, 168, 3, octet));
            self.fleet.lab.run_on(CLIENT.0, &format!("ip address add {source} dev eth0"));
            for port in TCP_PORTS.into_iter().chain([UDP_PORT]) {
                let mut client = self.open(source, port);
                // A UDP flow is copied from its second packet.
                let server = client.ask().and_then(|_| client.ask());
                let server =
                    server.unwrap_or_else(|error| panic!("{source} to port {port}: {error}"));
                self.clients.push((client, source, port, server));
            }
        }
    }

    fn open(&self, source: IpAddr, port: u16) -> Client {
        let open = || Client::open(source, SocketAddr::new(self.shape.vip(), port));
        let client = self.fleet.client().namespace.run_inside(open);
        client.unwrap_or_else(|error| panic!("{source} to port {port}: {error}"))
    }

    #[must_use]
    pub fn tcp_client_count(&self) -> usize {
        self.clients.iter().filter(|it| matches!(it.0, Client::Tcp(_))).count()
    }

    /// Asks over every connection and flow, and over a new connection of each persistent client. The newest come first,
    /// so that a scheduler does not repeat its earlier choices by chance.
    #[track_caller]
    pub fn assert_all_clients_keep_their_servers(&mut self, after: &str) {
        log_line(&format!("asking the clients after {after}"));
        for index in (0..self.clients.len()).rev() {
            let (_, source, port, server) = self.clients[index];
            let mut answers = vec![self.clients[index].0.ask()];
            if [PERSISTENT_PORT, MARKED_PORT].contains(&port) {
                answers.push(self.open(source, port).ask());
            }
            let is_kept = answers.iter().all(|it| it.as_ref().ok() == Some(&server));
            assert!(is_kept, "after {after}, {source} to port {port} of .{server}: {answers:?}");
        }
        let servers: BTreeSet<u8> = self.clients.iter().map(|it| it.3).collect();
        assert!(servers.len() > 1, "one server has all clients");
    }

    /// Sends a segment with each of these `flags` for each of the numbered `clients`. That is all that direct routing
    /// sees of a connection.
    pub fn send_segments(&self, (vip, port): (Ipv4Addr, u16), clients: Range<u32>, flags: &[u8]) {
        let open = || Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(libc::IPPROTO_RAW)));
        let socket = self.fleet.client().namespace.run_inside(open).expect("root may open it");
        for client in clients {
            let source = (RAW_CLIENTS.to_bits() + client).to_be_bytes();
            for &flag in flags {
                let ip_header =
                    [&[0x45, 0, 0, 0, 0, 0, 0, 0, 64, 6, 0, 0][..], &source, &vip.octets()];
                let tcp_header =
                    [&[9, 9][..], &port.to_be_bytes(), &[0; 8], &[0x50, flag, 9, 9, 0, 0, 0, 0]];
                let packet = [ip_header.concat(), tcp_header.concat()].concat();
                socket.send_to(&packet, &SocketAddr::from((vip, 0)).into()).expect("it is sent");
            }
        }
    }

    /// Returns the numbers of the clients of [`Self::send_segments`] that have an established entry on `director`.
    #[must_use]
    pub fn established_clients(&self, director: &str) -> BTreeSet<u32> {
        self.servers_of_clients(director).into_keys().collect()
    }

    /// Like [`Self::established_clients`], with the real server of each.
    #[must_use]
    pub fn servers_of_clients(&self, director: &str) -> BTreeMap<u32, Ipv4Addr> {
        let table =
            self.shell(director, "grep ESTABLISHED /proc/net/ip_vs_conn | cut -d ' ' -f 2,6");
        let parse = |line: &str| {
            let (client, server) = line.split_once(' ')?;
            let client =
                u32::from_str_radix(client, 16).ok()?.checked_sub(RAW_CLIENTS.to_bits())?;
            Some((client, u32::from_str_radix(server, 16).ok()?.into()))
        };
        table.lines().filter_map(parse).filter(|(client, _)| *client < 1 << 22).collect()
    }

    /// Forgets the clients for whose port and real server's last octet `is_lost` holds.
    pub fn forget_clients(&mut self, is_lost: impl Fn(u16, u8) -> bool) {
        self.clients.retain(|(_, _, port, server)| !is_lost(*port, *server));
    }

    /// Forgets the connections to the real server with this last octet, and returns the servers that its UDP flows have
    /// now.
    pub fn servers_of_flows_from(&mut self, server: u8) -> Vec<io::Result<u8>> {
        let clients = self.clients.extract_if(.., |it| it.3 == server);
        clients.filter(|it| it.2 == UDP_PORT).map(|mut it| it.0.ask()).collect()
    }
}

/// Starts servers that answer each byte with the last octet of the node's address. UDP listens on each of `addresses`.
fn start_servers(node: &Node, addresses: [IpAddr; 2]) {
    let [.., octet] = node.address.octets();
    for port in TCP_PORTS {
        let listener =
            node.namespace.run_inside(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)));
        let listener = listener.expect("the port is free");
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                std::thread::spawn(move || {
                    while stream
                        .read_exact(&mut [0])
                        .and_then(|()| stream.write_all(&[octet]))
                        .is_ok()
                    {}
                });
            }
        });
    }
    for address in addresses.map(|it| SocketAddr::new(it, UDP_PORT)) {
        let bind = || -> io::Result<UdpSocket> {
            let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
            socket.set_freebind_v4(true)?;
            socket.bind(&address.into())?;
            Ok(socket.into())
        };
        let socket = node.namespace.run_inside(bind).expect("the port is free");
        std::thread::spawn(move || {
            while let Ok((_, client)) = socket.recv_from(&mut [0]) {
                let _lost = socket.send_to(&[octet], client);
            }
        });
    }
}
