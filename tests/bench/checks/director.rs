//! A machine on which keepalived or lvsmesh checks one pool.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::process::{Process, binary_path};
use lvsmesh_tests::{Lab, eventually};
use nix::time::clock_getcpuclockid;
use nix::unistd::{Pid, SysconfVar, sysconf};
use tempfile::TempDir;

use crate::kind::Kind;
use crate::servers;

const FLEET: &str = "checks";

#[derive(Clone, Copy)]
pub(crate) struct Pool {
    pub(crate) size: u16,
    pub(crate) interval: Duration,
    /// `None` for a pool without checks.
    pub(crate) kind: Option<Kind>,
}

pub(crate) struct Director<'a> {
    lab: &'a Lab,
    node: &'a Node,
    /// Has the script `check`, and the file `runs`, to which it appends a byte.
    scripts: TempDir,
    program: Program,
}

enum Program {
    /// Started anew for each pool.
    Keepalived(Option<Keepalived>),
    Lvsmesh {
        agent: Box<Agent>,
        ctl: Box<Lvsctl>,
        _runner: Process,
    },
}

impl<'a> Director<'a> {
    pub(crate) fn keepalived(lab: &'a Lab, name: &str) -> Self {
        let scripts = prepare_machine(lab, name);
        Self { lab, node: lab.node(name), scripts, program: Program::Keepalived(None) }
    }

    /// Starts a fleet of one agent, of this build or from the directory `release`.
    pub(crate) fn lvsmesh(lab: &'a Lab, name: &str, release: Option<&Path>) -> Self {
        let (node, scripts) = (lab.node(name), prepare_machine(lab, name));
        let settings = Settings {
            roles: vec!["director"],
            tls: None,
            timing_profile: "default".to_owned(),
            realtime: false,
            egress_filter: false,
            otlp_endpoint: None,
        };
        let mut agent = Agent::new(lab, node, &settings);
        agent.set_release(release);
        let script = scripts.path().join("check");
        let script = script.display();
        agent.append_config(&format!(
            "[checks]\nuser = 'nobody'\ncommands = {{ inside = ['{script}'] }}\n\
             [checks.script.outside]\nuser = 'nobody'\ncommand = ['{script}']\n"
        ));
        agent.init(FLEET);
        let mut command = Command::new(
            release.map_or_else(|| binary_path("lvs-agent"), |it| it.join("lvs-agent")),
        );
        command.args(["scripts", "--config"]).arg(agent.config_path());
        let log = agent.directory().join("scripts.log");
        let runner = Process::start(&node.namespace, "the script runner", &mut command, &log);
        let runner = runner.expect("the agent's program can be started");
        agent.start();
        let ctl = Lvsctl {
            namespace: node.namespace.clone(),
            endpoints: vec![agent.socket_endpoint()],
            identity: None,
            directory: lab.directory(name),
            otlp_endpoint: None,
            release_directory: release.map(Path::to_owned),
        };
        let program =
            Program::Lvsmesh { agent: Box::new(agent), ctl: Box::new(ctl), _runner: runner };
        Self { lab, node, scripts, program }
    }

    pub(crate) fn name(&self) -> &str {
        &self.node.name
    }

    pub(crate) fn configure(&mut self, pool: Pool) {
        match &mut self.program {
            Program::Keepalived(running) => {
                if let Some(previous) = running.take() {
                    previous.stop();
                }
                let config = keepalived_config(pool, &self.scripts.path().join("check"));
                *running = Some(Keepalived::start_checkers(self.lab, self.node, &config));
            }
            Program::Lvsmesh { ctl, .. } => {
                let document = document(pool, self.node);
                eventually("the document is applied", Duration::from_secs(20), || {
                    (ctl.apply(&document, &[]).code == 0).then_some(())
                });
            }
        }
    }

    /// A check that fails has another cost.
    pub(crate) fn assert_checks_pass(&self) {
        let (log, faults) = match &self.program {
            Program::Keepalived(running) => (
                running.as_ref().map_or_default(Keepalived::output),
                ["Removing service", "Unknown keyword"],
            ),
            Program::Lvsmesh { agent, .. } => {
                (agent.read_log(), ["real server is down", "cannot run health checks"])
            }
        };
        let fault = log.lines().find(|line| faults.iter().any(|it| line.contains(it)));
        assert_eq!(fault, None, "the log of {}", self.name());
    }

    /// Returns a counter that rises by one for each check of this kind.
    pub(crate) fn check_count(&self, kind: Kind) -> u64 {
        let Some((protocol, column)) = kind.counter() else {
            return fs::metadata(self.scripts.path().join("runs")).expect("it was created").len();
        };
        let read = || fs::read_to_string("/proc/thread-self/net/snmp");
        let text = self.node.namespace.run_inside(read).expect("/proc is mounted");
        let mut lines = text.lines().filter(|it| it.starts_with(protocol)).map(|it| it.split(' '));
        let (names, values) = lines.next().zip(lines.next()).expect("a heading and a row");
        let found = names.zip(values).find(|(name, _)| *name == column);
        found.and_then(|(_, value)| value.parse().ok()).expect("the kernel has the counter")
    }

    /// Returns the CPU time of the machine's processes, and of the children that they have waited for.
    pub(crate) fn cpu_time(&self) -> Duration {
        self.node.namespace.processes().into_iter().filter_map(cpu_time_with_children).sum()
    }
}

/// Adds the route to the real servers, and returns the directory of the script.
fn prepare_machine(lab: &Lab, name: &str) -> TempDir {
    lab.run_on(name, &format!("ip route add {} via {}", servers::NETWORK, servers::HOST.1));
    // As systemd sets it.
    lab.run_on(name, "echo 0 2147483647 >/proc/sys/net/ipv4/ping_group_range");
    let directory = tempfile::tempdir().expect("the temporary directory is writable");
    let (script, runs) = (directory.path().join("check"), directory.path().join("runs"));
    fs::write(&script, format!("#!/bin/sh\necho >>{}\n", runs.display())).expect("it is writable");
    fs::write(&runs, "").expect("it is writable");
    for (path, mode) in [(directory.path(), 0o755), (&*script, 0o755), (&*runs, 0o666)] {
        fs::set_permissions(path, Permissions::from_mode(mode)).expect("it exists");
    }
    directory
}

fn keepalived_config(Pool { size, interval, kind }: Pool, script: &Path) -> String {
    let check = kind.map_or_default(|it| it.for_keepalived(script));
    let port = kind.map_or(80, Kind::port);
    let real_server = |address| format!("real_server {address} {port} {{\n{check}}}\n");
    let real_servers: Vec<String> = (0..size).map(servers::address).map(real_server).collect();
    format!(
        "virtual_server 192.168.3.100 {port} {{\ndelay_loop {}\nlb_algo wlc\nlb_kind DR\nprotocol TCP\n{}}}\n",
        interval.as_secs_f64(),
        real_servers.concat()
    )
}

/// Each fleet has its own VIP and VRID, so that none sees a rival.
fn document(Pool { size, interval, kind }: Pool, node: &Node) -> String {
    let check = kind.map_or("none".to_owned(), |kind| {
        format!("{{ {}, interval: {}ms }}", kind.for_lvsmesh(), interval.as_millis())
    });
    let (port, number) = (kind.map_or(80, Kind::port), node.address.octets()[3] + 100);
    let real_server = |address| format!("{{ address: {address}, port: {port} }}");
    let real_servers: Vec<String> = (0..size).map(servers::address).map(real_server).collect();
    format!(
        "fleet: {{ name: {FLEET} }}
vips:
  - {{ name: web, addresses: [192.168.3.{number}], interface: eth0, vrrp: {{ vrid: {number} }} }}
pools:
  - {{ name: web, check: {check}, real_servers: [{}] }}
services:
  - {{ name: web, vip: web, port: {port}, protocol: tcp, scheduler: wlc, forwarding: dr, pool: web }}
",
        real_servers.join(", ")
    )
}

/// `None` if the process has exited. Its parent then has the time.
fn cpu_time_with_children(pid: Pid) -> Option<Duration> {
    let own = Duration::from(clock_getcpuclockid(pid).ok()?.now().ok()?);
    let ticks_a_second = u32::try_from(sysconf(SysconfVar::CLK_TCK).ok()??).ok()?;
    // cutime and cstime are fields 16 and 17 in proc_pid_stat(5).
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = stat.rsplit_once(')')?.1.split_whitespace().skip(13).take(2);
    let ticks: u64 = fields.filter_map(|field| field.parse::<u64>().ok()).sum();
    Some(own + Duration::from_secs(ticks) / ticks_a_second)
}
