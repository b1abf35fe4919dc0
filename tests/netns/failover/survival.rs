//! `status`, `doctor` and `node can-stop` predict correctly whether the loss of a node causes an outage.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, NewClients, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{eventually, timing};

fn wait_for_warnings(cluster: &Cluster, lines: &[&str]) {
    let description = format!("status warns: {lines:?}");
    cluster.wait_for_status(LVS_1.0, &description, |status| {
        lines.iter().all(|line| status.all_warnings().contains(line))
    });
}

/// Runs `node can-stop`, stops the node regardless, and asserts that the prediction was correct. `survivor` is the
/// director that must then serve, or `None` for an outage.
fn assert_can_stop_is_accurate(cluster: &mut Cluster, node: &str, survivor: Option<&str>) {
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(LVS_1.0);
    if survivor.is_some() {
        // A standby that has just started has no evidence yet.
        cluster.wait_for_output(LVS_1.0, &format!("node can-stop {node}"), 0, "can be stopped");
    }
    let prediction = cluster.ctl(LVS_1.0).run(&["node", "can-stop", node]);
    assert_eq!(prediction.code, if survivor.is_some() { 0 } else { 3 }, "{prediction:?}");
    cluster.stop(node);
    match survivor {
        Some(survivor) => clients.wait_until_served_by(survivor),
        None => eventually("clients fail", Duration::from_secs(20), || {
            clients.last_responder().is_none().then_some(())
        }),
    }
    timing::assert_no_fault_for("that lasts", Duration::from_secs(4), || {
        clients.last_responder().filter(|by| Some(by.as_str()) != survivor)
    });
    if let Some(survivor) = survivor {
        clients.wait_until_served_by(survivor);
    }
}

#[test]
fn healthy_fleet_tolerates_one_lost_node_but_not_two() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.wait_for_output(LVS_1.0, "status", 0, "SERVING");
    let status = cluster.ctl(LVS_1.0).run(&["status"]).expect_success();
    assert!(!status.contains("would cause an outage"), "{status}");
    assert_can_stop_is_accurate(&mut cluster, RS_1.0, Some(LVS_1.0));
    wait_for_warnings(&cluster, &["a failure of lvs-1 or lvs-2 would cause an outage"]);
    assert_can_stop_is_accurate(&mut cluster, LVS_2.0, None);
}

#[test]
fn blocked_lease_port_is_reported_before_it_causes_an_outage() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.drop_incoming(RS_1.0, "udp dport 7401");
    wait_for_warnings(
        &cluster,
        &["from lvs-1 do not reach rs-1 at UDP", "a failure of lvs-1 or lvs-2"],
    );
    assert_eq!(cluster.ctl(LVS_1.0).run(&["status"]).code, 3, "the fleet is degraded");
    let doctor = cluster.ctl(LVS_1.0).run(&["doctor"]).out;
    assert!(doctor.contains("redundancy") && doctor.contains("do not reach rs-1"), "{doctor}");
    assert_can_stop_is_accurate(&mut cluster, LVS_2.0, None);
}

#[test]
fn leader_cannot_be_stopped_if_followers_cannot_reach_each_other() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.block_spare_paths();
    // The standby's management address.
    cluster.drop_incoming(RS_1.0, "ip saddr 10.0.0.102");
    wait_for_warnings(
        &cluster,
        &["lvs-2 cannot reach rs-1 at TCP", "a failure of lvs-1 would cause"],
    );
    let _standby = cluster.ctl(LVS_1.0).run(&["node", "can-stop", LVS_2.0]).expect_success();
    assert_can_stop_is_accurate(&mut cluster, LVS_1.0, None);
}

#[test]
fn a_strict_pair_survives_a_clean_stop_of_its_holder() {
    assert_can_stop_is_accurate(
        &mut Cluster::start_fleet("strict", Topology::Pair),
        LVS_1.0,
        Some(LVS_2.0),
    );
}

#[test]
fn standby_reports_missing_check_commands_and_files() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let rest = "pools: [{ name: db, real_servers: [{ address: 10.9.0.1, port: 1 }], check: { kind: command, command: replica } }]\n";
    let mut document = Document { pools_and_services: rest.into(), ..cluster.document() };
    document.extra_fleet_keys += ", notifications: { webhooks: [{ url_file: /etc/hook }] }";
    let _applied = cluster.ctl(LVS_1.0).apply(&document.to_yaml(), &[]).expect_success();
    wait_for_warnings(
        &cluster,
        &[
            "lvs-1: the health check of pool db cannot run",
            "lvs-2: not ready to take over: `checks.commands` in agent.toml has no `replica`",
            "lvs-2: not ready to take over: /etc/hook",
        ],
    );
}
