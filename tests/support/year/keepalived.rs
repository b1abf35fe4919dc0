//! The site under keepalived, with its default settings and `wlc`.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};

use super::protocol::{CLIENT_NETWORK, PERSISTENT_PORT, PORT};
use super::{GATEWAY, Layout, Pool, REAL_SERVERS, SETTLING_TIME, Setup, Site, create_lab, other};
use crate::cluster::DIRECTORS;
use crate::document::{LVS_1, VIP};
use crate::peers::Keepalived;
use crate::{Lab, eventually, link};

/// The firewall mark, the protocol and the port of each virtual server.
const SERVICES: [(u8, &str, u16); 3] =
    [(1, "tcp", PORT), (2, "udp", PORT), (3, "tcp", PERSISTENT_PORT)];

#[derive(Debug)]
pub struct KeepalivedSite {
    setup: Setup,
    daemons: BTreeMap<&'static str, Keepalived>,
    preferred: &'static str,
    pool: Pool,
    drained: BTreeSet<&'static str>,
    lab: Lab,
}

impl KeepalivedSite {
    #[must_use]
    pub fn start(setup: Setup) -> Self {
        let lab = create_lab();
        if setup.layout == Layout::Nat {
            set_up_nat(&lab);
        } else {
            set_up_direct_routing(&lab);
        }
        // The usual remedy for a director that is also a real server: IPVS ignores what the other director forwards.
        for name in DIRECTORS {
            let mac = lab.node(other(name)).mac.map(|byte| format!("{byte:02x}")).join(":");
            let rules = SERVICES.map(|(mark, protocol, port)| {
                format!("ip daddr {VIP} {protocol} dport {port} ether saddr != {mac} meta mark set {mark};")
            });
            let chain = format!(
                "chain marks {{ type filter hook prerouting priority 0; {} }}",
                rules.concat()
            );
            lab.run_on(name, &format!("echo 'table ip site {{ {chain}; }}' | nft -f -"));
        }
        let mut site = Self {
            setup,
            daemons: BTreeMap::new(),
            preferred: LVS_1.0,
            pool: setup.usual_pool(),
            drained: BTreeSet::new(),
            lab,
        };
        for name in DIRECTORS {
            Site::start(&mut site, name);
        }
        site
    }

    fn config(&self, name: &str) -> String {
        let priority = if name == self.preferred { 200 } else { 100 };
        let (method, gateway) = match self.setup.layout {
            Layout::Persistent | Layout::Direct => ("DR", String::new()),
            Layout::Nat => ("NAT", GATEWAY.to_string()),
        };
        let sync = if self.setup.has_sync { "lvs_sync_daemon eth0 inst web" } else { "" };
        let mut config = format!(
            "global_defs {{\n{sync}\n}}\n\
             vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\npriority {priority}\n\
             virtual_ipaddress {{\n{VIP}\n{gateway}\n}}\n}}\n"
        );
        for (mark, protocol, port) in SERVICES {
            let persistence = match (protocol, port, self.setup.layout) {
                (_, PERSISTENT_PORT, _) => "persistence_timeout 600",
                ("tcp", _, Layout::Persistent) => "persistence_timeout 50",
                _ => "",
            };
            config += &format!(
                "virtual_server fwmark {mark} {{\ndelay_loop 5\nlb_algo wlc\nlb_kind {method}\n{persistence}\n"
            );
            for (name, weight) in &self.pool {
                let weight = if self.drained.contains(name) { 0 } else { *weight };
                let address = self.lab.node(name).address;
                config += &format!(
                    "real_server {address} {port} {{\nweight {weight}\nTCP_CHECK {{\n}}\n}}\n"
                );
            }
            config += "}\n";
        }
        config
    }

    fn reload(&self) {
        for (name, daemon) in &self.daemons {
            daemon.reload(&self.config(name));
        }
        sleep(SETTLING_TIME);
    }

    fn wait_for_holder(&self, name: &str) {
        eventually("it has the VIP", Duration::from_secs(60), || {
            link::has_address(&self.lab.node(name).namespace, "eth0", VIP).then_some(())
        });
    }
}

fn set_up_direct_routing(lab: &Lab) {
    for (name, _) in REAL_SERVERS {
        let suppress_arp =
            "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
        lab.run_on(name, &format!("{suppress_arp}; ip address add {VIP}/32 dev lo"));
    }
}

fn set_up_nat(lab: &Lab) {
    for name in DIRECTORS {
        let no_redirects = "for it in conf/*/send_redirects; do echo 0 >$it; done";
        lab.run_on(name, &format!("cd /proc/sys/net/ipv4; echo 1 >ip_forward; {no_redirects}"));
    }
    for (name, _) in REAL_SERVERS.iter().filter(|it| !DIRECTORS.contains(&it.0)) {
        lab.run_on(name, &format!("ip route replace {CLIENT_NETWORK}/16 via {GATEWAY}"));
    }
}

impl Site for KeepalivedSite {
    fn lab(&self) -> &Lab {
        &self.lab
    }

    fn setup(&self) -> Setup {
        self.setup
    }

    fn holder(&self) -> &'static str {
        self.preferred
    }

    fn wait_for_successor(&mut self, former: &str) {
        // The former holder starts again with a priority that does not preempt.
        self.preferred = other(former);
        self.wait_for_holder(self.preferred);
    }

    fn wait_until_ready(&self) {
        self.wait_for_holder(self.preferred);
        // Until the health checks have run.
        sleep(SETTLING_TIME * 2);
    }

    fn move_vip(&mut self, to: &'static str) {
        self.preferred = to;
        self.reload();
        self.wait_for_holder(to);
    }

    fn stop(&mut self, name: &str) {
        self.daemons.remove(name).map(Keepalived::stop);
    }

    fn kill(&mut self, name: &str) {
        let processes = self.lab.node(name).namespace.processes();
        for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
            for pid in &processes {
                let _gone = kill(*pid, signal);
            }
        }
        self.daemons.remove(name);
    }

    fn start(&mut self, name: &'static str) {
        let daemon =
            Keepalived::start_with_config(&self.lab, self.lab.node(name), &self.config(name));
        self.daemons.insert(name, daemon);
        // A reload would kill it until it has installed its signal handlers.
        sleep(SETTLING_TIME);
    }

    fn set_pool(&mut self, pool: Pool) {
        self.pool = pool;
        self.reload();
    }

    fn set_drained(&mut self, name: &'static str, is_drained: bool) {
        match is_drained {
            true => self.drained.insert(name),
            false => self.drained.remove(name),
        };
        self.reload();
    }
}
