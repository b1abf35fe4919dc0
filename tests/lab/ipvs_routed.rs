//! Traffic through routed VIP groups, behind a real router. `netns/routed.rs` has the announcements alone.

mod accidents;
mod counting;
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

const SOON: Duration = Duration::from_secs(20);

/// Three directors with BIRD, and so many real servers.
fn start(real_servers: u8, more: &str) -> RoutedFleet {
    Lab::require_ipvs();
    RoutedFleet::start(Network::start(&[Bird; 3], real_servers), more)
}

/// Real servers 1 to `count`, with weight 1.
fn equal(count: u8) -> impl Iterator<Item = (u8, u32)> {
    (1..=count).map(|number| (number, 1))
}

/// Connections that work, and the real server of each.
fn open(fleet: &RoutedFleet, count: usize) -> (Connections, Vec<Option<u8>>) {
    let mut connections = fleet.network.connect(count);
    let servers = connections.probe_servers();
    assert!(servers.iter().all(Option::is_some), "{servers:?}");
    (connections, servers)
}

/// Runs lvsctl, and expects success.
fn lvsctl(fleet: &RoutedFleet, command: &str) -> String {
    fleet.ctl.run(&command.split(' ').collect::<Vec<_>>()).expect_success()
}

/// Waits until every director has that weight for a real server.
fn weighs(fleet: &RoutedFleet, directors: &[&str], number: u8, weight: u32) {
    let line = format!("-r {}:80 -g -w {weight}\n", real_server(number).1);
    eventually(&format!("{directors:?} have {line}"), SOON, || {
        directors
            .iter()
            .all(|name| fleet.network.shell_output(name, "ipvsadm -Sn").contains(&line))
            .then_some(())
    });
}

const ALL: [&str; 3] = ["lvs-1", "lvs-2", "lvs-3"];

#[test]
fn six_directors_carry_ipv4_and_ipv6_with_bird_and_frr() {
    Lab::require_ipvs();
    let fleet = RoutedFleet::start(Network::start(&[Bird, Frr, Bird, Frr10, Bird3, Frr10], 1), "");
    // In the order of release 0.2.0.
    fleet
        .network
        .lab
        .run_on("lvs-6", "for it in quiet spare ready; do ip link add lvs-$it type dummy; done");
    let (_, address) = real_server(1);
    let both =
        document("", "", "", equal(1)).replace(&format!("addresses: [{VIP}], "), "").replace(
            "real_servers: [",
            &format!("real_servers: [{{ address: '{}', port: 80 }}, ", ipv6_address(address)),
        );
    fleet.apply(&both);
    let status = fleet.wait_for_director_states(&["ready"; 6]);
    assert_eq!(status["nodes"][5]["raft"], "learner");
    for vip in [std::net::IpAddr::from(VIP), VIP6.into()] {
        eventually("there are six next hops", SOON, || {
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
            eventually(&format!("{name} has forwarded for {vip}"), SOON, || {
                (fleet.network.forwarded_packets(&name, vip) > 0).then_some(())
            });
        }
    }
}

#[test]
fn long_answers_pass_a_narrow_link() {
    let fleet = start(7, "");
    fleet.apply(&document("", "", "", equal(6)));
    fleet.wait_until_ready();
    // rs-7 is a second router, whose link to the clients is narrow. Its ICMP errors all take one director.
    let (lab, (edge, address)) = (&fleet.network.lab, real_server(7));
    lab.add_network("far0", [10, 9, 0]);
    for (name, _) in (1..=6).map(real_server) {
        lab.run_on(&name, &format!("ip link del far0; ip route add 10.9.0.0/24 via {address}"));
    }
    lab.run_on(&edge, &format!("ip address del {VIP}/32 dev lo; ip link set far0 mtu 1200; echo 1 >/proc/sys/net/ipv4/ip_forward; ip route add {VIP} via {}", ROUTER.1));
    lab.run_on(CLIENT.0, &format!("for it in $(seq 101 190); do echo address add 10.9.0.$it/24 dev far0; done | ip -batch -; ip route replace {VIP} via 10.9.0.27"));
    // Each client has an address of its own, because a real server remembers the path's MTU by address.
    let ask = |last: u8| -> std::io::Result<u8> {
        let mut socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::new(10, 9, 0, last), 0)).into())?;
        socket.set_read_timeout(Some(scaled(Duration::from_secs(1))))?;
        socket.connect_timeout(&SERVICE.into(), scaled(Duration::from_secs(1)))?;
        socket.write_all(b"L")?;
        let mut answer = [0; LONG_RESPONSE_LEN];
        socket.read_exact(&mut answer)?;
        Ok(answer[0])
    };
    let servers = fleet
        .network
        .client()
        .namespace
        .run_inside(|| (101..=190).map(ask).collect::<Result<BTreeSet<_>, _>>());
    assert_eq!(servers.expect("90 of 90 long answers arrive").len(), 6);
    assert!(
        fleet.network.shell_output("rs-1", "ip route show cache").contains("mtu 1200"),
        "the link was not narrow"
    );
}

#[test]
fn a_held_and_a_routed_group_share_a_fleet_whose_directors_are_real_servers() {
    Lab::require_ipvs();
    let mut fleet = RoutedFleet::start_with_roles(
        Network::start(&[Bird; 3], 2),
        "",
        &["director", "realserver"],
    );
    let held = SocketAddr::from(([192, 168, 3, 100], 80));
    for name in ALL {
        lvsmesh_tests::connections::start_tcp_echo(fleet.network.lab.node(name), 80);
    }
    let both = document("", "", "", equal(2)).replace(
        "pools:\n",
        "- { name: held, addresses: [192.168.3.100], interface: eth0, vrrp: { vrid: 51 } }\npools:\n\
         - { name: own, real_servers: [{ address: 192.168.3.11, port: 80 }, { address: 192.168.3.12, port: 80 }, { address: 192.168.3.13, port: 80 }] }\n",
    ) + "- { name: held, vip: held, port: 80, pool: own }\n";
    let routed = |line: &&str| line.contains("name: web,") || line.contains("vip: web,");
    fleet.apply(&both.lines().filter(|line| !routed(line)).collect::<Vec<_>>().join("\n"));
    for name in ALL {
        let seen = fleet
            .network
            .shell_output(name, "ip -o link; grep -H . /proc/sys/net/ipv4/vs/schedule_icmp");
        assert!(
            !seen.contains("lvs-quiet") && seen.contains("schedule_icmp:0"),
            "without a routed group: {seen}"
        );
    }
    let _printed = fleet.ctl.apply(&both, &["--wait"]).expect_success();
    fleet.wait_until_ready();
    let served = |fleet: &RoutedFleet| {
        let connect = || std::net::TcpStream::connect_timeout(&held, Duration::from_secs(2)).ok();
        eventually("the held VIP is served", SOON, || {
            fleet.network.client().namespace.run_inside(connect)
        });
    };
    served(&fleet);
    let (mut connections, servers) = open(&fleet, 60);

    let updates = fleet.network.router.update_count();
    lvsctl(&fleet, "failover --to lvs-2");
    served(&fleet);
    assert_eq!(
        fleet.network.router.update_count(),
        updates,
        "a failover leaves routed groups alone"
    );

    // The guard removes the holder's table, but not the routed services in it.
    fleet.agent(2).stop_with(nix::sys::signal::Signal::SIGKILL);
    eventually("the guard has cleaned up", SOON, || {
        (!fleet.network.shell_output("lvs-2", "ipvsadm -Sn").contains("192.168.3.100"))
            .then_some(())
    });
    assert!(fleet.network.shell_output("lvs-2", "ipvsadm -Sn").contains(&VIP.to_string()));
    assert_eq!(connections.count_survivors(&servers), 60);
    served(&fleet);
}

#[test]
fn an_address_that_loses_its_real_servers_to_sync_is_reported() {
    let fleet = start(1, "");
    let tunnel = |keys: &str| {
        document(keys, ", routed: { warm_up: 1s }", "", equal(1))
            .replace(&format!("addresses: [{VIP}], "), "forwarding: tunnel, ")
    };
    let says = |run: CtlOutput| {
        (run.out + &run.err).contains(&format!("{VIP6} has no real server of its address family"))
    };
    assert!(!says(fleet.ctl.apply(&tunnel(""), &["--dry-run"])));
    assert!(says(
        fleet.ctl.apply(&tunnel(", ipvs: { sync: { interface: eth0, id: 1 } }"), &["--yes"])
    ));
    for command in [&["status"][..], &["doctor", "lvs-1"], &["probe", "http"]] {
        eventually(command[0], SOON, || says(fleet.ctl.run(command)).then_some(()));
    }
}
