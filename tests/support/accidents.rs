//! Failure scenarios that apply to both keepalived and lvsmesh. `netns` tests each one, and the `accidents` benchmark
//! compares the downtime.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

use crate::cluster::{Cluster, DIRECTORS, GATEWAY, NewClients, RS_2, SECOND_VIP, Topology};
use crate::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use crate::lab::Direction;

const HOLDER: &str = LVS_1.0;
const STANDBY: &str = LVS_2.0;

/// A failure scenario.
#[derive(Clone, Copy, Debug)]
pub struct Accident {
    /// The scenario's name, which is also the name of its test.
    pub name: &'static str,
    /// Starts the cluster and brings it into the state before the failure.
    pub prepare: fn(&mut Cluster),
    pub inject_fault: fn(&mut Cluster),
    /// The VIP that clients use.
    pub vip: Ipv4Addr,
    /// The node that must serve the VIP after the failure.
    pub expected_holder: &'static str,
    /// Whether a majority can still vote, so that the VIP is served even under `no_quorum: strict`.
    pub keeps_quorum: bool,
}

impl Accident {
    /// Returns a description if `lvsctl status` contradicts the clients' results for several seconds on a running node.
    #[must_use]
    pub fn status_mismatch(&self, cluster: &Cluster, clients: &NewClients) -> Option<String> {
        let queried_node =
            if self.expected_holder == RS_1.0 { HOLDER } else { self.expected_holder };
        let ctl = cluster.agents.contains_key(queried_node).then(|| cluster.ctl(queried_node))?;
        let find_mismatch = || {
            let (status, served) =
                (ctl.run(&["status", "-o", "json"]), clients.recent_clients_served());
            let json: serde_json::Value = serde_json::from_str(&status.out).unwrap_or_default();
            let entries = |list: &str| json[list].as_array().into_iter().flatten();
            let is_tested_vip =
                |vip: &&serde_json::Value| vip["addresses"][0] == self.vip.to_string();
            let has_no_holder = json["quorum"] == true
                && entries("vips").filter(is_tested_vip).any(|vip| vip["holder"] == "");
            let down =
                has_no_holder || entries("services").any(|service| service["verdict"] == "down");
            match (served, status.code) {
                (false, 0) => Some("status exits with 0 while clients fail"),
                (true, _) if down => Some("status says down while clients are served"),
                _ => None,
            }
        };
        let mut last = find_mismatch()?;
        for _ in 0..5 {
            sleep(crate::timing::scaled(Duration::from_secs(1)));
            last = find_mismatch()?;
        }
        Some(last.to_owned())
    }

    /// Prepares the cluster and starts clients. Returns once the first director serves them.
    pub fn set_up(&self, cluster: &mut Cluster) -> NewClients {
        (self.prepare)(cluster);
        let clients = NewClients::start(cluster.lab.node(CLIENT.0), self.vip);
        let initial_servers: &[&str] =
            if cluster.is_load_balancing() { &[RS_1.0, RS_2.0] } else { &[HOLDER] };
        initial_servers.iter().for_each(|name| clients.wait_until_served_by(name));
        // Give the standby time to receive an advert, and each director a reply from the gateway.
        sleep(Duration::from_millis(1500));
        clients
    }
}

/// The holder of a fleet with a witness is powered off.
const HOLDER_POWER_OFF: Accident = Accident {
    name: "the_holder_dies",
    prepare: |it| it.boot(Topology::WithWitness),
    inject_fault: |it| it.power_off(HOLDER),
    vip: VIP,
    expected_holder: STANDBY,
    keeps_quorum: true,
};

/// Template for scenarios that must not move the VIP.
const NO_FAILOVER: Accident = Accident { expected_holder: HOLDER, ..HOLDER_POWER_OFF };

const PAIR_HOLDER_POWER_OFF: Accident =
    Accident { prepare: |it| it.boot(Topology::Pair), ..HOLDER_POWER_OFF };

fn fake_clock_prelude(offset: &str) -> String {
    format!(
        "export LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME={offset} FAKETIME_DONT_FAKE_MONOTONIC=1"
    )
}

/// Shell prelude that redirects stdout and stderr into a full pipe.
const BLOCKED_LOG_PRELUDE: &str = "pipe=$(mktemp -u); mkfifo $pipe; exec 3<>$pipe; dd if=/dev/zero of=$pipe bs=4096 count=99 oflag=nonblock 2>/dev/null; rm $pipe; exec >&3 2>&3";

fn boot_with_full_disks(cluster: &mut Cluster) {
    cluster.boot(Topology::WithWitness);
    for name in [RS_1.0, STANDBY, HOLDER] {
        cluster.fill_disk(name, 16 << 10);
    }
    cluster.converge_on_first_director();
}

/// Boots with full disks, then grows the Raft logs beyond the space allocated to their files.
fn boot_with_full_disks_and_grown_logs(cluster: &mut Cluster) {
    boot_with_full_disks(cluster);
    for weight in (1..=40).filter(|_| !cluster.agents.is_empty()) {
        let servers: Vec<String> = (1..=100)
            .map(|port| format!("{{ address: 10.9.0.1, port: {port}, weight: {weight} }}"))
            .collect();
        let pools_and_services =
            format!("pools: [{{ name: bulk, real_servers: [{}] }}]\n", servers.join(", "));
        let document = crate::document::Document { pools_and_services, ..cluster.document() };
        let _applied = cluster.ctl(HOLDER).apply(&document.to_yaml(), &[]).expect_success();
    }
    // On a busy machine the VIPs may have moved meanwhile.
    cluster.converge_on_first_director();
}

const MANAGEMENT_OUTAGE: &str = "ip link set br-eth1 down";

fn boot_with_spare_paths(cluster: &mut Cluster) {
    cluster.boot(Topology::WithWitness);
    cluster.wait_for_spare_paths();
}

fn boot_with_slow_disks(cluster: &mut Cluster) {
    cluster.boot(Topology::WithWitness);
    cluster.delay_disk_syncs(STANDBY, Duration::from_millis(400));
    cluster.delay_disk_syncs(RS_1.0, Duration::from_millis(1500));
}

/// Waits until `name` serves the second VIP. A timeout is not an error, because no director takes over under `strict`.
fn wait_for_second_vip_on(cluster: &Cluster, name: &str) {
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), SECOND_VIP);
    crate::timing::poll_until(Duration::from_secs(10), || {
        clients.last_responder().filter(|by| by == name)
    });
}

const REAL_SERVER_FAILURE: Accident = Accident {
    name: "a_real_server_dies_and_all_disks_are_full",
    prepare: |it| {
        it.enable_load_balancing();
        boot_with_full_disks(it);
    },
    inject_fault: |it| it.lab.unplug(RS_2.0),
    expected_holder: RS_1.0,
    ..HOLDER_POWER_OFF
};

/// Scenarios that depend on the forwarding table and need IPVS.
pub const IPVS_ACCIDENTS: &[Accident] = &[
    REAL_SERVER_FAILURE,
    Accident {
        name: "a_real_server_and_the_standby_of_a_pair_die",
        prepare: |it| {
            it.enable_load_balancing();
            it.boot(Topology::Pair);
        },
        inject_fault: |it| {
            it.power_off(STANDBY);
            it.lab.unplug(RS_2.0);
        },
        keeps_quorum: false,
        ..REAL_SERVER_FAILURE
    },
];

/// Scenarios that do not need IPVS.
pub const ACCIDENTS: &[Accident] = &[
    HOLDER_POWER_OFF,
    Accident {
        name: "the_holder_is_cut_off_behind_a_live_carrier",
        inject_fault: |it| it.lab.cut_off(HOLDER),
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_can_receive_but_not_send",
        inject_fault: |it| it.lab.cut_one_way(HOLDER, Direction::Outbound),
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_standby_is_cut_off",
        inject_fault: |it| it.lab.cut_off(STANDBY),
        ..NO_FAILOVER
    },
    Accident {
        name: "the_gateway_dies",
        inject_fault: |it| it.lab.unplug(GATEWAY.0),
        ..NO_FAILOVER
    },
    Accident {
        name: "the_other_network_is_down_everywhere",
        inject_fault: |it| {
            DIRECTORS
                .iter()
                .for_each(|name| it.lab.run_on_switch(&format!("ip link set eth2-{name} down")));
        },
        ..NO_FAILOVER
    },
    Accident {
        name: "the_holder_dies_and_the_standby_lacks_the_other_network",
        prepare: |it| {
            it.boot(Topology::WithWitness);
            it.lab.run_on_switch(&format!("ip link set eth2-{STANDBY} down"));
        },
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_loses_its_address_on_one_network",
        inject_fault: |it| it.lab.run_on(HOLDER, "ip address flush dev eth2"),
        vip: SECOND_VIP,
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_dies_and_all_disks_are_full",
        prepare: boot_with_full_disks_and_grown_logs,
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_dies_and_the_other_disks_are_slow",
        prepare: boot_with_slow_disks,
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_is_cut_off_and_its_disk_is_frozen",
        inject_fault: |it| {
            it.delay_disk_syncs(HOLDER, Duration::from_secs(600));
            it.lab.cut_off(HOLDER);
        },
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_dies_and_the_standbys_clock_was_a_year_ahead",
        prepare: |it| {
            it.boot(Topology::WithWitness);
            it.restart_with_prelude(STANDBY, &fake_clock_prelude("+1y"));
            // The agent issues itself a certificate in this time.
            sleep(Duration::from_secs(2));
            it.restart_with_prelude(STANDBY, "");
            it.converge_on_first_director();
        },
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_dies_and_the_standbys_clock_is_years_behind",
        prepare: |it| {
            it.boot(Topology::WithWitness);
            it.restart_with_prelude(STANDBY, &fake_clock_prelude("-5y"));
            it.converge_on_first_director();
        },
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_dies_and_the_standbys_log_is_blocked",
        prepare: |it| {
            it.boot(Topology::WithWitness);
            it.restart_with_prelude(STANDBY, BLOCKED_LOG_PRELUDE);
            it.converge_on_first_director();
        },
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_dies_and_the_standbys_interface_has_another_name_and_a_label",
        prepare: |it| {
            it.rename_interface(STANDBY, "ens5");
            it.lab.run_on(
                STANDBY,
                &format!(
                    "ip address flush dev ens5; ip address add {}/24 dev ens5 label ens5:0",
                    LVS_2.1
                ),
            );
            it.boot(Topology::WithWitness);
        },
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_dies_some_time_after_the_witness",
        prepare: |it| {
            it.boot(Topology::WithWitness);
            it.join(RS_2.0);
            it.power_off(RS_1.0);
            if !it.agents.is_empty() {
                it.wait_for_status(HOLDER, "the vote has moved", |status| {
                    status.node(RS_1.0).is_some_and(|node| node.raft == "learner")
                });
            }
        },
        ..HOLDER_POWER_OFF
    },
    Accident {
        name: "the_management_switch_fails",
        prepare: boot_with_spare_paths,
        inject_fault: |it| it.lab.run_on_switch(MANAGEMENT_OUTAGE),
        ..NO_FAILOVER
    },
    Accident {
        name: "the_management_switch_fails_and_then_the_holder_dies",
        prepare: |it| {
            boot_with_spare_paths(it);
            it.lab.run_on_switch(MANAGEMENT_OUTAGE);
        },
        ..HOLDER_POWER_OFF
    },
    Accident { name: "the_holder_of_a_pair_dies", keeps_quorum: false, ..PAIR_HOLDER_POWER_OFF },
    Accident {
        name: "the_holder_of_a_pair_loses_two_networks_and_then_dies",
        inject_fault: |it| {
            it.lab.run_on_switch(&format!(
                "ip link set eth1-{HOLDER} down; ip link set eth2-{HOLDER} down"
            ));
            wait_for_second_vip_on(it, STANDBY);
            it.power_off(HOLDER);
        },
        keeps_quorum: false,
        ..PAIR_HOLDER_POWER_OFF
    },
    Accident {
        name: "the_last_director_of_a_pair_loses_a_link_for_three_seconds",
        inject_fault: |it| {
            it.power_off(HOLDER);
            wait_for_second_vip_on(it, STANDBY);
            it.lab.unplug(STANDBY);
            sleep(Duration::from_secs(3));
            it.lab.plug(STANDBY);
        },
        keeps_quorum: false,
        ..PAIR_HOLDER_POWER_OFF
    },
    Accident {
        name: "the_last_director_of_a_pair_crashes_right_after_a_change",
        inject_fault: |it| {
            if !it.agents.is_empty() {
                // Create a log entry whose commit index is not on disk yet.
                let _token = it.create_join_token("director");
            }
            it.kill(HOLDER);
            it.power_off(STANDBY);
            // keepalived does not start while a child of its last run is still stopping.
            sleep(Duration::from_secs(2));
            it.start(HOLDER);
        },
        expected_holder: HOLDER,
        keeps_quorum: false,
        ..PAIR_HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_of_a_pair_loses_one_network_and_its_disk_is_frozen",
        inject_fault: |it| {
            it.delay_disk_syncs(HOLDER, Duration::from_secs(600));
            it.lab.unplug(HOLDER);
        },
        keeps_quorum: false,
        ..PAIR_HOLDER_POWER_OFF
    },
    Accident {
        name: "the_holder_of_a_pair_is_stopped",
        inject_fault: |it| it.stop(HOLDER),
        ..PAIR_HOLDER_POWER_OFF
    },
    Accident {
        name: "the_standby_of_a_pair_is_stopped",
        inject_fault: |it| it.stop(STANDBY),
        expected_holder: HOLDER,
        ..PAIR_HOLDER_POWER_OFF
    },
];
