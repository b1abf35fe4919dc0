//! `node can-stop` approves the holder only after a standby that has just started has shown that it can take over.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Software, Topology};
use lvsmesh_tests::document::{Document, LVS_1, LVS_2};
use lvsmesh_tests::lab::PortState;
use lvsmesh_tests::timing;

const HOLDER: &str = LVS_1.0;
const STANDBY: &str = LVS_2.0;

/// Restarts the standby while its switch port has carrier but forwards nothing, as under spanning tree.
fn assert_stop_waits_for_the_standbys_port(mut cluster: Cluster) {
    let can_stop = format!("node can-stop {HOLDER}");
    cluster.wait_for_output(HOLDER, &can_stop, 0, "can be stopped");
    cluster.stop(STANDBY);
    cluster.lab.set_port_state(STANDBY, PortState { has_carrier: true, forwards_frames: false });
    cluster.start(STANDBY);
    timing::assert_no_fault_for("the holder cannot stop", Duration::from_secs(5), || {
        let output = cluster.ctl(HOLDER).run(&["node", "can-stop", HOLDER]);
        (output.code == 0).then_some(output.out)
    });
    cluster.lab.set_port_state(STANDBY, PortState { has_carrier: true, forwards_frames: true });
    cluster.wait_for_output(HOLDER, &can_stop, 0, "can be stopped");
}

#[test]
fn stop_waits_for_the_first_advert_if_there_is_no_gateway() {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), timing::profile());
    cluster.lab.run_on(HOLDER, "ip route del default");
    cluster.lab.run_on(STANDBY, "ip route del default");
    cluster.boot(Topology::WithWitness);
    assert_stop_waits_for_the_standbys_port(cluster);
}

#[test]
fn stop_waits_for_the_gateways_reply_if_adverts_are_unicast() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let document = Document { extra_vrrp_keys: ", peers: unicast".into(), ..cluster.document() };
    let _applied = cluster.ctl(HOLDER).apply(&document.to_yaml(), &["--wait"]).expect_success();
    assert_stop_waits_for_the_standbys_port(cluster);
}
