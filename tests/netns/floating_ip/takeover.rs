//! The takeover of `docs/migrate.md`, with an imported document, preemption and scripts.

use std::time::Duration;

use lvsmesh_tests::differential::{Scenario, Testbed};
use lvsmesh_tests::document::{CLIENT, VIP};
use lvsmesh_tests::probe::probe_once;
use lvsmesh_tests::timing;

use super::{A, B};
use crate::releases::readme::markdown::{fenced_blocks, section};

const PAIR: Scenario = Scenario {
    config: r"
vrrp_instance web {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100
    }
    notify /usr/local/bin/record
}
vrrp_instance six {
    interface eth0
    virtual_router_id 52
    priority PRIORITY
    unicast_src_ip fd00::OWN
    unicast_peer {
        fd00::PEER
    }
    virtual_ipaddress {
        fd00::100
    }
}",
    priorities: &[110, 100],
    setup_script: "",
    initial_real_server_count: 0,
    events: &[],
    expected_difference: None,
};

/// Starts keepalived and lvsmesh on the same machines, with keepalived as master.
fn start_side_by_side(setup: &Scenario) -> Testbed {
    let bench = Testbed::boot(2);
    for name in [A, B] {
        let enable = "sysctl -q net.ipv6.conf.eth0.disable_ipv6=0";
        bench.lab.run_on(
            name,
            &format!(
                "{enable}; ip address add fd00::{}/64 dev eth0 nodad",
                bench.lab.node(name).address
            ),
        );
    }
    bench.start_keepalived(setup);
    bench.start_lvsmesh(setup);
    bench.machines[A].retry_until_ok("test $(lvsctl status | grep -c 'yielding to it') = 2");
    bench.machines[A].run_ok(
        "lvsctl apply -f out/web.yaml --wait ready; ! lvsctl status | grep -E 'TTL|no recipient'",
    );
    bench
}

fn assert_sole_master(bench: &Testbed, holder: &str) {
    bench.wait_until_held_by(holder);
    timing::assert_no_fault_for("the VIP stays", Duration::from_secs(8), || {
        probe_once(bench.lab.node(CLIENT.0), VIP).filter(|by| by != holder)
    });
    for (name, machine) in &bench.machines {
        let calls = machine.run_ok("cat /run/calls");
        let has_vip = |call: &str| call.contains("192.168.3.100");
        assert!(
            calls.lines().filter(|call| call.contains("MASTER")).all(has_vip),
            "{name}: {calls}"
        );
        assert_eq!(
            calls.lines().last().is_some_and(|it| it.contains("MASTER")),
            *name == holder,
            "{name}: {calls}"
        );
    }
}

#[test]
fn the_vip_does_not_fail_back_until_keepalived_has_stopped() {
    let bench = start_side_by_side(&PAIR);
    bench.machines[B].run_ok("! grep MASTER /run/calls");
    let steps = section(include_str!("../../../docs/migrate.md"), "### Take over the VIP").unwrap();
    for (block, holder) in fenced_blocks(steps, Some("sh")).iter().zip([B, A]) {
        for (command, name) in block.lines().map(|line| line.split_once("# on ").unwrap()) {
            bench.machines[name]
                .run_ok(&command.replace("take web", "take web; lvsctl vip take six"));
        }
        assert_sole_master(&bench, holder);
        bench.machines[holder].run_ok("ip address show dev eth0 | grep fd00::100/");
    }
    bench.machines[B].run_ok("lvsctl status; ! lvsctl status | grep external");
}

#[test]
fn keepalived_with_priority_255_is_taken_over_only_when_it_is_stopped() {
    let bench = start_side_by_side(&Scenario {
        priorities: &[255, 254],
        expected_difference: Some("cannot be preempted"),
        ..PAIR
    });
    bench.machines[B]
        .run_ok("systemctl stop keepalived; lvsctl vip take web 2>&1 | grep 'which has 255'");
    bench.machines[A].run_ok("systemctl stop keepalived");
    bench.machines[A].retry_until_ok("tail -1 /run/calls | grep MASTER");
    assert_sole_master(&bench, A);
}
