//! Two directors as they are deployed, running lvsmesh or keepalived: a management network, two service networks, and a gateway.
//!
//! The fleet is made with `init`, tokens and `join`, has its own CA, and knows its nodes by their management addresses alone.

mod clients;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;

pub use self::clients::NewClients;
use crate::agent::{Agent, Settings};
use crate::ctl::{Lvsctl, Status};
use crate::disk::{self, Small};
use crate::document::{CLIENT, Document, FLEET, LVS_1, LVS_2, RS_1, VIP};
use crate::lab::{Lab, Node};
use crate::pace;
use crate::probe::Echo;
use crate::process::{Process, program};

/// The directors' default gateway, on `eth0`.
pub const GATEWAY: (&str, Ipv4Addr) = ("gateway", Ipv4Addr::new(192, 168, 3, 1));

/// A second real server. It has an agent only after [`Cluster::join`].
pub const RS_2: (&str, Ipv4Addr) = ("rs-2", Ipv4Addr::new(192, 168, 3, 4));

/// The VIP of the second service network, on `eth2`. The first is [`VIP`], on `eth0`. Management is on `eth1`.
pub const SECOND_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 4, 100);

/// Both directors, the preferred one first.
pub const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];

/// What the directors run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Software {
    /// One instance for each service network, `advert_int 1`, no sync group.
    Keepalived,
    /// With this `no_quorum`.
    Lvsmesh(&'static str),
}

/// The machines and what runs on them.
#[derive(Debug)]
pub struct Cluster {
    /// Dropped first: an agent cannot end while its write is delayed.
    delays: Vec<Process>,
    software: Software,
    profile: String,
    /// By machine. Empty under keepalived.
    pub agents: BTreeMap<String, Agent>,
    keepalived: BTreeMap<String, Process>,
    /// By machine, shell lines that run before its daemon.
    preludes: BTreeMap<String, String>,
    /// By machine, its name for `eth0`.
    renamed: BTreeMap<String, String>,
    /// By machine, after [`Self::fill_disk`].
    pub disks: BTreeMap<String, Small>,
    /// The real servers' ports for health checks, after [`Self::balance`].
    checked: Vec<TcpListener>,
    echoes: Vec<Echo>,
    /// The machines.
    pub lab: Lab,
}

impl Cluster {
    /// The machines, with nothing running yet. Double answers are no failure if they are `tolerated`.
    #[must_use]
    pub fn new(software: Software, profile: &str, tolerated: bool) -> Self {
        let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, GATEWAY, CLIENT]);
        let lab = lab.tolerating(if tolerated { &DIRECTORS } else { &[] });
        lab.add_network("eth1", [10, 0, 0]);
        lab.add_network("eth2", [192, 168, 4]);
        for name in DIRECTORS {
            lab.on(name, &format!("ip route add default via {}", GATEWAY.1));
        }
        Self {
            software,
            profile: profile.to_owned(),
            agents: BTreeMap::new(),
            keepalived: BTreeMap::new(),
            preludes: BTreeMap::new(),
            renamed: BTreeMap::new(),
            delays: Vec::new(),
            disks: BTreeMap::new(),
            checked: Vec::new(),
            echoes: DIRECTORS.iter().map(|name| Echo::start(lab.node(name))).collect(),
            lab,
        }
    }

    /// A running fleet with that policy and the lab's profile: the directors, and with `witness` the first real server.
    #[must_use]
    pub fn fleet(no_quorum: &'static str, witness: bool) -> Self {
        let mut cluster = Self::new(Software::Lvsmesh(no_quorum), pace::profile(), false);
        cluster.boot(witness);
        cluster
    }

    /// Before [`Self::boot`]: the directors forward to two real servers, and check each every second, with a timeout of 1 s and one retry.
    ///
    /// # Panics
    ///
    /// Without IPVS.
    pub fn balance(&mut self) {
        Lab::require_ipvs();
        self.echoes.clear();
        for (name, address) in [RS_1, RS_2] {
            let quiet = "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
            self.lab.on(name, &format!("{quiet}; ip address add {VIP}/32 dev lo"));
            let node = self.lab.node(name);
            self.echoes.push(Echo::start(node));
            let listener = node
                .namespace
                .inside(|| TcpListener::bind((address, 9)))
                .expect("the port is free");
            let accepting = listener.try_clone().expect("there are descriptors left");
            std::thread::spawn(move || while accepting.accept().is_ok() {});
            self.checked.push(listener);
        }
    }

    /// Makes a director's tracked item `app` pass or fail. It is tracked if this is first called before [`Self::boot`].
    pub fn set_application(&self, name: &str, works: bool) {
        let (draft, file) =
            (self.lab.directory(name).join("app.new"), self.lab.directory(name).join("app"));
        std::fs::write(&draft, if works { "0" } else { "1" })
            .expect("the lab's directory is writable");
        std::fs::rename(draft, file).expect("it was just written");
    }

    /// Has a machine drop the incoming packets that match.
    pub fn firewall(&self, name: &str, matches: &str) {
        let chain = format!("chain input {{ type filter hook input priority 0; {matches} drop; }}");
        self.lab.on(name, &format!("echo 'table inet lab {{ {chain}; }}' | nft -f -"));
    }

    /// Waits until a command on that machine exits with `code` and prints `text`.
    ///
    /// # Panics
    ///
    /// If it does not within 40 s (scaled); shows its last output.
    #[track_caller]
    pub fn await_output(&self, name: &str, command: &str, code: i32, text: &str) {
        let run = || self.ctl(name).run(&command.split(' ').collect::<Vec<_>>());
        let found = pace::within(Duration::from_secs(40), || {
            Some(run())
                .filter(|it| it.code == code && (it.out.contains(text) || it.err.contains(text)))
        });
        assert!(found.is_some(), "`{command}`: expected {code} and {text:?}, got {:#?}", run());
    }

    /// Whether [`Self::balance`] was called.
    #[must_use]
    pub fn balances(&self) -> bool {
        !self.checked.is_empty()
    }

    /// Renames a director's `eth0`, before [`Self::boot`].
    pub fn rename(&mut self, name: &str, interface: &str) {
        let route = format!("ip route add default via {}", GATEWAY.1);
        self.lab.on(
            name,
            &format!("ip link set eth0 down; ip link set eth0 name {interface} up; {route}"),
        );
        self.renamed.insert(name.to_owned(), interface.to_owned());
    }

    /// Starts everything, and waits until the first director holds both VIPs and the second could take over.
    pub fn boot(&mut self, witness: bool) {
        if self.software == Software::Keepalived {
            DIRECTORS.iter().for_each(|name| self.start(name));
            let log =
                || std::fs::read_to_string(self.lab.directory(LVS_1.0).join("keepalived.log"));
            pace::eventually("keepalived is master", Duration::from_secs(20), || {
                (log().ok()?.matches("Entering MASTER").count() == 2).then_some(())
            });
            return;
        }
        self.configure(LVS_1.0, "director").init(FLEET);
        self.start(LVS_1.0);
        self.join(LVS_2.0);
        if witness {
            self.join(RS_1.0);
        }
        let _applied = self.ctl(LVS_1.0).apply(&self.document().yaml(), &[]).succeeded();
        self.settle();
    }

    /// Waits until all agents run without a complaint, and moves the VIPs to the first director.
    pub fn settle(&self) {
        let Software::Lvsmesh(_) = self.software else {
            // It preempts.
            return std::thread::sleep(Duration::from_secs(5));
        };
        self.until(LVS_1.0, "the fleet is ready", |status| {
            let voters = status.nodes.iter().filter(|node| node.raft != "learner").count();
            voters == self.agents.len().min(3)
                && status.nodes.iter().all(|node| node.reachable && node.converged)
        });
        pace::eventually("the first director holds", Duration::from_secs(30), || {
            (self.ctl(LVS_1.0).run(&["failover", "--to", LVS_1.0]).code == 0).then_some(())
        });
    }

    /// Two VIP groups, and after [`Self::balance`] a service.
    #[must_use]
    pub fn document(&self) -> Document {
        let policy = if let Software::Lvsmesh(policy) = self.software { policy } else { "strict" };
        let balanced = format!(
            "services: [{{ name: echo, vip: web, port: 9, protocol: udp, scheduler: rr, forwarding: dr, pool: echo }}]
pools:
  - name: echo
    real_servers: [{{ address: {}, port: 9 }}, {{ address: {}, port: 9 }}]
    check: {{ kind: tcp, interval: 1s, timeout: 1s, retries: 1, delay_before_retry: 1s }}
",
            RS_1.1, RS_2.1
        );
        Document {
            rest: if self.balances() { balanced } else { String::new() },
            attach: "responder",
            fleet: format!(", no_quorum: {policy}"),
            vips: format!(
                "  - {{ name: second, addresses: [{SECOND_VIP}], interface: eth2, vrrp: {{ vrid: 52 }} }}\n"
            ),
            ..Document::vip_alone()
        }
    }

    fn configure(&mut self, name: &str, role: &'static str) -> &Agent {
        let service = self.lab.node(name).address;
        let node = Node {
            address: Ipv4Addr::new(10, 0, 0, service.octets()[3]),
            ..self.lab.node(name).clone()
        };
        let settings = Settings {
            roles: vec![role],
            tls: None,
            profile: self.profile.clone(),
            realtime: false,
            gate: true,
            otlp: None,
        };
        let agent = Agent::new(&self.lab, &node, &settings).with_own_ca();
        let mut config = std::fs::read_to_string(agent.config()).expect("it was just written");
        if role == "realserver" {
            let own = format!("\"{}\"", node.address);
            config = config.replacen(&own, &format!("{own}, \"{service}\""), 1);
        }
        if let Some(interface) = self.renamed.get(name) {
            config = format!("interfaces.eth0 = {interface:?}\n{config}");
        }
        let application = self.lab.directory(name).join("app");
        if application.exists() {
            config += &format!("[track.file.app]\npath = {application:?}\n");
        }
        std::fs::write(agent.config(), config).expect("the lab's directory is writable");
        self.agents.insert(name.to_owned(), agent);
        &self.agents[name]
    }

    /// Runs `lvs-agent join` on a machine, with a new token.
    ///
    /// # Panics
    ///
    /// If it is refused.
    pub fn admit(&mut self, name: &str) {
        let role = if DIRECTORS.contains(&name) { "director" } else { "realserver" };
        let token = self.token(role);
        self.configure(name, role).succeed(&["join", "10.0.0.101", "--token", &token]);
    }

    /// A new token for these roles.
    ///
    /// # Panics
    ///
    /// Without a quorum.
    #[must_use]
    pub fn token(&self, roles: &str) -> String {
        let made =
            self.ctl(LVS_1.0).run(&["token", "create", "--roles", roles, "-o", "json"]).succeeded();
        let made: serde_json::Value = serde_json::from_str(&made).expect("lvsctl prints JSON");
        made["text"].as_str().expect("a token").to_owned()
    }

    /// Makes a machine a running member of the fleet; nothing under keepalived.
    pub fn join(&mut self, name: &str) {
        if self.software != Software::Keepalived {
            self.admit(name);
            self.start(name);
        }
    }

    /// Starts a machine's daemon.
    ///
    /// # Panics
    ///
    /// If it does not start.
    pub fn start(&mut self, name: &str) {
        let directory = self.lab.directory(name);
        let prelude = self.preludes.get(name).map_or("", String::as_str);
        if let Some(agent) = self.agents.get_mut(name) {
            let wrapper = directory.join("lvs-agent");
            let script =
                format!("#!/bin/sh\n{prelude}\nexec {} \"$@\"\n", program("lvs-agent").display());
            std::fs::write(&wrapper, script).expect("the lab's directory is writable");
            std::fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).expect("it is ours");
            agent.install((!prelude.is_empty()).then_some(&directory));
            return agent.start();
        }
        let priority = if name == LVS_1.0 { 200 } else { 100 };
        let first = self.renamed.get(name).map_or("eth0", String::as_str);
        let instance = |(vrid, interface, vip): (u8, &str, Ipv4Addr)| {
            format!(
                "vrrp_instance v{vrid} {{\n state BACKUP\n interface {interface}\n virtual_router_id {vrid}\n priority {priority}\n advert_int 1\n virtual_ipaddress {{\n  {vip}\n }}\n}}\n"
            )
        };
        let mut config = [(51, first, VIP), (52, "eth2", SECOND_VIP)].map(instance).concat();
        if self.balances() {
            let check = "TCP_CHECK {\n connect_timeout 1\n retry 1\n delay_before_retry 1\n }";
            let servers = [RS_1.1, RS_2.1]
                .map(|it| format!(" real_server {it} 9 {{\n {check}\n }}\n"))
                .concat();
            config += &format!(
                "virtual_server {VIP} 9 {{\n delay_loop 1\n lb_algo rr\n lb_kind DR\n protocol UDP\n{servers}}}\n"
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
        self.keepalived.insert(name.to_owned(), process.expect("keepalived is installed"));
    }

    fn end(&mut self, name: &str, signal: Signal) {
        if let Some(agent) = self.agents.get_mut(name) {
            agent.end(signal);
        } else if let Some(mut keepalived) = self.keepalived.remove(name) {
            keepalived.end(signal);
        }
    }

    /// Stops a machine's daemon cleanly.
    pub fn stop(&mut self, name: &str) {
        self.end(name, Signal::SIGTERM);
    }

    /// Kills a machine's daemon.
    pub fn kill(&mut self, name: &str) {
        self.end(name, Signal::SIGKILL);
    }

    /// Restarts a machine's daemon, after these shell lines from now on.
    pub fn restart_with(&mut self, name: &str, prelude: &str) {
        self.stop(name);
        self.preludes.insert(name.to_owned(), prelude.to_owned());
        self.start(name);
    }

    /// Switches a machine off: nothing that it does from now on reaches a network.
    pub fn power_off(&mut self, name: &str) {
        // The service network last: a holder that noticed its carrier go would hand over.
        self.lab.at_switch(&format!("ip link set eth1-{name} down; ip link set eth2-{name} down"));
        self.lab.unplug(name);
        self.kill(name);
    }

    /// Undoes [`Self::power_off`], but starts nothing.
    pub fn power_on(&self, name: &str) {
        self.lab.at_switch(&format!("ip link set eth1-{name} up; ip link set eth2-{name} up"));
        self.lab.plug(name);
    }

    /// Delays each sync of a machine's log until [`Self::thaw`]. keepalived makes none.
    pub fn slow_disk(&mut self, name: &str, delay: Duration) {
        self.delays.extend(self.agents.get(name).map(|agent| disk::slow(agent, delay)));
    }

    /// Ends all delays.
    pub fn thaw(&mut self) {
        self.delays.clear();
    }

    /// Restarts a machine's agent on a disk of that size, and fills it. keepalived keeps nothing on a disk.
    pub fn fill_disk(&mut self, name: &str, kilobytes: u64) {
        let Some(data) = self.agents.get(name).map(Agent::data) else { return };
        self.stop(name);
        let disk = Small::replace(&data, kilobytes);
        self.start(name);
        disk.fill();
        self.disks.insert(name.to_owned(), disk);
    }

    /// lvsctl as root on that machine.
    #[must_use]
    pub fn ctl(&self, name: &str) -> Lvsctl {
        Lvsctl {
            namespace: self.lab.node(name).namespace.clone(),
            endpoints: vec![self.agents[name].socket()],
            identity: None,
            directory: self.lab.directory(name),
            otlp: None,
            release: None,
        }
    }

    /// Waits for a status on that machine of which something holds.
    ///
    /// # Panics
    ///
    /// If none comes within a minute (scaled); shows the last.
    pub fn until(&self, name: &str, what: &str, mut holds: impl FnMut(&Status) -> bool) -> Status {
        let mut last = None;
        let found = pace::within(Duration::from_secs(60), || {
            last = self.ctl(name).status();
            last.clone().filter(&mut holds)
        });
        found.unwrap_or_else(|| panic!("not in time: {what}; the status is {last:#?}"))
    }
}
