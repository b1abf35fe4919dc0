//! A TCX egress program runs before the egress filter and can bypass it, so the interface counts as unprotected.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::Fleet;
use lvsmesh_tests::{eventually, timing};
use serde_json::Value;

/// Longer than the 30 s after which the agent attaches the filter again.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The lifetime of an address that no filter protects.
const SHORT_LIFETIME_SECS: u64 = 2;

fn run_on(fleet: &Fleet, name: &str, program: &str, arguments: &[&str]) -> String {
    let namespace = &fleet.lab.node(name).namespace;
    let output = namespace.run_inside(|| Command::new(program).args(arguments).output());
    let output = output.expect("the program is installed");
    assert!(output.status.success(), "{program}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Attaches or detaches a TCX program on both directors. Returns whether the kernel has TCX.
fn change_tcx_programs(fleet: &Fleet, action: &str) -> bool {
    let arguments = ["-c", include_str!("tcx.py"), action];
    let outputs =
        [LVS_1.0, LVS_2.0].map(|name| run_on(fleet, name, "/usr/bin/python3", &arguments));
    outputs == ["done\n"; 2]
}

/// Returns the remaining lifetime of the VIP in seconds, if a director has it.
fn vip_lifetime(fleet: &Fleet) -> Option<u64> {
    [LVS_1.0, LVS_2.0].into_iter().find_map(|name| {
        let listed = run_on(fleet, name, "ip", &["-json", "address", "show", "dev", "eth0"]);
        let listed: Value = serde_json::from_str(&listed).expect("it is JSON");
        let addresses = listed[0]["addr_info"].as_array()?;
        let vip = VIP.to_string();
        addresses.iter().find(|it| it["local"] == vip)?["valid_life_time"].as_u64()
    })
}

pub(super) fn assert_protected(fleet: &Fleet) {
    fleet.wait_for_status("the filter protects the VIP", TIMEOUT, |status| {
        status.vips.iter().any(|vip| vip.gated && vip.ungated_reason.is_empty())
    });
    eventually("the VIP has the long lifetime", TIMEOUT, || {
        vip_lifetime(fleet).filter(|secs| *secs > SHORT_LIFETIME_SECS)
    });
}

fn assert_bypassed(fleet: &Fleet) {
    fleet.wait_for_status("status reports the bypass", TIMEOUT, |status| {
        status.vips.iter().any(|vip| !vip.gated && vip.ungated_reason.contains("TCX"))
    });
    for name in [LVS_1.0, LVS_2.0] {
        eventually("doctor reports the bypass", TIMEOUT, || {
            let text = fleet.ctl.run(&["doctor", name]).out;
            text.lines()
                .any(|it| it.contains("a TCX program") && it.ends_with("[gate]"))
                .then_some(())
        });
    }
    eventually("the VIP has the short lifetime", TIMEOUT, || {
        vip_lifetime(fleet).filter(|secs| *secs <= SHORT_LIFETIME_SECS)
    });
    timing::assert_no_fault_for("the lifetime stays short", Duration::from_secs(3), || {
        vip_lifetime(fleet)
            .filter(|secs| *secs > SHORT_LIFETIME_SECS)
            .map(|secs| format!("{secs} s"))
    });
}

#[test]
fn vip_behind_a_tcx_program_is_unprotected_until_the_program_is_detached() {
    let fleet = Fleet::start();
    let has_tcx = change_tcx_programs(&fleet, "attach");
    fleet.apply(&Document::vip_only());
    if has_tcx {
        assert_bypassed(&fleet);
        assert!(change_tcx_programs(&fleet, "detach"));
    }
    assert_protected(&fleet);
}

#[test]
fn held_vip_returns_to_the_short_lifetime_when_a_tcx_program_appears() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    assert_protected(&fleet);
    if change_tcx_programs(&fleet, "attach") {
        assert_bypassed(&fleet);
    } else {
        assert_protected(&fleet);
    }
}
