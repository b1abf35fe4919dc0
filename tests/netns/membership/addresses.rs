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

/// Returns a pair whose second director was removed and has left, and a token with which it can join again.
fn pair_after_removal() -> (Cluster, String) {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    cluster.stop(B);
    cluster.wait_for_output(A, "node remove lvs-2 --force --yes", 0, "was removed");
    cluster.agents[B].run_subcommand_ok(&["leave"]);
    let token = cluster.create_join_token("director");
    (cluster, token)
}

fn replace_in_config(cluster: &Cluster, from: &str, to: &str) {
    let path = cluster.agents[B].config_path();
    let text = std::fs::read_to_string(&path).expect("the agent has a configuration");
    std::fs::write(&path, text.replace(from, to)).expect("the lab's directory is writable");
}

/// Returns whether `join` succeeds, and its messages.
fn join(cluster: &Cluster, token: &str, address: &str) -> (bool, String) {
    let output = cluster.agents[B].run_subcommand(&["join", address, "--token", token]);
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn join_refuses_a_running_members_address_and_warns_of_one_that_the_machine_lacks() {
    let (cluster, token) = pair_after_removal();
    replace_in_config(&cluster, "10.0.0.102", "10.0.0.101");
    let (succeeded, messages) = join(&cluster, &token, "10.0.0.101");
    assert!(
        !succeeded && messages.contains("10.0.0.101:7400 is the address of node `lvs-1`"),
        "{messages}"
    );
    replace_in_config(&cluster, "10.0.0.101", "10.0.0.77");
    let (succeeded, messages) = join(&cluster, &token, "10.0.0.101");
    assert!(
        succeeded && messages.contains("this machine does not have the address 10.0.0.77"),
        "{messages}"
    );
}

#[test]
fn join_names_a_leader_whose_registered_address_is_private_to_each_machine() {
    let (cluster, token) = pair_after_removal();
    cluster.lab.run_on(B, "ip address add 10.0.0.101/32 dev lo");
    let (succeeded, messages) = join(&cluster, &token, "192.168.3.101");
    assert!(
        succeeded
            && messages
                .contains("cannot reach the leader lvs-1 at its registered address 10.0.0.101")
    );
    assert!(messages.contains("this machine has that address too"), "{messages}");
}

#[test]
fn both_nodes_name_the_closed_port_of_a_director_that_has_never_voted() {
    let (mut cluster, token) = pair_after_removal();
    cluster.drop_incoming(B, "tcp dport 7400");
    let (succeeded, messages) = join(&cluster, &token, "10.0.0.101");
    assert!(succeeded && !messages.contains("WARN"), "{messages}");
    cluster.start(B);
    cluster.wait_for_output(A, "status", 3, "lvs-2 has no Raft vote until lvs-1 reaches it at TCP");
    cluster.wait_for_output(B, "status", 6, "lvs-2 has not received the fleet's state");
}

#[test]
fn status_on_a_renumbered_node_names_its_lost_address_first() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    cluster.block_spare_paths();
    cluster.stop(B);
    cluster.lab.run_on(B, "ip address flush dev eth1; ip address add 10.0.0.112/24 dev eth1");
    cluster.start(B);
    cluster.wait_for_output(
        B,
        "status",
        6,
        "10.0.0.102, which its machine does not have, so no other",
    );
    let status = cluster.ctl(B).run(&["status"]).out;
    let first_step = status.lines().find(|it| it.contains("next:")).expect("a next step");
    assert!(
        !status.starts_with("SERVING") && first_step.contains("--replace --address NEW"),
        "{status}"
    );
}
