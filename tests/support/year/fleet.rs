//! The site under lvsmesh, with a document that has only the required keys.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use socket2::{Domain, Socket, Type};

use super::traffic::{PORT, ask_from_port};
use super::{Pool, RS_3, Site, create_lab, usual_pool};
use crate::cluster::RS_2;
use crate::document::{CLIENT, FLEET, RS_1, VIP};
use crate::fleet::Options;
use crate::{Fleet, Lab, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The port of a second service, on which nothing listens.
const UNUSED_PORT: u16 = 81;

#[derive(Debug)]
pub struct FleetSite {
    pub fleet: Fleet,
    has_nat: bool,
    pool: Pool,
}

impl FleetSite {
    /// With `has_nat`, the services use NAT and the directors synchronize their connections.
    #[must_use]
    pub fn start(has_nat: bool) -> Self {
        let options = Options { extra_real_servers: &[RS_2.0, RS_3.0], ..Options::default() };
        let fleet = Fleet::start_on(create_lab(), &options);
        let mut site = Self { fleet, has_nat, pool: Pool::new() };
        // The holder then lists the real servers in another order than a director that adds all at once.
        site.set_pool(usual_pool().into_iter().filter(|it| it.0 != RS_1.0).collect());
        site.set_pool(usual_pool());
        site
    }

    fn document(&self) -> String {
        let server = |(name, weight): (&&str, &u32)| {
            format!("{{ address: {}, weight: {weight} }}", self.fleet.lab.node(name).address)
        };
        let servers = Vec::from_iter(self.pool.iter().map(server)).join(", ");
        let (sync, gateway, nat) = match self.has_nat {
            true => (
                ", ipvs: { sync: { interface: eth0 } }",
                ", { name: inside, addresses: [192.168.3.200], interface: eth0, vrrp: { vrid: 52 } }",
                ", forwarding: nat, gateway: inside",
            ),
            false => ("", "", ""),
        };
        format!(
            "fleet: {{ name: {FLEET}{sync} }}
vips: [{{ name: web, addresses: [{VIP}], interface: eth0, vrrp: {{ vrid: 51 }} }}{gateway}]
pools: [{{ name: web, check: {{ kind: tcp, port: {PORT} }}, real_servers: [{servers}] }}]
services:
  - {{ name: web, vip: web, port: {PORT}, pool: web{nat} }}
  - {{ name: unused, vip: web, port: {UNUSED_PORT}, pool: web{nat} }}
"
        )
    }

    fn holder(&self) -> Option<String> {
        Some(self.fleet.ctl.status()?.vips.first()?.holder.clone()).filter(|it| !it.is_empty())
    }

    /// Connects once from each port, which is free again afterwards. Returns the last octet of each real server.
    #[must_use]
    pub fn servers_by_port(&self, ports: Range<u16>) -> Vec<u8> {
        self.fleet.lab.run_on(CLIENT.0, "echo 0 >/proc/sys/net/ipv4/tcp_max_tw_buckets");
        let ask = || ports.map(ask_from_port).collect::<std::io::Result<_>>();
        self.fleet.client().namespace.run_inside(ask).expect("the service works")
    }

    /// Starts `count` connections. Returns each real server's share of them, in per cent of its share by weight.
    #[must_use]
    pub fn shares(&self, count: u16) -> BTreeMap<&'static str, u32> {
        let send_syn = |port: u16| -> std::io::Result<()> {
            let socket = Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None)?;
            socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())?;
            let _in_progress = socket.connect(&SocketAddr::from((VIP, UNUSED_PORT)).into());
            Ok(())
        };
        let sent = self
            .fleet
            .client()
            .namespace
            .run_inside(|| (10_000..10_000 + count).try_for_each(send_syn));
        sent.expect("the ports are free");
        let holder = self.fleet.lab.node(&self.holder().expect("a director holds"));
        let arguments = ["-Ln", "--stats", "--exact", "-t", &format!("{VIP}:{UNUSED_PORT}")];
        let counts: Vec<u32> = eventually("IPVS has counted the connections", TIMEOUT, || {
            let output =
                holder.namespace.run_inside(|| Command::new("ipvsadm").args(arguments).output());
            let listing = String::from_utf8(output.ok()?.stdout).ok()?;
            let count_of = |name: &&str| {
                let server = format!("-> {}:", self.fleet.lab.node(name).address);
                listing
                    .lines()
                    .find(|it| it.contains(&server))?
                    .split_whitespace()
                    .nth(2)?
                    .parse()
                    .ok()
            };
            let counts: Vec<u32> = self.pool.keys().map(count_of).collect::<Option<_>>()?;
            (counts.iter().sum::<u32>() >= count.into()).then_some(counts)
        });
        let (total, weights): (u32, u32) = (counts.iter().sum(), self.pool.values().sum());
        let shares = self.pool.iter().zip(counts);
        shares
            .map(|((name, weight), count)| (*name, count * weights * 100 / (total * weight)))
            .collect()
    }
}

impl Site for FleetSite {
    fn lab(&self) -> &Lab {
        &self.fleet.lab
    }

    fn wait_for_successor(&self, former: &str) {
        eventually("another director holds", TIMEOUT, || self.holder().filter(|it| it != former));
    }

    fn wait_until_ready(&self) {
        self.fleet.wait_for_status("every real server gets traffic", TIMEOUT, |status| {
            status.services.iter().all(|it| usize::try_from(it.ready) == Ok(self.pool.len()))
        });
        self.fleet.wait_until_converged();
        eventually("the holder can be stopped", TIMEOUT, || {
            (self.fleet.ctl.run(&["node", "can-stop", &self.holder()?]).code == 0).then_some(())
        });
    }

    fn move_vip(&mut self, to: &'static str) {
        self.fleet.ctl.fail_over(&["--to", to]);
    }

    fn stop(&mut self, name: &str) {
        self.fleet.agent_mut(name).stop_with(Signal::SIGTERM);
    }

    fn kill(&mut self, name: &str) {
        self.fleet.kill(name);
    }

    fn start(&mut self, name: &'static str) {
        self.fleet.agent_mut(name).start();
    }

    fn set_pool(&mut self, pool: Pool) {
        self.pool = pool;
        let arguments = ["--timeout", "60s", "--wait", "ready"];
        let _applied =
            self.fleet.ctl.apply_without_consent(&self.document(), &arguments).expect_success();
    }

    fn set_drained(&mut self, name: &'static str, is_drained: bool) {
        if self.pool.contains_key(name) {
            let arguments: &[&str] =
                if is_drained { &["drain", name] } else { &["undrain", name, "--wait"] };
            let _done =
                self.fleet.ctl.run(&[&["--timeout", "60s"], arguments].concat()).expect_success();
        }
    }
}
