//! A fleet with its own CA, whose agents run under a memory cap.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::{Lvsctl, Status};
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, LVS_3, RS_1};
use lvsmesh_tests::process::memory_kib;
use lvsmesh_tests::{Lab, eventually};

/// How long a case waits for a result.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct CappedFleet {
    agents: Vec<Agent>,
    cap_bytes: u64,
    /// lvsctl on the first director's control socket.
    pub(crate) ctl: Lvsctl,
    pub(crate) lab: Lab,
}

/// Returns a `prlimit` command that lacks only its program or process.
pub(crate) fn prlimit(cap_bytes: u64) -> Command {
    let mut command = Command::new("prlimit");
    command.arg("--core=0").arg(format!("--data={cap_bytes}"));
    command
}

fn create_agent(lab: &Lab, name: &str, role: &'static str) -> Agent {
    let settings = Settings {
        roles: vec![role],
        tls: None,
        timing_profile: "wan".to_owned(),
        realtime: false,
        egress_filter: true,
        otlp_endpoint: None,
    };
    Agent::new(lab, lab.node(name), &settings).with_own_ca()
}

impl CappedFleet {
    /// Starts two directors and a witness. The lab also has [`CLIENT`] and a spare machine, [`LVS_3`].
    pub(crate) fn start(cap_bytes: u64) -> Self {
        let lab = Lab::new(&[LVS_1, LVS_2, LVS_3, RS_1, CLIENT]);
        let first = create_agent(&lab, LVS_1.0, "director");
        first.init(FLEET);
        let ctl = Lvsctl {
            namespace: lab.node(LVS_1.0).namespace.clone(),
            endpoints: vec![first.socket_endpoint()],
            identity: None,
            directory: lab.directory(LVS_1.0),
            otlp_endpoint: None,
            release_directory: None,
        };
        let mut fleet = Self { agents: Vec::new(), cap_bytes, ctl, lab };
        fleet.run(first);
        fleet.join(LVS_2.0, "director");
        fleet.join(RS_1.0, "realserver");
        fleet.wait_for_status("all nodes vote", |status| {
            status.nodes.iter().all(|node| node.reachable && node.raft != "learner")
        });
        fleet
    }

    pub(crate) fn join(&mut self, name: &str, role: &'static str) {
        let command = eventually("a join token", TIMEOUT, || {
            Some(self.ctl.run(&["token", "create", "--roles", role])).filter(|run| run.code == 0)
        });
        let agent = create_agent(&self.lab, name, role);
        agent.run_subcommand_ok(&lvsmesh_tests::ctl::join_arguments(&command.out));
        self.run(agent);
    }

    fn run(&mut self, mut agent: Agent) {
        agent.start();
        let status =
            prlimit(self.cap_bytes).arg(format!("--pid={}", agent.process().pid())).status();
        assert!(status.expect("prlimit is installed").success());
        self.agents.push(agent);
    }

    pub(crate) fn wait_for_status(&self, description: &str, predicate: impl Fn(&Status) -> bool) {
        eventually(description, TIMEOUT, || self.ctl.status().filter(&predicate));
    }

    /// Waits until every node has applied all that any has committed.
    pub(crate) fn wait_until_replicated(&self) {
        let indexes = |metric| self.agents.iter().map(move |agent| self.metric(agent, metric));
        let commit = indexes("lvsmesh_raft_commit").max();
        eventually("every node has applied the log", TIMEOUT, || {
            (indexes("lvsmesh_raft_applied").min() >= commit).then_some(())
        });
    }

    fn metric(&self, agent: &Agent, name: &str) -> u64 {
        let scrape = || -> std::io::Result<String> {
            let mut stream = TcpStream::connect("127.0.0.1:7402")?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            let mut text = String::new();
            stream.read_to_string(&mut text)?;
            Ok(text)
        };
        let metrics = self.lab.node(&agent.name).namespace.run_inside(scrape);
        let metrics = metrics.unwrap_or_else(|error| panic!("{error}\n{}", agent.read_log()));
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.and_then(|it| it.split('.').next()?.parse().ok()).expect("every agent has the metric")
    }

    pub(crate) fn cpu_time(&self) -> Duration {
        self.agents.iter().map(|agent| agent.process().cpu_time()).sum()
    }

    pub(crate) fn peak_kib(&self) -> u32 {
        let peak = |agent: &Agent| memory_kib(agent.process().pid(), "VmHWM");
        self.agents.iter().map(peak).max().unwrap_or(0)
    }
}
