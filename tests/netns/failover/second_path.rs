//! Voters reach each other on the service network while the management network is down. The capture fails a test on any
//! double answer.

use std::time::{Duration, Instant};

use lvsmesh_tests::cluster::{Cluster, NewClients, RS_2, Software, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{eventually, timing};

const HOLDER: &str = LVS_1.0;
const STANDBY: &str = LVS_2.0;
const WITNESS: &str = RS_1.0;
const TIMEOUT: Duration = Duration::from_secs(40);

fn new_cluster() -> Cluster {
    Cluster::new(Software::Lvsmesh("strict"), timing::profile())
}

fn serve(cluster: &Cluster) -> NewClients {
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(HOLDER);
    clients
}

fn start_with_spares() -> (Cluster, NewClients) {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.wait_for_spare_paths();
    let clients = serve(&cluster);
    (cluster, clients)
}

fn set_management(cluster: &Cluster, state: &str) {
    cluster.lab.run_on_switch(&format!("ip link set br-eth1 {state}"));
}

fn assert_accepts_a_change(cluster: &Cluster, name: &str) {
    cluster.wait_for_output(name, "token create", 0, "lvs-agent join");
}

/// A path counts only while the other one works, which a stall interrupts.
fn wait_for_paths_down(cluster: &Cluster, count: u64) {
    eventually("the metric counts the paths", TIMEOUT, || {
        cluster.metric(HOLDER, "lvsmesh_paths_down").filter(|it| *it == count)
    });
}

/// Cuts the management network, and asserts that the holder keeps its lease and that the fleet accepts a change.
fn assert_survives_an_outage(cluster: &Cluster, warning: &str) {
    let releases = || cluster.metric(HOLDER, "lvsmesh_lease_releases_total").expect("it runs");
    let before = releases();
    set_management(cluster, "down");
    cluster
        .wait_for_status(STANDBY, warning, |it| it.quorum && it.all_warnings().contains(warning));
    assert_accepts_a_change(cluster, STANDBY);
    assert_eq!(releases(), before);
}

#[test]
fn management_outage_is_survived_and_reported_until_it_ends() {
    let (cluster, clients) = start_with_spares();
    let (_capture, started_at) = (cluster.lab.start_capture(), Instant::now());
    let warning =
        "lvs-2 does not answer at 10.0.0.102, so the spare path to 192.168.3.102 is in use";
    assert_survives_an_outage(&cluster, warning);
    cluster.wait_for_output(STANDBY, "status", 3, warning);
    cluster.wait_for_output(HOLDER, "doctor", 3, "repair the network of 10.0.0.102");
    wait_for_paths_down(&cluster, 2);
    assert!(clients.downtime(started_at) < started_at.elapsed() / 2);

    set_management(&cluster, "up");
    cluster.wait_for_status(HOLDER, "the warnings end", |it| !it.all_warnings().contains("spare"));
    // gRPC must have left the service network.
    cluster.lab.cut_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
}

#[test]
fn voters_that_restart_during_an_outage_and_lose_their_addresses_find_each_other() {
    let (mut cluster, clients) = start_with_spares();
    let _capture = cluster.lab.start_capture();
    assert_survives_an_outage(&cluster, "is in use");
    for name in [WITNESS, STANDBY] {
        cluster.lab.run_on(name, "ip address flush dev eth1");
        cluster.kill(name);
        cluster.start(name);
    }
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 0, "");
    cluster.power_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
    assert_accepts_a_change(&cluster, STANDBY);
}

#[test]
fn holder_that_alone_loses_its_management_link_hands_over() {
    let (cluster, clients) = start_with_spares();
    let _capture = cluster.lab.start_capture();
    cluster.lab.run_on_switch("ip link set eth1-lvs-1 down");
    clients.wait_until_served_by(STANDBY);
    cluster.wait_for_output(
        HOLDER,
        "events",
        0,
        "reaches the other voters only through spare paths",
    );
}

#[test]
fn changed_spare_address_is_learnt() {
    let (cluster, _clients) = start_with_spares();
    cluster.lab.run_on(
        WITNESS,
        "ip address del 192.168.3.3/24 dev eth0; ip address add 192.168.3.33/24 dev eth0; ip address flush dev eth2",
    );
    for name in [HOLDER, STANDBY] {
        let cache = cluster.agents[name].data_directory().join("spares.json");
        eventually("the new address works", TIMEOUT, || {
            let text = std::fs::read_to_string(&cache).ok()?;
            text.contains(r#""192.168.3.33","has_worked":true"#).then_some(())
        });
    }
    assert_survives_an_outage(&cluster, "the spare path to 192.168.3.33 is in use");
}

#[test]
fn firewall_on_the_spare_is_a_note_until_the_spare_has_worked() {
    let mut cluster = new_cluster();
    cluster.block_spare_paths();
    cluster.boot(Topology::WithWitness);
    let note = "note: lvs-1: the spare path to lvs-2 at 192.168.3.102 has never worked";
    eventually("doctor has the note", TIMEOUT, || {
        cluster.ctl(HOLDER).run(&["doctor"]).out.contains(note).then_some(())
    });
    let report = cluster.ctl(HOLDER).run(&["doctor", "-o", "json"]).out;
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    assert!(!report["nodes"][0]["findings"].to_string().contains("spare"), "{report}");
    assert_eq!(cluster.metric(HOLDER, "lvsmesh_paths_down"), Some(0));

    for name in [HOLDER, STANDBY, WITNESS] {
        cluster.lab.run_on(name, "nft delete table ip spares");
    }
    eventually("the notes end", TIMEOUT, || {
        (!cluster.ctl(HOLDER).run(&["doctor", "--all"]).out.contains("spare")).then_some(())
    });
    cluster.drop_incoming(STANDBY, "ip daddr 192.168.3.102 udp dport 7401");
    let warning = "the spare path to lvs-2 at 192.168.3.102 has stopped working";
    cluster.wait_for_output(HOLDER, "doctor", 3, warning);
    wait_for_paths_down(&cluster, 1);
}

#[test]
fn node_that_listens_on_one_address_offers_and_uses_no_spare() {
    let (mut cluster, _clients) = start_with_spares();
    cluster.stop(WITNESS);
    cluster.agents[WITNESS].append_config("[listen]\nlease = '10.0.0.3:7401'\n");
    cluster.start(WITNESS);
    let cache = cluster.agents[HOLDER].data_directory().join("spares.json");
    eventually("the holder forgets the spare", TIMEOUT, || {
        (!std::fs::read_to_string(&cache).ok()?.contains("192.168.3.3")).then_some(())
    });
    assert_eq!(cluster.metric(WITNESS, "lvsmesh_paths_spares"), Some(0));
    assert_survives_an_outage(&cluster, "the spare path to 192.168.3.102 is in use");
}

#[test]
fn clone_at_the_spare_address_renews_no_lease() {
    let (mut cluster, clients) = start_with_spares();
    assert_survives_an_outage(&cluster, "is in use");
    cluster.power_off(WITNESS);
    cluster.lab.run_on(RS_2.0, "ip address add 192.168.3.3/24 dev eth0");
    cluster.lab.run_on(HOLDER, "ip neighbour flush all");
    cluster.start_clone(WITNESS, RS_2.0);
    timing::assert_no_fault_for("the clone uses no spare", Duration::from_secs(3), || {
        let count = cluster.metric(RS_2.0, "lvsmesh_paths_spares");
        count.filter(|it| *it > 0).map(|it| format!("it has {it}"))
    });
    cluster.power_off(STANDBY);
    eventually("the lease expires", TIMEOUT, || (!clients.recent_clients_served()).then_some(()));
    assert_eq!(cluster.metric(RS_2.0, "lvsmesh_lease_received_total"), Some(0));
}

#[test]
fn fleet_with_ipv6_addresses_survives_a_management_outage() {
    let mut cluster = new_cluster();
    cluster.use_ipv6_between_agents();
    cluster.boot(Topology::WithWitness);
    cluster.wait_for_spare_paths();
    let clients = serve(&cluster);
    assert_survives_an_outage(
        &cluster,
        "at fd00::102, so the spare path to 2001:db8::102 is in use",
    );
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 0, "");
    cluster.power_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
}
