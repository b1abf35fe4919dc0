//! `no_quorum: adaptive` in a fleet that grows and shrinks.

use lvsmesh_tests::cluster::{Cluster, NewClients, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};

const A: &str = LVS_1.0;
const B: &str = LVS_2.0;

#[test]
fn pair_survives_its_standby_and_is_strict_while_it_has_a_third_voter() {
    let mut cluster = Cluster::start_fleet("adaptive", Topology::Pair);
    cluster.power_off(B);
    cluster.wait_for_output(A, "status", 6, "without a majority");
    NewClients::start(cluster.lab.node(CLIENT.0), VIP).wait_until_served_by(A);
    cluster.power_on(B);
    cluster.start(B);
    cluster.wait_for_output(A, "status", 0, "policy    vrrp-fallback");

    cluster.join(RS_1.0);
    cluster.wait_for_output(B, "status", 0, "policy    strict");
    let removed = cluster.ctl(A).run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    assert!(removed.contains("`vrrp-fallback` again"), "{removed}");
    cluster.wait_for_output(A, "vip status -o wide", 0, "adaptive: `vrrp-fallback`");

    let _changed = cluster.ctl(A).run(&["fleet", "set", "no_quorum=strict"]).expect_success();
    let adaptive = cluster.document().to_yaml();
    let refusal = cluster.ctl(A).apply_without_consent(&adaptive, &[]);
    assert!(refusal.code != 0 && refusal.err.contains("weaken `no_quorum`"), "{refusal:?}");
}
