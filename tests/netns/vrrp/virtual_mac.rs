//! The macvlan device of a group with a virtual MAC.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{Lab, eventually};

/// Overwrites `rp_filter` of the agent's new device, as udev does on RHEL 9, and fails unless the value returns before
/// the periodic check, which is 5 s away. The pause lets the device's own notification pass, which also causes a check.
const OVERWRITE_RP_FILTER: &str = "cd /proc/sys/net/ipv4/conf
    wait_for_value() { timeout $1 sh -c 'until grep -qsx 2 lvsvr*/rp_filter; do sleep 0.02; done'; }
    wait_for_value 60
    sleep 0.5
    echo 1 | tee lvsvr*/rp_filter
    wait_for_value 3";

#[test]
fn sysctl_that_udev_overwrites_on_the_new_device_is_soon_restored() {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]);
    lab.run_on(LVS_2.0, "echo 0 >/proc/sys/net/ipv4/conf/default/rp_filter");
    let _echo = Echo::start(lab.node(LVS_2.0));
    let fleet = Fleet::start_on(lab, &Options::default());
    let document = Document {
        attach: "responder",
        extra_vrrp_keys: ", virtual_mac: true".to_owned(),
        ..Document::vip_only()
    };
    std::thread::scope(|scope| {
        scope.spawn(|| fleet.apply(&document));
        // On the holder, the claim would cause another check.
        fleet.lab.run_on(LVS_2.0, OVERWRITE_RP_FILTER);
    });
    fleet.ctl.fail_over(&["--to", LVS_2.0]);
    let answer =
        eventually("the VIP answers", Duration::from_secs(30), || probe_once(fleet.client(), VIP));
    assert_eq!(answer, LVS_2.0);
}
