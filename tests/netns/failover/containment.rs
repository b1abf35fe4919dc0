//! Other VRRP routers, address conflicts and exhausted resources do not take down a working VIP.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, RS_2, Topology};
use lvsmesh_tests::ctl::Status;
use lvsmesh_tests::disk::SmallDisk;
use lvsmesh_tests::document::{CLIENT, Document, VIP};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::probe_once;
use lvsmesh_tests::{link, timing};

use super::partial_faults::{
    HOLDER, STANDBY, assert_vip_stays_on, start_serving_fleet, wait_for_metric,
};

const OTHER_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 150);

fn apply(cluster: &Cluster, document: &Document) {
    let _applied = cluster.ctl(HOLDER).apply(&document.to_yaml(), &[]).expect_success();
}

#[test]
fn an_unrelated_router_with_the_same_vrid_is_only_a_warning() {
    let (mut cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    // keepalived restarts its timer at each advert that it rejects, so it must be faster than the fleet.
    let instance = Instance { priority: 250, ..Instance::backup(3, "0.2", &[OTHER_VIP.into()]) };
    let _neighbour = Keepalived::start(&cluster.lab, cluster.lab.node(RS_2.0), &[instance]);
    cluster.wait_for_output(HOLDER, "status", 3, "shares the VRID but none of the addresses");
    assert_vip_stays_on(&clients, HOLDER);
    cluster.power_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
}

fn assert_conflict_affects_one_address(attach: &'static str, topology: Topology) {
    let (mut cluster, clients) = start_serving_fleet("auto", topology);
    // Until the standby has heard an advert, its claim would be a first one, which yields to any host.
    assert_vip_stays_on(&clients, HOLDER);
    // The fleet has never served the address, so that host is no stranger.
    cluster.lab.run_on(RS_2.0, &format!("ip address add {OTHER_VIP}/32 dev eth0"));
    apply(
        &cluster,
        &Document { attach, addresses: format!("{VIP}, {OTHER_VIP}"), ..cluster.document() },
    );
    cluster.wait_for_status(HOLDER, "the holder leaves the address alone", |status| {
        status.all_warnings().contains("another host answers ARP or NDP")
    });
    cluster.wait_for_status(STANDBY, "the standby has the address", |status| {
        status.node(STANDBY).is_some_and(|node| node.converged && node.revision == status.revision)
    });
    cluster.power_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
    let warning = format!("another host answers ARP or NDP for {OTHER_VIP}");
    cluster.wait_for_status(STANDBY, &warning, |status| status.all_warnings().contains(&warning));
    assert!(!link::has_address(&cluster.lab.node(STANDBY).namespace, "eth0", OTHER_VIP));
    cluster.lab.run_on(RS_2.0, &format!("ip address del {OTHER_VIP}/32 dev eth0"));
    NewClients::start(cluster.lab.node(CLIENT.0), OTHER_VIP).wait_until_served_by(STANDBY);
}

#[test]
fn address_conflict_blocks_only_that_vip_when_holder_has_a_lease() {
    assert_conflict_affects_one_address("address", Topology::WithWitness);
}

#[test]
fn address_conflict_blocks_only_that_vip_when_holder_has_no_lease() {
    assert_conflict_affects_one_address("responder", Topology::Pair);
}

#[test]
fn a_kernel_without_ipv6_still_serves_ipv4() {
    let (cluster, clients) = start_serving_fleet("strict", Topology::WithWitness);
    let set_disable_ipv6 = |name: &str, value: u8| {
        cluster.lab.run_on(name, &format!("echo {value} >/proc/sys/net/ipv6/conf/lo/disable_ipv6"));
    };
    DIRECTORS.iter().for_each(|name| set_disable_ipv6(name, 1));
    apply(
        &cluster,
        &Document { addresses: format!("{VIP}, '2001:db8::100'"), ..cluster.document() },
    );
    cluster.wait_for_output(
        HOLDER,
        "status",
        3,
        "does not serve every address: vips/web: VIP 2001:db8::100 not on lo",
    );
    assert_vip_stays_on(&clients, HOLDER);
    set_disable_ipv6(STANDBY, 0);
    clients.wait_until_served_by(STANDBY);
}

#[test]
fn a_virtual_mac_survives_reflected_frames_and_strict_rp_filter() {
    let (mut cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    apply(
        &cluster,
        &Document { extra_vrrp_keys: ", virtual_mac: true".into(), ..cluster.document() },
    );
    cluster.converge_on_first_director();
    cluster.lab.run_on_switch(
        "bridge link | cut -d: -f2 | cut -d@ -f1 | xargs -n1 bridge link set hairpin on dev",
    );
    cluster.power_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
    cluster
        .lab
        .run_on(STANDBY, "for file in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 1 >$file; done");
    assert_vip_stays_on(&clients, STANDBY);
    assert!(!cluster.agents[STANDBY].read_log().contains("released the VIPs"));
}

#[test]
fn director_serves_when_run_directory_is_full_and_metrics_port_is_in_use() {
    let (mut cluster, clients) = start_serving_fleet("strict", Topology::WithWitness);
    cluster.stop(STANDBY);
    let directory = cluster.lab.run_directory(STANDBY);
    cluster.lab.run_on(STANDBY, &format!("find {} -mindepth 1 -delete", directory.display()));
    let run_filesystem = SmallDisk::mount_over(&directory, 64);
    run_filesystem.fill();
    let port_blocker = cluster
        .lab
        .node(STANDBY)
        .namespace
        .run_inside(|| TcpListener::bind("127.0.0.1:7402"))
        .expect("it is free");
    cluster.start(STANDBY);
    cluster.wait_for_output(HOLDER, "status", 3, "cannot listen on listen.metrics");
    cluster.power_off(HOLDER);
    assert_vip_stays_on(&clients, STANDBY);
    drop(port_blocker);
    wait_for_metric(&cluster, STANDBY, "lvsmesh_holding 1");
    let logged = cluster.agents[STANDBY].read_log();
    assert!(!logged.contains("ERROR"), "{logged}");
}

#[test]
fn a_holder_without_free_descriptors_keeps_serving() {
    let (mut cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    cluster.power_off(STANDBY);
    cluster.lab.run_on(
        HOLDER,
        &format!("prlimit --pid {} --nofile=20:", cluster.agents[HOLDER].process().pid()),
    );
    assert_vip_stays_on(&clients, HOLDER);
}

#[test]
fn a_slow_netlink_call_neither_stalls_the_lease_nor_expires_the_address() {
    let (cluster, clients) = start_serving_fleet("strict", Topology::WithWitness);
    apply(&cluster, &Document { attach: "address", ..cluster.document() });
    assert_vip_stays_on(&clients, HOLDER);
    let namespace = &cluster.lab.node(HOLDER).namespace;
    let _slow =
        cluster.agents[HOLDER].delay_system_calls("renewal", "sendto", Duration::from_secs(5));
    timing::assert_no_fault_for("the address stays", Duration::from_secs(7), || {
        (!link::has_address(namespace, "eth0", VIP)).then(|| "it is gone".to_owned())
    });
    clients.wait_until_served_by(HOLDER);
    // Only the renewal thread sets a lifetime of more than two seconds.
    cluster.lab.run_on(HOLDER, "ip address show dev eth0 | grep -Eq 'valid_lft ([3-9]|10)sec'");
}

#[test]
fn real_server_that_answers_for_the_vip_is_a_warning_and_does_not_block_a_takeover() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let warns = |status: &Status| {
        status.all_warnings().contains(&format!("(02:00:00:00:09:09) uses {VIP}"))
    };
    cluster.lab.run_on(
        RS_2.0,
        &format!("ip link set eth0 address 02:00:00:00:09:09; ip address add {VIP}/32 dev lo"),
    );
    cluster.wait_for_status(HOLDER, "the warning names the MAC address", warns);

    cluster.power_off(HOLDER);
    cluster.wait_for_status(STANDBY, "the standby holds", |status| {
        status.vips.iter().all(|vip| vip.holder == STANDBY) && warns(status)
    });
    cluster.lab.pin_neighbour(CLIENT.0, VIP, STANDBY);
    assert_eq!(probe_once(cluster.lab.node(CLIENT.0), VIP).as_deref(), Some(STANDBY));
    cluster.lab.run_on(RS_2.0, &format!("ip address del {VIP}/32 dev lo"));
    NewClients::start(cluster.lab.node(CLIENT.0), VIP).wait_until_served_by(STANDBY);
    cluster.wait_for_status(STANDBY, "the warning ends", |status| !warns(status));
}

#[test]
fn forgotten_address_on_the_standby_costs_only_that_address() {
    let (mut cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    apply(
        &cluster,
        &Document {
            attach: "address",
            addresses: format!("{VIP}, {OTHER_VIP}"),
            ..cluster.document()
        },
    );
    cluster.converge_on_first_director();
    cluster.lab.run_on(STANDBY, &format!("ip address add {OTHER_VIP}/24 dev eth0"));
    cluster.wait_for_status(HOLDER, "it warns", |status| {
        status.all_warnings().contains("will not serve that address")
    });
    cluster.power_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
    cluster.lab.run_on(STANDBY, &format!("ip address del {OTHER_VIP}/24 dev eth0"));
    NewClients::start(cluster.lab.node(CLIENT.0), OTHER_VIP).wait_until_served_by(STANDBY);
}

/// Linux removes IPv6 from an interface whose MTU is below 1280, so that the NDP socket cannot be opened.
#[test]
fn interface_without_ipv6_costs_only_the_ipv6_address() {
    let (mut cluster, clients) = start_serving_fleet("auto", Topology::Pair);
    let warning = "cannot answer NDP for fd00::100";
    DIRECTORS.iter().for_each(|name| cluster.lab.run_on(name, "ip link set eth0 mtu 1200"));
    apply(&cluster, &Document { addresses: format!("{VIP}, \"fd00::100\""), ..cluster.document() });
    cluster.wait_for_status(HOLDER, warning, |status| status.all_warnings().contains(warning));
    assert_vip_stays_on(&clients, HOLDER);
    cluster.stop(STANDBY);
    cluster.start(STANDBY);
    cluster.power_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
    cluster.lab.run_on(STANDBY, "ip link set eth0 mtu 1500");
    cluster.wait_for_status(STANDBY, "the warning ends", |status| {
        !status.all_warnings().contains(warning)
    });
}
