//! A failure on one director moves its traffic to the others. A failure on all directors moves no traffic.

use std::assert_matches;
use std::net::{TcpStream, UdpSocket};
use std::time::Duration;

use lvsmesh_tests::disk::SmallDisk;
use lvsmesh_tests::routed::{CLIENT, RoutedFleet, SERVICE, VIP, director, document, real_server};
use lvsmesh_tests::{eventually, timing};
use nix::sys::signal::Signal;

use super::{
    ALL_DIRECTORS, TIMEOUT, equal_weights, lvsctl, open_connections, start_routed_fleet,
    wait_for_weight,
};

const TCP_CHECK_YAML: &str = ", check: { kind: tcp, interval: 1s }";

/// Waits until no director is ready, asserting meanwhile that the router has a route and new connections are served.
fn assert_served_until_all_spare(fleet: &RoutedFleet) {
    eventually("no director is ready", TIMEOUT, || {
        assert!(!fleet.network.next_hops(VIP).is_empty(), "the route went");
        open_connections(fleet, 5);
        (!fleet.network.router.birdc("show route all").contains("BGP.med: 100")).then_some(())
    });
    fleet.network.wait_for_next_hops(&[1, 2, 3]);
    open_connections(fleet, 30);
}

#[test]
fn route_stays_announced_when_tracked_files_fail_or_quorum_or_all_agents_are_lost() {
    let mut fleet = start_routed_fleet(3, "[track.file.well]\npath = \"NAME/well\"\n");
    let write_tracked_file = |fleet: &RoutedFleet, names: &[&str], value: &str| {
        names.iter().for_each(|name| {
            std::fs::write(fleet.network.lab.directory(name).join("well"), value).unwrap();
        });
    };
    write_tracked_file(&fleet, &ALL_DIRECTORS, "0");
    fleet.apply(&document("", "", TCP_CHECK_YAML, equal_weights(3)));
    fleet.wait_until_ready();
    let (mut connections, servers) = open_connections(&fleet, 60);

    write_tracked_file(&fleet, &["lvs-2"], "1");
    fleet.network.wait_for_next_hops(&[1, 3]);
    write_tracked_file(&fleet, &["lvs-3"], "1");
    fleet.wait_for_director_states(&["ready", "spare", "spare"]);
    let stop = fleet.ctl.run(&["node", "can-stop", "lvs-1"]);
    assert!(stop.code == 3 && stop.out.contains("of VIP group web is ready"), "{stop:?}");
    write_tracked_file(&fleet, &ALL_DIRECTORS, "1");
    assert_served_until_all_spare(&fleet);
    write_tracked_file(&fleet, &ALL_DIRECTORS, "0");
    fleet.wait_until_ready();

    fleet.network.isolate_agent("lvs-3");
    fleet.network.wait_for_next_hops(&[1, 2]);
    assert_eq!(connections.count_survivors(&servers), 60, "with an agent that is cut off");
    fleet.network.reconnect_agent("lvs-3");
    fleet.wait_until_ready();

    fleet.agent(3).process().signal(Signal::SIGSTOP);
    fleet.network.wait_for_next_hops(&[1, 2]);
    assert_eq!(connections.count_survivors(&servers), 60, "with a stopped agent");
    fleet.agent(3).stop_with(Signal::SIGKILL);
    fleet.agent(2).stop_with(Signal::SIGKILL);
    assert_served_until_all_spare(&fleet);
    assert_eq!(connections.count_survivors(&servers), 60, "without a majority");

    // Without the log, the last agent uses its own health checks and keeps the real server's position in the hash
    // table.
    fleet.network.lab.cut_off("rs-2");
    wait_for_weight(&fleet, &["lvs-1"], 2, 0);
    fleet.network.lab.reconnect("rs-2");
    wait_for_weight(&fleet, &["lvs-1"], 2, 1);

    fleet.agent(1).stop_with(Signal::SIGKILL);
    timing::assert_no_fault_for("the route stays", Duration::from_secs(7), || {
        (fleet.network.next_hops(VIP).len() != 3).then(|| "a next hop went".to_owned())
    });
    open_connections(&fleet, 30);
    (1..=3).for_each(|number| fleet.agent(number).start());
    fleet.wait_until_ready();
    assert_eq!(connections.count_survivors(&servers), 60, "after everything");
}

#[test]
fn leader_cut_off_from_real_servers_stops_getting_traffic_and_marks_none_down() {
    let fleet = start_routed_fleet(2, "");
    fleet.apply(&document("", "", TCP_CHECK_YAML, equal_weights(2)));
    fleet.wait_until_ready();
    lvsctl(&fleet, "failover --to lvs-1");
    let (mut connections, servers) = open_connections(&fleet, 60);
    let (first, second) = (real_server(1).1, real_server(2).1);
    fleet.network.lab.run_on("lvs-1", &format!("nft 'add table ip cut; add chain ip cut in {{ type filter hook input priority 0; }}; add rule ip cut in ip saddr {{ {first}, {second} }} drop'"));
    eventually("the leader has no traffic", TIMEOUT, || {
        assert_eq!(connections.count_survivors(&servers), 60);
        (fleet.network.next_hops(VIP).len() == 2).then_some(())
    });
    fleet.network.wait_for_next_hops(&[2, 3]);
    open_connections(&fleet, 30);
    let status = fleet.ctl.run(&["status"]);
    assert!(
        status.code == 3 && status.out.contains("does not reach 2 of 2 real servers of pool web"),
        "{status:?}"
    );

    // A real server that no director reaches is still removed.
    fleet.network.lab.cut_off("rs-2");
    eventually("rs-2 is removed", TIMEOUT, || {
        (!fleet.network.shell_output("lvs-3", "ipvsadm -Sn").contains(&second.to_string()))
            .then_some(())
    });
    wait_for_weight(&fleet, &["lvs-2", "lvs-3"], 1, 1);
    wait_for_weight(&fleet, &["lvs-1"], 1, 0);

    fleet.network.lab.reconnect("rs-2");
    eventually("rs-2 is back", TIMEOUT, || {
        fleet
            .network
            .shell_output("lvs-3", "ipvsadm -Sn")
            .contains(&second.to_string())
            .then_some(())
    });
    fleet.network.wait_for_next_hops(&[2, 3]);
    let events = lvsctl(&fleet, "events -n 0");
    assert!(!events.contains(&format!("{first}:80 of pool web is down")), "{events}");
}

/// Cuts lvs-2 off from a real server as a broken VLAN would: neither probes nor forwarded packets arrive.
fn cut_lvs_2_from_server(fleet: &RoutedFleet, number: u8) {
    let address = real_server(number).1;
    fleet.network.lab.run_on(
        "lvs-2",
        &format!("ip neighbour replace {address} lladdr 02:00:00:00:00:99 dev eth0"),
    );
}

#[test]
fn director_without_reachable_servers_gets_no_traffic_after_quorum_loss() {
    let mut fleet = start_routed_fleet(1, "");
    fleet.apply(&document("", "", TCP_CHECK_YAML, equal_weights(1)));
    fleet.wait_until_ready();
    cut_lvs_2_from_server(&fleet, 1);
    fleet.network.wait_for_next_hops(&[1, 3]);
    for number in [1, 3] {
        fleet.agent(number).stop_with(Signal::SIGKILL);
    }
    timing::assert_no_fault_for("clients are served", Duration::from_secs(30), || {
        open_connections(&fleet, 5);
        Some(fleet.network.next_hops(VIP).join(" ")).filter(|hops| hops.contains("lvs-2"))
    });
    fleet.network.lab.run_on("lvs-2", "ip neighbour flush dev eth0 nud permanent");
    fleet.network.wait_for_next_hops(&[1, 2, 3]);
    open_connections(&fleet, 30);
}

#[test]
fn director_sets_weight_0_for_servers_that_only_it_cannot_reach() {
    let mut fleet = start_routed_fleet(3, "");
    fleet.apply(&document("", "", TCP_CHECK_YAML, equal_weights(3)));
    fleet.wait_until_ready();
    cut_lvs_2_from_server(&fleet, 1);
    wait_for_weight(&fleet, &["lvs-2"], 1, 0);
    wait_for_weight(&fleet, &["lvs-1", "lvs-3"], 1, 1);
    fleet.network.wait_for_next_hops(&[1, 2, 3]);
    open_connections(&fleet, 120);
    eventually("status names the director", TIMEOUT, || {
        let status = fleet.ctl.run(&["status"]).out;
        status.contains("director lvs-2 does not reach 1 of 3 real servers").then_some(())
    });

    fleet.agent(2).restart();
    timing::assert_no_fault_for("a restart keeps the weight at 0", Duration::from_secs(8), || {
        open_connections(&fleet, 10);
        Some(fleet.network.shell_output("lvs-2", "ipvsadm -Sn"))
            .filter(|table| !table.contains("-w 0"))
    });

    cut_lvs_2_from_server(&fleet, 2);
    fleet.network.wait_for_next_hops(&[1, 3]);
    fleet.agent(2).stop_with(Signal::SIGKILL);
    fleet.agent(2).start();
    timing::assert_no_fault_for("a restart does not make it ready", Duration::from_secs(8), || {
        (fleet.network.next_hops(VIP).len() != 2).then(|| "it has a route".to_owned())
    });

    fleet.network.lab.run_on("lvs-2", "ip neighbour flush dev eth0 nud permanent");
    fleet.wait_until_ready();
    wait_for_weight(&fleet, &ALL_DIRECTORS, 1, 1);
}

#[test]
fn clients_are_served_through_restarts_and_drains_until_all_real_servers_are_down() {
    let mut fleet = start_routed_fleet(2, "");
    assert_served_through_restarts_of_each_agent_and_of_bird(&mut fleet);
    assert_route_is_withdrawn_for_a_drain_or_without_real_servers(&mut fleet);
}

fn assert_served_through_restarts_of_each_agent_and_of_bird(fleet: &mut RoutedFleet) {
    fleet.apply(&document("", "", TCP_CHECK_YAML, equal_weights(2)));
    fleet.wait_until_ready();
    let (mut connections, servers) = open_connections(fleet, 30);
    let mut assert_served = |fleet: &RoutedFleet| {
        assert_eq!(connections.count_survivors(&servers), 30);
        open_connections(fleet, 10);
    };
    for (number, name) in (1..).zip(ALL_DIRECTORS) {
        fleet.agent(number).stop_with(Signal::SIGTERM);
        assert_served(fleet);
        fleet.agent(number).start();
        assert_served(fleet);
        fleet.network.stop_daemon(name);
        assert_served(fleet);
        fleet.network.start_daemon(name);
        fleet.wait_until_ready();
        assert_served(fleet);
    }
}

fn assert_route_is_withdrawn_for_a_drain_or_without_real_servers(fleet: &mut RoutedFleet) {
    fleet.apply(&document(
        "",
        ", routed: { unserved: withdraw }",
        TCP_CHECK_YAML,
        equal_weights(2),
    ));
    fleet.wait_until_ready();
    let (mut connections, servers) = open_connections(fleet, 90);
    let mut drain = fleet.ctl.start(&["drain", "--director", "lvs-2", "--wait"]);
    let exit_status = eventually("the drain ends", TIMEOUT, || {
        assert_eq!(connections.count_survivors(&servers), 90);
        drain.try_wait()
    });
    assert!(exit_status.success(), "{}", drain.output());
    let top = lvsctl(fleet, "top --once");
    assert!(top.contains("! withdrawn") && top.contains("▲ announces"), "{top}");
    let packets = fleet.network.forwarded_packets("lvs-2", VIP);
    assert_eq!(connections.count_survivors(&servers), 90);
    assert!(
        packets > 0 && fleet.network.forwarded_packets("lvs-2", VIP) == packets,
        "packets have not ceased"
    );

    fleet.power_off(2);
    fleet.power_on(2);
    fleet.wait_for_director_states(&["ready", "withdrawn", "ready"]);
    assert!(
        !fleet
            .network
            .shell_output("lvs-2", "ip address show lvs-spare")
            .contains(&VIP.to_string())
    );
    lvsctl(fleet, "undrain --director lvs-2");
    fleet.wait_until_ready();
    assert_eq!(connections.count_survivors(&servers), 90);

    ["rs-1", "rs-2"].iter().for_each(|name| fleet.network.lab.cut_off(name));
    fleet.network.wait_for_next_hops(&[]);
    fleet.network.lab.reconnect("rs-1");
    fleet.network.wait_for_next_hops(&[1, 2, 3]);
    open_connections(fleet, 30);
}

#[test]
fn director_drain_times_out_when_packets_still_arrive_or_cannot_be_counted() {
    let fleet = start_routed_fleet(2, "");
    fleet.apply(&document("", "", "", equal_weights(2)));
    fleet.wait_until_ready();
    // Like a router that ignores the withdrawal.
    fleet.network.lab.run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(2).1));
    let assert_drain_times_out = |reason: &str| {
        let mut drain =
            fleet.ctl.start(&["drain", "--director", "lvs-2", "--wait", "--deadline", "12s"]);
        let exit_status = eventually("the drain ends", TIMEOUT, || {
            open_connections(&fleet, 1);
            drain.try_wait()
        });
        assert!(
            exit_status.code() == Some(8) && drain.output().contains(reason),
            "{}",
            drain.output()
        );
    };
    let set_run_estimation = |value: u8| {
        fleet
            .network
            .lab
            .run_on("lvs-2", &format!("echo {value} >/proc/sys/net/ipv4/vs/run_estimation"));
    };
    assert_drain_times_out("it still gets packets");
    // The router may have no other route.
    assert!(
        fleet.network.shell_output("lvs-2", "ip address show lvs-spare").contains(&VIP.to_string())
    );
    set_run_estimation(0);
    assert_drain_times_out("`run_estimation` is 0");
    set_run_estimation(1);
    lvsctl(&fleet, "drain --director lvs-2 --wait --deadline 1m");
}

#[test]
fn route_stays_announced_when_all_track_scripts_fail_or_all_agents_are_killed() {
    let script = r#"commands.well = ["/usr/bin/test", "!", "-e", "NAME/../broken"]"#;
    let mut fleet = start_routed_fleet(2, &format!("[track]\nuser = \"root\"\n{script}\n"));
    fleet.apply(&document("", "", TCP_CHECK_YAML, equal_weights(2)));
    fleet.wait_until_ready();
    let (mut connections, servers) = open_connections(&fleet, 60);
    let marker = fleet.network.lab.root_directory().join("broken");
    std::fs::write(&marker, "").unwrap();
    assert_served_until_all_spare(&fleet);
    std::fs::remove_file(&marker).unwrap();
    fleet.wait_until_ready();

    for number in 1..=3 {
        fleet.agent(number).stop_with(Signal::SIGKILL);
    }
    assert_served_until_all_spare(&fleet);
    assert_eq!(connections.count_survivors(&servers), 60);
}

#[test]
fn directors_with_full_disks_avoid_a_dead_real_server_and_recover() {
    let mut fleet = start_routed_fleet(2, "");
    let disks = [1, 2, 3].map(|number| {
        let agent = fleet.agent(number);
        agent.stop_with(Signal::SIGTERM);
        // Too small for the space that the log preallocates.
        let log = std::fs::metadata(agent.data_directory().join("raft.redb")).unwrap().len();
        let disk = SmallDisk::mount_over(&agent.data_directory(), log / 1024 + 1024);
        agent.start();
        disk
    });
    let plain = document("", "", TCP_CHECK_YAML, equal_weights(2));
    fleet.apply(&plain);
    fleet.wait_until_ready();
    disks.iter().for_each(SmallDisk::fill);
    // An unused pool makes the logs outgrow the space that their files have.
    let is_refused = |weight: u32| {
        let server =
            |port: u16| format!("{{ address: 192.0.2.1, port: {port}, weight: {weight} }}");
        let servers = (1..=500).map(server).collect::<Vec<_>>().join(", ");
        let pools = format!("pools:\n- {{ name: unused, real_servers: [{servers}] }}\n");
        fleet.ctl.apply(&plain.replace("pools:\n", &pools), &[]).code != 0
    };
    assert!((1..=100).any(is_refused));
    assert_served_until_all_spare(&fleet);

    fleet.network.lab.cut_off("rs-2");
    wait_for_weight(&fleet, &ALL_DIRECTORS, 2, 0);
    open_connections(&fleet, 60);
    fleet.network.lab.reconnect("rs-2");
    disks.iter().for_each(|disk| disk.resize(64 << 10));
    fleet.wait_until_ready();
    wait_for_weight(&fleet, &ALL_DIRECTORS, 2, 1);
}

#[test]
fn a_firewall_on_one_director_is_reported_despite_synced_connections() {
    let fleet = start_routed_fleet(1, "");
    let sync = ", ipvs: { sync: { interface: eth0, id: 7 }, sysctls: { profile: recommended } }";
    fleet.apply(&document(sync, "", "", equal_weights(1)));
    fleet.wait_until_ready();
    fleet.network.lab.run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(1).1));
    let mut connections = vec![open_connections(&fleet, 1)];
    assert!(!lvsctl(&fleet, "probe http").contains("unknown"));
    fleet.network.lab.run_on(
        "lvs-3",
        "nft 'table ip t { chain c { type filter hook input priority 0; tcp dport 80 drop; }; }'",
    );
    let probe = fleet.ctl.run(&["probe", "http"]);
    assert!(
        probe.code == 3
            && probe.out.lines().all(|it| it.contains("lvs-3") == it.contains("failed")),
        "{probe:?}"
    );
    for (command, expected_code) in [("status", 3), ("events", 0)] {
        let code = eventually(command, 3 * TIMEOUT, || {
            connections.push(open_connections(&fleet, 1));
            std::thread::sleep(Duration::from_secs(1));
            let output = fleet.ctl.run(&[command]);
            assert_matches!(output.code, 0 | 3, "{output:?}");
            output.out.contains("via lvs-3, probes fail").then_some(output.code)
        });
        assert_eq!(code, expected_code, "{command}");
    }
    fleet.network.lab.run_on("lvs-3", "grep -q 'ESTABLISHED SYNC' /proc/net/ip_vs_conn_sync");
    fleet.wait_until_ready();
}

#[test]
fn status_reports_connections_that_fail_through_a_drained_director() {
    let fleet = start_routed_fleet(1, "");
    fleet.apply(&document("", "", "", equal_weights(1)));
    fleet.wait_until_ready();
    // Like a router that accepts no other route.
    fleet.network.lab.run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(2).1));
    open_connections(&fleet, 1);
    lvsctl(&fleet, "drain --director lvs-2");
    fleet.network.lab.run_on(
        "rs-1",
        "nft 'table ip t { chain c { type filter hook input priority 0; tcp dport 80 drop; }; }'",
    );
    let status = eventually("status reports the clients", TIMEOUT, || {
        let connect = || TcpStream::connect_timeout(&SERVICE, Duration::from_millis(500));
        assert!(fleet.network.client().namespace.run_inside(connect).is_err());
        let status = fleet.ctl.run(&["status"]);
        status.out.contains("via lvs-2, new connections do not complete").then_some(status)
    });
    assert_eq!(status.code, 3, "{status:?}");
}

#[test]
fn long_lived_udp_flows_move_off_a_dead_server() {
    let fleet = start_routed_fleet(2, "");
    let udp = format!(
        "- {{ name: udp, vip: web, addresses: [{VIP}], port: 80, protocol: udp, pool: web }}\n"
    );
    let sync = ", ipvs: { sync: { interface: eth0, id: 1 } }";
    fleet.apply(
        &(document(sync, ", routed: { warm_up: 1s }", TCP_CHECK_YAML, equal_weights(2)) + &udp),
    );
    fleet.wait_until_ready();
    let bind =
        |_| UdpSocket::bind("0.0.0.0:0").inspect(|it| it.set_nonblocking(true).unwrap()).unwrap();
    let flows: [UdpSocket; 160] =
        fleet.network.client().namespace.run_inside(|| std::array::from_fn(bind));
    let server_per_flow = || {
        flows.iter().for_each(|flow| _ = flow.send_to(b"?", SERVICE).unwrap());
        std::thread::sleep(Duration::from_secs(1));
        flows.each_ref().map(|flow| {
            let mut server = [0];
            while flow.recv(&mut server).is_ok() {}
            server[0]
        })
    };
    let before = eventually("all flows are answered", TIMEOUT, || {
        Some(server_per_flow()).filter(|it| !it.contains(&0))
    });
    assert!(before.contains(&22));
    fleet.network.lab.cut_off("rs-2");
    eventually("all flows use rs-1", TIMEOUT, || {
        let current = server_per_flow();
        assert!(
            before.iter().zip(current).all(|(before, current)| *before == 22 || current == 21),
            "{current:?}"
        );
        (current == [21; 160]).then_some(())
    });
}
