//! Applying a document is atomic: it creates one revision or is rejected as a whole.

use std::time::Duration;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{Document, LVS_1, RS_1};

#[test]
fn applying_the_output_of_get_creates_no_revision() {
    let fleet = Fleet::start();
    fleet.apply(&Document::reference("50s"));
    let revision = fleet
        .wait_for_status("the first revision", Duration::from_secs(10), |status| {
            status.revision > 0
        })
        .revision;
    let printed = fleet.ctl.run(&["get", "-o", "yaml"]).expect_success();
    assert!(printed.contains("persistence: 50s"), "durations are text:\n{printed}");
    let reapplied = fleet.ctl.apply(&printed, &[]);
    assert_eq!(reapplied.code, 0, "{}{}", reapplied.out, reapplied.err);
    let status = fleet.wait_for_status("the status", Duration::from_secs(10), |_| true);
    assert_eq!(status.revision, revision, "the same document makes no revision");
}

#[test]
fn invalid_document_is_rejected_with_a_path_for_each_error() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let before = fleet
        .wait_for_status("the first revision", Duration::from_secs(10), |status| {
            status.revision > 0
        })
        .revision;
    let mut invalid = Document::reference("50s");
    invalid.pools_and_services = invalid
        .pools_and_services
        .replace("scheduler: wlc", "scheduler: wlcc")
        .replacen("port: 80", "port: 80000", 1);
    invalid.pools_and_services.push_str("colour: blue\n");
    let run = fleet.ctl.apply(&invalid.to_yaml(), &[]);
    assert_ne!(run.code, 0);
    for expected in
        ["services[0].scheduler", "wlc", "pools[0].real_servers[0].port", "80000", "colour"]
    {
        assert!(run.err.contains(expected), "{expected} is missing in:\n{}", run.err);
    }
    let after = fleet.wait_for_status("the status", Duration::from_secs(10), |_| true);
    assert_eq!(after.revision, before, "nothing of it was taken");
    assert!(after.services.is_empty());
}

#[test]
fn apply_with_stale_revision_is_rejected_and_names_the_conflicting_change() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let base_revision = fleet
        .wait_for_status("the first revision", Duration::from_secs(10), |status| {
            status.revision > 0
        })
        .revision;
    let mut other = Document::vip_only();
    other.vrrp_version = 3;
    let changed = fleet.ctl.apply(&other.to_yaml(), &["-m", "adverts of version 3"]);
    assert_eq!(changed.code, 0, "{}", changed.err);

    let stale_apply = fleet.ctl.apply(
        &Document::reference("50s").to_yaml(),
        &["--expected-revision", &base_revision.to_string()],
    );
    assert_eq!(
        stale_apply.code, 5,
        "a conflict has its own exit code\n{}{}",
        stale_apply.out, stale_apply.err
    );
    for expected in ["ops", "adverts of version 3", &(base_revision + 1).to_string()] {
        assert!(
            stale_apply.err.contains(expected),
            "{expected} is missing in:\n{}",
            stale_apply.err
        );
    }
    let history = fleet.ctl.run(&["history"]).expect_success();
    assert!(history.contains("adverts of version 3") && history.contains("ops"), "{history}");
    let current = fleet.wait_for_status("the status", Duration::from_secs(10), |_| true);
    assert_eq!(current.revision, base_revision + 1);
}

#[test]
fn any_agent_accepts_a_write_and_the_author_comes_from_the_certificate() {
    let mut fleet = Fleet::start();
    // Use only the witness, which is never a client's first endpoint and never leads here.
    fleet.ctl.endpoints = vec![format!("{}:7400", RS_1.1)];
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let history = fleet.ctl.run(&["history", "-o", "json"]).expect_success();
    let history: serde_json::Value = serde_json::from_str(&history).expect("-o json is JSON");
    assert!(history.to_string().contains("ops"), "{history}");
    assert!(!history.to_string().contains("unverified"), "{history}");
}

/// Needs a kernel without IPVS. `tests/run` skips this test on other kernels.
#[test]
fn where_the_kernel_cannot_forward_status_reports_the_missing_ipvs_module() {
    assert!(
        !lvsmesh_tests::Lab::has_ipvs(),
        "this kernel has IPVS: leave this test out with --skip where_the_kernel_cannot_forward"
    );
    let fleet = Fleet::start();
    fleet.apply(&Document::reference("0s"));
    let status =
        fleet.wait_for_status("the directors complain", Duration::from_secs(20), |status| {
            status.all_warnings().contains("IPVS")
                && status.vips.iter().all(|vip| vip.holder.is_empty())
        });
    assert!(
        status.all_warnings().contains("ip_vs"),
        "it names the module that is missing: {}",
        status.all_warnings()
    );
    assert_eq!(fleet.nodes_with_vip(), Vec::<String>::new());
}

#[test]
fn a_new_fleet_gets_its_first_vip_without_a_document() {
    let fleet = Fleet::start();
    let command =
        "vip add web addresses=[192.168.3.100] interface=eth0 attach=address vrrp.vrid=51";
    let _added = fleet.ctl.run(&command.split(' ').collect::<Vec<_>>()).expect_success();
    fleet.wait_for_status("it is held", Duration::from_secs(20), |_| {
        fleet.nodes_with_vip().len() == 1
    });
}
