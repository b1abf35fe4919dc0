//! `lvsctl explain` traces a real server's weight down to each director's kernel, and overrides reach those kernels.

use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::reference::ReferenceDeployment;
use lvsmesh_tests::timing::poll_until;

#[test]
fn explain_shows_each_directors_ipvs_weight_before_and_after_an_override() {
    let deployment = ReferenceDeployment::start();
    deployment.apply_document("0s");
    deployment.fleet.wait_until_held_by(LVS_1.0);
    let ctl = &deployment.fleet.ctl;
    let wait_for_explain_output = |description: &str, expected: &[&str]| {
        let mut output = String::new();
        let found = poll_until(Duration::from_secs(60), || {
            output = ctl.run(&["explain", "web", RS_1.0]).out;
            expected.iter().all(|line| output.contains(line)).then_some(())
        });
        assert!(found.is_some(), "{description}: {expected:?} is not in\n{output}");
    };
    let standby_line = "lvs-2   not in its IPVS table: this director is also a real server for this VIP, so it has the IPVS service only while it";
    wait_for_explain_output(
        "it serves",
        &["new connections, with weight 3", "lvs-1   weight 3", standby_line],
    );

    let override_result =
        ctl.run(&["override", RS_1.0, "--weight", "7", "--for", "2h", "-m", "a trial"]);
    assert!(override_result.expect_success().contains("192.168.3.3:80: weight 7, until "));
    wait_for_explain_output(
        "an operator knows better",
        &["\n  override  weight 7, set by ", "lvs-1     weight 7"],
    );
    let status = ctl.run(&["status"]).out;
    assert!(status.contains("OVERRIDE") && status.contains("a trial"), "{status}");

    let _down = ctl.run(&["override", RS_1.0, "--down"]).expect_success();
    let forced_down_lines = ["> override  forced down by ", "lvs-1     not in its IPVS table"];
    wait_for_explain_output("an operator holds it down", &forced_down_lines);
    let pages = deployment.fetch_many(10);
    assert!(pages.iter().all(|page| page == LVS_2.0), "{pages:?}");
    wait_for_traffic_metrics(&deployment);
    let _cleared = ctl.run(&["override", RS_1.0, "--clear"]).expect_success();
    wait_for_explain_output("document and checks count", &["with weight 3", "lvs-1   weight 3"]);
    assert_eq!(ctl.run(&["explain", "wbe"]).code, 4);
}

/// Waits until the holder's metrics include the ten page requests.
fn wait_for_traffic_metrics(deployment: &ReferenceDeployment) {
    let metric_value = |metrics: &str, series: &str| -> Option<f64> {
        metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    };
    let mut metrics = String::new();
    let found = poll_until(Duration::from_secs(30), || {
        metrics = deployment.fleet.metrics(LVS_1.0);
        let series = "{service=\"web\",real_server=\"192.168.3.102:80\"}";
        let connections =
            metric_value(&metrics, &format!("lvsmesh_real_server_connections_total{series}"))?;
        let weight = metric_value(&metrics, &format!("lvsmesh_real_server_weight{series}"))?;
        let bytes = "lvsmesh_service_traffic_bytes_total{service=\"web\",direction=\"in\"}";
        let enough = connections >= 10.0 && weight > 0.0 && metric_value(&metrics, bytes)? > 500.0;
        enough.then_some(())
    });
    assert!(found.is_some(), "the traffic is not in\n{metrics}");
}
