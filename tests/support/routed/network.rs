//! The router, the directors' routing daemons, the real servers and a client. What programs IPVS is left to the caller.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::servers;
use crate::connections::Connections;
use crate::lab::{Lab, Node, v6};
use crate::pace;
use crate::peers::bgp::{BIRD_CONF, Speaker};
use crate::peers::debian::Debian;

/// The routed addresses.
pub const VIP: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 10);
/// See [`VIP`].
pub const VIP6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x10);
/// Where the real servers answer.
pub const SERVICE: SocketAddr = SocketAddr::new(IpAddr::V4(VIP), 80);
/// The neighbor in the shipped configurations.
pub const ROUTER: (&str, Ipv4Addr) = ("router", Ipv4Addr::new(192, 168, 3, 254));
/// It reaches the VIPs through the router.
pub const CLIENT: (&str, Ipv4Addr) = ("client", Ipv4Addr::new(192, 168, 3, 200));

/// Name and address of a director, from 1.
#[must_use]
pub fn director(number: u8) -> (String, Ipv4Addr) {
    (format!("lvs-{number}"), Ipv4Addr::new(192, 168, 3, 10 + number))
}

/// Name and address of a real server, from 1.
#[must_use]
pub fn real_server(number: u8) -> (String, Ipv4Addr) {
    (format!("rs-{number}"), Ipv4Addr::new(192, 168, 3, 20 + number))
}

/// What a director runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Daemon {
    /// BIRD 2.
    Bird,
    /// FRR.
    Frr,
    /// BIRD 3.
    Bird3,
    /// FRR 10.
    Frr10,
}

/// The machines.
#[derive(Debug)]
pub struct Network {
    speakers: BTreeMap<String, Speaker>,
    /// By director.
    pub daemons: BTreeMap<String, Daemon>,
    /// The router's BIRD.
    pub router: Speaker,
    /// All on one switch.
    pub lab: Lab,
}

impl Network {
    /// One director for each daemon, and so many real servers, which have the VIPs and no agent.
    #[must_use]
    pub fn start(daemons: &[Daemon], real_servers: u8) -> Self {
        let directors: Vec<_> = (1..).zip(daemons).map(|(number, _)| director(number)).collect();
        let servers: Vec<_> = (1..=real_servers).map(real_server).collect();
        let machines =
            directors.iter().chain(&servers).map(|(name, address)| (name.as_str(), *address));
        let lab = Lab::dual_stack(&machines.chain([ROUTER, CLIENT]).collect::<Vec<_>>());
        // Policy 1 may use the hash of the sending socket over veth, which changes when it retransmits.
        lab.on(
            ROUTER.0,
            "cd /proc/sys/net; for v in ipv4 ipv6; do echo 1 >$v/conf/all/forwarding; echo 55 >$v/fib_multipath_hash_fields; echo 3 >$v/fib_multipath_hash_policy; done
             for i in all eth0; do echo 0 >ipv4/conf/$i/send_redirects; done",
        );
        lab.on(CLIENT.0, &format!("echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_redirects; ip route add {VIP} via {}; ip route add {VIP6} via {}", ROUTER.1, v6(ROUTER.1)));
        for (name, _) in &servers {
            lab.on(name, &format!("cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce; ip address add {VIP} dev lo; ip address add {VIP6} dev lo"));
            servers::start(lab.node(name), VIP);
        }
        let router = Speaker::router(
            lab.node(ROUTER.0),
            &directors.iter().map(|(name, _)| lab.node(name)).collect::<Vec<_>>(),
        );
        let daemons =
            directors.into_iter().map(|(name, _)| name).zip(daemons.iter().copied()).collect();
        let mut network = Self { speakers: BTreeMap::new(), daemons, router, lab };
        network.directors().iter().for_each(|name| network.start_daemon(name));
        network
    }

    /// Their names.
    #[must_use]
    pub fn directors(&self) -> Vec<String> {
        self.daemons.keys().cloned().collect()
    }

    /// The client's machine.
    #[must_use]
    pub fn client(&self) -> &Node {
        self.lab.node(CLIENT.0)
    }

    /// Where a director's daemon has its socket, also after a restart.
    #[must_use]
    pub fn socket(&self, name: &str) -> PathBuf {
        self.lab.directory(name).join("routing.sock")
    }

    /// Starts a director's daemon with the shipped configuration.
    pub fn start_daemon(&mut self, name: &str) {
        let node = self.lab.node(name);
        let speaker = match self.daemons[name] {
            Daemon::Bird => Speaker::bird(Debian::Host, node, BIRD_CONF),
            Daemon::Bird3 => Speaker::bird(Debian::Trixie, node, BIRD_CONF),
            Daemon::Frr => Speaker::frr(Debian::Host, node),
            Daemon::Frr10 => Speaker::frr(Debian::Trixie, node),
        };
        self.install(name, speaker);
    }

    /// Makes that the director's daemon.
    ///
    /// # Panics
    ///
    /// If the lab's directory is not writable.
    pub fn install(&mut self, name: &str, speaker: Speaker) {
        let _absent = std::fs::remove_file(self.socket(name));
        std::os::unix::fs::symlink(speaker.socket(), self.socket(name))
            .expect("the lab's directory is writable");
        self.speakers.insert(name.to_owned(), speaker);
    }

    /// Stops a director's daemon cleanly.
    pub fn stop_daemon(&mut self, name: &str) {
        self.speakers.remove(name).into_iter().for_each(Speaker::stop);
    }

    /// The director falls silent without a word, and its daemon ends.
    pub fn power_off(&mut self, name: &str) {
        self.lab.cut(name);
        self.speakers.remove(name);
    }

    /// Drops the traffic between this director's agent and the others. BGP and forwarding go on.
    pub fn isolate_agent(&self, name: &str) {
        self.lab.on(
            name,
            "nft 'add table ip cut; add chain ip cut in { type filter hook input priority 0; }; \
             add rule ip cut in th dport 7400-7401 drop; add rule ip cut in th sport 7400-7401 drop'",
        );
    }

    /// Ends [`Self::isolate_agent`].
    pub fn reconnect_agent(&self, name: &str) {
        self.lab.on(name, "nft delete table ip cut");
    }

    /// The director comes back with an empty kernel: no table, no connections, no devices.
    pub fn power_on(&mut self, name: &str) {
        // The kernel forgets the connections of removed real servers only with this sysctl.
        self.lab.on(
            name,
            "for role in master backup; do ipvsadm --stop-daemon $role || true; done; echo 1 >/proc/sys/net/ipv4/vs/expire_nodest_conn; ipvsadm -C
             for device in quiet spare ready; do ip link del lvs-$device || true; done",
        );
        pace::within(Duration::from_secs(3), || {
            (self.output(name, "cat /proc/net/ip_vs_conn").lines().count() == 1).then_some(())
        });
        self.lab.on(name, "echo 0 >/proc/sys/net/ipv4/vs/expire_nodest_conn");
        self.lab.restore(name);
        self.start_daemon(name);
    }

    /// What a shell command prints on a machine.
    ///
    /// # Panics
    ///
    /// Without a shell.
    #[must_use]
    pub fn output(&self, name: &str, command: &str) -> String {
        let output = self
            .lab
            .node(name)
            .namespace
            .inside(|| Command::new("sh").args(["-c", command]).output());
        String::from_utf8_lossy(&output.expect("there is a shell").stdout).into_owned()
    }

    /// The directors that the router's kernel sends packets for `vip` to.
    #[must_use]
    pub fn next_hops(&self, vip: impl Into<IpAddr>) -> Vec<String> {
        let vip = vip.into();
        let routes = self.output(
            ROUTER.0,
            &format!("ip -{} route show {vip}", if vip.is_ipv6() { 6 } else { 4 }),
        );
        let is_hop = |name: &String| {
            let address = self.lab.node(name).address;
            [address.to_string(), v6(address).to_string()]
                .iter()
                .any(|it| routes.contains(&format!("via {it} ")))
        };
        self.directors().into_iter().filter(is_hop).collect()
    }

    /// Waits until the router uses exactly these directors for [`VIP`].
    ///
    /// # Panics
    ///
    /// If it does not within a minute (scaled).
    pub fn routes_to(&self, numbers: &[u8]) {
        let wanted: Vec<String> = numbers.iter().map(|number| director(*number).0).collect();
        let found = pace::within(Duration::from_secs(60) / pace::slow().min(4), || {
            (self.next_hops(VIP) == wanted).then_some(())
        });
        assert!(
            found.is_some(),
            "the next hops are {:?}, not {wanted:?}\n{}",
            self.next_hops(VIP),
            self.router.birdc("show route all")
        );
    }

    /// Opens connections to the service.
    #[must_use]
    pub fn connect(&self, count: usize) -> Connections {
        Connections::open(self.client(), SERVICE, count, pace::scaled(Duration::from_secs(3)))
    }

    /// Packets that a director's IPVS has forwarded for `vip`, over TCP.
    #[must_use]
    pub fn packets(&self, name: &str, vip: impl Into<IpAddr>) -> u64 {
        let listing = self.output(
            name,
            &format!("ipvsadm -Ln --stats --exact -t {}", SocketAddr::new(vip.into(), 80)),
        );
        let line = listing.lines().find(|line| line.starts_with("TCP"));
        line.and_then(|line| line.split_whitespace().nth(3)?.parse().ok()).unwrap_or(0)
    }
}
