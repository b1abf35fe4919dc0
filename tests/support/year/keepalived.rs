//! The site under keepalived, with its default settings and `wlc`.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};

use super::traffic::PORT;
use super::{Pool, REAL_SERVERS, SETTLING_TIME, Site, create_lab, other, usual_pool};
use crate::cluster::DIRECTORS;
use crate::document::{LVS_1, VIP};
use crate::peers::Keepalived;
use crate::{Lab, eventually, link};

#[derive(Debug)]
pub struct KeepalivedSite {
    daemons: BTreeMap<&'static str, Keepalived>,
    preferred: &'static str,
    pool: Pool,
    drained: BTreeSet<&'static str>,
    lab: Lab,
}

impl KeepalivedSite {
    #[must_use]
    pub fn start() -> Self {
        let lab = create_lab();
        for (name, _) in REAL_SERVERS {
            let suppress_arp =
                "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
            lab.run_on(name, &format!("{suppress_arp}; ip address add {VIP}/32 dev lo"));
        }
        // The usual remedy for a director that is also a real server: IPVS ignores what the other director forwards.
        for name in DIRECTORS {
            let mac = lab.node(other(name)).mac.map(|byte| format!("{byte:02x}")).join(":");
            let rule =
                format!("ip daddr {VIP} tcp dport {PORT} ether saddr != {mac} meta mark set 1");
            let chain =
                format!("chain marks {{ type filter hook prerouting priority 0; {rule}; }}");
            lab.run_on(name, &format!("echo 'table ip site {{ {chain}; }}' | nft -f -"));
        }
        let mut site = Self {
            daemons: BTreeMap::new(),
            preferred: LVS_1.0,
            pool: usual_pool(),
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
        let server = |(name, weight): (&&str, &u32)| {
            let weight = if self.drained.contains(name) { 0 } else { *weight };
            let address = self.lab.node(name).address;
            format!("real_server {address} {PORT} {{\nweight {weight}\nTCP_CHECK {{\n}}\n}}\n")
        };
        let servers: String = self.pool.iter().map(server).collect();
        format!(
            "vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\npriority {priority}\n\
             virtual_ipaddress {{\n{VIP}\n}}\n}}\n\
             virtual_server fwmark 1 {{\ndelay_loop 5\nlb_algo wlc\nlb_kind DR\nprotocol TCP\n{servers}}}\n"
        )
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

impl Site for KeepalivedSite {
    fn lab(&self) -> &Lab {
        &self.lab
    }

    fn wait_for_successor(&self, former: &str) {
        self.wait_for_holder(other(former));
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
