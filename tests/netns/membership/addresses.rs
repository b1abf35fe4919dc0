//! Mistakes in the members' number and addresses are reported.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::document::{LVS_1, LVS_2};
use lvsmesh_tests::eventually;

const A: &str = LVS_1.0;
const B: &str = LVS_2.0;

#[test]
fn what_is_left_of_a_pair_has_a_note_and_counts_as_a_single_point_of_failure() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let wait_for_count = |cluster: &Cluster, count| {
        eventually("the metric", Duration::from_secs(30), || {
            cluster.metric(A, "lvsmesh_single_points_of_failure").filter(|it| *it == count)
        })
    };
    cluster.stop(B);
    cluster.wait_for_output(A, "node remove lvs-2 --force --yes", 0, "was removed");
    cluster.wait_for_output(A, "status", 0, "lvs-1 is the only director, so there is no standby");
    cluster.wait_for_output(A, "status", 0, "SERVING");
    wait_for_count(&cluster, 1);

    let token = cluster.create_join_token("director");
    cluster.agents[B].run_subcommand_ok(&["join", "10.0.0.101", "--replace", "--token", &token]);
    cluster.start(B);
    wait_for_count(&cluster, 0);
    assert!(!cluster.ctl(A).run(&["status"]).out.contains("only director"));
}
