//! Router pairs whose standby reaches the internet through the holder's VIP.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::{Fleet, Lab, eventually, timing};

use super::TIMEOUT;

/// The address of `rs-1` on `eth1`.
const PROVIDER: &str = "203.0.113.3";
/// Long enough for a director to read its routes again, miss three replies and hand over.
const OBSERVATION: Duration = Duration::from_secs(9);

fn start_pair(extra_config: String) -> Fleet {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]);
    lab.add_network("eth1", [203, 0, 113]);
    let options = Options {
        without_witness: true,
        dedicated_directors: true,
        extra_config,
        ..Options::default()
    };
    Fleet::start_on(lab, &options)
}

fn apply(fleet: &Fleet, groups: &str) {
    let document = format!("fleet: {{ name: {FLEET}, no_quorum: auto }}\nvips:\n{groups}");
    let _applied = fleet.ctl.apply(&document, &["--wait", "ready"]).expect_success();
}

fn assert_vip_stays_on(fleet: &Fleet, name: &str) {
    fleet.wait_until_held_by(name);
    timing::assert_no_fault_for("the VIP stays", OBSERVATION, || {
        Some(fleet.nodes_with_vip()).filter(|it| *it != [name]).map(|it| format!("{it:?}"))
    });
    eventually("the fleet is healthy", TIMEOUT, || {
        (fleet.ctl.run(&["status"]).code == 0).then_some(())
    });
}

#[test]
fn vip_stays_if_both_routers_have_a_default_route_through_it() {
    let fleet = start_pair(String::new());
    for name in [LVS_1.0, LVS_2.0] {
        fleet.lab.run_on(name, &format!("ip route add default via {VIP} metric 500"));
    }
    let groups = format!(
        "- {{ name: lan, addresses: [{VIP}], interface: eth0, attach: address, vrrp: {{ vrid: 51 }},
    routes: [{{ to: 0.0.0.0/0, via: {PROVIDER} }}] }}"
    );
    apply(&fleet, &groups);
    assert_vip_stays_on(&fleet, &fleet.wait_for_holder());
}

#[test]
fn former_holder_has_not_lost_its_gateway_if_a_script_routes_it_through_the_vip() {
    let script = format!(
        "case $2 in MASTER) via={PROVIDER};; *) via={VIP};; esac; \
         [ $1 = wan ] || ip route replace default via $via"
    );
    let fleet = start_pair(format!("[notify]\ncommand = ['/bin/sh', '-c', '{script}']\n"));
    let groups = format!(
        "- {{ name: lan, addresses: [{VIP}], interface: eth0, attach: address, vrrp: {{ vrid: 51 }} }}
- {{ name: wan, addresses: [203.0.113.5], interface: eth1, attach: address, vrrp: {{ vrid: 52 }} }}"
    );
    apply(&fleet, &groups);
    let first = fleet.wait_for_holder();
    let second = if first == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };
    assert_vip_stays_on(&fleet, &first);
    fleet.ctl.fail_over(&["--to", second]);
    assert_vip_stays_on(&fleet, second);
    fleet.ctl.fail_over(&["--to", &first]);
    fleet.wait_until_held_by(&first);
}
