//! An agent on each director of a [`Network`].

use std::collections::BTreeMap;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;

use super::network::{CLIENT, Daemon, Network, VIP, VIP6, director, real_server};
use crate::agent::{Agent, Settings};
use crate::ctl::Lvsctl;
use crate::pki::CertificateAuthority;
use crate::timing;

const FLEET: &str = "routed";

/// Returns a document with the routed group `web` and a TCP service. `servers` are real server numbers and weights.
/// `fleet`, `group` and `pool` are extra keys for those sections, each with a leading comma. Callers can append more
/// services.
#[must_use]
pub fn document(
    fleet: &str,
    group: &str,
    pool: &str,
    servers: impl IntoIterator<Item = (u8, u32)>,
) -> String {
    let entries = servers.into_iter().map(|(number, weight)| {
        format!("{{ address: {}, port: 80, weight: {weight} }}", real_server(number).1)
    });
    let entries = entries.collect::<Vec<_>>().join(", ");
    let head = format!(
        "fleet: {{ name: {FLEET}{fleet} }}\nvips:\n- {{ name: web, addresses: [{VIP}, '{VIP6}'], attach: routed{group} }}\n"
    );
    if entries.is_empty() {
        return head;
    }
    let check = if pool.contains("check:") { "" } else { ", check: none" };
    format!(
        "{head}pools:\n- {{ name: web, real_servers: [{entries}]{check}{pool} }}\nservices:\n- {{ name: http, vip: web, addresses: [{VIP}], port: 80, pool: web }}\n"
    )
}

/// A fleet of directors behind a BGP router.
#[derive(Debug)]
pub struct RoutedFleet {
    /// Agents by name. Declared before the network, whose drop kills all remaining processes.
    pub agents: BTreeMap<String, Agent>,
    /// lvsctl on the client's machine.
    pub ctl: Lvsctl,
    pub network: Network,
}

impl RoutedFleet {
    /// Starts an agent on each director. `extra_config` is appended to each `agent.toml`, with `NAME` replaced by the
    /// node's directory.
    #[must_use]
    pub fn start(network: Network, extra_config: &str) -> Self {
        Self::start_with_roles(network, extra_config, &["director"])
    }

    /// Like [`Self::start`], with the given roles.
    #[must_use]
    pub fn start_with_roles(network: Network, extra_config: &str, roles: &[&'static str]) -> Self {
        let (lab, authority) = (&network.lab, CertificateAuthority::new(FLEET));
        let mut agents = BTreeMap::new();
        for (name, daemon) in &network.daemon_kinds {
            let tls = Some(authority.issue_node(&lab.directory(name), name));
            let settings = Settings {
                roles: roles.to_vec(),
                tls,
                timing_profile: timing::profile().to_owned(),
                realtime: false,
                egress_filter: true,
                otlp_endpoint: None,
            };
            let mut agent = Agent::new(lab, lab.node(name), &settings);
            let key = if matches!(daemon, Daemon::Bird | Daemon::Bird3) { "bird" } else { "frr" };
            let extra_config = extra_config.replace("NAME", &lab.directory(name).to_string_lossy());
            agent.append_config(&format!(
                "[routing]\n{key} = {:?}\n{extra_config}",
                network.socket_path(name)
            ));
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
            identity: Some(authority.issue_operator(&directory, "ops")),
            directory,
            otlp_endpoint: None,
            release_directory: None,
        };
        let voters = agents.len().min(5);
        timing::eventually("the directors vote", Duration::from_secs(60), || {
            let status = ctl.status()?;
            (status.nodes.iter().filter(|it| it.raft == "voter").count() == voters
                && status.nodes.iter().all(|it| it.converged))
            .then_some(())
        });
        Self { agents, ctl, network }
    }

    /// Returns the agent of director `number`. Panics if there is none.
    pub fn agent(&mut self, number: u8) -> &mut Agent {
        self.agents.get_mut(&director(number).0).expect("the fleet has that director")
    }

    /// Applies a document, and waits until every reachable kernel has it.
    pub fn apply(&self, document: &str) {
        let _printed = self.ctl.apply(document, &[]).expect_success();
        self.wait_until_converged();
    }

    /// Waits until every reachable kernel has the newest revision.
    pub fn wait_until_converged(&self) {
        timing::eventually("the kernels match the document", Duration::from_secs(30), || {
            let status = self.ctl.status()?;
            status
                .nodes
                .iter()
                .all(|it| !it.reachable || (it.converged && it.revision == status.revision))
                .then_some(())
        });
    }

    /// Returns the status as JSON, or `Null` if it is unavailable.
    #[must_use]
    pub fn status(&self) -> Value {
        serde_json::from_str(&self.ctl.run(&["status", "-o", "json"]).out).unwrap_or_default()
    }

    /// Waits until the status shows the directors of `web` in the `expected` states, and returns it. Panics on timeout.
    pub fn wait_for_director_states(&self, expected: &[&str]) -> Value {
        let states = |status: &Value| {
            let directors =
                status["vips"][0]["routed"]["directors"].as_array().cloned().unwrap_or_default();
            directors
                .iter()
                .map(|it| it["state"].as_str().unwrap_or_default().to_owned())
                .collect::<Vec<_>>()
        };
        let found =
            timing::poll_until(Duration::from_secs(60) / timing::slowdown_factor().min(4), || {
                Some(self.status()).filter(|it| states(it) == expected)
            });
        found.unwrap_or_else(|| {
            panic!("the directors are not {expected:?}\n{}", self.ctl.run(&["status"]).out)
        })
    }

    /// Waits until all three directors are ready and the router forwards to them.
    pub fn wait_until_ready(&self) {
        self.wait_for_director_states(&["ready"; 3]);
        self.network.wait_for_next_hops(&[1, 2, 3]);
    }

    /// Simulates a power failure of director `number`.
    pub fn power_off(&mut self, number: u8) {
        self.network.power_off(&director(number).0);
        self.agent(number).stop_with(Signal::SIGKILL);
    }

    /// Boots director `number` again.
    pub fn power_on(&mut self, number: u8) {
        self.network.power_on(&director(number).0);
        self.agent(number).start();
    }
}
