//! What `status`, `doctor` and `node can-stop` say about the loss of a node, and what clients get when it is stopped.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, NewClients};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{eventually, pace};

fn warns(cluster: &Cluster, lines: &[&str]) {
    let what = format!("status warns: {lines:?}");
    cluster.wait_for_status(LVS_1.0, &what, |status| {
        lines.iter().all(|line| status.all_warnings().contains(line))
    });
}

/// Asks, stops the node whatever the answer, and compares. `survivor`: who then serves.
fn agrees(cluster: &mut Cluster, node: &str, survivor: Option<&str>) {
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(LVS_1.0);
    let said = cluster.ctl(LVS_1.0).run(&["node", "can-stop", node]);
    assert_eq!(said.code, if survivor.is_some() { 0 } else { 3 }, "{said:?}");
    cluster.stop(node);
    match survivor {
        Some(survivor) => clients.wait_until_served_by(survivor),
        None => eventually("clients fail", Duration::from_secs(20), || {
            clients.served_by().is_none().then_some(())
        }),
    }
    pace::assert_no_fault_for("that lasts", Duration::from_secs(4), || {
        clients.served_by().filter(|by| Some(by.as_str()) != survivor)
    });
    if let Some(survivor) = survivor {
        clients.wait_until_served_by(survivor);
    }
}

#[test]
fn a_healthy_fleet_can_lose_any_node_and_then_no_second() {
    let mut cluster = Cluster::start_fleet("strict", true);
    let status = cluster.ctl(LVS_1.0).run(&["status"]).expect_success();
    assert!(!status.contains("would cause an outage"), "{status}");
    agrees(&mut cluster, RS_1.0, Some(LVS_1.0));
    warns(&cluster, &["a failure of lvs-1 or lvs-2 would cause an outage"]);
    agrees(&mut cluster, LVS_2.0, None);
}

#[test]
fn a_closed_lease_port_is_named_before_it_matters() {
    let mut cluster = Cluster::start_fleet("strict", true);
    cluster.drop_incoming(RS_1.0, "udp dport 7401");
    warns(&cluster, &["from lvs-1 do not reach rs-1 at UDP", "a failure of lvs-1 or lvs-2"]);
    assert_eq!(cluster.ctl(LVS_1.0).run(&["status"]).code, 0, "it is a warning");
    let doctor = cluster.ctl(LVS_1.0).run(&["doctor"]).out;
    assert!(doctor.contains("redundancy") && doctor.contains("do not reach rs-1"), "{doctor}");
    agrees(&mut cluster, LVS_2.0, None);
}

#[test]
fn followers_that_cannot_talk_need_their_leader() {
    let mut cluster = Cluster::start_fleet("strict", true);
    // The standby's management address.
    cluster.drop_incoming(RS_1.0, "ip saddr 10.0.0.102");
    warns(&cluster, &["lvs-2 cannot reach rs-1 at TCP", "a failure of lvs-1 would cause"]);
    let _standby = cluster.ctl(LVS_1.0).run(&["node", "can-stop", LVS_2.0]).expect_success();
    agrees(&mut cluster, LVS_1.0, None);
}

#[test]
fn a_strict_pair_survives_a_clean_stop_of_its_holder() {
    agrees(&mut Cluster::start_fleet("strict", false), LVS_1.0, Some(LVS_2.0));
}

#[test]
fn a_standby_names_the_programs_and_files_that_it_lacks() {
    let cluster = Cluster::start_fleet("strict", true);
    let rest = "pools: [{ name: db, real_servers: [{ address: 10.9.0.1, port: 1 }], check: { kind: command, command: replica } }]\n";
    let mut document = Document { pools_and_services: rest.into(), ..cluster.document() };
    document.extra_fleet_keys += ", notifications: { webhooks: [{ url_file: /etc/hook }] }";
    let _applied = cluster.ctl(LVS_1.0).apply(&document.to_yaml(), &[]).expect_success();
    warns(
        &cluster,
        &[
            "lvs-1: the health check of pool db cannot run",
            "lvs-2: not ready to take over: `checks.commands` in agent.toml has no `replica`",
            "lvs-2: not ready to take over: /etc/hook",
        ],
    );
}
