//! Production accidents that can happen to keepalived and lvsmesh alike. `netns` tests each one, and the `accidents` benchmark compares the downtime.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

use crate::cluster::{Cluster, DIRECTORS, GATEWAY, NewClients, RS_2, SECOND_VIP};
use crate::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};

const HOLDER: &str = LVS_1.0;
const STANDBY: &str = LVS_2.0;

/// One accident.
#[derive(Clone, Copy, Debug)]
pub struct Accident {
    /// Also the name of its test.
    pub name: &'static str,
    /// Starts the cluster, and brings it into the state before the accident.
    pub prepare: fn(&mut Cluster),
    /// The accident itself.
    pub happen: fn(&mut Cluster),
    /// The VIP that clients use.
    pub vip: Ipv4Addr,
    /// Who must serve it afterwards.
    pub survivor: &'static str,
    /// A majority can still vote, so `strict` serves too.
    pub majority: bool,
}

impl Accident {
    /// How `status` contradicts what clients get, if it does so for several seconds on a node that answers.
    #[must_use]
    pub fn contradiction(&self, cluster: &Cluster, clients: &NewClients) -> Option<String> {
        let asked = if self.survivor == RS_1.0 { HOLDER } else { self.survivor };
        let ctl = cluster.agents.contains_key(asked).then(|| cluster.ctl(asked))?;
        let look = || {
            let (status, served) = (ctl.run(&["status", "-o", "json"]), clients.are_served());
            let said: serde_json::Value = serde_json::from_str(&status.out).unwrap_or_default();
            let all = |list: &str| said[list].as_array().into_iter().flatten();
            let is_ours = |vip: &&serde_json::Value| vip["addresses"][0] == self.vip.to_string();
            let unheld = said["quorum"] == true
                && all("vips").filter(is_ours).any(|vip| vip["holder"] == "");
            let down = unheld || all("services").any(|service| service["verdict"] == "down");
            match (served, status.code) {
                (false, 0) => Some("status exits with 0 while clients fail"),
                (true, _) if down => Some("status says down while clients are served"),
                _ => None,
            }
        };
        let mut last = look()?;
        for _ in 0..5 {
            sleep(crate::pace::scaled(Duration::from_secs(1)));
            last = look()?;
        }
        Some(last.to_owned())
    }

    /// Prepares the cluster, and returns clients that the first director serves.
    pub fn stage(&self, cluster: &mut Cluster) -> NewClients {
        (self.prepare)(cluster);
        let clients = NewClients::start(cluster.lab.node(CLIENT.0), self.vip);
        let first: &[&str] = if cluster.balances() { &[RS_1.0, RS_2.0] } else { &[HOLDER] };
        first.iter().for_each(|name| clients.await_answer_of(name));
        // The standby hears an advert, and each director a reply of the gateway.
        sleep(Duration::from_millis(1500));
        clients
    }
}

/// The holder of a fleet with a witness is switched off.
const DEATH: Accident = Accident {
    name: "the_holder_dies",
    prepare: |it| it.boot(true),
    happen: |it| it.power_off(HOLDER),
    vip: VIP,
    survivor: STANDBY,
    majority: true,
};

/// An accident that must not move the VIP.
const HARMLESS: Accident = Accident { survivor: HOLDER, ..DEATH };

const PAIR: Accident = Accident { prepare: |it| it.boot(false), ..DEATH };

fn clock(offset: &str) -> String {
    format!(
        "export LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME={offset} FAKETIME_DONT_FAKE_MONOTONIC=1"
    )
}

/// Sends standard output and error into a full pipe.
const BLOCKED_LOG: &str = "pipe=$(mktemp -u); mkfifo $pipe; exec 3<>$pipe; dd if=/dev/zero of=$pipe bs=4096 count=99 oflag=nonblock 2>/dev/null; rm $pipe; exec >&3 2>&3";

fn with_full_disks(it: &mut Cluster) {
    it.boot(true);
    for name in [RS_1.0, STANDBY, HOLDER] {
        it.fill_disk(name, 16 << 10);
    }
    it.settle();
}

/// The logs have also outgrown the space that their files had.
fn with_grown_logs(it: &mut Cluster) {
    with_full_disks(it);
    for weight in (1..=40).filter(|_| !it.agents.is_empty()) {
        let servers: Vec<String> = (1..=100)
            .map(|port| format!("{{ address: 10.9.0.1, port: {port}, weight: {weight} }}"))
            .collect();
        let rest = format!("pools: [{{ name: bulk, real_servers: [{}] }}]\n", servers.join(", "));
        let document = crate::document::Document { rest, ..it.document() };
        let _applied = it.ctl(HOLDER).apply(&document.yaml(), &[]).succeeded();
    }
    // On a busy machine the VIPs may have moved meanwhile.
    it.settle();
}

fn with_slow_disks(it: &mut Cluster) {
    it.boot(true);
    it.slow_disk(STANDBY, Duration::from_millis(400));
    it.slow_disk(RS_1.0, Duration::from_millis(1500));
}

/// Gives up after a while, because under `strict` nobody takes over.
fn await_second_vip_on(it: &Cluster, name: &str) {
    let clients = NewClients::start(it.lab.node(CLIENT.0), SECOND_VIP);
    crate::pace::within(Duration::from_secs(10), || clients.served_by().filter(|by| by == name));
}

const REAL_SERVER: Accident = Accident {
    name: "a_real_server_dies_and_all_disks_are_full",
    prepare: |it| {
        it.balance();
        with_full_disks(it);
    },
    happen: |it| it.lab.unplug(RS_2.0),
    survivor: RS_1.0,
    ..DEATH
};

/// Those in which the forwarding table matters. They need IPVS.
pub const TABLE_ACCIDENTS: &[Accident] = &[
    REAL_SERVER,
    Accident {
        name: "a_real_server_and_the_standby_of_a_pair_die",
        prepare: |it| {
            it.balance();
            it.boot(false);
        },
        happen: |it| {
            it.power_off(STANDBY);
            it.lab.unplug(RS_2.0);
        },
        majority: false,
        ..REAL_SERVER
    },
];

/// Those that need no IPVS.
pub const ACCIDENTS: &[Accident] = &[
    DEATH,
    Accident {
        name: "the_holder_is_cut_off_behind_a_live_carrier",
        happen: |it| it.lab.cut(HOLDER),
        ..DEATH
    },
    Accident {
        name: "the_holder_can_receive_but_not_send",
        happen: |it| it.lab.half_cut(HOLDER, false),
        ..DEATH
    },
    Accident { name: "the_standby_is_cut_off", happen: |it| it.lab.cut(STANDBY), ..HARMLESS },
    Accident { name: "the_gateway_dies", happen: |it| it.lab.unplug(GATEWAY.0), ..HARMLESS },
    Accident {
        name: "the_other_network_is_down_everywhere",
        happen: |it| {
            DIRECTORS
                .iter()
                .for_each(|name| it.lab.at_switch(&format!("ip link set eth2-{name} down")));
        },
        ..HARMLESS
    },
    Accident {
        name: "the_holder_dies_and_the_standby_lacks_the_other_network",
        prepare: |it| {
            it.boot(true);
            it.lab.at_switch(&format!("ip link set eth2-{STANDBY} down"));
        },
        ..DEATH
    },
    Accident {
        name: "the_holder_loses_its_address_on_one_network",
        happen: |it| it.lab.on(HOLDER, "ip address flush dev eth2"),
        vip: SECOND_VIP,
        ..DEATH
    },
    Accident { name: "the_holder_dies_and_all_disks_are_full", prepare: with_grown_logs, ..DEATH },
    Accident {
        name: "the_holder_dies_and_the_other_disks_are_slow",
        prepare: with_slow_disks,
        ..DEATH
    },
    Accident {
        name: "the_holder_is_cut_off_and_its_disk_is_frozen",
        happen: |it| {
            it.slow_disk(HOLDER, Duration::from_secs(600));
            it.lab.cut(HOLDER);
        },
        ..DEATH
    },
    Accident {
        name: "the_holder_dies_and_the_standbys_clock_was_a_year_ahead",
        prepare: |it| {
            it.boot(true);
            it.restart_with(STANDBY, &clock("+1y"));
            // It issues itself a certificate.
            sleep(Duration::from_secs(2));
            it.restart_with(STANDBY, "");
            it.settle();
        },
        ..DEATH
    },
    Accident {
        name: "the_holder_dies_and_the_standbys_clock_is_years_behind",
        prepare: |it| {
            it.boot(true);
            it.restart_with(STANDBY, &clock("-5y"));
            it.settle();
        },
        ..DEATH
    },
    Accident {
        name: "the_holder_dies_and_the_standbys_log_is_blocked",
        prepare: |it| {
            it.boot(true);
            it.restart_with(STANDBY, BLOCKED_LOG);
            it.settle();
        },
        ..DEATH
    },
    Accident {
        name: "the_holder_dies_and_the_standbys_interface_has_another_name_and_a_label",
        prepare: |it| {
            it.rename(STANDBY, "ens5");
            it.lab.on(
                STANDBY,
                &format!(
                    "ip address flush dev ens5; ip address add {}/24 dev ens5 label ens5:0",
                    LVS_2.1
                ),
            );
            it.boot(true);
        },
        ..DEATH
    },
    Accident {
        name: "the_holder_dies_some_time_after_the_witness",
        prepare: |it| {
            it.boot(true);
            it.join(RS_2.0);
            it.power_off(RS_1.0);
            if !it.agents.is_empty() {
                it.until(HOLDER, "the vote has moved", |status| {
                    status.node(RS_1.0).is_some_and(|node| node.raft == "learner")
                });
            }
        },
        ..DEATH
    },
    Accident {
        name: "the_management_switch_fails",
        happen: |it| it.lab.at_switch("ip link set br-eth1 down"),
        majority: false,
        ..HARMLESS
    },
    Accident { name: "the_holder_of_a_pair_dies", majority: false, ..PAIR },
    Accident {
        name: "the_holder_of_a_pair_loses_two_networks_and_then_dies",
        happen: |it| {
            it.lab.at_switch(&format!(
                "ip link set eth1-{HOLDER} down; ip link set eth2-{HOLDER} down"
            ));
            await_second_vip_on(it, STANDBY);
            it.power_off(HOLDER);
        },
        majority: false,
        ..PAIR
    },
    Accident {
        name: "the_last_director_of_a_pair_loses_a_link_for_three_seconds",
        happen: |it| {
            it.power_off(HOLDER);
            await_second_vip_on(it, STANDBY);
            it.lab.unplug(STANDBY);
            sleep(Duration::from_secs(3));
            it.lab.plug(STANDBY);
        },
        majority: false,
        ..PAIR
    },
    Accident {
        name: "the_last_director_of_a_pair_crashes_right_after_a_change",
        happen: |it| {
            if !it.agents.is_empty() {
                // A log entry whose commit index is not on disk yet.
                let _token = it.token("director");
            }
            it.kill(HOLDER);
            it.power_off(STANDBY);
            // keepalived does not start while a child of its last run is still stopping.
            sleep(Duration::from_secs(2));
            it.start(HOLDER);
        },
        survivor: HOLDER,
        majority: false,
        ..PAIR
    },
    Accident {
        name: "the_holder_of_a_pair_loses_one_network_and_its_disk_is_frozen",
        happen: |it| {
            it.slow_disk(HOLDER, Duration::from_secs(600));
            it.lab.unplug(HOLDER);
        },
        majority: false,
        ..PAIR
    },
    Accident { name: "the_holder_of_a_pair_is_stopped", happen: |it| it.stop(HOLDER), ..PAIR },
    Accident {
        name: "the_standby_of_a_pair_is_stopped",
        happen: |it| it.stop(STANDBY),
        survivor: HOLDER,
        ..PAIR
    },
];
