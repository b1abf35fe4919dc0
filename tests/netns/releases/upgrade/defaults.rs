//! An upgrade changes no stored document, and until it is finalized no meaning of a file.

use lvsmesh_core::version::OLDEST;
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::LVS_1;

use super::{Upgrade, previous_release};

/// Omits every key whose default depends on the cluster version.
const SHORTEST: &str = "\
fleet: { name: reference }
vips: [{ name: web, addresses: [192.168.3.100], interface: eth0, vrrp: { vrid: 51 } }]
pools: [{ name: web, real_servers: [{ address: 192.168.3.3, port: 80 }], check: { kind: tcp } }]
";

#[track_caller]
fn assert_get_and_apply_change_nothing(ctl: &Lvsctl) {
    let printed = ctl.run(&["get"]).expect_success();
    let applied = ctl.apply_without_consent(&printed, &[]).expect_success();
    assert!(applied.contains("nothing changed"), "{applied}");
}

#[test]
fn old_defaults_stay_until_the_upgrade_is_finalized_and_a_file_omits_them() {
    let mut upgrade = Upgrade::start(Some("a70289e"));
    let current = upgrade.ctl(LVS_1.0);
    let previous = Lvsctl { release_directory: Some(previous_release()), ..current.clone() };
    let _applied = previous.apply(SHORTEST, &[]).expect_success();
    let plan = || current.apply(SHORTEST, &["--dry-run"]).out;
    assert!(plan().contains("nothing changed"), "{}", plan());

    upgrade.restart_all_with_release(None);
    assert_eq!(upgrade.cluster_version_at(LVS_1.0), OLDEST);
    assert_get_and_apply_change_nothing(&current);
    assert_get_and_apply_change_nothing(&previous);
    assert!(plan().contains("nothing changed"), "{}", plan());

    let _finalized = current.run(&["upgrade", "finalize", "--yes"]).expect_success();
    assert_get_and_apply_change_nothing(&current);
    let after = plan();
    for change in ["no_quorum strict -> adaptive", "drop -> auto", "new_servers up -> auto"] {
        assert!(after.contains(change), "{change}: {after}");
    }
}
