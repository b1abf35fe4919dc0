//! A real server is drained under load, through a change of holder, and no request fails.

use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::reference::ReferenceDeployment;

#[test]
fn a_drained_machine_loses_its_traffic_and_nobody_a_request() {
    let running = ReferenceDeployment::start();
    running.apply_document("0s");
    running.fleet.wait_until_held_by(LVS_1.0);
    let client = running.start_client();
    let served = |by: &[&str]| {
        eventually(&format!("pages come from {by:?}"), Duration::from_secs(60), || {
            let requests = client.requests();
            let last = requests.get(requests.len().checked_sub(40)?..)?;
            let seen =
                |name: &&str| last.iter().any(|request| request.result.as_deref() == Ok(*name));
            ([LVS_2.0, RS_1.0].iter().all(|name| seen(name) == by.contains(name))).then_some(())
        });
    };
    served(&[LVS_2.0, RS_1.0]);

    let drain = ["drain", RS_1.0, "-m", "new kernel", "--wait", "--deadline", "2m"];
    let said = running.fleet.ctl.run(&drain).expect_success();
    assert!(
        said.contains("192.168.3.3:80 gets no new connections, and has no open connections left"),
        "{said}"
    );
    served(&[LVS_2.0]);
    let lost = client.requests().into_iter().filter(|request| request.result.is_err());
    assert_eq!(lost.count(), 0, "nobody lost a request");

    // The next holder knows of it, too.
    // An emulated machine that is busy besides may take longer over it than the command waits.
    eventually("the VIPs move", Duration::from_secs(30), || {
        (running.fleet.ctl.run(&["failover", "--to", LVS_2.0]).code == 0).then_some(())
    });
    running.fleet.wait_until_held_by(LVS_2.0);
    served(&[LVS_2.0]);
    let status = running.fleet.ctl.run(&["status"]);
    assert!(status.out.contains("drained by operator/ops: new kernel"), "{}", status.out);

    let _back = running.fleet.ctl.run(&["undrain", RS_1.0]).expect_success();
    served(&[LVS_2.0, RS_1.0]);
}
