//! A fleet of a given size, and its document.

use std::fmt;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::{Lvsctl, Status};
use lvsmesh_tests::document::FLEET;
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Lab, eventually};

use crate::commands::Need;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
const GROUPS_PER_INTERFACE: u32 = 250;
const SERVERS_PER_POOL: u32 = 5;

/// What grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Dimension {
    /// Real servers without agents, with a service and a pool for every five.
    Servers,
    /// VIP groups without services.
    Groups,
    /// VIP groups, each with a service and a pool of one real server.
    Services,
    /// Machines with agents: two directors, and real servers in one pool.
    Nodes,
}

impl Dimension {
    pub(crate) const ALL: [Self; 4] = [Self::Servers, Self::Groups, Self::Services, Self::Nodes];

    pub(crate) const fn default_sizes(self) -> [u32; 3] {
        match self {
            Self::Servers => [100, 1000, 10_000],
            Self::Groups | Self::Services => [10, 100, 1000],
            Self::Nodes => [4, 12, 40],
        }
    }
}

impl fmt::Display for Dimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Servers => "Real servers",
            Self::Groups => "VIP groups without services",
            Self::Services => "VIP groups with a service each",
            Self::Nodes => "Nodes",
        })
    }
}

/// The result of every health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Health {
    Healthy,
    Failed,
}

pub(crate) struct SizedFleet {
    dimension: Dimension,
    size: u32,
    /// The two directors come first.
    pub(crate) agents: Vec<Agent>,
    /// lvsctl on the first director's control socket.
    pub(crate) ctl: Lvsctl,
    _servers: Vec<WebServer>,
    lab: Lab,
}

fn machine_name(number: u32) -> String {
    format!("m-{number}")
}

pub(crate) fn machine_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::new(192, 168, 3, u8::try_from(number).expect("the machines fit into a /24"))
}

/// Returns host `index` of the network that starts with these two octets.
fn host(network: &str, index: u32) -> String {
    format!("{network}.{}.{}", index / 250, index % 250 + 1)
}

impl SizedFleet {
    /// Starts the agents, without a document. `release` is the directory of the programs, or `None` for this build.
    pub(crate) fn start(dimension: Dimension, size: u32, release: Option<&Path>) -> Self {
        let agent_count = if dimension == Dimension::Nodes { size.max(3) } else { 2 };
        let names: Vec<String> = (1..=agent_count.max(3)).map(machine_name).collect();
        let machines: Vec<(&str, Ipv4Addr)> =
            names.iter().map(String::as_str).zip((1..).map(machine_address)).collect();
        let lab = Lab::new(&machines);
        // The third machine has the addresses of all real servers without an agent.
        lab.run_on(&names[2], "ip route add local 10.0.0.0/8 dev lo");
        for name in &names[..2] {
            lab.run_on(name, &format!("ip route add 10.0.0.0/8 via {}", machine_address(3)));
        }
        let servers = names[2..].iter().map(|name| WebServer::start(lab.node(name), 80)).collect();
        let first = create_agent(&lab, 1, release);
        first.append_config("[listen]\npage = \"0.0.0.0:7403\"\n");
        first.init(FLEET);
        let ctl = Lvsctl {
            namespace: lab.node(&first.name).namespace.clone(),
            endpoints: vec![first.socket_endpoint()],
            identity: None,
            directory: lab.directory("operator"),
            otlp_endpoint: None,
            release_directory: release.map(Path::to_owned),
        };
        let mut fleet = Self { dimension, size, agents: vec![first], ctl, _servers: servers, lab };
        for number in 1..fleet.group_count().div_ceil(GROUPS_PER_INTERFACE) {
            let network = [172, 16, u8::try_from(number).expect("the interfaces fit into a /16")];
            fleet.lab.add_network(&format!("eth{number}"), network);
        }
        fleet.agents[0].start();
        for number in 2..=agent_count {
            fleet.join(number, release);
        }
        fleet.wait_for_status("all nodes have joined", |status| {
            let voters = status.nodes.iter().filter(|node| node.raft != "learner").count();
            voters >= fleet.agents.len().min(3) && status.nodes.iter().all(|node| node.reachable)
        });
        fleet
    }

    fn join(&mut self, number: u32, release: Option<&Path>) {
        let command = eventually("a join token", TIMEOUT, || {
            let created = self.ctl.run(&["token", "create", "--roles", role(number)]);
            (created.code == 0).then_some(created.out)
        });
        let mut agent = create_agent(&self.lab, number, release);
        agent.run_subcommand_ok(&lvsmesh_tests::ctl::join_arguments(&command));
        agent.start();
        self.agents.push(agent);
    }

    fn wait_for_status(&self, description: &str, predicate: impl Fn(&Status) -> bool) {
        eventually(description, TIMEOUT, || {
            serde_json::from_str(&self.ctl.run(&["--timeout=60s", "status", "-o", "json"]).out)
                .ok()
                .filter(&predicate)
        });
    }

    pub(crate) fn offers(&self, need: Need) -> bool {
        let has_service = self.dimension != Dimension::Groups;
        match need {
            Need::Nothing => true,
            Need::Service => has_service,
            Need::Ipvs => has_service && Lab::has_ipvs(),
            Need::Holder => !has_service || Lab::has_ipvs(),
        }
    }

    /// Applies the document, and waits until all checks have this result.
    pub(crate) fn configure(&self, health: Health) {
        for (file, priority) in [("current.yaml", 200), ("changed.yaml", 150)] {
            std::fs::write(self.ctl.directory.join(file), self.document(health, priority))
                .expect("the lab's directory is writable");
        }
        let _applied =
            self.ctl.apply(&self.document(health, 200), &["--timeout=60s"]).expect_success();
        let needs_holder = self.offers(Need::Holder);
        self.wait_for_status("the document is in force", |status| {
            let ready = |total| if health == Health::Healthy { total } else { 0 };
            let is_checked = |reason: &str| health == Health::Healthy || reason.contains("refused");
            let mut servers = status.services.iter().flat_map(|it| &it.real_servers);
            status.quorum
                && status.nodes.iter().all(|node| node.revision == status.revision)
                && status.services.iter().all(|it| it.ready == ready(it.total))
                && servers.all(|it| is_checked(&it.reason))
                && (!needs_holder || status.vips.iter().all(|vip| !vip.holder.is_empty()))
        });
    }

    const fn group_count(&self) -> u32 {
        match self.dimension {
            Dimension::Groups | Dimension::Services => self.size,
            Dimension::Servers | Dimension::Nodes => 1,
        }
    }

    pub(crate) fn server_address(&self, index: u32) -> String {
        match self.dimension {
            Dimension::Nodes => machine_address(index + 3).to_string(),
            Dimension::Servers | Dimension::Groups | Dimension::Services => host("10.1", index),
        }
    }

    /// Returns the document, with this VRRP priority in the first group.
    fn document(&self, health: Health, priority: u8) -> String {
        let mut text = format!("fleet: {{ name: {FLEET}, failback: never }}\nvips:\n");
        // Named, because the baseline may have another default.
        let attach = if self.dimension == Dimension::Groups { "address" } else { "responder" };
        for index in 0..self.group_count() {
            let (link, vrid) = (index / GROUPS_PER_INTERFACE, index % GROUPS_PER_INTERFACE + 1);
            let (address, priority) =
                (host("198.18", index), if index == 0 { priority } else { 200 });
            text += &format!(
                "- {{ name: g{index}, addresses: [{address}], interface: eth{link}, attach: {attach}, \
                 vrrp: {{ vrid: {vrid}, priority: {priority} }} }}\n"
            );
        }
        let (pool_count, pool_size, forwarding) = match self.dimension {
            Dimension::Groups => return text,
            Dimension::Servers => (self.size.div_ceil(SERVERS_PER_POOL), SERVERS_PER_POOL, "nat"),
            Dimension::Services => (self.size, 1, "nat"),
            Dimension::Nodes => (1, self.size.max(3) - 2, "dr"),
        };
        let check_port = if health == Health::Healthy { 80 } else { 81 };
        let (mut pools, mut services) = (String::new(), String::new());
        for index in 0..pool_count {
            let servers: String = (index * pool_size..(index + 1) * pool_size)
                .map(|it| format!("{{ address: {}, port: 80 }}, ", self.server_address(it)))
                .collect();
            pools += &format!(
                "- {{ name: p{index}, real_servers: [{servers}], \
                 check: {{ kind: tcp, port: {check_port}, interval: 5s, retries: 0 }} }}\n"
            );
            let (group, port) = (index % self.group_count(), 80 + index / self.group_count());
            services += &format!(
                "- {{ name: s{index}, vip: g{group}, port: {port}, forwarding: {forwarding}, pool: p{index} }}\n"
            );
        }
        format!("{text}pools:\n{pools}services:\n{services}")
    }
}

const fn role(number: u32) -> &'static str {
    if number <= 2 { "director" } else { "realserver" }
}

fn create_agent(lab: &Lab, number: u32, release: Option<&Path>) -> Agent {
    let settings = Settings {
        roles: vec![role(number)],
        tls: None,
        timing_profile: "wan".to_owned(),
        realtime: false,
        egress_filter: true,
        otlp_endpoint: None,
    };
    let mut agent = Agent::new(lab, lab.node(&machine_name(number)), &settings).with_own_ca();
    agent.set_release(release);
    agent
}
