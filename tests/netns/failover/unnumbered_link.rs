//! A pair without addresses on the public link `eth1`, whose adverts use `eth0`. The provider's gateway is the client.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{Lab, eventually, link, timing};

const PUBLIC_VIP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 5);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(203, 0, 113, CLIENT.1.octets()[3]);
const TIMEOUT: Duration = Duration::from_secs(20);
/// Long enough to miss three replies and hand over.
const OBSERVATION: Duration = Duration::from_secs(4);

fn start_pair(keys: &str) -> (Fleet, [Echo; 2]) {
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT]);
    lab.add_network("eth1", [203, 0, 113]);
    let servers = [LVS_1.0, LVS_2.0].map(|name| {
        lab.run_on(name, "ip -4 address flush dev eth1");
        Echo::start(lab.node(name))
    });
    let options =
        Options { without_witness: true, dedicated_directors: true, ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    let document = format!(
        "fleet: {{ name: {FLEET}, no_quorum: auto }}
vips:
- {{ name: wan, addresses: [{PUBLIC_VIP}/24], interface: eth1, attach: address, preference: [lvs-1, lvs-2],
    vrrp: {{ vrid: 51, interface: eth0 }}, {keys} }}"
    );
    let _applied = fleet.ctl.apply(&document, &["--wait", "ready"]).expect_success();
    wait_until_served_by(&fleet, LVS_1.0);
    (fleet, servers)
}

fn default_route() -> String {
    format!("routes: [{{ to: 0.0.0.0/0, via: {GATEWAY}, interface: eth1 }}]")
}

fn wait_until_served_by(fleet: &Fleet, name: &str) {
    eventually(&format!("{name} answers the gateway"), TIMEOUT, || {
        probe_once(fleet.client(), PUBLIC_VIP).filter(|it| it == name)
    });
}

fn assert_silent_port_moves_the_vip(fleet: &Fleet) {
    fleet.lab.run_on_switch("ip link set eth1-lvs-1 nomaster");
    wait_until_served_by(fleet, LVS_2.0);
    fleet.wait_for_status("the silent port is named", TIMEOUT, |status| {
        status
            .all_warnings()
            .contains("lvs-1: vips/wan: neither the gateway nor an arbiter answers")
    });
}

#[test]
fn silence_of_an_arbiter_counts_only_if_it_answers_the_standby() {
    assert_silence_counts_only_if_the_standby_gets_replies(&format!("arbiters: [{GATEWAY}]"));
}

#[test]
fn silence_of_a_routes_gateway_counts_only_if_it_answers_the_standby() {
    assert_silence_counts_only_if_the_standby_gets_replies(&default_route());
}

fn assert_silence_counts_only_if_the_standby_gets_replies(keys: &str) {
    let (fleet, _servers) = start_pair(keys);
    let assert_undisturbed = |description: &str| {
        timing::assert_no_fault_for(description, OBSERVATION, || {
            let holder = &fleet.lab.node(LVS_1.0).namespace;
            (!link::has_address(holder, "eth1", PUBLIC_VIP)).then(|| "the VIP has left".to_owned())
        });
        for command in [&["status"][..], &["node", "can-stop", LVS_1.0]] {
            eventually(&format!("{command:?} succeeds"), TIMEOUT, || {
                (fleet.ctl.run(command).code == 0).then_some(())
            });
        }
    };
    let chain = "type filter hook input priority 0; arp saddr ip 0.0.0.0 drop;";
    fleet.lab.run_on(CLIENT.0, &format!("nft 'table arp lab {{ chain c {{ {chain} }}; }}'"));
    assert_undisturbed("the gateway ignores the probes");
    fleet.lab.run_on(CLIENT.0, "nft delete table arp lab; ip neighbour flush dev eth1");
    wait_until_served_by(&fleet, LVS_1.0);
    assert_undisturbed("the gateway answers again");
    assert_silent_port_moves_the_vip(&fleet);
}
