//! An agent on each director of a [`Network`].

use std::collections::BTreeMap;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;

use super::network::{CLIENT, Daemon, Network, VIP, VIP6, director, real_server};
use crate::agent::{Agent, Settings};
use crate::ctl::Lvsctl;
use crate::pace;
use crate::pki::Authority;

const FLEET: &str = "routed";

/// A document with the routed group `web`, and a TCP service for real servers with these numbers and weights. `fleet`, `group` and `pool` are
/// more keys of these, each with a leading comma. More services can be appended.
#[must_use]
pub fn document(
    fleet: &str,
    group: &str,
    pool: &str,
    servers: impl IntoIterator<Item = (u8, u32)>,
) -> String {
    let listed = servers.into_iter().map(|(number, weight)| {
        format!("{{ address: {}, port: 80, weight: {weight} }}", real_server(number).1)
    });
    let listed = listed.collect::<Vec<_>>().join(", ");
    let head = format!(
        "fleet: {{ name: {FLEET}{fleet} }}\nvips:\n- {{ name: web, addresses: [{VIP}, '{VIP6}'], attach: routed{group} }}\n"
    );
    if listed.is_empty() {
        return head;
    }
    format!(
        "{head}pools:\n- {{ name: web, real_servers: [{listed}]{pool} }}\nservices:\n- {{ name: http, vip: web, addresses: [{VIP}], port: 80, pool: web }}\n"
    )
}

/// The fleet.
#[derive(Debug)]
pub struct RoutedFleet {
    /// By name. Before the network, which kills what is left when it goes.
    pub agents: BTreeMap<String, Agent>,
    /// On the client's machine.
    pub ctl: Lvsctl,
    /// The machines.
    pub network: Network,
}

impl RoutedFleet {
    /// `more`: more tables of each `agent.toml`, in which `NAME` stands for the node's directory.
    #[must_use]
    pub fn start(network: Network, more: &str) -> Self {
        Self::with_roles(network, more, &["director"])
    }

    /// The same with other roles.
    #[must_use]
    pub fn with_roles(network: Network, more: &str, roles: &[&'static str]) -> Self {
        let (lab, authority) = (&network.lab, Authority::new(FLEET));
        let mut agents = BTreeMap::new();
        for (name, daemon) in &network.daemons {
            let tls = Some(authority.node(&lab.directory(name), name));
            let settings = Settings {
                roles: roles.to_vec(),
                tls,
                profile: pace::profile().to_owned(),
                realtime: false,
                gate: true,
                otlp: None,
            };
            let mut agent = Agent::new(lab, lab.node(name), &settings);
            let key = if matches!(daemon, Daemon::Bird | Daemon::Bird3) { "bird" } else { "frr" };
            let more = more.replace("NAME", &lab.directory(name).to_string_lossy());
            agent.configure(&format!("[routing]\n{key} = {:?}\n{more}", network.socket(name)));
            if agents.is_empty() {
                agent.init(FLEET);
            } else {
                agent.join(&format!("{}:7400", director(1).1));
            }
            agent.start();
            agents.insert(name.clone(), agent);
        }
        let directory = lab.directory(CLIENT.0);
        let ctl = Lvsctl {
            namespace: network.client().namespace.clone(),
            endpoints: agents
                .keys()
                .map(|name| format!("{}:7400", lab.node(name).address))
                .collect(),
            identity: Some(authority.operator(&directory, "ops")),
            directory,
            otlp: None,
            release: None,
        };
        let voters = agents.len().min(5);
        pace::eventually("the directors vote", Duration::from_secs(60), || {
            let status = ctl.status()?;
            (status.nodes.iter().filter(|it| it.raft == "voter").count() == voters
                && status.nodes.iter().all(|it| it.converged))
            .then_some(())
        });
        Self { agents, ctl, network }
    }

    /// An agent by its director's number.
    ///
    /// # Panics
    ///
    /// If there is none.
    pub fn agent(&mut self, number: u8) -> &mut Agent {
        self.agents.get_mut(&director(number).0).expect("the fleet has that director")
    }

    /// Applies a document, and waits until every reachable kernel has it.
    pub fn apply(&self, document: &str) {
        let _printed = self.ctl.apply(document, &["--yes"]).succeeded();
        self.converged();
    }

    /// Waits until every reachable kernel has the newest revision.
    pub fn converged(&self) {
        pace::eventually("the kernels match the document", Duration::from_secs(30), || {
            let status = self.ctl.status()?;
            status
                .nodes
                .iter()
                .all(|it| !it.reachable || (it.converged && it.revision == status.revision))
                .then_some(())
        });
    }

    /// The status as JSON; `Null` if there is none.
    #[must_use]
    pub fn status(&self) -> Value {
        serde_json::from_str(&self.ctl.run(&["status", "-o", "json"]).out).unwrap_or_default()
    }

    /// Waits until the directors of `web` are in these states. Returns the status.
    ///
    /// # Panics
    ///
    /// If they are not within a minute (scaled).
    pub fn reports(&self, wanted: &[&str]) -> Value {
        let states = |status: &Value| {
            let directors =
                status["vips"][0]["routed"]["directors"].as_array().cloned().unwrap_or_default();
            directors
                .iter()
                .map(|it| it["state"].as_str().unwrap_or_default().to_owned())
                .collect::<Vec<_>>()
        };
        let found = pace::within(Duration::from_secs(60) / pace::slow().min(4), || {
            Some(self.status()).filter(|it| states(it) == wanted)
        });
        found.unwrap_or_else(|| {
            panic!("the directors are not {wanted:?}\n{}", self.ctl.run(&["status"]).out)
        })
    }

    /// Waits until all three directors are ready and have traffic.
    pub fn all_ready(&self) {
        self.reports(&["ready"; 3]);
        self.network.routes_to(&[1, 2, 3]);
    }

    /// The director's machine dies.
    pub fn power_off(&mut self, number: u8) {
        self.network.power_off(&director(number).0);
        self.agent(number).end(Signal::SIGKILL);
    }

    /// It boots.
    pub fn power_on(&mut self, number: u8) {
        self.network.power_on(&director(number).0);
        self.agent(number).start();
    }
}
