//! The copy of the holder's connections on the standbys, judged by what the clients receive.

mod faults;
mod load;
mod obstacles;
mod sctp;
mod trial;

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

use lvsmesh_tests::connections::Connections;
use lvsmesh_tests::copy_site::{A, ACK, B, HASHED_PORT, Shape, Site, TIMEOUT};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::eventually;
use nix::sys::signal::Signal;

/// The kernel holds a record back for up to 3 s.
const KERNEL_DELAY: Duration = Duration::from_millis(3500);

/// The standby is also a real server. Half of the clients connect while a server is drained, so that no hash finds
/// their servers afterwards. Each planned move follows its newest clients at once.
fn assert_year_breaks_nothing(shape: Shape) {
    let mut site = Site::start(shape);
    site.lvsctl(&format!("drain {}", RS_1.0));
    site.fleet.wait_until_converged();
    site.connect();
    site.lvsctl(&format!("undrain {} --wait", RS_1.0));
    site.wait_until_ready();

    for successor in [B, A] {
        site.connect();
        let warnings = site.move_to(successor);
        assert_eq!(warnings, "");
        site.assert_all_clients_keep_their_servers("a planned move");
    }

    // The clients are idle meanwhile, so only a copy of the table can tell the standby about them.
    for (standby, holder) in [(B, A), (A, B)] {
        site.reboot(standby);
        site.wait_until_holder_can_stop(holder);
        site.fleet.agent_mut(holder).stop_with(Signal::SIGTERM);
        site.wait_until_held_by(standby);
        site.fleet.agent_mut(holder).start();
    }
    site.assert_all_clients_keep_their_servers("a reboot of each director");

    site.wait_for_copy(B, "complete");
    site.connect();
    sleep(KERNEL_DELAY);
    site.fleet.kill(A);
    site.wait_until_held_by(B);
    site.assert_all_clients_keep_their_servers("a crash");
}

#[test]
fn direct_routing_with_a_standby_that_is_a_real_server_keeps_every_client() {
    assert_year_breaks_nothing(Shape::default());
}

fn nat() -> Shape {
    let service_keys = ", forwarding: nat, gateway: inside";
    let groups =
        ", { name: inside, addresses: [192.168.3.200], interface: eth0, vrrp: { vrid: 52 } }";
    Shape { service_keys, groups, has_dual_role: false, ..Shape::default() }
}

#[test]
fn nat_keeps_every_client() {
    assert_year_breaks_nothing(nat());
}

#[test]
fn standby_that_is_a_nat_real_server_serves_its_clients_and_announces_that_it_loses_them() {
    let own = LVS_2.1.octets()[3];
    let mut site = Site::start(Shape { has_dual_role: true, ..nat() });
    eventually("the status names the exception", Duration::from_secs(3), || {
        site.wait_for_copy(B, "complete").contains("the NAT connections to itself").then_some(())
    });
    // The exception follows the pool, long before the next periodic copy.
    for has_dual_role in [false, true] {
        site.apply(&Shape { has_dual_role, ..nat() }.document("", ""));
        eventually("the exception follows the pool", Duration::from_secs(3), || {
            (site.wait_for_copy(B, "complete").is_empty() != has_dual_role).then_some(())
        });
    }
    site.wait_until_ready();
    site.connect();
    sleep(KERNEL_DELAY);
    site.assert_all_clients_keep_their_servers("the standby has got their records");

    let warnings = site.move_to(B);
    assert!(warnings.contains("of service plain: they have not been copied"), "{warnings}");
    site.forget_clients(|_, server| server == own);
    site.assert_all_clients_keep_their_servers("its takeover");

    site.connect();
    assert_eq!(site.move_to(A), "");
    site.assert_all_clients_keep_their_servers("its handover");
}

#[test]
fn routed_group_is_served_by_both_directors_beside_the_copy_under_the_recommended_profile() {
    const ROUTED_VIP: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 10);
    let fleet_keys = ", ipvs: { sysctls: { profile: recommended } }";
    let mut site = Site::start(Shape { fleet_keys, has_dual_role: false, ..Shape::default() });
    let groups = ", { name: anycast, addresses: [198.51.100.10], attach: routed }";
    let service = format!("  - {{ name: routed, vip: anycast, port: {HASHED_PORT}, pool: web }}\n");
    site.apply(&Shape { groups, ..site.shape }.document("", &service));
    site.wait_for_copy(B, "complete");
    site.connect();

    let route_through = |site: &Site, director: Ipv4Addr| {
        site.fleet.lab.run_on(CLIENT.0, &format!("ip route replace {ROUTED_VIP} via {director}"));
    };
    route_through(&site, LVS_2.1);
    let mut routed =
        Connections::open(site.fleet.client(), (ROUTED_VIP, HASHED_PORT).into(), 10, TIMEOUT);
    let servers = routed.probe_servers();
    site.lvsctl("failover --vip web --to lvs-2");
    site.assert_all_clients_keep_their_servers("a planned move");
    route_through(&site, LVS_1.1);
    assert_eq!(routed.count_survivors(&servers), 10);
}

#[test]
fn tunnels_and_ipv6_keep_every_client_of_a_named_set_under_the_recommended_profile() {
    let mut site = Site::start(Shape {
        fleet_keys: ", no_quorum: auto, ipvs: { sysctls: { profile: recommended } }",
        group_keys: ", failover_set: web",
        service_keys: ", forwarding: tunnel",
        has_dual_role: false,
        is_ipv6: true,
        ..Shape::default()
    });
    site.connect();
    site.reboot(B);
    site.wait_for_copy(B, "complete");
    site.connect();
    for successor in [B, A] {
        site.move_to(successor);
        site.assert_all_clients_keep_their_servers("a planned move");
    }
}

#[test]
fn standby_that_is_a_real_server_counts_the_copied_connections() {
    let mut site = Site::start(Shape::default());
    site.connect();
    site.move_to(B);
    let waited = site.fleet.ctl.run(&["drain", RS_1.0, "--wait", "--deadline", "2s"]);
    assert!(waited.err.contains("connections remain"), "{}", waited.err);
    let active = |director| {
        let script = "ipvsadm -Ln | awk '$1 == \"->\" { sum += $5 } END { print sum }'";
        site.shell(director, script)
    };
    assert_eq!(active(LVS_2.0), format!("{}\n", site.tcp_client_count()));
    assert_eq!(active(LVS_1.0), active(LVS_2.0));

    let merged: serde_json::Value =
        serde_json::from_str(&site.lvsctl("ipvs list --all -o json")).unwrap();
    let services = merged["merged"]["services"].as_array().unwrap();
    let servers = services.iter().flat_map(|it| it["destinations"].as_array().unwrap());
    let total: u64 = servers.map(|it| it["active"].as_u64().unwrap()).sum();
    assert_eq!(total, site.tcp_client_count() as u64, "each connection counts once");
}

#[test]
fn stray_packets_make_entries_only_around_a_takeover() {
    let mut site = Site::start(Shape::default());
    let accepts_stray_packets = |site: &Site, holder: &str, client: u32| {
        site.send_segments((VIP, HASHED_PORT), client..client + 1, &[ACK]);
        site.established_clients(holder).contains(&client)
    };
    assert!(!accepts_stray_packets(&site, A, 1), "the first claim is no takeover");
    assert_eq!(site.shell(B, "cat /proc/sys/net/ipv4/vs/sloppy_tcp"), "1\n");

    site.move_to(B);
    assert!(accepts_stray_packets(&site, B, 2));
    eventually("the time after a planned move ends", TIMEOUT, || {
        let sysctls = site.shell(B, "cd /proc/sys/net/ipv4/vs; cat sloppy_tcp schedule_icmp");
        (sysctls == "0\n0\n").then_some(())
    });
    assert!(!accepts_stray_packets(&site, B, 3));

    site.fleet.kill(B);
    site.wait_until_held_by(A);
    site.fleet.agent_mut(B).start();
    site.wait_for_copy(B, "complete");
    site.move_to(B);
    sleep(Duration::from_secs(13));
    assert!(accepts_stray_packets(&site, B, 4), "the time after a crash passes to the successor");
}
