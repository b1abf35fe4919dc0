//! Test site of four machines on one network, configured by applying the agents' plans directly.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_core::command::{Apply, Candidate, Command, Outcome, Readiness};
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::{
    HostAction, NodePlan, Observed, Owned, ServiceKey, ServiceSpec, Sysctl, TableAction, diff,
    director_fault, real_server_fault, teardown,
};
use lvsmesh_core::kernel_target::plan_node;
use lvsmesh_core::model::{
    Attach, Document, Encapsulation, Fleet, Forwarding, Listen, Marking, NodeId, Pool, PortRange,
    Protocol, RealServer, Role, Scheduler, Service, Vip, Vrrp, VrrpVersion,
};
use lvsmesh_core::packet::{arp, ndp};
use lvsmesh_core::state::State;
use lvsmesh_kernel::raw::NeighbourRequestSocket;
use lvsmesh_kernel::vip_probe::{ProbeChannels, Stream};
use lvsmesh_kernel::{Errno, Kernel as _, Linux, Scope};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::{Lab, link, scaled};
use nix::net::if_::if_nametoindex;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncBufReadExt as _;

use super::{Connections, IpVersion};

const SERVICE_PORT: u16 = 80;
const NAT_REAL_SERVER_PORT: u16 = 8080;
const GUE_PORT: u16 = 6080;
const MACHINE_NAMES: [&str; 4] = ["client", "director", "rs-1", "rs-2"];

pub(super) fn v4(last_octet: u8) -> IpAddr {
    Ipv4Addr::new(10, 77, 0, last_octet).into()
}

pub(super) fn v6(last_octet: u8) -> IpAddr {
    Ipv6Addr::new(0xfd00, 0x77, 0, 0, 0, 0, 0, last_octet.into()).into()
}

/// A forwarding method, the IP versions of the VIP and the real servers, and the attach mode.
#[derive(Clone, Copy, Debug)]
pub(super) struct ForwardingVariant {
    mode: &'static str,
    vip_ipv6: bool,
    real_ipv6: bool,
    attach: Attach,
}

impl ForwardingVariant {
    pub(super) const fn new(mode: &'static str, vip: IpVersion, real: IpVersion) -> Self {
        let (vip_ipv6, real_ipv6) = (vip.is_v6(), real.is_v6());
        Self { mode, vip_ipv6, real_ipv6, attach: Attach::Address }
    }

    /// Returns this variant with `attach: responder`: the VIPs are on the directors' `lo`, and the kernel does not
    /// answer ARP for them.
    pub(super) const fn with_responder(self) -> Self {
        Self { attach: Attach::Responder, ..self }
    }

    pub(super) fn name(self) -> String {
        let version = |ipv6| if ipv6 { "IPv6" } else { "IPv4" };
        let (vip, real) = (version(self.vip_ipv6), version(self.real_ipv6));
        format!("{} {vip} over {real}, {}", self.mode, self.attach.name())
    }

    pub(super) fn forwarding(self) -> Forwarding {
        let checksum = super::tunnel_checksum(self.real_ipv6);
        match self.mode {
            "dr" => Forwarding::Dr,
            "nat" => Forwarding::Nat,
            "ipip" => Forwarding::Tunnel(Encapsulation::Ipip),
            "gue" => Forwarding::Tunnel(Encapsulation::Gue { port: GUE_PORT, checksum }),
            "gre" => Forwarding::Tunnel(Encapsulation::Gre { checksum }),
            other => panic!("no way of forwarding is called {other}"),
        }
    }

    fn vip(self) -> IpAddr {
        if self.vip_ipv6 { v6(100) } else { v4(100) }
    }

    fn gateway(self) -> IpAddr {
        if self.vip_ipv6 { v6(200) } else { v4(200) }
    }

    fn real_port(self) -> u16 {
        if self.forwarding() == Forwarding::Nat { NAT_REAL_SERVER_PORT } else { SERVICE_PORT }
    }
}

/// The machines, the fleet's state, and each machine's record of the kernel objects that it owns.
pub(super) struct Site {
    pub(super) lab: Lab,
    pub(super) state: State,
    variant: ForwardingVariant,
    /// Ports that the director marks. If empty, the service uses a single port and no firewall mark.
    marked_ports: Vec<PortRange>,
    /// Machine numbers of the real servers, in pool order.
    real_servers: [usize; 2],
    owned_by_machine: BTreeMap<usize, Owned>,
    /// Running ARP and NDP responders, by machine number.
    responders: Mutex<BTreeMap<usize, Responder>>,
    log_index: u64,
}

impl Site {
    /// Builds a site with one director, which holds the VIPs, and two dedicated real servers.
    pub(super) fn new(variant: ForwardingVariant) -> Self {
        let site = Self::build(
            variant,
            [&[Role::Director], &[Role::RealServer], &[Role::RealServer]],
            [2, 3],
        );
        site.claim_vips(1);
        site
    }

    /// Builds a site in which machines 1 to 3 have the given roles. Machine 0 is the client.
    pub(super) fn build(
        variant: ForwardingVariant,
        roles: [&[Role]; 3],
        real_servers: [usize; 2],
    ) -> Self {
        let last_octets = [9, 1, 11, 12];
        let machines: Vec<(&str, Ipv4Addr)> = MACHINE_NAMES
            .iter()
            .zip(last_octets)
            .map(|(name, octet)| (*name, Ipv4Addr::new(10, 77, 0, octet)))
            .collect();
        let lab = Lab::new(&machines);
        for (node, octet) in lab.nodes().iter().zip(last_octets) {
            enable_ipv6(node, octet);
        }
        let candidate = |number: usize, roles: &[Role]| Candidate {
            name: MACHINE_NAMES[number].into(),
            roles: roles.iter().copied().collect(),
            addresses: vec![v4(last_octets[number]), v6(last_octets[number])],
            grpc: SocketAddr::new(v4(last_octets[number]), 7400),
            lease: SocketAddr::new(v4(last_octets[number]), 7401),
        };
        let state = State::init("modes", candidate(1, roles[0]));
        let owned_by_machine = BTreeMap::new();
        let responders = Mutex::default();
        let mut site = Self {
            lab,
            state,
            variant,
            marked_ports: vec![],
            real_servers,
            owned_by_machine,
            responders,
            log_index: 0,
        };
        site.apply_command(Command::Admit(candidate(2, roles[1])));
        site.apply_command(Command::Admit(candidate(3, roles[2])));
        for number in [1, 2, 3] {
            let node = site.node(number);
            // The worst case for tunnels: reverse-path checks on everywhere.
            for (name, value) in [("all/rp_filter", 1), ("default/rp_filter", 1)] {
                write_sysctl(node, &format!("net/ipv4/conf/{name}"), value);
            }
            start_identity_server(node, SERVICE_PORT);
            start_identity_server(node, NAT_REAL_SERVER_PORT);
        }
        site
    }

    /// Switches the service to a firewall mark, which the director sets on packets for the real servers' ports.
    pub(super) fn use_firewall_mark(&mut self) {
        self.marked_ports = [SERVICE_PORT, NAT_REAL_SERVER_PORT]
            .map(|port| PortRange { first: port, last: port })
            .into();
    }

    fn apply_command(&mut self, command: Command) {
        self.log_index += 1;
        let outcome = self.state.apply(self.log_index, command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }

    pub(super) fn node(&self, number: usize) -> &Node {
        self.lab.node(MACHINE_NAMES[number])
    }

    /// Adds the VIPs to a machine's interface or starts its responder, as the lease thread would.
    pub(super) fn claim_vips(&self, number: usize) {
        if self.variant.attach == Attach::Responder {
            let responder = Responder::start(self.node(number), self.vips());
            self.responders.lock().expect("nobody panics with it").insert(number, responder);
            return;
        }
        self.perform_for_each_vip(number, |address| HostAction::AddAddress {
            interface: "eth0".into(),
            address,
        });
    }

    /// Removes the VIPs from a machine's interface or stops its responder.
    pub(super) fn release_vips(&self, number: usize) {
        if self.variant.attach == Attach::Responder {
            self.responders.lock().expect("nobody panics with it").remove(&number);
            return;
        }
        self.perform_for_each_vip(number, |address| HostAction::RemoveAddress {
            interface: "eth0".into(),
            address,
        });
    }

    fn perform_for_each_vip(&self, number: usize, action: fn(IpAddr) -> HostAction) {
        let vips = self.vips();
        with_kernel(self.node(number), async |kernel| {
            for action in vips.map(action) {
                let outcome = kernel.perform(&action.clone().into()).await;
                outcome.unwrap_or_else(|error| panic!("{action}: {}", chain(&error)));
            }
        });
    }

    fn vips(&self) -> [IpAddr; 2] {
        [self.variant.vip(), self.variant.gateway()]
    }

    /// Returns the schedulers that the kernel supports, found by adding a service with each.
    pub(super) fn available_schedulers(&self) -> Vec<Scheduler> {
        with_kernel(self.node(1), async |kernel| {
            let key = ServiceKey::Address { protocol: Protocol::Tcp, address: v4(77), port: 7 };
            let mut available = Vec::new();
            for scheduler in Scheduler::ALL {
                let spec = ServiceSpec {
                    scheduler: scheduler.name().into(),
                    flags: 0,
                    timeout: 0,
                    netmask: u32::MAX,
                    engine: None,
                };
                match kernel.perform(&TableAction::AddService(key, spec).into()).await {
                    Ok(()) => {
                        kernel
                            .perform(&TableAction::RemoveService(key).into())
                            .await
                            .expect("it is there");
                        available.push(scheduler);
                    }
                    Err(error) => assert_eq!(error.errno(), Some(Errno::ENOENT), "{error}"),
                }
            }
            available
        })
    }

    fn document(&self, scheduler: Scheduler, weights: [u32; 2]) -> Document {
        let variant = self.variant;
        let vip = |name: &str, vrid, address| Vip {
            attach: variant.attach,
            vrrp: Vrrp { version: VrrpVersion::V3, ..Vrrp::new(vrid) },
            ..Vip::new(name, "eth0", vrid, vec![address])
        };
        let last_octets = [9, 1, 11, 12];
        let real_servers = self.real_servers.iter().zip(weights).map(|(&number, weight)| {
            let address =
                if variant.real_ipv6 { v6(last_octets[number]) } else { v4(last_octets[number]) };
            let port = if self.marked_ports.is_empty() { variant.real_port() } else { 0 };
            RealServer::new(address, port, weight)
        });
        let pool = Pool::new("web", real_servers.collect());
        let listen = match self.marked_ports.as_slice() {
            [] => Listen::Port { protocol: Protocol::Tcp, port: SERVICE_PORT },
            ports => {
                let marking = Marking { protocol: Protocol::Tcp, ports: ports.to_vec() };
                Listen::Mark { mark: 7, marking: Some(marking) }
            }
        };
        let service = Service {
            listen,
            scheduler,
            forwarding: variant.forwarding(),
            gateway: (variant.forwarding() == Forwarding::Nat).then(|| "inside".into()),
            ..Service::new("web", "web", SERVICE_PORT, "web")
        };
        Document {
            fleet: Fleet { name: "modes".into(), ..Fleet::default() },
            vips: vec![vip("web", 51, variant.vip()), vip("inside", 52, variant.gateway())],
            pools: vec![pool],
            services: vec![service],
        }
    }

    /// Sets the document and reconciles every machine, with machine 1 as the holder.
    pub(super) fn deploy_service(&mut self, scheduler: Scheduler, weights: [u32; 2]) {
        self.set_document(scheduler, weights);
        for number in [2, 3, 1] {
            self.reconcile(number, 1);
        }
        // Directors forward only to real servers that have confirmed readiness.
        self.reconcile(1, 1);
        let services = lvsmesh_core::kernel_target::explain(&self.state);
        assert!(services.iter().all(|service| service.ready() == 2), "{services:#?}");
    }

    pub(super) fn set_document(&mut self, scheduler: Scheduler, weights: [u32; 2]) {
        let document = self.document(scheduler, weights);
        self.apply_command(Command::Apply(Apply {
            document,
            expected_revision: None,
            author: "operator/ann".into(),
            message: String::new(),
            unix_ms: 0,
        }));
    }

    /// Reconciles a machine as its agent would: observe, plan, apply, read back and report. Runs two passes, because
    /// the first can enable further changes.
    pub(super) fn reconcile(&mut self, number: usize, holder: usize) {
        let plan = plan_node(&self.state, node_id(number), number == holder);
        let mut owned = self.owned_by_machine.remove(&number).unwrap_or_default();
        let member = self.state.member(node_id(number)).expect("it was admitted");
        let (director, real_server) = (member.is_director(), member.is_real_server());
        let after = with_kernel(self.node(number), async |kernel| {
            let scope = Scope::for_plan(director, &plan, &owned);
            for _ in 0..2 {
                let observed = kernel.observe(&scope).await;
                let observed = observed.unwrap_or_else(|e| panic!("{}", chain(&e)));
                let work = diff(&observed, &plan, &owned);
                for op in &work.ops {
                    let outcome = kernel.perform(&op.action).await;
                    outcome.unwrap_or_else(|e| {
                        panic!("{}: {}: {:?}", op.action, chain(&e), e.hint());
                    });
                }
                owned = work.settled;
            }
            let after = kernel.observe(&scope).await.unwrap_or_else(|e| panic!("{}", chain(&e)));
            let remaining = diff(&after, &plan, &owned);
            assert_eq!(
                (remaining.ops, remaining.withheld),
                (vec![], vec![]),
                "it is read back as planned"
            );
            after
        });
        self.owned_by_machine.insert(number, owned);
        assert_eq!(
            director_fault(&after, &plan.director),
            None,
            "{} may hold",
            MACHINE_NAMES[number]
        );
        if real_server {
            let fault = real_server_fault(&after, &plan.real_server);
            assert_eq!(fault, None, "{} is ready", MACHINE_NAMES[number]);
            let digest = plan.real_server.digest();
            self.apply_command(Command::Ready(Readiness {
                node: node_id(number),
                digest,
                fault: None,
                items: None,
            }));
        }
    }

    /// Reverts all changes on every machine, as `lvs-agent leave` does.
    pub(super) fn tear_down(&mut self) {
        for (number, owned) in std::mem::take(&mut self.owned_by_machine) {
            with_kernel(self.node(number), async |kernel| {
                let scope = Scope::for_plan(true, &NodePlan::default(), &owned);
                let observed = kernel.observe(&scope).await.expect("it can be read");
                let work = teardown(
                    &Observed { addresses: unclaimed_addresses(&observed), ..observed },
                    &owned,
                );
                for op in &work.ops {
                    let outcome = kernel.perform(&op.action).await;
                    outcome.unwrap_or_else(|e| panic!("{}: {}", op.action, chain(&e)));
                }
                assert_eq!(work.settled, Owned::default());
            });
        }
    }

    /// Reads all kernel state that a plan for this site could change, on machines 1 to 3.
    pub(super) fn observe_all(&self) -> Vec<Observed> {
        let sysctls = [
            "net/ipv4/ip_forward",
            "net/ipv4/conf/all/send_redirects",
            "net/ipv4/conf/eth0/send_redirects",
            "net/ipv4/conf/all/arp_ignore",
            "net/ipv4/conf/all/arp_announce",
            "net/ipv4/conf/lo/arp_ignore",
            "net/ipv4/conf/lo/arp_announce",
            "net/ipv4/conf/all/rp_filter",
            "net/ipv6/conf/all/forwarding",
            "net/ipv6/conf/eth0/accept_redirects",
        ];
        let scope = Scope {
            ipvs: true,
            sysctls: sysctls.iter().map(|name| Sysctl((*name).into())).collect(),
            paths: true,
            gue: true,
            marks: true,
            ..Scope::default()
        };
        let observe = |number| {
            with_kernel(self.node(number), async |kernel| {
                let mut observed =
                    kernel.observe(&scope).await.unwrap_or_else(|e| panic!("{}", chain(&e)));
                // Loading a tunnel's module adds a device, whose forwarding is read too.
                observed.sysctls.retain(|name, value| *value != 0 || scope.sysctls.contains(name));
                // Whether the module is loaded is global, not specific to the namespace.
                observed.paths.ports.get_or_insert_default();
                observed
            })
        };
        [1, 2, 3].into_iter().map(observe).collect()
    }

    /// Makes `count` connections to the service. Returns the pool index of the real server that answered each.
    pub(super) fn connect_repeatedly(
        &self,
        count: usize,
        connections: Connections,
    ) -> io::Result<Vec<usize>> {
        self.connect_to_ports(&vec![SERVICE_PORT; count], connections)
    }

    /// Connects to each of `ports` in turn. Returns the pool index of the real server that answered each connection.
    pub(super) fn connect_to_ports(
        &self,
        ports: &[u16],
        connections: Connections,
    ) -> io::Result<Vec<usize>> {
        let vip = self.variant.vip();
        let names = self.run_on_client(move || {
            let mut open_connections = Vec::new();
            let mut names = Vec::new();
            for port in ports {
                let (name, connection) = connect_and_read_name(SocketAddr::new(vip, *port))?;
                names.push(name);
                if connections == Connections::KeepOpen {
                    open_connections.push(connection);
                }
            }
            Ok::<_, io::Error>(names)
        })?;
        Ok(names
            .iter()
            .map(|name| {
                let pool_index =
                    self.real_servers.iter().position(|&number| MACHINE_NAMES[number] == *name);
                pool_index.unwrap_or_else(|| panic!("{name} answered, which is no real server"))
            })
            .collect())
    }

    /// Opens a connection, and leaves it idle until the real server's kernel has answered a keepalive.
    pub(super) fn idle_until_keepalive(&self) -> io::Result<()> {
        let (_, connection) = self.run_on_client(|| {
            connect_and_read_name(SocketAddr::new(self.variant.vip(), SERVICE_PORT))
        })?;
        let second = Duration::from_secs(1);
        SockRef::from(&connection).set_tcp_keepalive(&TcpKeepalive::new().with_time(second))?;
        std::thread::sleep(second * 2);
        Ok(())
    }

    /// Connects from the director to the VIP on each real server, as health checks do. This bypasses the director's own
    /// IPVS and VIP.
    pub(super) fn probe_through_the_vip(&self) {
        let (vip, forwarding) = (self.variant.vip(), self.variant.forwarding());
        if forwarding == Forwarding::Nat || self.variant.vip_ipv6 != self.variant.real_ipv6 {
            return;
        }
        for number in self.real_servers {
            let last_octet = [9, 1, 11, 12][number];
            let real_server = if self.variant.real_ipv6 { v6(last_octet) } else { v4(last_octet) };
            let name = with_kernel(self.node(1), async |_| {
                let passages = ProbeChannels::default();
                let path = lvsmesh_core::probes::ForwardingPath { vip, forwarding };
                let passage = passages.open(path, real_server).await.expect("it is a way");
                let passage = passage.expect("the director is no real server");
                let to = SocketAddr::new(vip, SERVICE_PORT);
                let mut line = String::new();
                let exchange = async {
                    let stream = Stream::connect(passage, to, 1).await?;
                    tokio::io::BufReader::new(stream).read_line(&mut line).await
                };
                let timeout = scaled(Duration::from_secs(5));
                let result = tokio::time::timeout(timeout, exchange).await;
                result.expect("it answers in time").expect("it answers");
                line
            });
            assert_eq!(
                name.trim_end(),
                MACHINE_NAMES[number],
                "{} through the VIP",
                self.variant.name()
            );
        }
    }

    /// Returns each machine's interface and IPv6 counters, to diagnose packet loss.
    pub(super) fn packet_counters(&self) -> String {
        let mut text = String::new();
        for (number, name) in MACHINE_NAMES.iter().enumerate() {
            let lines = self.node(number).namespace.run_inside(|| {
                let read = |name| std::fs::read_to_string(format!("/proc/thread-self/net/{name}"));
                let devices = read("dev").unwrap_or_default();
                let snmp = read("snmp6").unwrap_or_default();
                let nonzero = snmp.lines().filter(|line| !line.ends_with("\t0"));
                devices.lines().skip(2).chain(nonzero).map(str::to_owned).collect::<Vec<_>>()
            });
            text += &format!("--- {name}\n{}\n", lines.join("\n"));
        }
        text
    }

    fn run_on_client<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.node(0).namespace.run_inside(work)
    }
}

/// Answers ARP requests and neighbour solicitations for the VIPs on a machine's `eth0` until dropped.
struct Responder {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Responder {
    fn start(node: &Node, vips: [IpAddr; 2]) -> Self {
        let (mut v4, mut v6) = (vec![], vec![]);
        for vip in vips {
            match vip {
                IpAddr::V4(vip) => v4.push(vip),
                IpAddr::V6(vip) => v6.push(vip),
            }
        }
        let groups: BTreeSet<Ipv6Addr> = v6.iter().copied().map(ndp::solicited_node).collect();
        let (arp, ndp) = node.namespace.run_inside(|| {
            let index = if_nametoindex("eth0").expect("every machine has one");
            let arp =
                NeighbourRequestSocket::arp(index, &v4).unwrap_or_else(|e| panic!("{}", chain(&e)));
            let ndp = NeighbourRequestSocket::ndp(index, &v6, &groups);
            (arp, ndp.unwrap_or_else(|e| panic!("{}", chain(&e))))
        });
        for socket in [&arp, &ndp] {
            socket.listen().expect("a filter is attached");
        }
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut buffer = [0; 256];
            while !stopped.load(Ordering::Relaxed) {
                while let Ok(Some(frame)) = arp.receive(&mut buffer) {
                    let mac = arp.hardware_address().expect("it has one").expect("of Ethernet");
                    let request =
                        arp::Packet::decode(frame).expect("the kernel passes nothing else");
                    if let Some(answer) = request.answer(mac) {
                        arp.send(&answer).expect("eth0 is up");
                    }
                }
                while let Ok(Some(frame)) = ndp.receive(&mut buffer) {
                    let mac = ndp.hardware_address().expect("it has one").expect("of Ethernet");
                    let request = ndp::Solicitation::decode(frame).expect("a right one");
                    ndp.send(&request.answer(mac, true)).expect("eth0 is up");
                }
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ended = thread.join();
        }
    }
}

fn node_id(number: usize) -> NodeId {
    NodeId(number as u64)
}

/// Returns the observed addresses, except those on `eth0`, where the test itself claims the VIPs.
fn unclaimed_addresses(observed: &Observed) -> BTreeSet<lvsmesh_core::kernel_diff::Address> {
    observed.addresses.iter().filter(|address| address.interface != "eth0").cloned().collect()
}

/// Runs `work` with a kernel handle in the node's network namespace.
fn with_kernel<T: Send, F>(node: &Node, work: F) -> T
where
    F: AsyncFnOnce(&mut Linux) -> T + Send,
{
    node.namespace.run_inside(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime needs only descriptors");
        runtime.block_on(async {
            let mut kernel = Linux::open().unwrap_or_else(|error| panic!("{}", chain(&error)));
            work(&mut kernel).await
        })
    })
}

fn write_sysctl(node: &Node, name: &str, value: i64) {
    node.namespace.run_inside(|| {
        std::fs::write(format!("/proc/sys/{name}"), value.to_string())
            .unwrap_or_else(|error| panic!("{name}: {error}"));
    });
}

/// Enables IPv6 and adds an address, without waiting for duplicate address detection.
fn enable_ipv6(node: &Node, last_octet: u8) {
    for interface in ["all", "default", "eth0"] {
        write_sysctl(node, &format!("net/ipv6/conf/{interface}/accept_dad"), 0);
    }
    for interface in ["default", "all", "lo", "eth0"] {
        write_sysctl(node, &format!("net/ipv6/conf/{interface}/disable_ipv6"), 0);
    }
    let address = v6(last_octet);
    link::run_rtnetlink(&node.namespace, "add an IPv6 address", async |handle| {
        use futures_util::TryStreamExt as _;
        let eth0 = handle.link().dump().match_name("eth0").execute().try_next().await?;
        let index = eth0.map(|link| link.header.index).ok_or(rtnetlink::Error::RequestFailed)?;
        handle.address().add_ip(index, address, 64).execute().await
    });
}

/// Starts a server that sends the machine's name on each connection, and keeps the connection until the peer closes it.
fn start_identity_server(node: &Node, port: u16) {
    let listener = node
        .namespace
        .run_inside(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)))
        .unwrap_or_else(|error| panic!("listen on port {port} of {}: {error}", node.name));
    let name = node.name.clone();
    // The thread runs until the test process exits. It holds only a file descriptor.
    std::thread::spawn(move || {
        for connection in listener.incoming() {
            let Ok(mut connection) = connection else { return };
            let name = name.clone();
            std::thread::spawn(move || {
                use std::io::Write as _;
                if writeln!(connection, "{name}").is_ok() {
                    let _ended = connection.read(&mut [0; 1]);
                }
            });
        }
    });
}

/// Connects to `to`. Returns the name of the machine that answered, and the connection.
fn connect_and_read_name(to: SocketAddr) -> io::Result<(String, TcpStream)> {
    let timeout = scaled(Duration::from_secs(2));
    let mut connection = TcpStream::connect_timeout(&to, timeout)?;
    connection.set_read_timeout(Some(timeout))?;
    let mut name = Vec::new();
    let mut byte = [0];
    loop {
        connection.read_exact(&mut byte)?;
        if byte == *b"\n" {
            break;
        }
        name.extend(byte);
    }
    Ok((String::from_utf8_lossy(&name).into_owned(), connection))
}
