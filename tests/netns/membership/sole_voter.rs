//! A `strict` pair through clean stops, reboots and restored disks. The capture fails a test on any double answer.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, NewClients, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::{eventually, timing};

const D1: &str = LVS_1.0;
const D2: &str = LVS_2.0;

fn start_strict_pair() -> (Cluster, NewClients) {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(D1);
    (cluster, clients)
}

/// Stops the agent cleanly and removes `run_dir`, as a reboot does.
fn shut_down(cluster: &mut Cluster, name: &str) {
    cluster.stop(name);
    std::fs::remove_dir_all(cluster.lab.run_directory(name)).expect("the agent made it");
}

fn take_image(cluster: &Cluster) {
    let data = cluster.agents[D1].data_directory();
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

fn restore_image(cluster: &Cluster) {
    let data = cluster.agents[D1].data_directory();
    std::fs::remove_dir_all(&data).expect("the directory exists");
    std::fs::rename(data.with_extension("image"), data).expect("the image exists");
}

/// Takes an image of the first director as the only voter, then commits revision 2 on both.
fn take_image_then_commit(cluster: &mut Cluster) {
    shut_down(cluster, D2);
    shut_down(cluster, D1);
    take_image(cluster);
    cluster.start(D1);
    cluster.start(D2);
    commit_change(cluster);
}

fn commit_change(cluster: &Cluster) {
    cluster.converge_on_first_director();
    let _changed = cluster.ctl(D1).run(&["vip", "set", "second", "vrrp.vrid=53"]).expect_success();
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
    timing::assert_no_fault_for("it does not lead", Duration::from_secs(4), || {
        cluster.ctl(name).status().map(|status| status.leader).filter(|leader| leader == name)
    });
}

fn force_removal(cluster: &Cluster, survivor: &str, removed_node: &str) {
    let _removed = cluster
        .ctl(survivor)
        .run(&["node", "remove", removed_node, "--force", "--yes"])
        .expect_success();
}

#[test]
fn a_survivor_leads_after_a_restart_but_after_a_reboot_only_on_an_admins_command() {
    let (mut cluster, clients) = start_strict_pair();
    let allowed = cluster.ctl(D1).run(&["node", "can-stop", D2]);
    assert!(
        allowed.code == 0 && allowed.err.contains("if lvs-1 is rebooted or upgraded"),
        "{allowed:?}"
    );
    shut_down(&mut cluster, D2);
    wait_for_status_error(&cluster, D1, "if lvs-1 is rebooted or upgraded");
    cluster.kill(D1);
    cluster.start(D1);
    wait_until_serving(&cluster, &clients, D1);

    shut_down(&mut cluster, D1);
    cluster.start(D1);
    wait_for_status_error(&cluster, D1, "`lvsctl node remove lvs-2 --force` on lvs-1");
    assert_does_not_lead(&cluster, D1);
    force_removal(&cluster, D1, D2);
    wait_until_serving(&cluster, &clients, D1);
    shut_down(&mut cluster, D1);
    cluster.start(D1);
    wait_until_serving(&cluster, &clients, D1);
}

#[test]
fn rebooted_sole_voter_serves_by_fallback_without_peer_consent() {
    let (mut cluster, clients) = start_strict_pair();
    shut_down(&mut cluster, D2);
    let auto = cluster.document().to_yaml().replace("strict", "auto");
    let _applied = cluster.ctl(D1).apply(&auto, &[]).expect_success();
    shut_down(&mut cluster, D1);
    cluster.start(D1);
    cluster.wait_for_status(D1, "it holds", |status| status.vips[0].authority == "vrrp-fallback");
    clients.wait_until_served_by(D1);
}

#[test]
fn restored_sole_voter_does_not_become_a_second_holder() {
    let (mut cluster, clients) = start_strict_pair();
    let _capture = cluster.lab.capture();
    take_image_then_commit(&mut cluster);
    // Do not simulate a reboot, so that a sole-voter record in `run_dir` would take effect if the promotion had not
    // removed it.
    cluster.stop(D1);
    restore_image(&cluster);
    cluster.lab.run_on_switch("ip link set eth1-lvs-1 down");
    cluster.start(D1);
    assert_does_not_lead(&cluster, D1);
    cluster.power_on(D1);
    eventually("it rejoins", Duration::from_secs(60), || {
        cluster.agents.get_mut(D1)?.restart_if_exited();
        cluster
            .ctl(D2)
            .status()
            .filter(|status| status.nodes.iter().all(|it| it.raft == "voter" && it.revision == 2))
    });
    assert_eq!(wait_until_serving(&cluster, &clients, D2), 2);
}

/// Restores the first director's image, so that only the demoted second director has revision 2, and asserts that the
/// revision survives.
fn assert_revision_survives_restore(mut cluster: Cluster, clients: &NewClients) {
    let _capture = cluster.lab.capture();
    shut_down(&mut cluster, D2);
    cluster.stop(D1);
    restore_image(&cluster);
    cluster.start(D1);
    cluster.start(D2);
    wait_for_status_error(&cluster, D2, "the Raft log of lvs-1 is older than that of lvs-2");
    assert_does_not_lead(&cluster, D1);
    let refused = cluster.ctl(D2).run(&["node", "remove", D1, "--force", "--yes"]);
    assert!(refused.err.contains("still running"), "{refused:?}");
    cluster.stop(D1);
    force_removal(&cluster, D2, D1);
    assert_eq!(wait_until_serving(&cluster, clients, D2), 2);
}

#[test]
fn a_restored_sole_voter_does_not_overwrite_committed_revisions() {
    let (mut cluster, clients) = start_strict_pair();
    take_image_then_commit(&mut cluster);
    assert_revision_survives_restore(cluster, &clients);
}

#[test]
fn status_names_a_survivor_that_was_restored_as_a_learner() {
    let (mut cluster, clients) = start_strict_pair();
    shut_down(&mut cluster, D1);
    take_image(&cluster);
    cluster.start(D1);
    commit_change(&cluster);
    assert_revision_survives_restore(cluster, &clients);
}

#[test]
fn a_demoted_director_replaces_the_dead_survivor() {
    let (mut cluster, clients) = start_strict_pair();
    shut_down(&mut cluster, D1);
    cluster.power_off(D2);
    cluster.start(D1);
    wait_for_status_error(&cluster, D1, "`lvsctl node remove lvs-2 --force` on lvs-1");
    force_removal(&cluster, D1, D2);
    wait_until_serving(&cluster, &clients, D1);
    cluster.power_on(D2);
    cluster.agents[D2].wipe_disk();
    cluster.join(D2);
    cluster.converge_on_first_director();
}

#[test]
fn a_clean_stop_keeps_the_vip_up_with_slow_disks() {
    let (mut cluster, clients) = start_strict_pair();
    for name in [D1, D2] {
        cluster.slow_disk(name, Duration::from_millis(500));
    }
    cluster.stop(D1);
    wait_until_serving(&cluster, &clients, D2);
}
