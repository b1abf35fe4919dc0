//! The fleet takes over instances whose adverts are as large as keepalived makes them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::{Lab, eventually, timing};

const TIMEOUT: Duration = Duration::from_secs(30);

fn instance(name: &str, addresses: &[IpAddr]) -> String {
    let lines = Vec::from_iter(addresses.iter().map(ToString::to_string)).join("\n");
    format!(
        "vrrp_instance {name} {{\ninterface eth0\nvirtual_router_id 51\nvirtual_ipaddress {{\n{lines}\n}}\n}}\n"
    )
}

#[test]
fn keepalived_yields_255_ipv4_and_100_ipv6_addresses() {
    let ipv4: Vec<IpAddr> = (1..=255).map(|host| Ipv4Addr::new(10, 1, host, 1).into()).collect();
    let ipv6: Vec<IpAddr> =
        (1..=100).map(|host| Ipv6Addr::new(0xfd01, 0, 0, 0, 0, 0, 0, host).into()).collect();
    let config = instance("four", &ipv4) + &instance("six", &ipv6);
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, CLIENT]).allow_double_answers(&[LVS_1.0, LVS_2.0]);
    let keepalived = Keepalived::start_with_config(&lab, lab.node(LVS_2.0), &config);
    let is_in_state = |state: &str| {
        let last_state = |name: &&str| keepalived.state_history_of(name).pop();
        ["four", "six"].iter().all(|name| last_state(name).as_deref() == Some(state))
    };
    let options = Options { voters: &[(LVS_1.0, &["director"])], ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    eventually("keepalived is master", TIMEOUT, || is_in_state("MASTER").then_some(()));

    let file = fleet.lab.directory(LVS_2.0).join("keepalived.conf");
    let file = format!("--node={}={}", LVS_1.0, file.display());
    let import = fleet.ctl.run(&["import", "keepalived", "--trial", "--fleet", FLEET, &file]);
    let _ready = fleet.ctl.apply(&import.expect_success(), &["--wait", "ready"]).expect_success();
    for group in ["four", "six"] {
        let _taken = fleet.ctl.run(&["vip", "take", group]).expect_success();
    }

    eventually("only the fleet has the last addresses", TIMEOUT, || {
        let is_taken = |address: &IpAddr| fleet.nodes_with_address(*address) == [LVS_1.0];
        (is_in_state("BACKUP") && [ipv4[254], ipv6[99]].iter().all(is_taken)).then_some(())
    });
    // keepalived would take over after three adverts that it rejects.
    timing::assert_no_fault_for("keepalived stays BACKUP", Duration::from_secs(5), || {
        (!is_in_state("BACKUP")).then(|| keepalived.output())
    });
}
