//! A fault that harms no client does not disable the next failover, and no command approves an outage.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, GATEWAY, NewClients, Software, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::lab::Direction;
use lvsmesh_tests::{eventually, timing};

pub(super) const HOLDER: &str = LVS_1.0;
pub(super) const STANDBY: &str = LVS_2.0;

/// Starts a fleet whose directors track an application, and clients that the holder serves.
pub(super) fn start_serving_fleet(
    policy: &'static str,
    topology: Topology,
) -> (Cluster, NewClients) {
    let mut cluster = Cluster::new(Software::Lvsmesh(policy), timing::profile());
    DIRECTORS.iter().for_each(|name| cluster.set_tracked_app_health(name, true));
    cluster.boot(topology);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(HOLDER);
    (cluster, clients)
}

/// Asserts that the director `name` serves the VIP, and that no other node does for longer than a takeover takes.
pub(super) fn assert_vip_stays_on(clients: &NewClients, name: &str) {
    clients.wait_until_served_by(name);
    timing::assert_no_fault_for("the VIP stays", Duration::from_secs(5), || {
        clients.last_responder().filter(|by| by != name)
    });
    clients.wait_until_served_by(name);
}

pub(crate) fn wait_for_metric(cluster: &Cluster, name: &str, sample: &str) {
    let scrape = || {
        let (mut stream, mut response) =
            (TcpStream::connect("127.0.0.1:7402").ok()?, String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        stream.read_to_string(&mut response).ok().filter(|_| response.contains(sample))
    };
    eventually(sample, Duration::from_secs(20), || {
        cluster.lab.node(name).namespace.run_inside(scrape)
    });
}

#[test]
fn vip_fails_over_and_back_by_vrrp_alone_when_agent_ports_are_firewalled() {
    let (cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    let _capture = cluster.lab.start_capture();
    for name in DIRECTORS {
        cluster.drop_incoming(name, "meta l4proto { tcp, udp } th dport { 7400, 7401 }");
    }
    cluster.wait_for_output(
        STANDBY,
        "doctor --all",
        3,
        "its agent sends VRRP adverts, but its gRPC port",
    );
    cluster.wait_for_output(
        HOLDER,
        "doctor",
        3,
        "lvs-2 answers ping, but TCP 10.0.0.102:7400 is blocked",
    );
    cluster.set_tracked_app_health(HOLDER, false);
    clients.wait_until_served_by(STANDBY);
    cluster.set_tracked_app_health(HOLDER, true);
    assert_vip_stays_on(&clients, STANDBY);
    cluster.set_tracked_app_health(STANDBY, false);
    clients.wait_until_served_by(HOLDER);
}

#[test]
fn standby_with_frozen_disk_preempts_faulty_holder_and_gets_lease_once_disk_recovers() {
    let (mut cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    let _capture = cluster.lab.start_capture();
    cluster.delay_disk_syncs(STANDBY, Duration::from_secs(600));
    cluster.set_tracked_app_health(HOLDER, false);
    assert_vip_stays_on(&clients, STANDBY);
    cluster.clear_disk_delays();
    cluster.wait_for_status(HOLDER, "it has the lease", |it| {
        it.vips[0].holder == STANDBY && it.vips[0].authority == "lease"
    });
}

#[test]
fn a_standby_behind_a_closed_grpc_port_replaces_a_holder_that_is_cut_off() {
    let (cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    cluster.drop_incoming(STANDBY, "tcp dport 7400");
    cluster.wait_for_output(
        HOLDER,
        "doctor --all",
        3,
        "its agent sends lease datagrams, but its gRPC port",
    );
    cluster.lab.cut_off(HOLDER);
    assert_vip_stays_on(&clients, STANDBY);
}

#[test]
fn directors_that_cannot_reach_each_other_hand_over_through_the_witness() {
    let (cluster, clients) = start_serving_fleet("strict", Topology::WithWitness);
    let _capture = cluster.lab.start_capture();
    cluster.block_spare_paths();
    cluster.drop_incoming(HOLDER, "ip saddr 10.0.0.102");
    cluster.drop_incoming(STANDBY, "ip saddr 10.0.0.101");
    cluster.set_tracked_app_health(HOLDER, false);
    assert_vip_stays_on(&clients, STANDBY);
}

/// Without a gateway and a quorum, the director `faulty` loses all frames in one direction.
fn assert_survives_one_way_loss(faulty: &str, lost: Direction) {
    let (cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    cluster.lab.unplug(GATEWAY.0);
    cluster.block_spare_paths();
    cluster.lab.run_on_switch("ip link set br-eth1 down");
    assert_vip_stays_on(&clients, HOLDER);
    cluster.lab.cut_one_way(faulty, lost);
    assert_vip_stays_on(&clients, if faulty == HOLDER { STANDBY } else { HOLDER });
    let takeover = "holding the VIPs without a quorum";
    if faulty == HOLDER {
        cluster.agents[STANDBY].wait_for_log(takeover);
    } else {
        assert!(!cluster.agents[STANDBY].read_log().contains(takeover));
    }
}

#[test]
fn without_a_gateway_a_holder_that_cannot_receive_is_preempted() {
    assert_survives_one_way_loss(HOLDER, Direction::Inbound);
}

#[test]
fn without_a_gateway_a_holder_that_cannot_send_is_replaced() {
    assert_survives_one_way_loss(HOLDER, Direction::Outbound);
}

#[test]
fn without_a_gateway_a_standby_that_cannot_receive_does_not_take_over() {
    assert_survives_one_way_loss(STANDBY, Direction::Inbound);
}

#[test]
fn without_a_gateway_a_standby_that_cannot_send_does_not_take_over() {
    assert_survives_one_way_loss(STANDBY, Direction::Outbound);
}

#[test]
fn vip_moves_when_holder_has_no_default_route_in_any_routing_table() {
    let (cluster, clients) = start_serving_fleet("strict", Topology::WithWitness);
    let policy = "ip route add default via 192.168.3.1 table 9; ip route add 192.168.3.0/24 dev eth0 table 9";
    cluster.lab.run_on(
        STANDBY,
        &format!("{policy}; ip rule add from 192.168.3.0/24 table 9; ip route del default"),
    );
    assert_vip_stays_on(&clients, HOLDER);
    cluster.lab.run_on(HOLDER, "ip route del default");
    assert_vip_stays_on(&clients, STANDBY);
}

#[test]
fn a_failing_tracked_item_is_reported_everywhere_and_blocks_maintenance() {
    let (cluster, _clients) = start_serving_fleet("auto", Topology::Pair);
    wait_for_metric(&cluster, HOLDER, r#"lvsmesh_vip_verdict{vip="web",verdict="serving"} 1"#);
    cluster.set_tracked_app_health(STANDBY, false);
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 3, "the standby is not ready");
    cluster.wait_for_output(
        STANDBY,
        "node remove lvs-1 --yes",
        1,
        "removing lvs-1 would cause an outage",
    );
    cluster.wait_for_output(HOLDER, "doctor lvs-2", 3, "[tracking]");
    cluster.wait_for_output(HOLDER, "events -o json", 0, "tracking-failed");
    wait_for_metric(&cluster, STANDBY, r#"lvsmesh_track_failing{item="app"} 1"#);

    cluster.set_tracked_app_health(HOLDER, false);
    cluster.wait_for_output(STANDBY, "status", 3, "VIP group web may be down: on the holder");
    wait_for_metric(&cluster, HOLDER, r#"lvsmesh_vip_verdict{vip="web",verdict="unknown"} 1"#);
    DIRECTORS.iter().for_each(|name| cluster.set_tracked_app_health(name, true));
    cluster.wait_for_output(HOLDER, "events -o json", 0, "tracking-recovered");
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 0, "can be stopped");
}

#[test]
fn an_idle_standby_notices_its_frozen_disk() {
    let (mut cluster, clients) = start_serving_fleet("strict", Topology::WithWitness);
    assert_vip_stays_on(&clients, HOLDER);
    cluster.delay_disk_syncs(STANDBY, Duration::from_secs(600));
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 3, "no director would reach a majority");
}

#[test]
fn a_drained_director_holds_only_while_no_other_can_serve() {
    let (mut cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    let _capture = cluster.lab.start_capture();
    cluster.wait_for_output(HOLDER, "drain --director lvs-1 --wait", 0, "VIP group web, second");
    DIRECTORS.iter().rev().for_each(|name| cluster.stop(name));
    cluster.start(HOLDER);
    clients.wait_until_served_by(HOLDER);
    cluster.start(STANDBY);
    clients.wait_until_served_by(STANDBY);
    cluster.wait_for_output(HOLDER, "status", 0, "director lvs-1 is drained by ");
    cluster.wait_for_output(
        HOLDER,
        "status -o wide",
        0,
        "director lvs-1 ranks below lvs-2: it is drained",
    );
    cluster.wait_for_output(HOLDER, "failover --to lvs-1", 1, "it is drained");
    for (is_healthy, holder) in [(false, HOLDER), (true, STANDBY)] {
        cluster.set_tracked_app_health(STANDBY, is_healthy);
        clients.wait_until_served_by(holder);
    }
    cluster.wait_for_output(HOLDER, "undrain --director lvs-1", 0, "is back in service");
    cluster.converge_on_first_director();
}

#[test]
fn standby_of_a_pair_replaces_a_dead_holder_without_waiting_for_the_advert_timeout() {
    assert_pair_fails_over_before_the_advert_timeout(|cluster| cluster.power_off(HOLDER));
}

#[test]
fn standby_of_a_pair_replaces_a_holder_without_addresses_before_the_advert_timeout() {
    assert_pair_fails_over_before_the_advert_timeout(|cluster| {
        cluster.lab.run_on(HOLDER, "ip -4 address flush label eth*");
    });
}

fn assert_pair_fails_over_before_the_advert_timeout(inject_fault: impl FnOnce(&mut Cluster)) {
    let (mut cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    let slow = Document { advert_interval: "200s", ..cluster.document() }.to_yaml();
    let applied = cluster.ctl(HOLDER).apply(&slow, &[]).expect_success();
    assert!(!applied.contains("no_quorum"), "{applied}");
    assert_vip_stays_on(&clients, HOLDER);
    inject_fault(&mut cluster);
    clients.wait_until_served_by(STANDBY);
}
