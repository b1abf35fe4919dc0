//! Random sequences of faults and repairs under `vrrp-fallback`, with two VIP groups on two networks.
//!
//! After every few steps, each VIP that can be served must be served by one director, and `status` must fail while a
//! VIP is not served. Finally all faults are repaired, and the fleet must recover without intervention. `LVSMESH_SEED`
//! selects another sequence, and `LVSMESH_ROUNDS` a longer one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, SECOND_VIP, Software, Topology};
use lvsmesh_tests::document::{CLIENT, Document, RS_1, VIP};
use lvsmesh_tests::lab::PortState;
use lvsmesh_tests::process::Process;
use lvsmesh_tests::random::Random;
use lvsmesh_tests::{disk, timing};
use nix::sys::signal::Signal;

const VIPS_AND_INTERFACES: [(Ipv4Addr, &str); 2] = [(VIP, "eth0"), (SECOND_VIP, "eth2")];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Stopped,
    Killed,
    PoweredOff,
    Paused,
    FrozenDisk,
    Unplugged(&'static str),
    /// `eth0` has carrier, and the switch drops its frames.
    Cut,
    /// `eth2` has lost its IPv4 address.
    AddressLost,
}

impl Fault {
    const ALL: [Self; 10] = [
        Self::Stopped,
        Self::Killed,
        Self::PoweredOff,
        Self::Paused,
        Self::FrozenDisk,
        Self::Unplugged("eth0"),
        Self::Unplugged("eth1"),
        Self::Unplugged("eth2"),
        Self::Cut,
        Self::AddressLost,
    ];

    /// Whether the fault affects the agent process or its disk. A machine has at most one such fault at a time.
    fn affects_the_agent(self) -> bool {
        self <= Self::FrozenDisk
    }
}

struct Site {
    /// Dropped first, because an agent cannot exit while its write is delayed.
    frozen_disks: BTreeMap<&'static str, Process>,
    clients: BTreeMap<Ipv4Addr, NewClients>,
    cluster: Cluster,
    faults: BTreeSet<(&'static str, Fault)>,
}

impl Site {
    fn start(topology: Topology) -> Self {
        // Two directors may answer for a moment when a network is repaired.
        let mut cluster =
            Cluster::allowing_double_answers(Software::Lvsmesh("vrrp-fallback"), timing::profile());
        cluster.boot(topology);
        let clients = VIPS_AND_INTERFACES
            .map(|(vip, _)| (vip, NewClients::start(cluster.lab.node(CLIENT.0), vip)));
        Self {
            frozen_disks: BTreeMap::new(),
            clients: clients.into(),
            cluster,
            faults: BTreeSet::new(),
        }
    }

    fn has_fault(&self, machine: &'static str, fault: Fault) -> bool {
        self.faults.contains(&(machine, fault))
    }

    fn has_carrier(&self, machine: &'static str, link: &'static str) -> bool {
        !self.has_fault(machine, Fault::PoweredOff)
            && !self.has_fault(machine, Fault::Unplugged(link))
    }

    fn has_working_link(&self, machine: &'static str, link: &'static str) -> bool {
        let silent_fault = if link == "eth0" { Fault::Cut } else { Fault::AddressLost };
        self.has_carrier(machine, link) && !self.has_fault(machine, silent_fault)
    }

    /// Configures the machine's switch ports to match its current faults.
    fn update_switch_ports(&self, machine: &'static str) {
        let lab = &self.cluster.lab;
        for link in ["eth1", "eth2"] {
            let state = if self.has_carrier(machine, link) { "up" } else { "down" };
            lab.run_on_switch(&format!("ip link set {link}-{machine} {state}"));
        }
        let port = PortState {
            has_carrier: self.has_carrier(machine, "eth0"),
            forwards_frames: !self.has_fault(machine, Fault::Cut),
        };
        lab.set_port_state(machine, port);
    }

    fn inject(&mut self, machine: &'static str, fault: Fault) {
        let is_active =
            |other: &Fault| other.affects_the_agent() && self.has_fault(machine, *other);
        let conflicts = fault.affects_the_agent() && Fault::ALL.iter().any(is_active);
        if conflicts || !self.faults.insert((machine, fault)) {
            return;
        }
        timing::log_line(&format!("{machine}: {fault:?}"));
        let agent = &self.cluster.agents[machine];
        match fault {
            Fault::Stopped => self.cluster.stop(machine),
            Fault::Killed => self.cluster.kill(machine),
            Fault::PoweredOff => self.cluster.power_off(machine),
            Fault::Paused => agent.process().signal(Signal::SIGSTOP),
            Fault::FrozenDisk => {
                self.frozen_disks
                    .insert(machine, disk::delay_syncs(agent, Duration::from_secs(600)));
            }
            Fault::Unplugged(_) | Fault::Cut => self.update_switch_ports(machine),
            Fault::AddressLost => self.cluster.lab.run_on(machine, "ip -4 address flush dev eth2"),
        }
    }

    fn repair(&mut self, (machine, fault): (&'static str, Fault)) {
        timing::log_line(&format!("{machine}: no longer {fault:?}"));
        self.faults.remove(&(machine, fault));
        self.update_switch_ports(machine);
        match fault {
            Fault::Stopped | Fault::Killed | Fault::PoweredOff => self.cluster.start(machine),
            Fault::Paused => {
                let agent = self.cluster.agents.get_mut(machine).expect("it is a member");
                agent.process().signal(Signal::SIGCONT);
                // The guard kills a paused holder, and systemd would restart it.
                timing::poll_until(Duration::from_secs(1), || {
                    agent.restart_if_exited().then_some(())
                });
            }
            Fault::FrozenDisk => drop(self.frozen_disks.remove(machine)),
            Fault::Unplugged(_) | Fault::Cut => {}
            Fault::AddressLost => {
                let last = self.cluster.lab.node(machine).address.octets()[3];
                self.cluster
                    .lab
                    .run_on(machine, &format!("ip address add 192.168.4.{last}/24 dev eth2"));
            }
        }
    }

    /// Applies a document with the given `attach` mode. The change fails without a quorum.
    fn set_attach_mode(&self, attach: &'static str) {
        let Some(director) = self.running_directors().pop() else { return };
        let document = Document { attach, ..self.cluster.document() };
        let code = self.cluster.ctl(director).apply(&document.to_yaml(), &["--timeout", "3s"]).code;
        timing::log_line(&format!("{director}: apply `attach: {attach}` exits with {code}"));
    }

    /// Performs one random fault, repair or change. A repair is more likely the more faults are active.
    fn run_random_action(&mut self, random: &mut Random, machines: &[&'static str]) {
        let broken: Vec<_> = self.faults.iter().copied().collect();
        if random.below(5) < broken.len() as u64 {
            return self.repair(random.pick(&broken));
        }
        if random.below(10) == 0 {
            return self.set_attach_mode(random.pick(&["address", "responder"]));
        }
        self.inject(random.pick(machines), random.pick(&Fault::ALL));
    }

    fn running_directors(&self) -> Vec<&'static str> {
        let is_running = |name: &&'static str| {
            self.cluster.agents[*name].is_running() && !self.has_fault(name, Fault::Paused)
        };
        DIRECTORS.into_iter().filter(is_running).collect()
    }

    /// Whether the VIP on `link` must be served. Groups move together, so it may be down if no director has all links.
    fn must_serve(&self, link: &'static str) -> bool {
        let running = self.running_directors();
        let has_all_links = |name: &&'static str| {
            VIPS_AND_INTERFACES.iter().all(|(_, link)| self.has_working_link(name, link))
        };
        running.iter().any(has_all_links)
            || (!running.is_empty() && running.iter().all(|name| self.has_working_link(name, link)))
    }

    /// Observes the fleet for three seconds and returns the first violated invariant.
    fn find_violation(&self) -> Option<String> {
        let capture = self.cluster.lab.start_capture();
        for _ in 0..6 {
            sleep(Duration::from_millis(500));
            let is_down = |(vip, link): &&(Ipv4Addr, &'static str)| {
                self.must_serve(link) && self.clients[vip].last_responder().is_none()
            };
            if let Some((vip, _)) = VIPS_AND_INTERFACES.iter().find(is_down) {
                return Some(format!("{vip} is not served"));
            }
        }
        if !capture.double_answers(VIP).is_empty() {
            return Some(format!("two directors answer for {VIP}"));
        }
        let (vip, _) =
            self.clients.iter().find(|(_, clients)| clients.last_responder().is_none())?;
        let healthy_director =
            self.running_directors().into_iter().find(|name| self.status_command_succeeds(name))?;
        Some(format!("status on {healthy_director} exits with 0 while {vip} is not served"))
    }

    fn status_command_succeeds(&self, machine: &str) -> bool {
        self.cluster.ctl(machine).run(&["status"]).code == 0
    }

    fn wait_for_invariants(&self, extra_check: impl Fn() -> Option<String>) {
        let mut last = None;
        let settled = timing::poll_until(Duration::from_secs(40), || {
            last = self.find_violation().or_else(&extra_check);
            last.is_none().then_some(())
        });
        if settled.is_none() {
            for name in self.running_directors() {
                timing::log_line(&format!(
                    "on {name}:\n{}",
                    self.cluster.ctl(name).run(&["status"]).out
                ));
            }
            panic!("{}, with {:?}", last.unwrap_or_default(), self.faults);
        }
    }
}

fn run_fault_sequence(topology: Topology, seed: u64) {
    let mut random = Random::new(seed);
    let rounds: u32 = std::env::var("LVSMESH_ROUNDS").map_or(5, |it| it.parse().expect("a number"));
    let mut machines = DIRECTORS.repeat(2);
    machines.extend((topology == Topology::WithWitness).then_some(RS_1.0));
    let mut site = Site::start(topology);
    for _ in 0..rounds * 3 {
        for _ in 0..=random.below(3) {
            site.run_random_action(&mut random, &machines);
            sleep(random.duration_below(Duration::from_secs(2)));
        }
        site.wait_for_invariants(|| None);
    }
    while let Some(fault) = site.faults.first().copied() {
        site.repair(fault);
    }
    site.wait_for_invariants(|| {
        let unhealthy = DIRECTORS.into_iter().find(|name| !site.status_command_succeeds(name))?;
        Some(format!("status on {unhealthy} fails after all repairs"))
    });
}

#[test]
fn pair_survives_random_faults() {
    run_fault_sequence(Topology::Pair, 1);
}

#[test]
fn fleet_with_a_witness_survives_random_faults() {
    run_fault_sequence(Topology::WithWitness, 2);
}
