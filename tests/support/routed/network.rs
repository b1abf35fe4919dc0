//! The router, the directors' routing daemons, the real servers and a client. The caller programs IPVS.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::servers;
use crate::connections::Connections;
use crate::lab::{Lab, Node, ipv6_address};
use crate::peers::bgp::{BIRD_CONF, Speaker};
use crate::peers::debian::Debian;
use crate::timing;

/// The routed IPv4 VIP.
pub const VIP: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 10);
/// The routed IPv6 VIP.
pub const VIP6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x10);
/// Address of the virtual service.
pub const SERVICE: SocketAddr = SocketAddr::new(IpAddr::V4(VIP), 80);
/// The router, at the neighbor address of the shipped configurations.
pub const ROUTER: (&str, Ipv4Addr) = ("router", Ipv4Addr::new(192, 168, 3, 254));
/// The client, which reaches the VIPs through the router.
pub const CLIENT: (&str, Ipv4Addr) = ("client", Ipv4Addr::new(192, 168, 3, 200));

/// Name and address of a director. Numbers start at 1.
#[must_use]
pub fn director(number: u8) -> (String, Ipv4Addr) {
    (format!("lvs-{number}"), Ipv4Addr::new(192, 168, 3, 10 + number))
}

/// Name and address of a real server. Numbers start at 1.
#[must_use]
pub fn real_server(number: u8) -> (String, Ipv4Addr) {
    (format!("rs-{number}"), Ipv4Addr::new(192, 168, 3, 20 + number))
}

/// The routing daemon that a director runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Daemon {
    /// BIRD 2.
    Bird,
    Frr,
    Bird3,
    Frr10,
}

/// A lab with a BGP router, directors, real servers and a client.
#[derive(Debug)]
pub struct Network {
    bgp_speakers: BTreeMap<String, Speaker>,
    /// The kind of routing daemon on each director.
    pub daemon_kinds: BTreeMap<String, Daemon>,
    /// The router's BIRD.
    pub router: Speaker,
    pub lab: Lab,
}

impl Network {
    /// Starts one director per daemon, and `real_servers` real servers that have the VIPs but no agent.
    #[must_use]
    pub fn start(daemons: &[Daemon], real_servers: u8) -> Self {
        let directors: Vec<_> = (1..).zip(daemons).map(|(number, _)| director(number)).collect();
        let servers: Vec<_> = (1..=real_servers).map(real_server).collect();
        let machines =
            directors.iter().chain(&servers).map(|(name, address)| (name.as_str(), *address));
        let lab = Lab::dual_stack(&machines.chain([ROUTER, CLIENT]).collect::<Vec<_>>());
        // Use hash policy 3. Over veth, policy 1 may use the sending socket's hash, which changes on retransmission.
        lab.run_on(
            ROUTER.0,
            "cd /proc/sys/net; for v in ipv4 ipv6; do echo 1 >$v/conf/all/forwarding; echo 55 >$v/fib_multipath_hash_fields; echo 3 >$v/fib_multipath_hash_policy; done
             for i in all eth0; do echo 0 >ipv4/conf/$i/send_redirects; done",
        );
        lab.run_on(CLIENT.0, &format!("echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_redirects; ip route add {VIP} via {}; ip route add {VIP6} via {}", ROUTER.1, ipv6_address(ROUTER.1)));
        for (name, _) in &servers {
            lab.run_on(name, &format!("cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce; ip address add {VIP} dev lo; ip address add {VIP6} dev lo"));
            servers::start(lab.node(name), VIP);
        }
        let router = Speaker::start_ecmp_router(
            lab.node(ROUTER.0),
            &directors.iter().map(|(name, _)| lab.node(name)).collect::<Vec<_>>(),
        );
        let daemon_kinds =
            directors.into_iter().map(|(name, _)| name).zip(daemons.iter().copied()).collect();
        let mut network = Self { bgp_speakers: BTreeMap::new(), daemon_kinds, router, lab };
        network.director_names().iter().for_each(|name| network.start_daemon(name));
        network
    }

    #[must_use]
    pub fn director_names(&self) -> Vec<String> {
        self.daemon_kinds.keys().cloned().collect()
    }

    #[must_use]
    pub fn client(&self) -> &Node {
        self.lab.node(CLIENT.0)
    }

    /// Returns the path of a director's routing daemon socket, which stays the same across restarts.
    #[must_use]
    pub fn socket_path(&self, name: &str) -> PathBuf {
        self.lab.directory(name).join("routing.sock")
    }

    /// Starts a director's daemon with the shipped configuration.
    pub fn start_daemon(&mut self, name: &str) {
        let node = self.lab.node(name);
        let speaker = match self.daemon_kinds[name] {
            Daemon::Bird => Speaker::start_bird(Debian::Host, node, BIRD_CONF),
            Daemon::Bird3 => Speaker::start_bird(Debian::Trixie, node, BIRD_CONF),
            Daemon::Frr => Speaker::start_frr(Debian::Host, node),
            Daemon::Frr10 => Speaker::start_frr(Debian::Trixie, node),
        };
        self.set_daemon(name, speaker);
    }

    /// Makes `speaker` the routing daemon of director `name`.
    pub fn set_daemon(&mut self, name: &str, speaker: Speaker) {
        let _absent = std::fs::remove_file(self.socket_path(name));
        std::os::unix::fs::symlink(speaker.socket_path(), self.socket_path(name))
            .expect("the lab's directory is writable");
        self.bgp_speakers.insert(name.to_owned(), speaker);
    }

    /// Stops a director's daemon cleanly.
    pub fn stop_daemon(&mut self, name: &str) {
        self.bgp_speakers.remove(name).into_iter().for_each(Speaker::stop);
    }

    /// Cuts the director off without notifying its peers, and kills its routing daemon.
    pub fn power_off(&mut self, name: &str) {
        self.lab.cut_off(name);
        self.bgp_speakers.remove(name);
    }

    /// Drops the traffic between this director's agent and the others. BGP and forwarding continue.
    pub fn isolate_agent(&self, name: &str) {
        self.lab.run_on(
            name,
            "nft 'add table ip cut; add chain ip cut in { type filter hook input priority 0; }; \
             add rule ip cut in th dport 7400-7401 drop; add rule ip cut in th sport 7400-7401 drop'",
        );
    }

    /// Undoes [`Self::isolate_agent`].
    pub fn reconnect_agent(&self, name: &str) {
        self.lab.run_on(name, "nft delete table ip cut");
    }

    /// Reconnects the director with an empty kernel: no IPVS table, connections or devices.
    pub fn power_on(&mut self, name: &str) {
        // The kernel forgets the connections of removed real servers only with this sysctl.
        self.lab.run_on(
            name,
            "for role in master backup; do ipvsadm --stop-daemon $role || true; done; echo 1 >/proc/sys/net/ipv4/vs/expire_nodest_conn; ipvsadm -C
             for device in quiet spare ready; do ip link del lvs-$device || true; done",
        );
        timing::poll_until(Duration::from_secs(3), || {
            (self.shell_output(name, "cat /proc/net/ip_vs_conn").lines().count() == 1).then_some(())
        });
        self.lab.run_on(name, "echo 0 >/proc/sys/net/ipv4/vs/expire_nodest_conn");
        self.lab.reconnect(name);
        self.start_daemon(name);
    }

    /// Runs a shell command on a machine and returns its standard output.
    #[must_use]
    pub fn shell_output(&self, name: &str, command: &str) -> String {
        let output = self
            .lab
            .node(name)
            .namespace
            .run_inside(|| Command::new("sh").args(["-c", command]).output());
        String::from_utf8_lossy(&output.expect("there is a shell").stdout).into_owned()
    }

    /// Returns the directors that are next hops for `vip` in the router's kernel.
    #[must_use]
    pub fn next_hops(&self, vip: impl Into<IpAddr>) -> Vec<String> {
        let vip = vip.into();
        let routes = self.shell_output(
            ROUTER.0,
            &format!("ip -{} route show {vip}", if vip.is_ipv6() { 6 } else { 4 }),
        );
        let is_hop = |name: &String| {
            let address = self.lab.node(name).address;
            [address.to_string(), ipv6_address(address).to_string()]
                .iter()
                .any(|it| routes.contains(&format!("via {it} ")))
        };
        self.director_names().into_iter().filter(is_hop).collect()
    }

    /// Waits until exactly these directors are the router's next hops for [`VIP`]. Panics on timeout.
    pub fn wait_for_next_hops(&self, numbers: &[u8]) {
        let expected: Vec<String> = numbers.iter().map(|number| director(*number).0).collect();
        let found =
            timing::poll_until(Duration::from_secs(60) / timing::slowdown_factor().min(4), || {
                (self.next_hops(VIP) == expected).then_some(())
            });
        assert!(
            found.is_some(),
            "the next hops are {:?}, not {expected:?}\n{}",
            self.next_hops(VIP),
            self.router.birdc("show route all")
        );
    }

    /// Opens connections to the service.
    #[must_use]
    pub fn open_connections(&self, count: usize) -> Connections {
        Connections::open(self.client(), SERVICE, count, timing::scaled(Duration::from_secs(3)))
    }

    /// Returns the number of TCP packets that a director's IPVS has forwarded for `vip`.
    #[must_use]
    pub fn forwarded_packets(&self, name: &str, vip: impl Into<IpAddr>) -> u64 {
        let listing = self.shell_output(
            name,
            &format!("ipvsadm -Ln --stats --exact -t {}", SocketAddr::new(vip.into(), 80)),
        );
        let line = listing.lines().find(|line| line.starts_with("TCP"));
        line.and_then(|line| line.split_whitespace().nth(3)?.parse().ok()).unwrap_or(0)
    }
}
