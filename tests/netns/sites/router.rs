//! `docs/guides/router.md`: a NAT router pair with conntrackd is migrated from keepalived under traffic.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{Lab, eventually, link, scaled};

use super::{TIMEOUT, output_of};
use crate::releases::readme::markdown::fenced_blocks;

const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/router.md");
const ROUTERS: [&str; 2] = [LVS_1.0, LVS_2.0];
const PROVIDER: (&str, Ipv4Addr) = ("provider", Ipv4Addr::new(192, 168, 3, 9));
const PUBLIC_VIP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 5);
/// An address of the provider's machine that the routers reach only by their default route.
const SERVER: (Ipv4Addr, u16) = (Ipv4Addr::new(198, 51, 100, 1), 7);
const DATAGRAM_INTERVAL: Duration = Duration::from_millis(2);

fn guide_block(language: &str, index: usize) -> String {
    fenced_blocks(
        &std::fs::read_to_string(GUIDE).expect("the guide is in the tree"),
        Some(language),
    )
    .remove(index)
}

fn build_network() -> Lab {
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT, PROVIDER]);
    lab.add_network("eth1", [10, 255, 0]);
    lab.add_network("eth2", [10, 0, 0]);
    for name in ROUTERS {
        lab.run_on(name, "ip -4 address flush dev eth1");
    }
    lab.run_on(
        CLIENT.0,
        &format!("ip link del eth1; ip link del eth2; ip route add default via {VIP}"),
    );
    lab.run_on(
        PROVIDER.0,
        &format!(
            "ip link del eth2; ip -4 address flush dev eth0; ip -4 address flush dev eth1
             ip address add 203.0.113.1/29 dev eth1; ip address add {}/32 dev lo",
            SERVER.0
        ),
    );
    lab
}

/// Counts the adverts that arrive on a machine's link, before its firewall.
fn count_adverts(lab: &Lab, name: &str, interface: &str) {
    let chain = format!(
        "type filter hook ingress device {interface} priority 0; meta l4proto 112 counter;"
    );
    lab.run_on(name, &format!("nft 'table netdev adverts {{ chain c {{ {chain} }}; }}'"));
}

fn has_received_adverts(lab: &Lab, name: &str) -> bool {
    let listing = output_of(lab, name, "nft list table netdev adverts");
    assert!(listing.contains("counter packets"), "{listing}");
    !listing.contains("counter packets 0 ")
}

/// Both ends of a TCP connection through the router.
struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    fn open(lab: &Lab, listener: &TcpListener) -> Self {
        let connect = || TcpStream::connect_timeout(&SERVER.into(), scaled(TIMEOUT));
        let client = lab.node(CLIENT.0).namespace.run_inside(connect).expect("the client connects");
        let (server, source) = listener.accept().expect("the connection is queued");
        assert_eq!(source.ip(), PUBLIC_VIP);
        for stream in [&client, &server] {
            stream.set_read_timeout(Some(scaled(TIMEOUT))).expect("the timeout is valid");
        }
        Self { client, server }
    }

    /// The server sends first, which only a router that has the connection's state can forward.
    fn exchange(&self) -> std::io::Result<()> {
        let mut data = [0; 8192];
        for (mut from, mut to) in [(&self.server, &self.client), (&self.client, &self.server)] {
            from.write_all(&data)?;
            to.read_exact(&mut data)?;
        }
        Ok(())
    }
}

/// A thread that repeats an exchange until it is dropped, and counts those that succeed.
struct Flow {
    exchanges: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Flow {
    fn start(mut exchange: impl FnMut() -> bool + Send + 'static) -> Self {
        let (exchanges, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (count, is_stopped) = (Arc::clone(&exchanges), Arc::clone(&stop));
        let thread = std::thread::spawn(move || {
            while !is_stopped.load(Ordering::Relaxed) {
                count.fetch_add(exchange().into(), Ordering::Relaxed);
                std::thread::sleep(DATAGRAM_INTERVAL);
            }
        });
        Self { exchanges, stop, thread: Some(thread) }
    }

    /// The server replies only to the flow's first source, as the other end of a call would.
    fn start_udp(lab: &Lab) -> Self {
        let bind = |name, address: SocketAddr| {
            let socket = lab
                .node(name)
                .namespace
                .run_inside(|| UdpSocket::bind(address))
                .expect("the port is free");
            socket.set_nonblocking(true).expect("the socket is open");
            socket
        };
        let (client, server) =
            (bind(CLIENT.0, (CLIENT.1, 0).into()), bind(PROVIDER.0, SERVER.into()));
        let mut peer = None;
        Self::start(move || {
            let _lost = client.send_to(b"?", SERVER);
            while let Ok((_, source)) = server.recv_from(&mut [0]) {
                if *peer.get_or_insert(source) == source {
                    let _lost = server.send_to(b"!", source);
                }
            }
            std::iter::from_fn(|| client.recv(&mut [0]).ok()).count() > 0
        })
    }

    fn wait_for_progress(&self, description: &str) {
        let count = || self.exchanges.load(Ordering::Relaxed);
        let before = count();
        eventually(description, TIMEOUT, || (count() > before + 20).then_some(()));
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ended = self.thread.take().map(JoinHandle::join);
    }
}

/// The client's traffic through the router.
struct Traffic {
    listener: TcpListener,
    idle_connections: Vec<Connection>,
    busy_connection: Flow,
    datagrams: Flow,
}

impl Traffic {
    fn start(lab: &Lab) -> Self {
        let listener = lab
            .node(PROVIDER.0)
            .namespace
            .run_inside(|| TcpListener::bind(SERVER))
            .expect("the port is free");
        let busy = Connection::open(lab, &listener);
        Self {
            idle_connections: vec![Connection::open(lab, &listener)],
            busy_connection: Flow::start(move || busy.exchange().is_ok()),
            datagrams: Flow::start_udp(lab),
            listener,
        }
    }

    /// Waits until only `holder` has the VIPs, tests all flows, and adds a connection.
    fn assert_served_by(&mut self, lab: &Lab, holder: &str, step: &str) {
        wait_until_held_by(lab, holder);
        self.datagrams.wait_for_progress(&format!("{step}: the UDP flow continues"));
        self.busy_connection.wait_for_progress(&format!("{step}: the busy connection continues"));
        for (index, connection) in self.idle_connections.iter().enumerate() {
            connection
                .exchange()
                .unwrap_or_else(|error| panic!("{step}: connection {index}: {error}"));
        }
        self.idle_connections.push(Connection::open(lab, &self.listener));
    }
}

fn wait_until_held_by(lab: &Lab, holder: &str) {
    let is_right = |name: &str| {
        [("eth0", VIP), ("eth1", PUBLIC_VIP)].into_iter().all(|(interface, vip)| {
            link::has_address(&lab.node(name).namespace, interface, vip) == (name == holder)
        })
    };
    eventually(&format!("{holder} alone has the VIPs"), TIMEOUT, || {
        ROUTERS.into_iter().all(is_right).then_some(())
    });
}

fn start_keepalived_pair(site: &Site) {
    let write = |name, path, text: &str| {
        std::fs::write(site.machine(name).host_path(path), format!("{text}\n"))
            .expect("the machine's directory is writable");
    };
    let master = guide_block("keepalived", 0);
    let backup = master.replace("priority 150", "priority 100");
    for (name, keepalived, own) in
        [(LVS_1.0, &master, "10.0.0.101"), (LVS_2.0, &backup, "10.0.0.102")]
    {
        write(name, "/etc/nftables.conf", &guide_block("nft", 0));
        let conntrackd = guide_block("conntrackd", 0).replace("10.0.0.101", own);
        write(name, "/etc/conntrackd/conntrackd.conf", &conntrackd);
        write(name, "/etc/keepalived/keepalived.conf", keepalived);
    }
    write(LVS_1.0, "/root/master.conf", &master);
    write(LVS_1.0, "/root/backup.conf", &backup);
    site.run_commands(&guide_block("sh", 0));
    site.machine(LVS_1.0).run_ok("systemctl enable --now keepalived");
    wait_until_held_by(&site.lab, LVS_1.0);
    site.machine(LVS_2.0).run_ok("systemctl enable --now keepalived");
}

/// Makes `LVSMESH_MOVES` planned moves (default 4).
#[test]
fn flows_survive_the_migration_and_planned_moves_without_an_advert_on_the_public_link() {
    let moves = std::env::var("LVSMESH_MOVES").map_or(4, |count| count.parse().expect("a number"));
    let site = Site::boot_on(build_network(), &[LVS_1, LVS_2], Path::new("/"));
    let (lab, first) = (&site.lab, site.machine(LVS_1.0));
    count_adverts(lab, PROVIDER.0, "eth1");
    start_keepalived_pair(&site);
    let mut traffic = Traffic::start(lab);

    site.run_commands(&guide_block("sh", 1));
    traffic.assert_served_by(lab, LVS_1.0, "the trial");
    site.run_commands(&guide_block("sh", 2));
    traffic.assert_served_by(lab, LVS_2.0, "the takeover");
    count_adverts(lab, LVS_1.0, "eth2");
    first.retry_until_ok("lvsctl status");
    site.run_commands(&guide_block("sh", 3));
    traffic.assert_served_by(lab, LVS_1.0, "the guide's move");
    for (number, holder) in ROUTERS.into_iter().rev().cycle().take(moves).enumerate() {
        first.fail_over_to(holder);
        traffic.assert_served_by(lab, holder, &format!("move {number}"));
    }
    std::fs::write(first.host_path("/root/new.yaml"), guide_block("yaml", 0)).unwrap();
    first.run_ok("lvsctl apply -f new.yaml --yes --wait ready");
    let standby = ROUTERS[(moves + 1) % 2];
    first.fail_over_to(standby);
    traffic.assert_served_by(lab, standby, "the guide's document");
    assert!(has_received_adverts(lab, LVS_1.0), "no advert on the private link");
    assert!(!has_received_adverts(lab, PROVIDER.0), "an advert on the public link");
}
