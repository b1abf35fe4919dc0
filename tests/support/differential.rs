//! Differential tests: run a configuration under keepalived, import it into the packaged lvsmesh, and replay the same
//! events. The observed state must match after each event. In the other direction, the fleet's export runs under
//! keepalived, and must have the same holders.

pub mod checks;
pub mod generated;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use crate::lab::Lab;
use crate::machine::{Machine, package_path};
use crate::probe::{Echo, probe_once};
use crate::timing::{self, poll_until};

/// The directors. A test uses the first two or all three.
pub const DIRECTORS: [(&str, Ipv4Addr); 3] =
    [LVS_1, LVS_2, ("lvs-3", Ipv4Addr::new(192, 168, 3, 103))];

/// The second real server.
pub const RS_2: (&str, Ipv4Addr) = ("rs-2", Ipv4Addr::new(192, 168, 3, 4));

/// Installs a script that appends its user and arguments to `/run/calls`. For a VRRP state change it also appends the
/// current addresses and routes.
const INSTALL_RECORD_SCRIPT: &str = r#"install /dev/stdin /usr/local/bin/record <<'END'
#!/bin/sh
[ "$1" = rs-2 ] || kernel=$(printf 'address show scope global\nroute show table all\n' | ip -4 -o -batch - |
  awk '$3 == "inet" { sub("/.*", "", $4); print $4 } / via / { print $1 }' | sort)
echo $(id -un) $* $kernel >>/run/calls
END"#;

/// Sets `KillMode` as in keepalived's upstream unit. Debian's unit kills `notify_stop` before it has done anything.
const SET_KILL_MODE: &str = "cd /etc/systemd/system; mkdir keepalived.service.d; printf '[Service]\\nKillMode=process\\n' >keepalived.service.d/kill.conf";

/// Lists routes and rules without their `proto`, which differs between the two programs.
const LIST_ROUTES: &str = "(ip -4 route show table all | grep -v 'table local'; ip rule) | grep -v 'dev vrrp' | sed -E 's/ proto [a-z0-9]+//; s/ linkdown//; s/ +$//' | sort";

/// A keepalived configuration and the events to replay against it.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// `keepalived.conf`, in which `PRIORITY`, `OWN` and `PEER` are a director's priority, address and peer.
    pub config: &'static str,
    /// VRRP priority of each director.
    pub priorities: &'static [u8],
    /// Shell commands that run on each director before its daemon starts.
    pub setup_script: &'static str,
    pub initial_real_server_count: usize,
    /// Each event, with the expected holder and the expected number of real servers afterwards.
    pub events: &'static [(Event, &'static str, usize)],
    /// A behaviour difference that the import report must list. If set, the IPVS tables are not compared.
    pub expected_difference: Option<&'static str>,
}

impl Scenario {
    const fn compares_tables(&self) -> bool {
        self.initial_real_server_count > 0 && self.expected_difference.is_none()
    }
}

/// A note that an export must have, and the edit that it asks for.
#[derive(Clone, Copy, Debug)]
pub struct Correction {
    pub note: &'static str,
    /// May use the placeholders of [`Scenario::config`].
    pub sed_script: &'static str,
}

/// A fault or action in a scenario.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// Runs shell commands on a director. `DAEMON` is replaced by the name of its systemd unit.
    On(&'static str, &'static str),
    /// Runs shell commands in the switch's namespace.
    Switch(&'static str),
    /// Disconnects a machine from all networks and, on a director, kills the daemon.
    Dies(&'static str),
    /// Reconnects a machine and, on a director, starts the daemon.
    Returns(&'static str),
    /// Calls a function of the test. The text describes it in failure messages.
    Call(&'static str, fn(&Testbed)),
}

/// The state that is compared between keepalived and lvsmesh.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ObservedState {
    /// The director that answers a client on the VIP.
    holder: String,
    table: Vec<String>,
    /// Routes and rules of each running director.
    routes: BTreeMap<String, String>,
    /// The script calls recorded on each running director.
    calls: BTreeMap<String, Vec<String>>,
}

/// Booted directors with the package installed, two real servers and a client, on networks `eth0` to `eth2`.
#[derive(Debug)]
pub struct Testbed {
    /// The directors by name.
    pub machines: BTreeMap<&'static str, Machine>,
    _echo_servers: Vec<Echo>,
    pub lab: Lab,
}

impl Testbed {
    /// Boots the given number of directors and installs the package on them.
    #[must_use]
    pub fn boot(directors: usize) -> Self {
        let directors = &DIRECTORS[..directors];
        let names: Vec<&'static str> = directors.iter().map(|(name, _)| *name).collect();
        let lab =
            Lab::new(&[directors, &[RS_1, RS_2, CLIENT]].concat()).allow_double_answers(&names);
        lab.add_network("eth1", [10, 0, 0]);
        lab.add_network("eth2", [203, 0, 113]);
        let boot = |name: &'static str| {
            let machine = Machine::boot(&lab, name, Path::new("/"));
            std::fs::copy(package_path(), machine.host_path("/root/lvsmesh.deb"))
                .expect("there is room");
            machine
                .run_ok(&format!("dpkg -i lvsmesh.deb; {INSTALL_RECORD_SCRIPT}\n{SET_KILL_MODE}"));
            (name, machine)
        };
        let machines = std::thread::scope(|scope| {
            let booting: Vec<_> = names.iter().map(|name| scope.spawn(|| boot(name))).collect();
            booting.into_iter().map(|it| it.join().expect("it comes up")).collect()
        });
        Self {
            machines,
            _echo_servers: names.iter().map(|name| Echo::start(lab.node(name))).collect(),
            lab,
        }
    }

    /// Runs the scenario under keepalived and under lvsmesh. Panics if the results differ.
    pub fn compare_with_keepalived(&self, scenario: &Scenario) {
        self.start_keepalived(scenario);
        let expected = self.replay_events(scenario, "keepalived", None);
        self.run_on_all("systemctl stop keepalived");
        self.start_lvsmesh(scenario);
        self.replay_events(scenario, "lvs-agent", Some(&expected));
        self.run_on_all("systemctl stop lvs-agent lvs-scripts; lvs-agent withdraw; rm -r /var/lib/lvsmesh/* /run/lvsmesh/*");
    }

    /// Imports the scenario, and replaces the fleet with keepalived and the fleet's exports. Panics unless the events
    /// lead to the holders that [`Self::compare_with_keepalived`] requires of the fleet.
    pub fn replay_export(&self, scenario: &Scenario, corrections: &[Correction]) {
        const FILE: &str = "/etc/keepalived/keepalived.conf";
        self.run_on_all("install -m 666 /dev/null /run/calls");
        self.start_lvsmesh(scenario);
        self.wait_until_held_by(LVS_1.0);
        for (name, machine) in &self.machines {
            let notes = machine.run_ok(&format!(
                "lvsctl export keepalived --node {name} --agent-config /etc/lvsmesh/agent.toml 2>&1 >{FILE}"
            ));
            for Correction { note, sed_script } in corrections {
                assert!(notes.contains(note), "{notes}");
                let script =
                    self.keepalived_config(&Scenario { config: sed_script, ..*scenario }, name);
                machine.run_ok(&format!("sed -i '{script}' {FILE}"));
            }
        }
        self.run_on_all("systemctl stop lvs-agent lvs-scripts; lvs-agent withdraw");
        for machine in self.machines.values() {
            machine.run_ok("systemctl start keepalived");
            self.wait_until_held_by(LVS_1.0);
        }
        self.replay_events(scenario, "keepalived", None);
    }

    fn run_on_all(&self, script: &str) {
        self.machines.values().for_each(|machine| drop(machine.run_ok(script)));
    }

    fn keepalived_config(&self, scenario: &Scenario, name: &str) -> String {
        let index = DIRECTORS.iter().position(|(other, _)| *other == name).unwrap_or_default();
        scenario
            .config
            .replace("PRIORITY", &scenario.priorities[index].to_string())
            .replace("PEER", &DIRECTORS[usize::from(index == 0)].1.to_string())
            .replace("OWN", &self.lab.node(name).address.to_string())
    }

    /// Starts keepalived on the directors in order. Panics if the first does not become master.
    pub fn start_keepalived(&self, scenario: &Scenario) {
        for (name, machine) in &self.machines {
            std::fs::write(
                machine.host_path("/etc/keepalived/keepalived.conf"),
                self.keepalived_config(scenario, name),
            )
            .expect("there is room");
            machine.run_ok(&format!(
                "install -m 666 /dev/null /run/calls\n{}\nsystemctl start keepalived",
                scenario.setup_script
            ));
            self.wait_until_held_by(LVS_1.0);
        }
    }

    /// Waits until director `name` answers the client.
    pub fn wait_until_held_by(&self, name: &str) {
        timing::eventually(&format!("{name} answers"), Duration::from_secs(30), || {
            (probe_once(self.lab.node(CLIENT.0), VIP)? == name).then_some(())
        });
    }

    /// Imports the keepalived configurations, installs the generated files, and starts a fleet with the document.
    /// Panics if a step fails or the import does not report the expected difference.
    pub fn start_lvsmesh(&self, scenario: &Scenario) {
        let first = &self.machines[LVS_1.0];
        let mut import = "rm -rf out; lvsctl import keepalived --fleet web --out out".to_owned();
        for name in self.machines.keys() {
            std::fs::write(
                first.host_path(&format!("/root/{name}.conf")),
                self.keepalived_config(scenario, name),
            )
            .expect("there is room");
            import += &format!(" --node {name}={name}.conf");
        }
        let imported = first.run(&import);
        let report = String::from_utf8_lossy(&imported.stderr);
        assert_eq!(
            imported.status.code(),
            Some(scenario.expected_difference.map_or(0, |_| 3)),
            "{report}"
        );
        let is_reported = |difference: &str| {
            report
                .lines()
                .any(|it| it.starts_with("note: behaves differently") && it.contains(difference))
        };
        assert!(scenario.expected_difference.is_none_or(is_reported), "{report}");
        let mut join = String::new();
        for (name, machine) in &self.machines {
            let file = first.run_ok(&format!("cat out/{name}/agent.toml"));
            // The only addition to the imported file: slow timing, because many tests share the CPUs.
            std::fs::write(
                machine.host_path("/etc/lvsmesh/agent.toml"),
                file + "[beat]\nprofile = 'wan'\n",
            )
            .expect("there is room");
            let init_or_join = if join.is_empty() { "lvs-agent init --fleet web" } else { &join };
            let address = self.lab.node(name).address;
            let output = machine.run_ok(&format!(
                ": >/run/calls\n{}\n{init_or_join} --address {address}; systemctl start lvs-agent",
                scenario.setup_script
            ));
            join.extend(output.lines().find(|line| line.starts_with("lvs-agent join")));
        }
        let voters = format!(
            "test $(lvsctl node list -o json | grep -cE '\"(leader|follower|voter)\"') -ge {}",
            self.machines.len()
        );
        first.retry_until_ok(&voters);
        first.retry_until_ok("lvsctl apply -f out/web.yaml");
    }

    /// Replays the events, and returns the state after the start and after each event. Each state must be stable and,
    /// if `expected` is given, equal to the expected one.
    fn replay_events(
        &self,
        scenario: &Scenario,
        daemon: &str,
        expected: Option<&[ObservedState]>,
    ) -> Vec<ObservedState> {
        let start = (Event::Returns(CLIENT.0), LVS_1.0, scenario.initial_real_server_count);
        let (mut states, mut dead) = (Vec::new(), None);
        for (index, &(event, holder, real_servers)) in
            [start].iter().chain(scenario.events).enumerate()
        {
            self.apply_event(event, daemon);
            match event {
                Event::Dies(name) => dead = Some(name),
                Event::Returns(_) => dead = None,
                Event::On(..) | Event::Switch(_) | Event::Call(..) => {}
            }
            if expected.is_none() {
                self.wait_for_every_checker(scenario, event, real_servers, dead);
            }
            let (mut last, mut stable_since) = (None, Instant::now());
            let stable_state = poll_until(Duration::from_secs(40), || {
                let mut state = self.observe_state(scenario, dead);
                for (name, calls) in state.iter_mut().flat_map(|state| &mut state.calls) {
                    if index == 0 && name == holder {
                        // A fleet's leader can claim a new group without waiting as a backup first.
                        calls.retain(|call| !call.to_lowercase().contains("backup"));
                    } else if expected.is_none() {
                        // keepalived runs `notify_master_rx_lower_pri` for each advert.
                        calls.dedup();
                    }
                }
                if state != last {
                    (last, stable_since) = (state.clone(), Instant::now());
                }
                let state = state.filter(|it| it.holder == holder)?;
                let has_expected_servers =
                    state.table.iter().filter(|it| it.starts_with("-a")).count() == real_servers;
                let is_expected = expected.map_or(has_expected_servers, |all| all[index] == state);
                (is_expected && stable_since.elapsed() > Duration::from_millis(1500))
                    .then_some(state)
            });
            let expected_state = expected.map(|all| &all[index]);
            states.push(stable_state.unwrap_or_else(|| panic!("{daemon}, after {event:?}: {last:#?}\nexpected {holder}, {real_servers}: {expected_state:#?}")));
            self.run_on_all(": >/run/calls");
        }
        states
    }

    /// Waits until every running keepalived has noticed a real server's failure or return. Each director checks on its
    /// own schedule, so a backup can run its scripts a whole `delay_loop` after the master.
    fn wait_for_every_checker(
        &self,
        scenario: &Scenario,
        event: Event,
        real_servers: usize,
        dead: Option<&str>,
    ) {
        let (Event::Dies(subject) | Event::Returns(subject)) = event else { return };
        if !scenario.compares_tables() || self.machines.contains_key(subject) {
            return;
        }
        for (_, machine) in self.machines.iter().filter(|(name, _)| Some(**name) != dead) {
            machine.retry_until_ok(&format!("test $(ipvsadm -Sn | grep -c ^-a) = {real_servers}"));
        }
    }

    fn apply_event(&self, event: Event, daemon: &str) {
        let set_links = |name: &str, state: &str| {
            self.lab.run_on_switch(&format!(
                "ip link set eth1-{name} {state}; ip link set eth2-{name} {state}"
            ));
        };
        match event {
            Event::On(name, script) => {
                drop(self.machines[name].run_ok(&script.replace("DAEMON", daemon)));
            }
            Event::Switch(script) => self.lab.run_on_switch(script),
            Event::Call(_, action) => action(self),
            Event::Dies(name) => {
                // Freeze the daemon first, so that it cannot hand over.
                let machine = self.machines.get(name);
                machine.inspect(|it| drop(it.run_ok(&format!("systemctl kill -s STOP {daemon}"))));
                self.lab.unplug(name);
                set_links(name, "down");
                machine.inspect(|it| {
                    drop(it.run_ok(&format!("pkill -KILL -x {daemon}; systemctl stop {daemon}")));
                });
            }
            Event::Returns(name) => {
                set_links(name, "up");
                self.lab.plug(name);
                self.machines
                    .get(name)
                    .inspect(|it| drop(it.run_ok(&format!("systemctl start {daemon}"))));
            }
        }
    }

    fn observe_state(&self, scenario: &Scenario, dead: Option<&str>) -> Option<ObservedState> {
        let holder = probe_once(self.lab.node(CLIENT.0), VIP)?;
        let mut table = Vec::new();
        if scenario.compares_tables() {
            table.extend(
                self.machines[holder.as_str()]
                    .run_ok("ipvsadm -Sn | sort")
                    .lines()
                    .map(str::to_owned),
            );
        }
        let (mut routes, mut calls) = (BTreeMap::new(), BTreeMap::new());
        for (name, machine) in self.machines.iter().filter(|(name, _)| Some(**name) != dead) {
            routes.insert((*name).to_owned(), machine.run_ok(LIST_ROUTES));
            let recorded = std::fs::read_to_string(machine.host_path("/run/calls")).ok()?;
            let mut recorded: Vec<String> = recorded.lines().map(str::to_owned).collect();
            // Keep the order of each script's calls only, because different scripts run concurrently.
            recorded.sort_by_key(|call| call.split(' ').take(2).collect::<String>());
            calls.insert((*name).to_owned(), recorded);
        }
        Some(ObservedState { holder, table, routes, calls })
    }
}
