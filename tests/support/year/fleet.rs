//! The site under lvsmesh, with a document that has only the required keys.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use socket2::{Domain, Socket, Type};

use super::protocol::{PERSISTENT_PORT, PORT, ask_from_port};
use super::{GATEWAY, Layout, Pool, RS_3, Setup, Site, create_lab, other};
use crate::cluster::{DIRECTORS, RS_2};
use crate::document::{CLIENT, FLEET, RS_1, VIP};
use crate::fleet::Options;
use crate::{Fleet, Lab, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The port of a further service, on which nothing listens.
const UNUSED_PORT: u16 = 81;

#[derive(Debug)]
pub struct FleetSite {
    pub fleet: Fleet,
    setup: Setup,
    pool: Pool,
}

impl FleetSite {
    /// Starts the programs in `release_directory`, or this build.
    #[must_use]
    pub fn start(setup: Setup, release_directory: Option<PathBuf>) -> Self {
        let extra_real_servers = &[RS_2.0, RS_3.0];
        let options = Options { extra_real_servers, release_directory, ..Options::default() };
        let mut fleet = Fleet::start_on(create_lab(), &options);
        fleet.ctl.release_directory = options.release_directory;
        let mut site = Self { fleet, setup, pool: Pool::new() };
        // The holder then lists the real servers in another order than a director that adds all at once.
        site.set_pool(setup.usual_pool().into_iter().filter(|it| it.0 != RS_1.0).collect());
        site.set_pool(setup.usual_pool());
        site
    }

    fn document(&self) -> String {
        let server = |(name, weight): (&&str, &u32)| {
            format!("{{ address: {}, weight: {weight} }}", self.fleet.lab.node(name).address)
        };
        let servers = Vec::from_iter(self.pool.iter().map(server)).join(", ");
        let sync = if self.setup.has_sync { ", ipvs: { sync: { interface: eth0 } }" } else { "" };
        let (mut gateway, mut common, mut web) =
            (String::new(), "vip: web, pool: web".to_owned(), "");
        match self.setup.layout {
            Layout::Persistent => web = ", scheduler: wlc, persistence: 50s",
            Layout::Direct => {}
            Layout::Nat => {
                gateway = format!(
                    ", {{ name: inside, addresses: [{GATEWAY}], interface: eth0, vrrp: {{ vrid: 52 }} }}"
                );
                common += ", forwarding: nat, gateway: inside";
            }
        }
        format!(
            "fleet: {{ name: {FLEET}{sync} }}
vips: [{{ name: web, addresses: [{VIP}], interface: eth0, vrrp: {{ vrid: 51 }} }}{gateway}]
pools: [{{ name: web, check: {{ kind: tcp, port: {PORT} }}, real_servers: [{servers}] }}]
services:
  - {{ name: web, port: {PORT}, {common}{web} }}
  - {{ name: unused, port: {UNUSED_PORT}, {common}{web} }}
  - {{ name: flows, port: {PORT}, protocol: udp, {common} }}
  - {{ name: sticky, port: {PERSISTENT_PORT}, persistence: 600s, {common} }}
"
        )
    }

    fn current_holder(&self) -> Option<&'static str> {
        let status = self.fleet.ctl.status()?;
        DIRECTORS.into_iter().find(|name| status.vips.iter().all(|it| it.holder == *name))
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
        let holder = self.fleet.lab.node(self.holder());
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

    fn setup(&self) -> Setup {
        self.setup
    }

    fn holder(&self) -> &'static str {
        eventually("a director holds", TIMEOUT, || self.current_holder())
    }

    fn wait_for_successor(&mut self, former: &str) {
        eventually("the other director holds", TIMEOUT, || {
            (self.current_holder()? == other(former)).then_some(())
        });
    }

    fn wait_until_ready(&self) {
        self.fleet.wait_for_status("every real server gets traffic", TIMEOUT, |status| {
            status.services.iter().all(|it| usize::try_from(it.ready) == Ok(self.pool.len()))
        });
        self.fleet.wait_until_converged();
        eventually("the holder can be stopped", TIMEOUT, || {
            (self.fleet.ctl.run(&["node", "can-stop", self.current_holder()?]).code == 0)
                .then_some(())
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
            self.fleet.wait_until_converged();
        }
    }
}
