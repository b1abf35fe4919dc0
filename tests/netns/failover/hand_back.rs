//! Which changes return a VIP to keepalived, and which leave it with the fleet.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{Lab, eventually, timing};
use nix::sys::signal::Signal;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than a backup needs to take a VIP that is handed back.
const HAND_BACK_TIME: Duration = Duration::from_secs(3);

/// Matches [`Document::vip_only`]. Without preemption, only a hand-back returns the VIP.
const KEEPALIVED: &str = "
vrrp_instance web {
    interface eth0
    virtual_router_id 51
    nopreempt
    authentication {
        auth_type PASS
        auth_pass 1111
    }
    virtual_ipaddress {
        192.168.3.100
    }
}
";

fn start_fleet(lab: Lab) -> (Fleet, [Echo; 3]) {
    let echoes = [LVS_1, LVS_2, RS_1].map(|(name, _)| Echo::start(lab.node(name)));
    (Fleet::start_on(lab, &Options { dedicated_directors: true, ..Options::default() }), echoes)
}

/// Returns the command's standard error.
fn run(fleet: &Fleet, command: &str) -> String {
    let output = fleet.ctl.run(&Vec::from_iter(command.split(' ')));
    assert_eq!(output.code, 0, "{output:?}");
    output.err
}

fn wait_until_served_by(fleet: &Fleet, names: &[&str]) {
    eventually(&format!("one of {names:?} answers"), TIMEOUT, || {
        probe_once(fleet.client(), VIP).filter(|it| names.contains(&it.as_str()))
    });
}

#[test]
fn only_the_rollback_of_the_newest_revision_undoes_a_takeover() {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]);
    let _keepalived = Keepalived::start_with_config(&lab, lab.node(RS_1.0), KEEPALIVED);
    let (fleet, _echoes) = start_fleet(lab);
    let directors = [LVS_1.0, LVS_2.0];
    wait_until_served_by(&fleet, &[RS_1.0]);
    fleet.apply(&Document::vip_only());

    run(&fleet, "vip set web vrrp.coexist=contest vrrp.priority=254 --confirm-within 15s");
    wait_until_served_by(&fleet, &directors);
    wait_until_served_by(&fleet, &[RS_1.0]);

    run(&fleet, "vip set web vrrp.coexist=contest vrrp.priority=254 --confirm-within 1h");
    wait_until_served_by(&fleet, &directors);
    run(&fleet, "rollback --pending 4 --wait");
    wait_until_served_by(&fleet, &[RS_1.0]);

    run(&fleet, "vip take web");
    wait_until_served_by(&fleet, &directors);
    fleet.ctl.fail_over(&[]);
    let preview = fleet.ctl.run(&["rollback", "--dry-run"]);
    assert!(preview.code == 3 && preview.err.contains("unserved for about"), "{preview:?}");
    let longest_message = "x".repeat(1000);
    assert!(run(&fleet, &format!("rollback -m {longest_message}")).contains("hands it back"));
    wait_until_served_by(&fleet, &[RS_1.0]);

    run(&fleet, "vip take web");
    run(&fleet, "vip set web garp.repeat=4");
    assert!(run(&fleet, "rollback 1").contains("the fleet keeps VIP group web"));
    timing::assert_no_fault_for("the fleet keeps the VIP", HAND_BACK_TIME, || {
        probe_once(fleet.client(), VIP).filter(|it| it == RS_1.0)
    });
}

#[test]
fn yield_that_a_director_has_missed_does_not_apply_to_a_later_edit() {
    let (mut fleet, _echoes) = start_fleet(Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]));
    fleet.apply(&Document::vip_only());
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    fleet.agent_mut(LVS_2.0).stop_with(Signal::SIGTERM);
    run(&fleet, "vip yield web");
    run(&fleet, "rollback");
    fleet.agent_mut(LVS_2.0).start();
    fleet.wait_until_converged();
    wait_until_served_by(&fleet, &[LVS_1.0]);
    fleet.ctl.fail_over(&["--to", LVS_2.0]);
    wait_until_served_by(&fleet, &[LVS_2.0]);

    run(&fleet, "vip set web garp.repeat=4 --wait");
    timing::assert_no_fault_for("the holder keeps the VIP", HAND_BACK_TIME, || {
        let holders = fleet.nodes_with_vip();
        (holders != [LVS_2.0]).then(|| format!("it is on {holders:?}"))
    });
}
