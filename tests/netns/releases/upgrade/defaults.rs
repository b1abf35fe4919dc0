//! An upgrade changes no stored document, although files get other defaults.

use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::LVS_1;

use super::{Upgrade, previous_release};

/// Omits every key whose default has changed.
const SHORTEST: &str = "\
fleet: { name: reference, ipvs: { sync: { interface: eth0 } } }
vips:
  - { name: web, addresses: [192.168.3.100], interface: eth0, vrrp: { vrid: 51 } }
  - { name: far, addresses: [203.0.113.5/29], interface: eth0, attach: address, vrrp: { vrid: 52 } }
pools:
  - { name: unchecked, real_servers: [{ address: 192.168.3.3, port: 80 }] }
  - { name: syslog, real_servers: [{ address: 192.168.3.3, port: 514 }], check: { kind: udp } }
";

#[track_caller]
fn assert_get_and_apply_change_nothing(ctl: &Lvsctl) {
    let printed = ctl.run(&["get"]).expect_success();
    let applied = ctl.apply_without_consent(&printed, &[]).expect_success();
    assert!(applied.contains("nothing changed"), "{applied}");
}

#[test]
fn old_defaults_stay_until_a_file_that_omits_them_is_applied() {
    let mut upgrade = Upgrade::start(None);
    let current = upgrade.ctl(LVS_1.0);
    let previous = Lvsctl { release_directory: Some(previous_release()), ..current.clone() };
    let _applied = previous.apply(SHORTEST, &[]).expect_success();
    upgrade.restart_all_with_release(None);
    let plan = || current.apply(SHORTEST, &["--dry-run"]).out;
    let named_values = ["no_quorum strict -> adaptive", "new_servers up -> auto"];

    assert_get_and_apply_change_nothing(&current);
    assert_get_and_apply_change_nothing(&previous);
    let before = plan();
    for change in ["-> eth0 id 149", "keep_prefix false -> true", "check.timeout 3s -> 5s"] {
        assert!(before.contains(change), "{change}: {before}");
    }
    assert!(!named_values.iter().any(|it| before.contains(it)), "{before}");
    assert!(!before.contains("attach responder -> address"), "{before}");

    let _finalized = current.run(&["upgrade", "finalize", "--yes"]).expect_success();
    assert_get_and_apply_change_nothing(&current);
    let after = plan();
    assert!(named_values.iter().all(|it| after.contains(it)), "{after}");
}
