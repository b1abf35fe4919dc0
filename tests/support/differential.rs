//! One configuration under keepalived, and then imported under the packaged lvsmesh, with the same events. After each, both must look alike.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use crate::lab::Lab;
use crate::machine::{Machine, package};
use crate::pace::{self, within};
use crate::probe::{Echo, ask};

/// The directors, of which a bench has two or three.
pub const DIRECTORS: [(&str, Ipv4Addr); 3] =
    [LVS_1, LVS_2, ("lvs-3", Ipv4Addr::new(192, 168, 3, 103))];

/// The second real server.
pub const RS_2: (&str, Ipv4Addr) = ("rs-2", Ipv4Addr::new(192, 168, 3, 4));

/// Appends its user and its arguments to `/run/calls`; for a VRRP state also the addresses and routes at that moment.
const RECORD: &str = r#"install /dev/stdin /usr/local/bin/record <<'END'
#!/bin/sh
[ "$1" = rs-2 ] || kernel=$(printf 'address show scope global\nroute show table all\n' | ip -4 -o -batch - |
  awk '$3 == "inet" { sub("/.*", "", $4); print $4 } / via / { print $1 }' | sort)
echo $(id -un) $* $kernel >>/run/calls
END"#;

/// As in keepalived's own unit. Debian's kills `notify_stop` before it has done anything.
const KILL_MODE: &str = "cd /etc/systemd/system; mkdir keepalived.service.d; printf '[Service]\\nKillMode=process\\n' >keepalived.service.d/kill.conf";

/// Both programs' routes and rules, without who has added them.
const ROUTES: &str = "(ip -4 route show table all | grep -v 'table local'; ip rule) | grep -v 'dev vrrp' | sed -E 's/ proto [a-z0-9]+//; s/ linkdown//; s/ +$//' | sort";

/// A configuration, and what happens to it.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// `keepalived.conf`, in which `PRIORITY`, `OWN` and `PEER` are a director's priority, address and peer.
    pub config: &'static str,
    /// Of each director.
    pub priorities: &'static [u8],
    /// Shell lines for each director, before its daemon starts.
    pub prepare: &'static str,
    /// How many real servers the holder has at first.
    pub real_servers: usize,
    /// Each with the director that holds afterwards, and the number of its real servers.
    pub events: &'static [(Event, &'static str, usize)],
    /// What the report names as a difference. The IPVS tables are not compared then.
    pub difference: Option<&'static str>,
}

/// What happens.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// Shell lines on a director, in which `DAEMON` is its unit.
    On(&'static str, &'static str),
    /// Shell lines in the switch.
    Switch(&'static str),
    /// A machine leaves the networks, and a director's daemon is killed.
    Dies(&'static str),
    /// That is undone.
    Returns(&'static str),
}

/// What is compared.
#[derive(Clone, Debug, PartialEq, Eq)]
struct View {
    /// Who answers a client at the VIP.
    holder: String,
    table: Vec<String>,
    /// By living director.
    routes: BTreeMap<String, String>,
    calls: BTreeMap<String, Vec<String>>,
}

/// Directors that boot and have the package, two real servers and a client, on the networks `eth0` to `eth2`.
#[derive(Debug)]
pub struct Bench {
    /// By name.
    pub machines: BTreeMap<&'static str, Machine>,
    _echoes: Vec<Echo>,
    /// Where they are.
    pub lab: Lab,
}

impl Bench {
    /// With so many directors.
    ///
    /// # Panics
    ///
    /// If one does not come up.
    #[must_use]
    pub fn boot(directors: usize) -> Self {
        let directors = &DIRECTORS[..directors];
        let names: Vec<&'static str> = directors.iter().map(|(name, _)| *name).collect();
        let lab = Lab::new(&[directors, &[RS_1, RS_2, CLIENT]].concat()).tolerating(&names);
        lab.add_network("eth1", [10, 0, 0]);
        lab.add_network("eth2", [203, 0, 113]);
        let boot = |name: &'static str| {
            let machine = Machine::boot(&lab, name, Path::new("/"));
            std::fs::copy(package(), machine.file("/root/lvsmesh.deb")).expect("there is room");
            machine.succeed(&format!("dpkg -i lvsmesh.deb; {RECORD}\n{KILL_MODE}"));
            (name, machine)
        };
        let machines = std::thread::scope(|scope| {
            let booting: Vec<_> = names.iter().map(|name| scope.spawn(|| boot(name))).collect();
            booting.into_iter().map(|it| it.join().expect("it comes up")).collect()
        });
        Self {
            machines,
            _echoes: names.iter().map(|name| Echo::start(lab.node(name))).collect(),
            lab,
        }
    }

    /// Plays the setup under both programs.
    ///
    /// # Panics
    ///
    /// If they differ.
    pub fn compare(&self, setup: &Setup) {
        self.start_keepalived(setup);
        let expected = self.play(setup, "keepalived", None);
        self.on_all("systemctl stop keepalived");
        self.start_lvsmesh(setup);
        self.play(setup, "lvs-agent", Some(&expected));
        self.on_all("systemctl stop lvs-agent lvs-scripts; lvs-agent withdraw; rm -r /var/lib/lvsmesh/* /run/lvsmesh/*");
    }

    fn on_all(&self, lines: &str) {
        self.machines.values().for_each(|machine| drop(machine.succeed(lines)));
    }

    fn config(&self, setup: &Setup, name: &str) -> String {
        let place = DIRECTORS.iter().position(|(other, _)| *other == name).unwrap_or_default();
        setup
            .config
            .replace("PRIORITY", &setup.priorities[place].to_string())
            .replace("PEER", &DIRECTORS[usize::from(place == 0)].1.to_string())
            .replace("OWN", &self.lab.node(name).address.to_string())
    }

    /// Starts keepalived on the directors, the first one first.
    ///
    /// # Panics
    ///
    /// If that one does not become master.
    pub fn start_keepalived(&self, setup: &Setup) {
        for (name, machine) in &self.machines {
            std::fs::write(
                machine.file("/etc/keepalived/keepalived.conf"),
                self.config(setup, name),
            )
            .expect("there is room");
            machine.succeed(&format!(
                "install -m 666 /dev/null /run/calls\n{}\nsystemctl start keepalived",
                setup.prepare
            ));
            self.held_by(LVS_1.0);
        }
    }

    /// Waits until that director answers the client.
    ///
    /// # Panics
    ///
    /// If it does not.
    pub fn held_by(&self, name: &str) {
        pace::eventually(&format!("{name} answers"), Duration::from_secs(30), || {
            (ask(self.lab.node(CLIENT.0), VIP)? == name).then_some(())
        });
    }

    /// Imports the configurations, installs what that writes, and starts a fleet with the document.
    ///
    /// # Panics
    ///
    /// If `--strict` does not say what the setup expects, or a step fails.
    pub fn start_lvsmesh(&self, setup: &Setup) {
        let first = &self.machines[LVS_1.0];
        let mut import =
            "rm -rf out; lvsctl import keepalived --strict --fleet web --out out".to_owned();
        for name in self.machines.keys() {
            std::fs::write(first.file(&format!("/root/{name}.conf")), self.config(setup, name))
                .expect("there is room");
            import += &format!(" --node {name}={name}.conf");
        }
        let imported = first.run(&import);
        let report = String::from_utf8_lossy(&imported.stderr);
        assert_eq!(imported.status.code(), Some(setup.difference.map_or(0, |_| 3)), "{report}");
        let named = |what: &str| {
            report
                .lines()
                .any(|it| it.starts_with("note: behaves differently") && it.contains(what))
        };
        assert!(setup.difference.is_none_or(named), "{report}");
        let mut join = String::new();
        for (name, machine) in &self.machines {
            let file = first.succeed(&format!("cat out/{name}/agent.toml"));
            // The one addition: many tests share these processors.
            std::fs::write(
                machine.file("/etc/lvsmesh/agent.toml"),
                file + "[beat]\nprofile = 'wan'\n",
            )
            .expect("there is room");
            let enter = if join.is_empty() { "lvs-agent init --fleet web" } else { &join };
            let address = self.lab.node(name).address;
            let said = machine.succeed(&format!(
                ": >/run/calls\n{}\n{enter} --address {address}; systemctl start lvs-agent",
                setup.prepare
            ));
            join.extend(said.lines().find(|line| line.starts_with("lvs-agent join")));
        }
        let voters = format!(
            "test $(lvsctl node list -o json | grep -cE '\"(leader|follower|voter)\"') -ge {}",
            self.machines.len()
        );
        first.eventually(&voters);
        first.eventually("lvsctl apply -f out/web.yaml");
    }

    /// The views after the start and after each event: the first that lasts, or the one that is `expected`.
    fn play(&self, setup: &Setup, daemon: &str, expected: Option<&[View]>) -> Vec<View> {
        let start = (Event::Returns(CLIENT.0), LVS_1.0, setup.real_servers);
        let (mut views, mut dead) = (Vec::new(), None);
        for (index, &(event, holder, real_servers)) in
            [start].iter().chain(setup.events).enumerate()
        {
            self.happen(event, daemon);
            match event {
                Event::Dies(name) => dead = Some(name),
                Event::Returns(_) => dead = None,
                Event::On(..) | Event::Switch(_) => {}
            }
            let (mut last, mut since) = (None, Instant::now());
            let agreed = within(Duration::from_secs(40), || {
                let mut view = self.view(setup, dead);
                for (name, calls) in view.iter_mut().flat_map(|view| &mut view.calls) {
                    if index == 0 && name == holder {
                        // A fleet's leader can claim a new group without waiting as a backup first.
                        calls.retain(|call| !call.to_lowercase().contains("backup"));
                    } else if expected.is_none() {
                        // keepalived runs `notify_master_rx_lower_pri` for each advert.
                        calls.dedup();
                    }
                }
                if view != last {
                    (last, since) = (view.clone(), Instant::now());
                }
                let view = view.filter(|it| it.holder == holder)?;
                let counted =
                    view.table.iter().filter(|it| it.starts_with("-a")).count() == real_servers;
                let right = expected.map_or(counted, |all| all[index] == view);
                (right && since.elapsed() > Duration::from_millis(1500)).then_some(view)
            });
            let wanted = expected.map(|all| &all[index]);
            views.push(agreed.unwrap_or_else(|| panic!("{daemon}, after {event:?}: {last:#?}\nexpected {holder}, {real_servers}: {wanted:#?}")));
            self.on_all(": >/run/calls");
        }
        views
    }

    fn happen(&self, event: Event, daemon: &str) {
        let links = |name: &str, state: &str| {
            self.lab.at_switch(&format!(
                "ip link set eth1-{name} {state}; ip link set eth2-{name} {state}"
            ));
        };
        match event {
            Event::On(name, lines) => {
                drop(self.machines[name].succeed(&lines.replace("DAEMON", daemon)));
            }
            Event::Switch(lines) => self.lab.at_switch(lines),
            Event::Dies(name) => {
                // Frozen first, so that it hands nothing over.
                let machine = self.machines.get(name);
                machine.inspect(|it| drop(it.succeed(&format!("systemctl kill -s STOP {daemon}"))));
                self.lab.unplug(name);
                links(name, "down");
                machine.inspect(|it| {
                    drop(it.succeed(&format!("pkill -KILL -x {daemon}; systemctl stop {daemon}")));
                });
            }
            Event::Returns(name) => {
                links(name, "up");
                self.lab.plug(name);
                self.machines
                    .get(name)
                    .inspect(|it| drop(it.succeed(&format!("systemctl start {daemon}"))));
            }
        }
    }

    fn view(&self, setup: &Setup, dead: Option<&str>) -> Option<View> {
        let holder = ask(self.lab.node(CLIENT.0), VIP)?;
        let mut table = Vec::new();
        if setup.real_servers > 0 && setup.difference.is_none() {
            table.extend(
                self.machines[holder.as_str()]
                    .succeed("ipvsadm -Sn | sort")
                    .lines()
                    .map(str::to_owned),
            );
        }
        let (mut routes, mut calls) = (BTreeMap::new(), BTreeMap::new());
        for (name, machine) in self.machines.iter().filter(|(name, _)| Some(**name) != dead) {
            routes.insert((*name).to_owned(), machine.succeed(ROUTES));
            let made = std::fs::read_to_string(machine.file("/run/calls")).ok()?;
            let mut made: Vec<String> = made.lines().map(str::to_owned).collect();
            // The calls of each script stay in order. Different scripts run at once.
            made.sort_by_key(|call| call.split(' ').take(2).collect::<String>());
            calls.insert((*name).to_owned(), made);
        }
        Some(View { holder, table, routes, calls })
    }
}
