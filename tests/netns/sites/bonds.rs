//! Directors whose `eth0` is an active-backup bond. The kernel that has IPVS also has bonds and VLANs.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::probe::{Echo, PORT};
use lvsmesh_tests::{Fleet, Lab};

use super::{output_of, wait_until_answered_by};

/// Each director's bond has the ports `first`, which is active, and `second`.
fn bonded_lab(bond_options: &str) -> Lab {
    Lab::require_ipvs();
    let lab = reference_lab();
    lab.add_network("second", [10, 9, 9]);
    for (name, address) in [LVS_1, LVS_2] {
        lab.run_on_switch(&format!("ip link set second-{name} master br0"));
        let script = format!(
            "ip link set eth0 down; ip link set second down; ip link set eth0 name first
             ip address flush dev first; ip address flush dev second
             ip link add eth0 type bond mode active-backup miimon 100 {bond_options}
             ip link set first master eth0; ip link set second master eth0
             ip link set eth0 up; ip address add {address}/24 dev eth0"
        );
        lab.run_on(name, &script);
    }
    lab
}

/// Nothing but an announcement for the bond's new port can lead the client back: adverts and periodic announcements are
/// rare, and the client never asks again.
fn assert_clients_follow_the_port(bond_options: &str, extra_vrrp_keys: &str) {
    let lab = bonded_lab(bond_options);
    let neighbours = "/proc/sys/net/ipv4/neigh/eth0";
    lab.run_on(CLIENT.0, &format!("echo 3600 >{neighbours}/delay_first_probe_time"));
    let _echo = Echo::start(lab.node(LVS_1.0));
    let fleet = Fleet::start_on(lab, &Options::default());
    let document = Document {
        attach: "responder",
        extra_vip_keys: "\n    garp: { repeat: 1, refresh: 0s }".to_owned(),
        extra_vrrp_keys: extra_vrrp_keys.to_owned(),
        ..Document::vip_only()
    };
    fleet.apply(&document);
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    wait_until_answered_by(&fleet.lab, VIP, LVS_1.0);
    // The first claim of a virtual MAC waits for an advert interval, so the long one comes afterwards.
    fleet.apply(&Document { advert_interval: "255s", ..document });
    // The change itself causes an advert and an announcement.
    std::thread::sleep(Duration::from_secs(2));
    let count_claims = || {
        [LVS_1.0, LVS_2.0].map(|it| fleet.agent(it).read_log().matches("lease acquired").count())
    };
    let claims = count_claims();

    // The first port keeps its carrier, so the switch does not forget where the MAC addresses were.
    fleet.lab.run_on(LVS_1.0, "ip link set eth0 type bond active_slave second");
    wait_until_answered_by(&fleet.lab, VIP, LVS_1.0);
    fleet.lab.run_on_switch(&format!("ip link set second-{} down", LVS_1.0));
    wait_until_answered_by(&fleet.lab, VIP, LVS_1.0);
    assert!(output_of(&fleet.lab, LVS_1.0, "ip -d link show eth0").contains("active_slave first"));
    assert_eq!(count_claims(), claims, "the VIP has not moved");
}

#[test]
fn ipvs_kernel_bond_that_changes_its_mac_address_keeps_its_clients() {
    assert_clients_follow_the_port("fail_over_mac active", "");
}

#[test]
fn ipvs_kernel_bond_takes_a_virtual_mac_to_its_new_port() {
    assert_clients_follow_the_port("", ", virtual_mac: true");
}

#[test]
fn ipvs_service_on_a_vlan_over_a_bond_survives_a_failover() {
    let vip = Ipv4Addr::new(192, 168, 10, 100);
    let lab = bonded_lab("");
    for node in lab.nodes() {
        let host = node.address.octets()[3];
        let script = format!(
            "ip link add link eth0 name eth0.10 up type vlan id 10; ip address add 192.168.10.{host}/24 dev eth0.10"
        );
        lab.run_on(&node.name, &script);
    }
    let suppress_arp = "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
    lab.run_on(RS_1.0, &format!("{suppress_arp}; ip address add {vip}/32 dev lo"));
    let _echo = Echo::start(lab.node(RS_1.0));
    let fleet = Fleet::start_on(lab, &Options { dedicated_directors: true, ..Options::default() });
    let document = format!(
        "fleet: {{ name: {FLEET} }}
vips: [{{ name: web, addresses: [{vip}], interface: eth0.10, vrrp: {{ vrid: 51 }} }}]
pools: [{{ name: echo, check: none, real_servers: [{{ address: 192.168.10.3, port: {PORT} }}] }}]
services: [{{ name: echo, vip: web, protocol: udp, port: {PORT}, pool: echo }}]"
    );
    let _applied =
        fleet.ctl.apply(&document, &["--wait", "ready", "--timeout", "120s"]).expect_success();
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    wait_until_answered_by(&fleet.lab, vip, RS_1.0);
    fleet.lab.run_on(LVS_1.0, "ip link set first down; ip link set second down");
    wait_until_answered_by(&fleet.lab, vip, RS_1.0);
}
