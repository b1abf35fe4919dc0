//! `lvsctl explain` traces a real server's weight down to each director's kernel, and overrides reach those kernels.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::reference::{HTTP_SERVICE, ReferenceDeployment, http_timeout};
use lvsmesh_tests::timing::{eventually, poll_until};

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
    let standby_line = "lvs-2   weight 3";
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

#[test]
fn status_and_explain_say_so_for_as_long_as_every_server_is_at_its_connection_limit() {
    let deployment = ReferenceDeployment::start();
    let (fleet, timeout) = (&deployment.fleet, Duration::from_secs(60));
    let apply_limit = |limit: u32| {
        let server = format!("{{ address: {}, port: 80, upper_threshold: {limit} }}", RS_1.1);
        let pools_and_services = format!(
            "pools: [{{ name: web, real_servers: [{server}], check: none }}]\n\
             services: [{{ name: web, vip: web, port: 80, pool: web, probe: false }}]\n"
        );
        fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    };
    let connect = || {
        let connect = || TcpStream::connect_timeout(&HTTP_SERVICE, http_timeout());
        fleet.client().namespace.run_inside(connect)
    };
    let output = |arguments: &[&str]| fleet.ctl.run(arguments).out;
    let is_reported =
        || output(&["status"]).contains("every real server is at its connection limit");
    apply_limit(4);
    let _first = eventually("a client is served", timeout, || connect().ok());
    assert!(!is_reported());

    let others: Vec<_> = (0..4).map(|_| connect().map_err(|error| error.kind())).collect();
    assert_eq!(others[3].as_ref().err(), Some(&ErrorKind::ConnectionRefused));
    eventually("the status names the limit", timeout, || is_reported().then_some(()));
    let explanation = output(&["explain", "web"]);
    let expected = "no new connections, open ones continue; blocked by: limit";
    assert!(explanation.contains(expected), "{explanation}");

    apply_limit(100);
    eventually("the warning ends", timeout, || (!is_reported()).then_some(()));
    assert_eq!(deployment.fetch_many(1), [RS_1.0]);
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
