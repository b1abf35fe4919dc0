//! A `strict` pair through clean stops, reboots and restored disks. The capture fails a test on any double answer.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, NewClients, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::{eventually, timing};

const DIRECTOR_1: &str = LVS_1.0;
const DIRECTOR_2: &str = LVS_2.0;

fn start_strict_pair() -> (Cluster, NewClients) {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(DIRECTOR_1);
    (cluster, clients)
}

/// Stops the agent cleanly and removes `run_dir`, as a reboot does.
fn shut_down(cluster: &mut Cluster, name: &str) {
    cluster.stop(name);
    std::fs::remove_dir_all(cluster.lab.run_directory(name)).expect("the agent made it");
}

fn back_up_data_directory(cluster: &Cluster) {
    let data = cluster.agents[DIRECTOR_1].data_directory();
    assert!(
        Command::new("cp")
            .arg("-a")
            .arg(&data)
            .arg(data.with_extension("image"))
            .status()
            .expect("cp")
            .success()
    );
}

fn restore_data_directory(cluster: &Cluster) {
    let data = cluster.agents[DIRECTOR_1].data_directory();
    std::fs::remove_dir_all(&data).expect("the directory exists");
    std::fs::rename(data.with_extension("image"), data).expect("the image exists");
}

/// Backs up the first director's data while it is the only voter, then commits revision 2 on both directors.
fn back_up_then_commit(cluster: &mut Cluster) {
    shut_down(cluster, DIRECTOR_2);
    shut_down(cluster, DIRECTOR_1);
    back_up_data_directory(cluster);
    cluster.start(DIRECTOR_1);
    cluster.start(DIRECTOR_2);
    commit_change(cluster);
}

fn commit_change(cluster: &Cluster) {
    cluster.converge_on_first_director();
    let _changed =
        cluster.ctl(DIRECTOR_1).run(&["vip", "set", "second", "vrrp.vrid=53"]).expect_success();
    cluster.converge_on_first_director();
}

/// Waits until `status` fails and prints `text`.
fn wait_for_status_error(cluster: &Cluster, name: &str, text: &str) {
    eventually(text, Duration::from_secs(30), || {
        let status = cluster.ctl(name).run(&["status"]);
        (status.code != 0 && (status.out + &status.err).contains(text)).then_some(())
    });
}

fn wait_until_serving(cluster: &Cluster, clients: &NewClients, name: &str) -> u64 {
    let status = cluster
        .wait_for_status(name, "it holds", |status| status.quorum && status.vips[0].holder == name);
    clients.wait_until_served_by(name);
    status.revision
}

fn assert_does_not_lead(cluster: &Cluster, name: &str) {
    timing::assert_no_faulty_answer_for(
        "it does not lead",
        Duration::from_secs(4),
        || cluster.ctl(name).status(),
        |status| Some(status.leader).filter(|leader| leader == name),
    );
}

fn force_removal(cluster: &Cluster, survivor: &str, removed_node: &str) {
    let _removed = cluster
        .ctl(survivor)
        .run(&["node", "remove", removed_node, "--force", "--yes"])
        .expect_success();
}

#[test]
fn sole_voter_leads_after_a_restart_but_needs_forced_peer_removal_after_a_reboot() {
    let (mut cluster, clients) = start_strict_pair();
    let allowed = cluster.ctl(DIRECTOR_1).run(&["node", "can-stop", DIRECTOR_2]);
    assert!(
        allowed.code == 0 && allowed.err.contains("if lvs-1 is rebooted meanwhile"),
        "{allowed:?}"
    );
    shut_down(&mut cluster, DIRECTOR_2);
    wait_for_status_error(&cluster, DIRECTOR_1, "if lvs-1 is rebooted meanwhile");
    cluster.kill(DIRECTOR_1);
    cluster.start(DIRECTOR_1);
    wait_until_serving(&cluster, &clients, DIRECTOR_1);

    shut_down(&mut cluster, DIRECTOR_1);
    cluster.start(DIRECTOR_1);
    wait_for_status_error(&cluster, DIRECTOR_1, "`lvsctl node down lvs-2` on lvs-1");
    assert_does_not_lead(&cluster, DIRECTOR_1);
    force_removal(&cluster, DIRECTOR_1, DIRECTOR_2);
    wait_until_serving(&cluster, &clients, DIRECTOR_1);
    shut_down(&mut cluster, DIRECTOR_1);
    cluster.start(DIRECTOR_1);
    wait_until_serving(&cluster, &clients, DIRECTOR_1);
}

#[test]
fn rebooted_sole_voter_serves_by_vrrp_fallback_while_its_peer_is_down() {
    let (mut cluster, clients) = start_strict_pair();
    shut_down(&mut cluster, DIRECTOR_2);
    let auto = cluster.document().to_yaml().replace("strict", "auto");
    let _applied = cluster.ctl(DIRECTOR_1).apply(&auto, &[]).expect_success();
    shut_down(&mut cluster, DIRECTOR_1);
    cluster.start(DIRECTOR_1);
    cluster.wait_for_status(DIRECTOR_1, "it holds", |status| {
        status.vips[0].authority == "vrrp-fallback"
    });
    clients.wait_until_served_by(DIRECTOR_1);
}

#[test]
fn restored_sole_voter_does_not_become_a_second_holder() {
    let (mut cluster, clients) = start_strict_pair();
    let _capture = cluster.lab.start_capture();
    back_up_then_commit(&mut cluster);
    // Do not simulate a reboot, so that a sole-voter record in `run_dir` would take effect if the promotion had not
    // removed it.
    cluster.stop(DIRECTOR_1);
    restore_data_directory(&cluster);
    cluster.block_spare_paths();
    cluster.lab.run_on_switch("ip link set eth1-lvs-1 down");
    cluster.start(DIRECTOR_1);
    assert_does_not_lead(&cluster, DIRECTOR_1);
    cluster.power_on(DIRECTOR_1);
    eventually("it rejoins", Duration::from_secs(60), || {
        cluster.agents.get_mut(DIRECTOR_1)?.restart_if_exited();
        cluster
            .ctl(DIRECTOR_2)
            .status()
            .filter(|status| status.nodes.iter().all(|it| it.raft == "voter" && it.revision == 2))
    });
    assert_eq!(wait_until_serving(&cluster, &clients, DIRECTOR_2), 2);
}

/// Restores the first director's backup, so that only the demoted second director has revision 2, and asserts that the
/// revision survives.
fn assert_revision_survives_restore(mut cluster: Cluster, clients: &NewClients) {
    let _capture = cluster.lab.start_capture();
    shut_down(&mut cluster, DIRECTOR_2);
    cluster.stop(DIRECTOR_1);
    restore_data_directory(&cluster);
    cluster.start(DIRECTOR_1);
    cluster.start(DIRECTOR_2);
    wait_for_status_error(
        &cluster,
        DIRECTOR_2,
        "the Raft log of lvs-1 is older than that of lvs-2",
    );
    assert_does_not_lead(&cluster, DIRECTOR_1);
    let refused = cluster.ctl(DIRECTOR_2).run(&["node", "remove", DIRECTOR_1, "--force", "--yes"]);
    assert!(refused.err.contains("still running"), "{refused:?}");
    cluster.stop(DIRECTOR_1);
    force_removal(&cluster, DIRECTOR_2, DIRECTOR_1);
    assert_eq!(wait_until_serving(&cluster, clients, DIRECTOR_2), 2);
}

#[test]
fn a_restored_sole_voter_does_not_overwrite_committed_revisions() {
    let (mut cluster, clients) = start_strict_pair();
    back_up_then_commit(&mut cluster);
    assert_revision_survives_restore(cluster, &clients);
}

#[test]
fn committed_revision_survives_when_sole_voter_is_restored_from_a_learner_backup() {
    let (mut cluster, clients) = start_strict_pair();
    shut_down(&mut cluster, DIRECTOR_1);
    back_up_data_directory(&cluster);
    cluster.start(DIRECTOR_1);
    commit_change(&cluster);
    assert_revision_survives_restore(cluster, &clients);
}

#[test]
fn non_voting_director_takes_over_when_dead_sole_voter_is_force_removed() {
    let (mut cluster, clients) = start_strict_pair();
    shut_down(&mut cluster, DIRECTOR_1);
    cluster.power_off(DIRECTOR_2);
    cluster.start(DIRECTOR_1);
    wait_for_status_error(&cluster, DIRECTOR_1, "`lvsctl node remove lvs-2 --force` on lvs-1");
    force_removal(&cluster, DIRECTOR_1, DIRECTOR_2);
    wait_until_serving(&cluster, &clients, DIRECTOR_1);
    cluster.power_on(DIRECTOR_2);
    cluster.agents[DIRECTOR_2].wipe_disk();
    cluster.join(DIRECTOR_2);
    cluster.converge_on_first_director();
}

#[test]
fn a_clean_stop_keeps_the_vip_up_with_slow_disks() {
    let (mut cluster, clients) = start_strict_pair();
    for name in [DIRECTOR_1, DIRECTOR_2] {
        cluster.delay_disk_syncs(name, Duration::from_millis(500));
    }
    cluster.stop(DIRECTOR_1);
    wait_until_serving(&cluster, &clients, DIRECTOR_2);
}
