//! The commands that an operator tries on a pair agree with what its clients see.

use lvsmesh_tests::cluster::Topology;
use lvsmesh_tests::document::VIP;

use super::partial_faults::{HOLDER, STANDBY, start_serving_fleet};

#[test]
fn drain_explain_simulate_and_rollback_follow_the_live_pair() {
    let (mut cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    cluster.wait_for_output(HOLDER, "explain web", 0, "if lvs-1 fails: lvs-2 takes over\n");
    cluster.wait_for_output(HOLDER, "simulate --kill lvs-1", 0, "holder  lvs-2, without a lease");

    cluster.wait_for_output(HOLDER, "fleet set failback=delayed", 0, "revision ");
    cluster.wait_for_output(HOLDER, "rollback", 0, "rolling back to revision");
    cluster.wait_for_output(HOLDER, "get fleet", 0, "failback: never");

    cluster.wait_for_output(HOLDER, "drain lvs-1", 0, "director lvs-1 is now drained");
    clients.wait_until_served_by(STANDBY);
    cluster.wait_for_output(HOLDER, "drain lvs-1", 0, "director lvs-1 was already drained");
    cluster.wait_for_output(HOLDER, &format!("explain {VIP}"), 0, "it is drained");
    cluster.wait_for_output(HOLDER, "undrain lvs-1", 0, "director lvs-1 is back in service");
    cluster.wait_for_output(HOLDER, "undrain lvs-1", 0, "nothing changed");
    cluster.converge_on_first_director();
    clients.wait_until_served_by(HOLDER);

    let predictions =
        [("node can-stop lvs-1", 3), ("simulate --kill lvs-1", 0), ("explain web", 0)];
    cluster.set_tracked_app_health(STANDBY, false);
    for (command, code) in predictions {
        cluster.wait_for_output(HOLDER, command, code, "the standby is not ready");
    }
    cluster.power_off(STANDBY);
    for (command, code) in predictions {
        cluster.wait_for_output(HOLDER, command, code, "no other director can hold the VIPs");
    }
    cluster.wait_for_output(HOLDER, "simulate --kill lvs-1", 0, "holder  none");
    clients.wait_until_served_by(HOLDER);
}
