//! A director of an `auto` pair is removed while it is off, and later boots with its disk.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, NewClients, Software, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::{eventually, timing};

const SURVIVOR: &str = LVS_1.0;
const REMOVED: &str = LVS_2.0;

fn shut_down(cluster: &mut Cluster, name: &str) {
    cluster.stop(name);
    std::fs::remove_dir_all(cluster.lab.run_directory(name)).expect("the agent made it");
}

fn remove_second_director(cluster: &mut Cluster) {
    shut_down(cluster, REMOVED);
    cluster.wait_for_output(SURVIVOR, "node remove lvs-2 --force --yes", 0, "was removed");
}

#[test]
fn removed_director_claims_nothing_after_a_reboot_until_the_fleet_is_recovered_from_it() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let fleet = cluster.wait_for_status(SURVIVOR, "it answers", |_| true).fleet;
    remove_second_director(&mut cluster);
    cluster.start(REMOVED);
    let record = cluster.agents[REMOVED].data_directory().join("removed.json");
    eventually("the removal is stored", Duration::from_secs(30), || record.exists().then_some(()));
    shut_down(&mut cluster, REMOVED);
    shut_down(&mut cluster, SURVIVOR);

    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    cluster.start(REMOVED);
    cluster.wait_for_status(REMOVED, "it remembers", |status| {
        status.all_warnings().contains("lvs-2 is not a fleet member (removed)")
    });
    timing::assert_no_fault_for("nobody answers", Duration::from_secs(8), || {
        clients.last_responder()
    });

    cluster.stop(REMOVED);
    let findings = cluster.agents[REMOVED].run_subcommand(&["doctor"]).stdout;
    assert!(String::from_utf8_lossy(&findings).contains("was removed from fleet"));
    let recover = ["recover", "force-new-fleet", "--fleet", &fleet, "--survivor", REMOVED];
    cluster.agents[REMOVED].run_subcommand_ok(&recover);
    assert!(!record.exists());
    cluster.start(REMOVED);
    clients.wait_until_served_by(REMOVED);
}

#[test]
fn removed_director_that_missed_a_ca_rotation_is_named_on_both_sides() {
    let mut cluster = Cluster::allowing_double_answers(Software::Lvsmesh("auto"), "relaxed");
    cluster.boot(Topology::Pair);
    remove_second_director(&mut cluster);
    let _rotated = cluster.ctl(SURVIVOR).run(&["ca", "rotate", "--yes", "--wait"]).expect_success();
    shut_down(&mut cluster, SURVIVOR);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    cluster.start(REMOVED);
    clients.wait_until_served_by(REMOVED);

    cluster.start(SURVIVOR);
    cluster.wait_for_status(SURVIVOR, "it names the machine", |status| {
        status.all_warnings().contains("former member lvs-2")
    });
    cluster.wait_for_output(SURVIVOR, "doctor", 3, "former member lvs-2");
    let screen = eventually("it doubts its membership", Duration::from_secs(30), || {
        let screen = cluster.ctl(REMOVED).run(&["status", "-o", "wide"]).out;
        screen.contains("lvs-2 may have been removed").then_some(screen)
    });
    assert!(!screen.replace("leave on lvs-2", "").contains("lvs-agent leave"), "{screen}");
    assert!(!cluster.agents[REMOVED].data_directory().join("removed.json").exists());

    cluster.stop(REMOVED);
    clients.wait_until_served_by(SURVIVOR);
}

#[test]
fn director_that_reaches_nobody_says_that_it_may_have_been_removed() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    remove_second_director(&mut cluster);
    shut_down(&mut cluster, SURVIVOR);
    cluster.start(REMOVED);
    eventually("it doubts its membership", Duration::from_secs(90), || {
        std::thread::sleep(Duration::from_secs(5));
        cluster.ctl(REMOVED).run(&["status"]).out.contains("may have been removed").then_some(())
    });
}
