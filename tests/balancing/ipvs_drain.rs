//! Draining a real server under load fails no request, and the drain survives a failover.

use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::reference::ReferenceDeployment;

#[test]
fn drain_moves_traffic_without_failed_requests_and_survives_failover() {
    let deployment = ReferenceDeployment::start();
    deployment.apply_document("0s");
    deployment.fleet.wait_until_held_by(LVS_1.0);
    let client = deployment.start_client();
    let wait_until_served_by = |servers: &[&str]| {
        eventually(&format!("pages come from {servers:?}"), Duration::from_secs(60), || {
            let requests = client.requests();
            let recent = requests.get(requests.len().checked_sub(40)?..)?;
            let has_answered =
                |name: &&str| recent.iter().any(|request| request.result.as_deref() == Ok(*name));
            ([LVS_2.0, RS_1.0].iter().all(|name| has_answered(name) == servers.contains(name)))
                .then_some(())
        });
    };
    wait_until_served_by(&[LVS_2.0, RS_1.0]);

    let drain = ["drain", RS_1.0, "-m", "new kernel", "--wait", "--deadline", "2m"];
    let output = deployment.fleet.ctl.run(&drain).expect_success();
    assert!(
        output.contains(
            "now drained: 192.168.3.3:80 gets no new connections, and has no open connections left"
        ),
        "{output}"
    );
    wait_until_served_by(&[LVS_2.0]);
    let failed = client.requests().into_iter().filter(|request| request.result.is_err());
    assert_eq!(failed.count(), 0, "nobody lost a request");

    // The drain also applies on the next holder.
    deployment.fleet.ctl.fail_over(&["--to", LVS_2.0]);
    deployment.fleet.wait_until_held_by(LVS_2.0);
    wait_until_served_by(&[LVS_2.0]);
    let status = deployment.fleet.ctl.run(&["status"]);
    assert!(status.out.contains("drained by operator/ops: new kernel"), "{}", status.out);

    let _undrained = deployment.fleet.ctl.run(&["undrain", RS_1.0]).expect_success();
    wait_until_served_by(&[LVS_2.0, RS_1.0]);
}
