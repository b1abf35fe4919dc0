//! The reference deployment: two directors and two real servers on three machines, and a client.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, TcpStream};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::agent::{Agent, Settings};
use crate::ctl::{Lvsctl, Status};
use crate::document::{CLIENT, Document, FLEET, LVS_1, LVS_2, LVS_3, RS_1, VIP};
use crate::lab::{Lab, Node};
use crate::pki::CertificateAuthority;
use crate::{link, timing};

/// An [`Options::extra_config`] with a notify script that records its calls for [`Fleet::notify_calls`].
pub const RECORD_NOTIFY_CALLS: &str =
    "[notify]\ncommand = ['/bin/sh', '-c', 'echo $2 >>{directory}/notify-calls']\n";

/// A running fleet in its own lab.
#[derive(Debug)]
pub struct Fleet {
    // Declared before the lab, whose drop kills all remaining processes.
    agents: BTreeMap<String, Agent>,
    /// lvsctl on the client's machine, with an operator's certificate.
    pub ctl: Lvsctl,
    /// The CA that signed the certificates of the nodes and operators.
    pub ca: CertificateAuthority,
    pub lab: Lab,
}

/// Options for starting a [`Fleet`].
#[derive(Clone, Debug)]
pub struct Options {
    pub fleet_name: &'static str,
    /// Lease timing: a profile name, or the promise in ms. Defaults to [`timing::profile`].
    pub timing_profile: String,
    pub otlp_endpoint: Option<String>,
    /// Whether lease threads and guards run at real-time priority.
    pub realtime: bool,
    /// Whether the egress filter enforces lease expiry.
    pub egress_filter: bool,
    /// The names and roles of the voters, starting with `lvs-1`. Defaults to those of the reference deployment.
    pub voters: &'static [(&'static str, &'static [&'static str])],
    /// Whether the second director is only a director, and not also a real server.
    pub dedicated_directors: bool,
    /// Whether to leave out the third node, `rs-1`.
    pub without_witness: bool,
    /// Additional lab machines that join as real servers.
    pub extra_real_servers: &'static [&'static str],
    /// Directory of the agents' binary. `None` selects this build.
    pub release_directory: Option<PathBuf>,
    /// The release in `tests/upgrade/stored` whose data directory the first node starts with, instead of `init`.
    pub stored_release: Option<&'static str>,
    /// Whether the agents trust external servers whose certificates the fleet's CA signed.
    pub trust_fleet_ca: bool,
    /// TOML tables to append to each `agent.toml`. `{directory}` is replaced by the machine's directory.
    pub extra_config: String,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            fleet_name: FLEET,
            timing_profile: timing::profile().to_owned(),
            otlp_endpoint: None,
            realtime: false,
            egress_filter: true,
            voters: &ROLES,
            dedicated_directors: false,
            without_witness: false,
            extra_real_servers: &[],
            release_directory: None,
            stored_release: None,
            trust_fleet_ca: false,
            extra_config: String::new(),
        }
    }
}

/// Creates a lab with the machines of the reference deployment. The client is the last one.
#[must_use]
pub fn reference_lab() -> Lab {
    Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT])
}

const ROLES: [(&str, &[&str]); 3] =
    [(LVS_1.0, &["director"]), (LVS_2.0, &["director", "realserver"]), (RS_1.0, &["realserver"])];

impl Fleet {
    /// Starts the reference deployment with `init` on the first director and `join` on the other nodes, and waits until
    /// all vote. The agents use a management network, and the VIP is on the service network.
    #[must_use]
    pub fn start() -> Self {
        Self::start_on(reference_lab().with_management_network(), &Options::default())
    }

    /// Like [`Self::start`], but on an existing lab.
    #[must_use]
    pub fn start_on(lab: Lab, options: &Options) -> Self {
        let ca = CertificateAuthority::new(options.fleet_name);
        let mut agents = BTreeMap::new();
        let nodes = if options.without_witness { &options.voters[..2] } else { options.voters };
        let extra_nodes =
            options.extra_real_servers.iter().map(|name| (*name, &["realserver"][..]));
        let all_nodes: Vec<(&str, &[&str])> = nodes.iter().copied().chain(extra_nodes).collect();
        for (name, roles) in &all_nodes {
            let roles = if options.dedicated_directors { &roles[..1] } else { roles };
            let files = ca.issue_node(&lab.directory(name), name);
            let trusted_ca = options.trust_fleet_ca.then(|| files.ca.clone());
            let settings = Settings {
                roles: roles.to_vec(),
                tls: Some(files),
                timing_profile: options.timing_profile.clone(),
                realtime: options.realtime,
                egress_filter: options.egress_filter,
                otlp_endpoint: options.otlp_endpoint.clone(),
            };
            let mut agent = Agent::new(&lab, lab.node(name), &settings);
            agent.set_release(options.release_directory.as_deref());
            agent.set_secrets_directory(&lab.directory("secrets"));
            let directory = lab.directory(name).display().to_string();
            agent.append_config(&options.extra_config.replace("{directory}", &directory));
            if let Some(authority) = trusted_ca {
                agent.trust_ca(&authority);
            }
            agents.insert((*name).to_owned(), agent);
        }
        let directory = lab.directory(CLIENT.0);
        let ctl = Lvsctl {
            namespace: lab.node(CLIENT.0).namespace.clone(),
            endpoints: [LVS_1, LVS_2, LVS_3, RS_1]
                .iter()
                .filter(|(name, _)| agents.contains_key(*name))
                .map(|(_, address)| format!("{address}:7400"))
                .collect(),
            identity: Some(ca.issue_operator(&directory, "ops")),
            directory,
            otlp_endpoint: options.otlp_endpoint.clone(),
            release_directory: None,
        };
        let mut fleet = Self { agents, ctl, ca, lab };
        match options.stored_release {
            Some(release) => fleet.agent(LVS_1.0).copy_stored_data(release),
            None => fleet.agent(LVS_1.0).init(options.fleet_name),
        }
        fleet.agent_mut(LVS_1.0).start();
        for (name, _) in &all_nodes[1..] {
            fleet.agent(name).join(&format!("{}:7400", LVS_1.1));
            fleet.agent_mut(name).start();
        }
        fleet.wait_for_status("all nodes vote", Duration::from_secs(30), |status| {
            let is_voter = |name: &(&str, &[&str])| {
                status.node(name.0).is_some_and(|node| node.reachable && node.raft != "learner")
            };
            status.quorum && nodes.iter().all(is_voter)
        });
        fleet
    }

    /// Prints the status and every agent's log, for debugging.
    pub fn print_diagnostics(&self) {
        timing::log_line(&format!("--- status\n{}", self.ctl.run(&["status", "-o", "json"]).out));
        for name in self.node_names() {
            timing::log_line(&format!("--- log of {name}\n{}", self.agent(&name).read_log()));
        }
    }

    /// Returns the agent of node `name`. Panics if there is none.
    #[must_use]
    pub fn agent(&self, name: &str) -> &Agent {
        self.agents.get(name).unwrap_or_else(|| panic!("the fleet has no nodes {name}"))
    }

    pub fn agent_mut(&mut self, name: &str) -> &mut Agent {
        self.agents.get_mut(name).unwrap_or_else(|| panic!("the fleet has no nodes {name}"))
    }

    /// Returns the names of all nodes that have an agent.
    #[must_use]
    pub fn node_names(&self) -> Vec<String> {
        self.agents.keys().cloned().collect()
    }

    #[must_use]
    pub fn client(&self) -> &Node {
        self.lab.node(CLIENT.0)
    }

    /// Returns [`Self::ctl`] with the node `name` as its only endpoint.
    #[must_use]
    pub fn ctl_via(&self, name: &str) -> Lvsctl {
        let endpoints = vec![format!("{}:7400", self.lab.node(name).address)];
        Lvsctl { endpoints, ..self.ctl.clone() }
    }

    /// Waits for a status that satisfies `predicate` and returns it. Panics with the last status after `timeout`
    /// (scaled).
    pub fn wait_for_status(
        &self,
        description: &str,
        timeout: Duration,
        mut predicate: impl FnMut(&Status) -> bool,
    ) -> Status {
        let mut last = None;
        let found = timing::poll_until(timeout, || {
            last = self.ctl.status();
            last.clone().filter(&mut predicate)
        });
        found.unwrap_or_else(|| {
            panic!(
                "not within {:?}: {description}; the status is {last:#?}",
                timing::scaled(timeout)
            )
        })
    }

    /// Applies a document and expects success.
    pub fn apply(&self, document: &Document) {
        let _printed = self.ctl.apply(&document.to_yaml(), &["-m", "the lab's"]).expect_success();
    }

    /// Makes a director's mandatory tracked item pass or fail. The first call adds the item with a reload.
    pub fn set_mandatory_item(&self, name: &str, passes: bool) {
        let file = self.lab.directory(name).join("mandatory");
        let (draft, is_new) = (file.with_extension("new"), !file.exists());
        std::fs::write(&draft, if passes { "0" } else { "1" })
            .expect("the lab's directory is writable");
        std::fs::rename(draft, &file).expect("it was just written");
        if is_new {
            let agent = self.agent(name);
            agent.append_config(&format!("[track.file.app]\npath = {file:?}\nmandatory = true\n"));
            agent.run_subcommand_ok(&["reload"]);
        }
    }

    /// Returns the nodes that have the VIP on `eth0`.
    #[must_use]
    pub fn nodes_with_vip(&self) -> Vec<String> {
        self.nodes_with_address(VIP)
    }

    /// Returns the nodes that have `address` on `eth0`.
    #[must_use]
    pub fn nodes_with_address(&self, address: impl Into<IpAddr>) -> Vec<String> {
        let address = address.into();
        let nodes = self
            .agents
            .keys()
            .filter(|name| link::has_address(&self.lab.node(name).namespace, "eth0", address));
        nodes.cloned().collect()
    }

    /// Waits until `name` is the only node that has the VIP.
    pub fn wait_until_held_by(&self, name: &str) {
        timing::eventually(&format!("{name} alone holds the VIP"), Duration::from_secs(20), || {
            (self.nodes_with_vip() == [name]).then_some(())
        });
    }

    /// Waits until exactly one node has the VIP, and returns its name.
    pub fn wait_for_holder(&self) -> String {
        timing::eventually("one node alone holds the VIP", Duration::from_secs(20), || {
            match self.nodes_with_vip().as_slice() {
                [name] => Some(name.clone()),
                _ => None,
            }
        })
    }

    /// Waits until every node's kernel matches the same revision, and returns that revision.
    pub fn wait_until_converged(&self) -> u64 {
        let status = self.wait_for_status(
            "every node has the same revision in its kernel",
            Duration::from_secs(30),
            |status| {
                status.nodes.len() == self.agents.len()
                    && status.nodes.iter().all(|node| {
                        node.reachable && node.converged && node.revision == status.revision
                    })
            },
        );
        status.revision
    }

    /// Fetches a node's Prometheus metrics over its loopback interface. Panics if the agent does not respond.
    #[must_use]
    pub fn metrics(&self, name: &str) -> String {
        self.metrics_with_accept(name, "*/*")
    }

    /// Like [`Self::metrics`], with the given `Accept` header.
    #[must_use]
    pub fn metrics_with_accept(&self, name: &str, accept: &str) -> String {
        let request =
            format!("GET /metrics HTTP/1.0\r\nHost: localhost\r\nAccept: {accept}\r\n\r\n");
        let read = || -> std::io::Result<String> {
            let mut stream = TcpStream::connect("127.0.0.1:7402")?;
            stream.write_all(request.as_bytes())?;
            let mut text = String::new();
            stream.read_to_string(&mut text)?;
            Ok(text)
        };
        self.lab.node(name).namespace.run_inside(read).expect("the agent serves its metrics")
    }

    /// Returns the states with which a node has called the script of [`RECORD_NOTIFY_CALLS`], oldest first.
    #[must_use]
    pub fn notify_calls(&self, name: &str) -> Vec<String> {
        let calls = std::fs::read_to_string(self.lab.directory(name).join("notify-calls"));
        calls.unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// Kills an agent with SIGKILL, and returns the time of the kill.
    pub fn kill(&mut self, name: &str) -> Instant {
        let killed_at = Instant::now();
        self.agent_mut(name).stop_with(Signal::SIGKILL);
        killed_at
    }
}
