//! A director that a mandatory tracked item excludes stops forwarding, and remains a real server.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::probe::probe_once;
use lvsmesh_tests::reference::ReferenceDeployment;
use lvsmesh_tests::{eventually, timing};

#[test]
fn excluded_director_forwards_nothing_and_still_serves_as_a_real_server() {
    let deployment = ReferenceDeployment::start();
    deployment.apply_responder_document("0s");
    let (fleet, timeout) = (&deployment.fleet, Duration::from_secs(60));

    fleet.lab.pin_neighbour(CLIENT.0, VIP, LVS_2.0);
    eventually("the standby has the VIP", timeout, || probe_once(fleet.client(), VIP));
    fleet.set_mandatory_item(LVS_2.0, false);
    eventually("the standby blocks its other ports", timeout, || {
        probe_once(fleet.client(), VIP).is_none().then_some(())
    });
    fleet.lab.pin_neighbour(CLIENT.0, VIP, LVS_1.0);
    eventually("the standby serves as a real server", timeout, || {
        deployment.fetch_once().ok().filter(|server| server == LVS_2.0)
    });

    fleet.set_mandatory_item(LVS_1.0, false);
    eventually("the holder blocks the VIP", timeout, || {
        (probe_once(fleet.client(), VIP).is_none() && deployment.fetch_once().is_err())
            .then_some(())
    });
    timing::assert_no_fault_for("nobody forwards", Duration::from_secs(3), || {
        deployment.fetch_once().ok()
    });
    assert!(deployment.has_ipvs_services(LVS_1.0));

    fleet.set_mandatory_item(LVS_1.0, true);
    eventually("it forwards again", timeout, || deployment.fetch_once().ok());
}
