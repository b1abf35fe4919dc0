//! A NAT service lets packets pass a director from the real servers' network, but not from the clients'.

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{Fleet, Lab, eventually};

use super::{TIMEOUT, output_of};

/// An address of `rs-1` on the inner network, and one of the client. Each is reached only through `lvs-1`, and
/// answers on the direct path.
const INNER_HOST: [u8; 4] = [10, 9, 0, 3];
const OUTER_HOST: [u8; 4] = [203, 0, 113, 10];

fn two_networks() -> Lab {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]);
    lab.add_network("eth1", [10, 9, 0]);
    lab.run_on(
        CLIENT.0,
        "ip link delete eth1; ip address add 203.0.113.10/32 dev lo; ip route add 10.9.0.0/24 via 192.168.3.101",
    );
    lab.run_on(RS_1.0, "ip route add 203.0.113.10 via 10.9.0.101 src 192.168.3.3");
    lab.run_on(
        LVS_1.0,
        "echo 0 >/proc/sys/net/ipv4/ip_forward
         ip route add 203.0.113.10 via 192.168.3.10; ip route add 10.8.0.0/24 via 10.9.0.3",
    );
    lab
}

/// Returns a document whose real server is behind a gateway on the inner network.
fn with_nat(extra_fleet_keys: &str) -> Document {
    let pools_and_services =
        "pools: [{ name: web, check: none, real_servers: [{ address: 10.8.0.7, port: 80 }] }]
services: [{ name: http, vip: web, port: 80, pool: web, forwarding: nat }]";
    let inside = "  - { name: inside, addresses: [10.9.0.1], interface: eth1, vrrp: { vrid: 52, virtual_mac: true } }\n";
    Document {
        extra_fleet_keys: extra_fleet_keys.to_owned(),
        extra_vip_groups: inside.to_owned(),
        pools_and_services: pools_and_services.to_owned(),
        ..Document::vip_only()
    }
}

fn wait_for_forwarding(fleet: &Fleet, outwards: bool, inwards: bool) {
    eventually(&format!("outwards: {outwards}, inwards: {inwards}"), TIMEOUT, || {
        let passes_outwards = probe_once(fleet.lab.node(RS_1.0), OUTER_HOST).is_some();
        let passes_inwards = probe_once(fleet.client(), INNER_HOST).is_some();
        (passes_outwards == outwards && passes_inwards == inwards).then_some(())
    });
}

#[test]
fn director_routes_inwards_only_if_the_document_asks_for_it() {
    let lab = two_networks();
    let _servers = [RS_1.0, CLIENT.0].map(|name| Echo::start(lab.node(name)));
    let fleet = Fleet::start_on(lab, &Options { without_witness: true, ..Options::default() });
    let apply = |document: Document| {
        let _applied = fleet.ctl.apply(&document.to_yaml(), &[]).expect_success();
    };
    wait_for_forwarding(&fleet, false, false);

    apply(with_nat(""));
    wait_for_forwarding(&fleet, true, false);
    eventually("the inner virtual MAC forwards too", TIMEOUT, || {
        let script = "cat /proc/sys/net/ipv4/conf/lvsvr*/forwarding";
        (output_of(&fleet.lab, LVS_1.0, script) == "1\n").then_some(())
    });
    apply(with_nat(", ipvs: { ip_forward: all }"));
    wait_for_forwarding(&fleet, true, true);
    apply(with_nat(", ipvs: { ip_forward: replies }"));
    wait_for_forwarding(&fleet, true, false);

    fleet.lab.run_on(LVS_1.0, "ip route replace unreachable 10.8.0.0/24");
    wait_for_forwarding(&fleet, false, false);
}
