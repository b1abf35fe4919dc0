//! Connections that the router moves to another director reach the same real server.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lvsmesh_tests::routed::{CLIENT, RoutedFleet, SERVICE, VIP, director, document, real_server};
use lvsmesh_tests::{eventually, scaled, timing};

use super::{
    ALL_DIRECTORS, TIMEOUT, equal_weights, lvsctl, open_connections, start_routed_fleet,
    wait_for_weight,
};

/// Starts three ready directors whose real server order differs from that of a freshly built table.
fn fleet_with_reordered_servers() -> RoutedFleet {
    let fleet = start_routed_fleet(20, "");
    let weighted = |count| (1..=count).map(|number| (number, 10 + u32::from(number) * 7 % 31));
    fleet.apply(&document("", "", "", weighted(20).skip(8)));
    fleet.apply(&document("", "", "", weighted(20)));
    lvsctl(&fleet, &format!("drain {}", real_server(5).1));
    wait_for_weight(&fleet, &ALL_DIRECTORS, 5, 0);
    fleet.wait_until_ready();
    fleet
}

#[test]
fn connections_survive_director_reboots_with_and_without_quorum() {
    let mut fleet = fleet_with_reordered_servers();
    assert_connections_survive_failure_and_return_without_sync(&mut fleet);
    fleet.wait_until_ready();
    assert_peers_keep_their_order_when_a_director_reboots_without_quorum(&mut fleet);
}

fn assert_connections_survive_failure_and_return_without_sync(fleet: &mut RoutedFleet) {
    let (mut connections, servers) = open_connections(fleet, 300);
    for name in ALL_DIRECTORS {
        eventually(&format!("{name} carries traffic"), TIMEOUT, || {
            (fleet.network.forwarded_packets(name, VIP) > 0).then_some(())
        });
    }

    fleet.power_off(1);
    fleet.network.wait_for_next_hops(&[2, 3]);
    assert_eq!(connections.count_survivors(&servers), 300, "after the death");
    fleet.power_on(1);
    eventually("it has a route, and had its table before", TIMEOUT, || {
        let routed = fleet
            .network
            .shell_output("lvs-1", "ip address show up")
            .matches(&VIP.to_string())
            .count()
            > 1;
        assert!(!routed || fleet.network.shell_output("lvs-1", "ipvsadm -Sn").contains(" -r "));
        routed.then_some(())
    });
    fleet.network.wait_for_next_hops(&[1, 2, 3]);
    assert_eq!(connections.count_survivors(&servers), 300, "after the return");
}

fn assert_peers_keep_their_order_when_a_director_reboots_without_quorum(fleet: &mut RoutedFleet) {
    // Makes lvs-1 the director that has been ready longest.
    for name in ["lvs-2", "lvs-3"] {
        lvsctl(fleet, &format!("drain --director {name}"));
    }
    fleet.network.wait_for_next_hops(&[1]);
    for name in ["lvs-2", "lvs-3"] {
        lvsctl(fleet, &format!("undrain --director {name}"));
    }
    fleet.wait_until_ready();
    let (mut connections, servers) = open_connections(fleet, 300);
    let server_order = |fleet: &RoutedFleet, name: &str| {
        fleet.network.shell_output(name, "awk '/Route/ { print $2 }' /proc/net/ip_vs")
    };
    let order_in_use = server_order(fleet, "lvs-3");

    // lvs-1 accepts gRPC connections but cannot open any, so there is no quorum and the log does not change.
    fleet.power_off(2);
    fleet.power_off(1);
    fleet.network.lab.run_on(
        "lvs-1",
        "nft 'add table ip cut; add chain ip cut out { type filter hook output priority 0; }; add rule ip cut out tcp dport 7400 drop'",
    );
    fleet.power_on(1);
    wait_for_weight(fleet, &["lvs-1"], 5, 0);
    assert_ne!(server_order(fleet, "lvs-1"), order_in_use);
    timing::assert_no_fault_for("lvs-3 keeps its order", Duration::from_secs(30), || {
        Some(server_order(fleet, "lvs-3")).filter(|current| *current != order_in_use)
    });

    // When the quorum returns, no director is ready at first.
    fleet.network.reconnect_agent("lvs-1");
    fleet.power_on(2);
    fleet.wait_until_ready();
    assert_eq!(connections.count_survivors(&servers), 300);
}

#[test]
fn synced_connections_survive_pool_change_and_director_reboot() {
    let mut fleet = start_routed_fleet(7, "");
    let settings =
        ", ipvs: { sync: { interface: eth0, id: 7 }, sysctls: { profile: recommended } }";
    fleet.apply(&document(settings, "", "", equal_weights(6)));
    fleet.wait_until_ready();
    let (mut connections, servers) = open_connections(&fleet, 300);
    // The kernel sends a sync message that is not full only after 2 to 3 s.
    eventually("every director knows every connection", TIMEOUT, || {
        let counts = ALL_DIRECTORS.map(|name| {
            fleet
                .network
                .shell_output(name, "cat /proc/net/ip_vs_conn")
                .matches("ESTABLISHED")
                .count()
        });
        println!("connections on each director: {counts:?}");
        (counts == [300; 3]).then_some(())
    });
    let done = AtomicBool::new(false);
    let min_survivors = std::thread::scope(|scope| {
        let traffic = scope.spawn(|| {
            let mut min_survivors = 300;
            while !done.load(Ordering::Relaxed) && min_survivors == 300 {
                std::thread::sleep(Duration::from_secs(2));
                min_survivors = connections.count_survivors(&servers);
            }
            min_survivors
        });
        let steps = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            fleet.apply(&document(settings, "", "", equal_weights(7)));
            lvsctl(&fleet, &format!("drain {}", real_server(2).1));
            wait_for_weight(&fleet, &ALL_DIRECTORS, 2, 0);
            fleet.power_off(3);
            fleet.network.wait_for_next_hops(&[1, 2]);
            fleet.power_on(3);
            fleet.wait_for_director_states(&["ready", "ready", "spare"]);
            fleet.wait_until_ready();
        }));
        done.store(true, Ordering::Relaxed);
        steps.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        traffic.join().unwrap()
    });
    assert_eq!((min_survivors, connections.count_survivors(&servers)), (300, 300));
}

/// Returns the real server that director `number` selects for each of 3,000 flows.
fn server_per_flow(fleet: &RoutedFleet, number: u8) -> Vec<u8> {
    fleet
        .network
        .lab
        .run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(number).1));
    let send_request = |port: u16| -> std::io::Result<u8> {
        let (socket, mut name) = (UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?, [0]);
        socket.set_read_timeout(Some(scaled(Duration::from_secs(1))))?;
        socket.send_to(b"?", SERVICE)?;
        socket.recv(&mut name)?;
        Ok(name[0])
    };
    let servers = fleet
        .network
        .client()
        .namespace
        .run_inside(|| (20_000..23_000).map(send_request).collect::<Result<_, _>>());
    servers.expect("every datagram is answered")
}

#[test]
fn directors_hash_identically_after_random_changes_and_a_reboot() {
    let mut fleet = start_routed_fleet(12, "");
    let mut seed: u32 = 33;
    let mut random = |below: u32| {
        seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (seed >> 16) % below
    };
    // One-packet scheduling keeps no entry, so every datagram is hashed.
    let udp = format!(
        "- {{ name: udp, vip: web, addresses: [{VIP}], protocol: udp, port: 80, one_packet: true, pool: web }}\n"
    );
    let mut servers = Vec::new();
    for step in 0..8 {
        match step {
            3 => fleet.power_off(3),
            6 => fleet.power_on(3),
            _ => {}
        }
        servers = (1..=12)
            .filter_map(|number| {
                let weight = 10 + random(30);
                (random(4) > 0).then_some((number, weight))
            })
            .collect();
        fleet.apply(
            &(document(
                "",
                "",
                ", check: { kind: tcp, interval: 2s }, new_servers: up, slow_start: 5s",
                servers.clone(),
            ) + &udp),
        );
        if step % 3 == 1 {
            let (drained, _) = servers[random(3) as usize];
            lvsctl(&fleet, &format!("drain {}", real_server(drained).1));
        }
    }
    fleet.wait_until_ready();
    // Retry because slow starts must end, and the last change may have reached the directors in different batches.
    let agreed = timing::poll_until(TIMEOUT, || {
        let first = server_per_flow(&fleet, 1);
        [2, 3].iter().all(|number| server_per_flow(&fleet, *number) == first).then_some(first)
    });
    let used: std::collections::BTreeSet<u8> =
        agreed.expect("the directors choose alike").into_iter().collect();
    assert!(used.len() + 3 >= servers.len(), "{used:?}");
}
