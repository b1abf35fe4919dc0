//! Traffic through routed VIP groups behind a real router. `netns/routed.rs` tests only the announcements.

mod accidents;
mod connection_counts;
mod hashing;

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use lvsmesh_tests::connections::Connections;
use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::routed::Daemon::{Bird, Bird3, Frr, Frr10};
use lvsmesh_tests::routed::{
    CLIENT, LONG_RESPONSE_LEN, Network, ROUTER, RoutedFleet, SERVICE, VIP, VIP6, document,
    real_server,
};
use lvsmesh_tests::{Lab, eventually, scaled};
use socket2::{Domain, Socket, Type};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts three directors with BIRD, and `real_servers` real servers.
fn start_routed_fleet(real_servers: u8, extra_config: &str) -> RoutedFleet {
    Lab::require_ipvs();
    RoutedFleet::start(Network::start(&[Bird; 3], real_servers), extra_config)
}

/// Returns real servers 1 to `count`, each with weight 1.
fn equal_weights(count: u8) -> impl Iterator<Item = (u8, u32)> {
    (1..=count).map(|number| (number, 1))
}

/// Opens `count` connections and asserts that all work. Also returns the real server of each.
fn open_connections(fleet: &RoutedFleet, count: usize) -> (Connections, Vec<Option<u8>>) {
    let mut connections = fleet.network.open_connections(count);
    let servers = connections.probe_servers();
    assert!(servers.iter().all(Option::is_some), "{servers:?}");
    (connections, servers)
}

/// Runs lvsctl, asserts that it succeeds, and returns its output.
fn lvsctl(fleet: &RoutedFleet, command: &str) -> String {
    fleet.ctl.run(&command.split(' ').collect::<Vec<_>>()).expect_success()
}

/// Waits until each of `directors` has `weight` for real server `number`.
fn wait_for_weight(fleet: &RoutedFleet, directors: &[&str], number: u8, weight: u32) {
    let line = format!("-r {}:80 -g -w {weight}\n", real_server(number).1);
    eventually(&format!("{directors:?} have {line}"), TIMEOUT, || {
        directors
            .iter()
            .all(|name| fleet.network.shell_output(name, "ipvsadm -Sn").contains(&line))
            .then_some(())
    });
}

const ALL_DIRECTORS: [&str; 3] = ["lvs-1", "lvs-2", "lvs-3"];

#[test]
fn six_directors_carry_ipv4_and_ipv6_with_bird_and_frr() {
    Lab::require_ipvs();
    let fleet = RoutedFleet::start(Network::start(&[Bird, Frr, Bird, Frr10, Bird3, Frr10], 1), "");
    // Create the interfaces in an order that the agent does not use.
    fleet
        .network
        .lab
        .run_on("lvs-6", "for it in quiet spare ready; do ip link add lvs-$it type dummy; done");
    let (_, address) = real_server(1);
    let dual_stack_document = document("", "", "", equal_weights(1))
        .replace(&format!("addresses: [{VIP}], "), "")
        .replace(
            "real_servers: [",
            &format!("real_servers: [{{ address: '{}', port: 80 }}, ", ipv6_address(address)),
        );
    fleet.apply(&dual_stack_document);
    let status = fleet.wait_for_director_states(&["ready"; 6]);
    assert_eq!(status["nodes"][5]["raft"], "learner");
    for vip in [std::net::IpAddr::from(VIP), VIP6.into()] {
        eventually("there are six next hops", TIMEOUT, || {
            (fleet.network.next_hops(vip).len() == 6).then_some(())
        });
        let mut connections = Connections::open(
            fleet.network.client(),
            SocketAddr::new(vip, 80),
            120,
            scaled(Duration::from_secs(3)),
        );
        assert!(connections.probe_servers().iter().all(Option::is_some));
        for name in fleet.network.director_names() {
            eventually(&format!("{name} has forwarded for {vip}"), TIMEOUT, || {
                (fleet.network.forwarded_packets(&name, vip) > 0).then_some(())
            });
        }
    }
}

#[test]
fn large_responses_cross_a_link_with_a_small_mtu() {
    let fleet = start_routed_fleet(7, "");
    fleet.apply(&document("", "", "", equal_weights(6)));
    fleet.wait_until_ready();
    // rs-7 acts as a second router with a small MTU towards the clients. All its ICMP errors go through one director.
    let (lab, (edge, address)) = (&fleet.network.lab, real_server(7));
    lab.add_network("far0", [10, 9, 0]);
    for (name, _) in (1..=6).map(real_server) {
        lab.run_on(&name, &format!("ip link del far0; ip route add 10.9.0.0/24 via {address}"));
    }
    lab.run_on(&edge, &format!("ip address del {VIP}/32 dev lo; ip link set far0 mtu 1200; echo 1 >/proc/sys/net/ipv4/ip_forward; ip route add {VIP} via {}", ROUTER.1));
    lab.run_on(CLIENT.0, &format!("for it in $(seq 101 190); do echo address add 10.9.0.$it/24 dev far0; done | ip -batch -; ip route replace {VIP} via 10.9.0.27"));
    // Each client needs its own address, because a real server caches the path MTU by address.
    let request_large_response = |last_octet: u8| -> std::io::Result<u8> {
        let mut socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::new(10, 9, 0, last_octet), 0)).into())?;
        socket.set_read_timeout(Some(scaled(Duration::from_secs(1))))?;
        socket.connect_timeout(&SERVICE.into(), scaled(Duration::from_secs(1)))?;
        socket.write_all(b"L")?;
        let mut response = [0; LONG_RESPONSE_LEN];
        socket.read_exact(&mut response)?;
        Ok(response[0])
    };
    let servers =
        fleet.network.client().namespace.run_inside(|| {
            (101..=190).map(request_large_response).collect::<Result<BTreeSet<_>, _>>()
        });
    assert_eq!(servers.expect("90 of 90 long answers arrive").len(), 6);
    assert!(
        fleet.network.shell_output("rs-1", "ip route show cache").contains("mtu 1200"),
        "the link was not narrow"
    );
}

#[test]
fn held_and_routed_groups_coexist_on_dual_role_directors() {
    Lab::require_ipvs();
    let mut fleet = RoutedFleet::start_with_roles(
        Network::start(&[Bird; 3], 2),
        "",
        &["director", "realserver"],
    );
    let held = SocketAddr::from(([192, 168, 3, 100], 80));
    for name in ALL_DIRECTORS {
        lvsmesh_tests::connections::start_tcp_echo(fleet.network.lab.node(name), 80);
    }
    let mixed_document = document("", "", "", equal_weights(2)).replace(
        "pools:\n",
        "- { name: held, addresses: [192.168.3.100], interface: eth0, vrrp: { vrid: 51 } }\npools:\n\
         - { name: own, check: none, real_servers: [{ address: 192.168.3.11, port: 80 }, { address: 192.168.3.12, port: 80 }, { address: 192.168.3.13, port: 80 }] }\n",
    ) + "- { name: held, vip: held, port: 80, pool: own }\n";
    let is_routed = |line: &&str| line.contains("name: web,") || line.contains("vip: web,");
    fleet.apply(
        &mixed_document.lines().filter(|line| !is_routed(line)).collect::<Vec<_>>().join("\n"),
    );
    for name in ALL_DIRECTORS {
        let output = fleet
            .network
            .shell_output(name, "ip -o link; grep -H . /proc/sys/net/ipv4/vs/schedule_icmp");
        assert!(
            !output.contains("lvs-quiet") && output.contains("schedule_icmp:0"),
            "without a routed group: {output}"
        );
    }
    let _output = fleet.ctl.apply(&mixed_document, &["--wait"]).expect_success();
    fleet.wait_until_ready();
    let wait_until_held_vip_serves = |fleet: &RoutedFleet| {
        let connect = || std::net::TcpStream::connect_timeout(&held, Duration::from_secs(2)).ok();
        eventually("the held VIP is served", TIMEOUT, || {
            fleet.network.client().namespace.run_inside(connect)
        });
    };
    wait_until_held_vip_serves(&fleet);
    let (mut connections, servers) = open_connections(&fleet, 60);

    let updates = fleet.network.router.route_update_count();
    lvsctl(&fleet, "failover --to lvs-2");
    wait_until_held_vip_serves(&fleet);
    assert_eq!(
        fleet.network.router.route_update_count(),
        updates,
        "a failover leaves routed groups alone"
    );

    // The guard removes the holder's table, but not the routed services in it.
    fleet.agent(2).stop_with(nix::sys::signal::Signal::SIGKILL);
    eventually("the guard has cleaned up", TIMEOUT, || {
        (!fleet.network.shell_output("lvs-2", "ipvsadm -Sn").contains("192.168.3.100"))
            .then_some(())
    });
    assert!(fleet.network.shell_output("lvs-2", "ipvsadm -Sn").contains(&VIP.to_string()));
    assert_eq!(connections.count_survivors(&servers), 60);
    wait_until_held_vip_serves(&fleet);
}

#[test]
fn ipv6_vip_with_only_ipv4_servers_is_reported_when_connection_sync_is_enabled() {
    let fleet = start_routed_fleet(1, "");
    let tunnel_document = |keys: &str| {
        document(keys, ", routed: { warm_up: 1s }", "", equal_weights(1))
            .replace(&format!("addresses: [{VIP}], "), "forwarding: tunnel, ")
    };
    let has_warning = |run: CtlOutput| {
        (run.out + &run.err).contains(&format!("{VIP6} has no real server of its address family"))
    };
    assert!(!has_warning(fleet.ctl.apply(&tunnel_document(""), &["--dry-run"])));
    assert!(has_warning(
        fleet.ctl.apply(&tunnel_document(", ipvs: { sync: { interface: eth0, id: 1 } }"), &[])
    ));
    for command in [&["status"][..], &["doctor", "lvs-1"], &["probe", "http"]] {
        eventually(command[0], TIMEOUT, || has_warning(fleet.ctl.run(command)).then_some(()));
    }
}
