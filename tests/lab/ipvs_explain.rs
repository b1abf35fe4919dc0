//! What holds a real server back is explained down to each director's kernel, and an operator's word reaches these.

use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::pace::poll_until;
use lvsmesh_tests::reference::ReferenceDeployment;

#[test]
fn a_weight_is_explained_down_to_the_kernels_and_an_override_reaches_them() {
    let running = ReferenceDeployment::start();
    running.apply_document("0s");
    running.fleet.wait_until_held_by(LVS_1.0);
    let ctl = &running.fleet.ctl;
    let explained = |why: &str, expected: &[&str]| {
        let mut last = String::new();
        let found = poll_until(Duration::from_secs(60), || {
            last = ctl.run(&["explain", "web", RS_1.0]).out;
            expected.iter().all(|line| last.contains(line)).then_some(())
        });
        assert!(found.is_some(), "{why}: {expected:?} is not in\n{last}");
    };
    let standby = "lvs-2   not in its IPVS table: this director is also a real server for this VIP, so it has the IPVS service only while it";
    explained("it serves", &["new connections, with weight 3", "lvs-1   weight 3", standby]);

    let said = ctl.run(&["override", RS_1.0, "--weight", "7", "--for", "2h", "-m", "a trial"]);
    assert!(said.expect_success().contains("192.168.3.3:80: weight 7, until "));
    explained(
        "an operator knows better",
        &["\n  override  weight 7, set by ", "lvs-1     weight 7"],
    );
    let status = ctl.run(&["status"]).out;
    assert!(status.contains("OVERRIDE") && status.contains("a trial"), "{status}");

    let _down = ctl.run(&["override", RS_1.0, "--down"]).expect_success();
    let gone = ["> override  forced down by ", "lvs-1     not in its IPVS table"];
    explained("an operator holds it down", &gone);
    let pages = running.fetch_many(10);
    assert!(pages.iter().all(|page| page == LVS_2.0), "{pages:?}");
    counted(&running);
    let _back = ctl.run(&["override", RS_1.0, "--clear"]).expect_success();
    explained("document and checks count", &["with weight 3", "lvs-1   weight 3"]);
    assert_eq!(ctl.run(&["explain", "wbe"]).code, 4);
}

/// The ten pages are in the holder's metrics.
fn counted(running: &ReferenceDeployment) {
    let value = |page: &str, series: &str| -> Option<f64> {
        page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    };
    let mut page = String::new();
    let found = poll_until(Duration::from_secs(30), || {
        page = running.fleet.metrics(LVS_1.0);
        let series = "{service=\"web\",real_server=\"192.168.3.102:80\"}";
        let connections = value(&page, &format!("lvsmesh_real_server_connections_total{series}"))?;
        let weight = value(&page, &format!("lvsmesh_real_server_weight{series}"))?;
        let bytes = "lvsmesh_service_traffic_bytes_total{service=\"web\",direction=\"in\"}";
        let enough = connections >= 10.0 && weight > 0.0 && value(&page, bytes)? > 500.0;
        enough.then_some(())
    });
    assert!(found.is_some(), "the traffic is not in\n{page}");
}
