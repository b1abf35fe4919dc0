//! Agents under a seccomp filter that refuses what RHEL 8 lacks.

use std::os::unix::process::ExitStatusExt as _;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP_V6};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::{Fleet, Lab};
use nix::sys::signal::Signal;

use super::wait_until_answered_by;

/// Starts a fleet whose first director serves an IPv6 group.
fn serving_fleet() -> (Fleet, [Echo; 2]) {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]);
    let echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::dual_stack(lab.node(name)));
    let mut fleet = Fleet::start_on(lab, &Options::default());
    for name in [LVS_2.0, LVS_1.0] {
        fleet.agent_mut(name).imitate_rhel8();
        fleet.agent_mut(name).restart();
    }
    let addresses = format!("'{VIP_V6}'");
    let document = Document { addresses, vrrp_version: 3, ..Document::vip_only() };
    let _applied = fleet.ctl.apply(&document.to_yaml(), &["--wait", "ready"]).expect_success();
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    wait_until_answered_by(&fleet.lab, VIP_V6, LVS_1.0);
    (fleet, echoes)
}

#[test]
fn guard_kills_a_hung_holder_of_an_ipv6_group() {
    let (mut fleet, _echoes) = serving_fleet();
    fleet.agent(LVS_1.0).process().signal(Signal::SIGSTOP);
    let _log = fleet.agent(LVS_1.0).wait_for_log("released the lease of the crashed");
    // Only SIGKILL can terminate a stopped process.
    let status = fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGCONT);
    assert_eq!(status.signal(), Some(Signal::SIGKILL as i32));
    wait_until_answered_by(&fleet.lab, VIP_V6, LVS_2.0);
    assert_eq!(fleet.nodes_with_address(VIP_V6), [LVS_2.0]);
}

#[test]
fn guard_of_a_crashed_holder_cleans_up_and_lets_the_next_agent_start() {
    let (mut fleet, _echoes) = serving_fleet();
    let _killed_at = fleet.kill(LVS_1.0);
    let log = fleet.agent(LVS_1.0).wait_for_log("released the lease of the crashed");
    assert!(!log.contains("ERROR"), "{log}");
    wait_until_answered_by(&fleet.lab, VIP_V6, LVS_2.0);
    fleet.agent_mut(LVS_1.0).start();
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    wait_until_answered_by(&fleet.lab, VIP_V6, LVS_1.0);
}
