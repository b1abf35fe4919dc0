//! A production-like pair of directors that run lvsmesh or keepalived, with a management network, two service networks
//! and a gateway.
//!
//! The fleet is created with `init`, join tokens and `join`. It has its own CA, and identifies nodes only by their
//! management addresses.

mod clients;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::Write as _;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use socket2::SockRef;

pub use self::clients::NewClients;
use crate::agent::{Agent, Settings};
use crate::ctl::{Lvsctl, Status};
use crate::disk::{self, SmallDisk};
use crate::document::{CLIENT, Document, FLEET, LVS_1, LVS_2, RS_1, VIP};
use crate::lab::{Lab, Node};
use crate::probe::Echo;
use crate::process::{Process, binary_path};
use crate::timing;

/// The directors' default gateway, on `eth0`.
pub const GATEWAY: (&str, Ipv4Addr) = ("gateway", Ipv4Addr::new(192, 168, 3, 1));

/// A second real server. It has an agent only after [`Cluster::join`].
pub const RS_2: (&str, Ipv4Addr) = ("rs-2", Ipv4Addr::new(192, 168, 3, 4));

/// The VIP of the second service network, on `eth2`. The first is [`VIP`], on `eth0`. Management is on `eth1`.
pub const SECOND_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 4, 100);

/// Both directors, the preferred one first.
pub const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];

/// The software that the directors run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Software {
    /// keepalived with one `vrrp_instance` for each service network, `advert_int 1`, and no sync group.
    Keepalived,
    /// lvsmesh with this `no_quorum` policy.
    Lvsmesh(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topology {
    Pair,
    /// Two directors, and the first real server as a third voter.
    WithWitness,
}

/// The lab's machines and the daemons that run on them.
#[derive(Debug)]
pub struct Cluster {
    /// strace processes that delay disk syncs. Dropped first, because an agent cannot exit during a delayed write.
    disk_delays: Vec<Process>,
    software: Software,
    timing_profile: String,
    /// Agents by machine name. Empty under keepalived.
    pub agents: BTreeMap<String, Agent>,
    keepalived_processes: BTreeMap<String, Process>,
    /// Shell commands that run before each machine's daemon.
    shell_preludes: BTreeMap<String, String>,
    /// The new name of `eth0` on each machine that renamed it.
    renamed_interfaces: BTreeMap<String, String>,
    /// The disks created by [`Self::fill_disk`], by machine name.
    pub disks: BTreeMap<String, SmallDisk>,
    /// The real servers' health check listeners, created by [`Self::enable_load_balancing`].
    health_check_listeners: BTreeMap<&'static str, TcpListener>,
    echo_servers: BTreeMap<&'static str, Echo>,
    /// The health check's `interval`, `timeout`, `retries` and `delay_before_retry`, with times in seconds.
    pub check_timing: [u32; 4],
    /// The processes created by [`Self::track_process`], by machine name.
    tracked_processes: BTreeMap<&'static str, Process>,
    has_ipv6_agents: bool,
    /// Whether the agents join with their addresses on the first service network. Set it before [`Self::boot`].
    pub has_single_network: bool,
    pub lab: Lab,
}

impl Cluster {
    /// Creates the machines without starting any daemon.
    #[must_use]
    pub fn new(software: Software, profile: &str) -> Self {
        Self::build(software, profile, &[])
    }

    #[must_use]
    pub fn allowing_double_answers(software: Software, profile: &str) -> Self {
        Self::build(software, profile, &DIRECTORS)
    }

    fn build(software: Software, profile: &str, tolerated: &[&str]) -> Self {
        let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, GATEWAY, CLIENT]);
        let lab = lab.allow_double_answers(tolerated);
        lab.add_network("eth1", [10, 0, 0]);
        lab.add_network("eth2", [192, 168, 4]);
        for name in DIRECTORS {
            lab.run_on(name, &format!("ip route add default via {}", GATEWAY.1));
        }
        Self {
            software,
            timing_profile: profile.to_owned(),
            agents: BTreeMap::new(),
            keepalived_processes: BTreeMap::new(),
            shell_preludes: BTreeMap::new(),
            renamed_interfaces: BTreeMap::new(),
            disk_delays: Vec::new(),
            disks: BTreeMap::new(),
            health_check_listeners: BTreeMap::new(),
            echo_servers: DIRECTORS.map(|name| (name, Echo::start(lab.node(name)))).into(),
            check_timing: [1; 4],
            tracked_processes: BTreeMap::new(),
            has_ipv6_agents: false,
            has_single_network: false,
            lab,
        }
    }

    #[must_use]
    pub fn start_fleet(no_quorum: &'static str, topology: Topology) -> Self {
        let mut cluster = Self::new(Software::Lvsmesh(no_quorum), timing::profile());
        cluster.boot(topology);
        cluster
    }

    /// Makes the directors forward to two real servers with a TCP check. Call this before [`Self::boot`]. Needs IPVS.
    pub fn enable_load_balancing(&mut self) {
        Lab::require_ipvs();
        self.echo_servers.clear();
        for (name, address) in [RS_1, RS_2] {
            let suppress_arp =
                "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
            self.lab.run_on(name, &format!("{suppress_arp}; ip address add {VIP}/32 dev lo"));
            let node = self.lab.node(name);
            self.echo_servers.insert(name, Echo::start(node));
            let listener = node
                .namespace
                .run_inside(|| TcpListener::bind((address, 9)))
                .expect("the port is free");
            let accepting = listener.try_clone().expect("there are descriptors left");
            std::thread::spawn(move || while accepting.accept().is_ok() {});
            self.health_check_listeners.insert(name, listener);
        }
    }

    /// Makes each director track a process: lvsmesh as in the floating IP guide, and keepalived with a script at its
    /// shortest interval. Call this before [`Self::boot`].
    pub fn track_process(&mut self) {
        for name in DIRECTORS {
            let program = self.lab.directory(name).join(self.process_name(name));
            std::os::unix::fs::symlink("/bin/sleep", &program)
                .expect("the lab's directory is writable");
            let (namespace, log) = (&self.lab.node(name).namespace, program.with_extension("log"));
            let process =
                Process::start(namespace, "sleep", Command::new(&program).arg("3600"), &log);
            self.tracked_processes.insert(name, process.expect("sleep is installed"));
        }
    }

    /// Returns a process name that no other lab uses.
    fn process_name(&self, machine: &str) -> String {
        let hash =
            BuildHasherDefault::<DefaultHasher>::default().hash_one(self.lab.directory(machine));
        format!("app{:08x}", hash >> 32)
    }

    /// Ends a machine's application: it no longer answers clients or health checks, and its tracked process exits.
    pub fn crash_application(&mut self, name: &str) {
        self.tracked_processes.remove(name);
        if let Some(listener) = self.health_check_listeners.remove(name) {
            SockRef::from(&listener).shutdown(Shutdown::Both).expect("it listens");
        }
        self.echo_servers.remove(name);
    }

    /// Makes a director's tracked item `app` pass or fail. The item is tracked only if this is first called before
    /// [`Self::boot`].
    pub fn set_tracked_app_health(&self, name: &str, healthy: bool) {
        let (draft, file) =
            (self.lab.directory(name).join("app.new"), self.lab.directory(name).join("app"));
        std::fs::write(&draft, if healthy { "0" } else { "1" })
            .expect("the lab's directory is writable");
        std::fs::rename(draft, file).expect("it was just written");
    }

    /// Makes a machine drop incoming packets that match an nftables expression.
    pub fn drop_incoming(&self, name: &str, matches: &str) {
        let chain = format!("chain input {{ type filter hook input priority 0; {matches} drop; }}");
        self.lab.run_on(name, &format!("echo 'table inet lab {{ {chain}; }}' | nft -f -"));
    }

    /// Makes every machine drop the agents' traffic on the service networks, so that voters have no second path.
    pub fn block_spare_paths(&self) {
        let rule = "ip daddr 192.168.0.0/16 meta l4proto { tcp, udp } th dport { 7400, 7401 } drop";
        let chain = format!("chain input {{ type filter hook input priority 0; {rule}; }}");
        for name in [LVS_1.0, LVS_2.0, RS_1.0, RS_2.0] {
            self.lab.run_on(name, &format!("echo 'table ip spares {{ {chain}; }}' | nft -f -"));
        }
    }

    /// Returns the whole value of a metric without labels on machine `name`.
    #[must_use]
    pub fn metric(&self, name: &str, metric: &str) -> Option<u64> {
        let fetch = || {
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, 7402)).ok()?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").ok()?;
            std::io::read_to_string(stream).ok()
        };
        let text = self.lab.node(name).namespace.run_inside(fetch)?;
        let value = text.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '))?;
        value.trim_end_matches(".0").parse().ok()
    }

    /// Waits until each running agent has a spare path to all the others.
    pub fn wait_for_spare_paths(&self) {
        let running: Vec<&Agent> = self.agents.values().filter(|it| it.is_running()).collect();
        for agent in &running {
            timing::eventually("it has its spare paths", Duration::from_secs(30), || {
                let count = self.metric(&agent.name, "lvsmesh_paths_spares")?;
                (count + 1 >= running.len() as u64).then_some(())
            });
        }
    }

    /// Waits until an `lvsctl` command on machine `name` exits with `code` and prints `text`. Panics with the last
    /// output after 40 s (scaled).
    #[track_caller]
    pub fn wait_for_output(&self, name: &str, command: &str, code: i32, text: &str) {
        let run = || self.ctl(name).run(&command.split(' ').collect::<Vec<_>>());
        let found = timing::poll_until(Duration::from_secs(40), || {
            Some(run())
                .filter(|it| it.code == code && (it.out.contains(text) || it.err.contains(text)))
        });
        assert!(found.is_some(), "`{command}`: expected {code} and {text:?}, got {:#?}", run());
    }

    #[must_use]
    pub fn is_load_balancing(&self) -> bool {
        !self.health_check_listeners.is_empty()
    }

    /// Adds fd00::/64 to the management network and 2001:db8::/64 to the first service network, and makes the agents
    /// join with those addresses. Call this before [`Self::boot`].
    pub fn use_ipv6_between_agents(&mut self) {
        for Node { name, address, .. } in self.lab.nodes() {
            let host = address.octets()[3];
            self.lab.run_on(
                name,
                &format!(
                    "sysctl -qw net.ipv6.conf.all.disable_ipv6=0; ip address add fd00::{host}/64 dev eth1 nodad
                    ip address add 2001:db8::{host}/64 dev eth0 nodad"
                ),
            );
        }
        self.has_ipv6_agents = true;
    }

    /// Starts an agent on machine `name` with a copy of the configuration and the data of the stopped `original`.
    pub fn start_clone(&mut self, original: &str, name: &str) {
        let source = &self.agents[original];
        let (data, config) = (source.data_directory(), source.config_path());
        let mut config = std::fs::read_to_string(config).expect("the agent has a configuration");
        for directory in [Lab::run_directory, Lab::directory] {
            let [from, to] =
                [original, name].map(|it| directory(&self.lab, it).display().to_string());
            config = config.replace(&from, &to);
        }
        let clone = self.create_agent(name, "realserver");
        std::fs::write(clone.config_path(), config).expect("the lab's directory is writable");
        let copied = Command::new("cp").arg("-aT").args([data, clone.data_directory()]).status();
        assert!(copied.is_ok_and(|it| it.success()));
        self.start(name);
    }

    /// Renames a director's `eth0`. Call this before [`Self::boot`].
    pub fn rename_interface(&mut self, name: &str, interface: &str) {
        let route = format!("ip route add default via {}", GATEWAY.1);
        self.lab.run_on(
            name,
            &format!("ip link set eth0 down; ip link set eth0 name {interface} up; {route}"),
        );
        self.renamed_interfaces.insert(name.to_owned(), interface.to_owned());
    }

    /// Starts everything, and waits until the first director holds both VIPs and the second could take over.
    pub fn boot(&mut self, topology: Topology) {
        if self.software == Software::Keepalived {
            DIRECTORS.iter().for_each(|name| self.start(name));
            let log =
                || std::fs::read_to_string(self.lab.directory(LVS_1.0).join("keepalived.log"));
            timing::eventually("keepalived is master", Duration::from_secs(20), || {
                (log().ok()?.matches("Entering MASTER").count() == 2).then_some(())
            });
            return;
        }
        self.create_agent(LVS_1.0, "director").init(FLEET);
        self.start(LVS_1.0);
        self.join(LVS_2.0);
        if topology == Topology::WithWitness {
            self.join(RS_1.0);
        }
        let _applied = self.ctl(LVS_1.0).apply(&self.document().to_yaml(), &[]).expect_success();
        self.converge_on_first_director();
    }

    /// Waits until all agents are reachable and converged, then moves the VIPs to the first director.
    pub fn converge_on_first_director(&self) {
        let Software::Lvsmesh(_) = self.software else {
            // keepalived preempts by itself.
            return std::thread::sleep(Duration::from_secs(5));
        };
        self.wait_for_status(LVS_1.0, "the fleet is ready", |status| {
            let voters = status.nodes.iter().filter(|node| node.raft != "learner").count();
            voters == self.agents.len().min(3)
                && status.nodes.iter().all(|node| node.reachable && node.converged)
        });
        self.ctl(LVS_1.0).fail_over(&["--to", LVS_1.0]);
    }

    /// Returns a document with two VIP groups, plus a service if load balancing is enabled.
    #[must_use]
    pub fn document(&self) -> Document {
        let policy = if let Software::Lvsmesh(policy) = self.software { policy } else { "strict" };
        let [interval, timeout, retries, delay] = self.check_timing;
        let service = format!(
"services: [{{ name: echo, vip: web, port: 9, protocol: udp, scheduler: rr, forwarding: dr, pool: echo }}]
pools:
  - name: echo
    real_servers: [{{ address: {}, port: 9 }}, {{ address: {}, port: 9 }}]
    check: {{ kind: tcp, interval: {interval}s, timeout: {timeout}s, retries: {retries}, delay_before_retry: {delay}s }}
",
            RS_1.1, RS_2.1
        );
        Document {
            pools_and_services: if self.is_load_balancing() { service } else { String::new() },
            attach: "responder",
            extra_fleet_keys: format!(", no_quorum: {policy}"),
            extra_vip_groups: format!(
                "  - {{ name: second, addresses: [{SECOND_VIP}], interface: eth2, attach: responder,
      vrrp: {{ vrid: 52 }} }}\n"
            ),
            ..Document::vip_only()
        }
    }

    /// Returns the IPv4 address with which a machine's agent joins.
    #[must_use]
    pub fn agent_address(&self, name: &str) -> Ipv4Addr {
        let service_address = self.lab.node(name).address;
        match self.has_single_network {
            true => service_address,
            false => Ipv4Addr::new(10, 0, 0, service_address.octets()[3]),
        }
    }

    fn create_agent(&mut self, name: &str, role: &'static str) -> &Agent {
        let service_address = self.lab.node(name).address;
        let node = Node { address: self.agent_address(name), ..self.lab.node(name).clone() };
        let settings = Settings {
            roles: vec![role],
            tls: None,
            timing_profile: self.timing_profile.clone(),
            realtime: false,
            egress_filter: true,
            otlp_endpoint: None,
        };
        let agent = Agent::new(&self.lab, &node, &settings).with_own_ca();
        let mut config = std::fs::read_to_string(agent.config_path()).expect("it was just written");
        if role == "realserver" && !self.has_single_network {
            let quoted_address = format!("\"{}\"", node.address);
            config = config.replacen(
                &quoted_address,
                &format!("{quoted_address}, \"{service_address}\""),
                1,
            );
        }
        if self.has_ipv6_agents {
            config =
                config.replace("\"10.0.0.", "\"fd00::").replace("\"192.168.3.", "\"2001:db8::");
        }
        if let Some(interface) = self.renamed_interfaces.get(name) {
            config = format!("interfaces.eth0 = {interface:?}\n{config}");
        }
        let application = self.lab.directory(name).join("app");
        if application.exists() {
            config += &format!("[track.file.app]\npath = {application:?}\n");
        }
        if self.tracked_processes.contains_key(name) {
            config += &format!(
                "[track.process.app]\nprocess = {:?}\ninterval = '100ms'\n",
                self.process_name(name)
            );
        }
        std::fs::write(agent.config_path(), config).expect("the lab's directory is writable");
        self.agents.insert(name.to_owned(), agent);
        &self.agents[name]
    }

    /// Runs `lvs-agent join` on a machine with a new join token. Panics if the join is refused.
    pub fn run_join_command(&mut self, name: &str) {
        let role = if DIRECTORS.contains(&name) { "director" } else { "realserver" };
        self.run_join_command_as(name, role);
    }

    /// Like [`Self::run_join_command`], with any role. Returns the command's standard error.
    pub fn run_join_command_as(&mut self, name: &str, role: &'static str) -> String {
        let token = self.create_join_token(role);
        let leader = self.agent_address(LVS_1.0).to_string();
        let leader = if self.has_ipv6_agents { "[fd00::101]:7400" } else { &leader };
        let output =
            self.create_agent(name, role).run_subcommand(&["join", leader, "--token", &token]);
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{name} cannot join: {printed}");
        printed
    }

    /// Creates a join token for `roles`. Panics without a quorum.
    #[must_use]
    pub fn create_join_token(&self, roles: &str) -> String {
        let output = self
            .ctl(LVS_1.0)
            .run(&["token", "create", "--roles", roles, "-o", "json"])
            .expect_success();
        let output: serde_json::Value = serde_json::from_str(&output).expect("lvsctl prints JSON");
        output["text"].as_str().expect("a token").to_owned()
    }

    /// Joins a machine to the fleet and starts its agent. Does nothing under keepalived.
    pub fn join(&mut self, name: &str) {
        if self.software != Software::Keepalived {
            self.run_join_command(name);
            self.start(name);
        }
    }

    /// Starts a machine's daemon.
    pub fn start(&mut self, name: &str) {
        let directory = self.lab.directory(name);
        let prelude = self.shell_preludes.get(name).map_or("", String::as_str);
        if let Some(agent) = self.agents.get_mut(name) {
            let wrapper = directory.join("lvs-agent");
            let script = format!(
                "#!/bin/sh\n{prelude}\nexec {} \"$@\"\n",
                binary_path("lvs-agent").display()
            );
            std::fs::write(&wrapper, script).expect("the lab's directory is writable");
            std::fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).expect("it is ours");
            agent.set_release((!prelude.is_empty()).then_some(&directory));
            return agent.start();
        }
        let priority = if name == LVS_1.0 { 200 } else { 100 };
        let first_interface = self.renamed_interfaces.get(name).map_or("eth0", String::as_str);
        let tracked = self.tracked_processes.get(name).map(Process::pid);
        let track = tracked.map_or("", |_| " track_script {\n  app\n }\n");
        let instance = |(vrid, interface, vip): (u8, &str, Ipv4Addr)| {
            format!(
                "vrrp_instance v{vrid} {{\n state BACKUP\n interface {interface}\n virtual_router_id {vrid}\n priority {priority}\n advert_int 1\n{track} virtual_ipaddress {{\n  {vip}\n }}\n}}\n"
            )
        };
        let mut config =
            [(51, first_interface, VIP), (52, "eth2", SECOND_VIP)].map(instance).concat();
        if let Some(pid) = tracked {
            let script = format!(
                "vrrp_script app {{\n script \"/usr/bin/test -d /proc/{pid}\"\n interval 1\n}}\n"
            );
            config.insert_str(0, &format!("global_defs {{\n script_user root\n}}\n{script}"));
        }
        if self.is_load_balancing() {
            let [interval, timeout, retries, delay] = self.check_timing;
            let check = format!(
                "TCP_CHECK {{\n connect_timeout {timeout}\n retry {retries}\n delay_before_retry {delay}\n }}"
            );
            let servers = [RS_1.1, RS_2.1]
                .map(|it| format!(" real_server {it} 9 {{\n {check}\n }}\n"))
                .concat();
            config += &format!(
                "virtual_server {VIP} 9 {{\n delay_loop {interval}\n lb_algo rr\n lb_kind DR\n protocol UDP\n{servers}}}\n"
            );
        }
        std::fs::write(directory.join("keepalived.conf"), config)
            .expect("the lab's directory is writable");
        let run = "exec keepalived --dont-fork --log-console --use-file $PWD/keepalived.conf --pid $PWD/main.pid --vrrp_pid $PWD/vrrp.pid --checkers_pid $PWD/checkers.pid";
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{prelude}\n{run}")]).current_dir(&directory);
        let process = Process::start(
            &self.lab.node(name).namespace,
            "keepalived",
            &mut command,
            &directory.join("keepalived.log"),
        );
        self.keepalived_processes
            .insert(name.to_owned(), process.expect("keepalived is installed"));
    }

    fn stop_with(&mut self, name: &str, signal: Signal) {
        if let Some(agent) = self.agents.get_mut(name) {
            agent.stop_with(signal);
        } else if let Some(mut keepalived) = self.keepalived_processes.remove(name) {
            keepalived.stop_with(signal);
        }
    }

    /// Stops a machine's daemon cleanly.
    pub fn stop(&mut self, name: &str) {
        self.stop_with(name, Signal::SIGTERM);
    }

    /// Kills a machine's daemon.
    pub fn kill(&mut self, name: &str) {
        self.stop_with(name, Signal::SIGKILL);
    }

    /// Restarts a machine's daemon. The shell commands in `prelude` run before this and every later start.
    pub fn restart_with_prelude(&mut self, name: &str, prelude: &str) {
        self.stop(name);
        self.shell_preludes.insert(name.to_owned(), prelude.to_owned());
        self.start(name);
    }

    /// Simulates a power failure: takes all of the machine's links down, then kills its daemon.
    pub fn power_off(&mut self, name: &str) {
        // Unplug the service network last, because a holder that detects the carrier loss would hand over.
        self.lab
            .run_on_switch(&format!("ip link set eth1-{name} down; ip link set eth2-{name} down"));
        self.lab.unplug(name);
        self.kill(name);
    }

    /// Restores the links after [`Self::power_off`], but does not start the daemon.
    pub fn power_on(&self, name: &str) {
        self.lab.run_on_switch(&format!("ip link set eth1-{name} up; ip link set eth2-{name} up"));
        self.lab.plug(name);
        // A real machine would not go on with an ARP resolution that is about to fail.
        self.lab.run_on(name, "ip neighbour flush all");
    }

    /// Delays each sync of a machine's Raft log until [`Self::clear_disk_delays`]. No effect on keepalived, which never
    /// syncs.
    pub fn delay_disk_syncs(&mut self, name: &str, delay: Duration) {
        self.disk_delays.extend(self.agents.get(name).map(|agent| disk::delay_syncs(agent, delay)));
    }

    pub fn clear_disk_delays(&mut self) {
        self.disk_delays.clear();
    }

    /// Restarts a machine's agent on a disk of the given size, and fills the disk. No effect on keepalived, which
    /// stores nothing.
    pub fn fill_disk(&mut self, name: &str, kilobytes: u64) {
        let Some(data) = self.agents.get(name).map(Agent::data_directory) else { return };
        self.stop(name);
        let disk = SmallDisk::mount_over(&data, kilobytes);
        self.start(name);
        disk.fill();
        self.disks.insert(name.to_owned(), disk);
    }

    /// Returns an `lvsctl` that runs as root on machine `name`.
    #[must_use]
    pub fn ctl(&self, name: &str) -> Lvsctl {
        Lvsctl {
            namespace: self.lab.node(name).namespace.clone(),
            endpoints: vec![self.agents[name].socket_endpoint()],
            identity: None,
            directory: self.lab.directory(name),
            otlp_endpoint: None,
            release_directory: None,
        }
    }

    /// Waits until the status on machine `name` satisfies `predicate`. Panics with the last status after a minute
    /// (scaled).
    pub fn wait_for_status(
        &self,
        name: &str,
        description: &str,
        mut predicate: impl FnMut(&Status) -> bool,
    ) -> Status {
        let mut last = None;
        let found = timing::poll_until(Duration::from_secs(60), || {
            last = self.ctl(name).status();
            last.clone().filter(&mut predicate)
        });
        found.unwrap_or_else(|| panic!("not in time: {description}; the status is {last:#?}"))
    }
}
