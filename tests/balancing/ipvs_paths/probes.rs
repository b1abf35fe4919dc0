//! Connections that never complete their handshake: the directors' probes, and other load balancers' health checks.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Command;
use std::time::Duration;

use lvsmesh_core::verdict::data_path::Reply;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::ipvs::Connections;
use lvsmesh_kernel::neighbour::Neighbour;
use lvsmesh_kernel::raw::send_syns;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::process::Process;
use lvsmesh_tests::{Lab, scaled, timing};

use super::MINUTE;
use super::scene::{PathTestbed, case};

#[test]
fn probe_is_not_accepted_with_syn_cookies_or_when_its_resets_are_dropped() {
    const DROP_TEARDOWN: &str = "nft 'table ip t { chain c { type filter hook input priority 0; \
                                 tcp flags & (fin | rst) != 0 drop; }; }'";

    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1]);
    let [director, prober, server] = [LVS_1.0, LVS_2.0, RS_1.0].map(|name| lab.node(name));
    let add_vip = format!(
        "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce; ip address add {VIP} dev lo"
    );
    lab.nodes().iter().for_each(|node| lab.run_on(&node.name, &add_vip));
    let ifindex = prober.namespace.run_inside(|| look_up("eth0")).unwrap().index;
    let next_hop = Neighbour { ifindex, mac: director.mac };
    for (port, syn_cookies, firewall, expected_state) in
        [(80, 1, "", "CLOSE"), (81, 2, "", "CLOSE"), (82, 1, DROP_TEARDOWN, "SYN_RECV")]
    {
        let target = SocketAddr::from((VIP, port));
        lab.run_on(RS_1.0, &format!("echo {syn_cookies} >/proc/sys/net/ipv4/tcp_syncookies"));
        lab.run_on(
            LVS_1.0,
            &format!(
                "ipvsadm -A -t {target} -s rr; ipvsadm -a -t {target} -r {} -g; {firewall}",
                RS_1.1
            ),
        );
        let listener = server
            .namespace
            .run_inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))
            .unwrap();
        listener.set_nonblocking(true).unwrap();

        let timeout = scaled(Duration::from_secs(2));
        let probe = || send_syns(next_hop, LVS_2.1.into(), &[target], 0x1234_5678, timeout);
        assert_eq!(prober.namespace.run_inside(probe).unwrap()[0].1, Reply::Accepted, "{target}");

        let states = || -> Vec<String> {
            let entries = Connections::open().unwrap().map(Result::unwrap);
            entries.filter(|it| it.virtual_address == target).map(|it| it.state).collect()
        };
        let reached = timing::poll_until(Duration::from_secs(2), || {
            (director.namespace.run_inside(states) == [expected_state]).then_some(())
        });
        assert!(reached.is_some(), "{target}: {:?}", director.namespace.run_inside(states));
        let accepted = listener.accept().map(|(_, peer)| peer).map_err(|error| error.kind());
        assert_eq!(accepted, Err(ErrorKind::WouldBlock), "{target}");
    }
}

#[test]
fn haproxy_check_of_a_quiet_vip_only_warns_and_three_stuck_clients_fail() {
    let case = case("quiet", "", "vip; echo 2 >../tcp_syncookies");
    let scene = PathTestbed::start(&[case]);
    let is_healthy =
        timing::poll_until(MINUTE, || (scene.lvsctl("status").code == 0).then_some(()));
    assert!(is_healthy.is_some(), "{:?}", scene.lvsctl("status"));

    let config = scene.fleet.lab.root_directory().join("haproxy.cfg");
    let text = format!(
        "defaults\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n\
         listen upstream\n bind 127.0.0.1:81\n server vip {} check\n",
        scene.endpoint(case)
    );
    std::fs::write(&config, text).unwrap();
    let mut haproxy = Process::start(
        &scene.fleet.client().namespace,
        "haproxy",
        Command::new("haproxy").args(["-db", "-n", "20", "-f"]).arg(&config),
        &config.with_extension("log"),
    )
    .expect("HAProxy is installed");
    let mut assert_haproxy_runs = || {
        let exit = haproxy.try_wait();
        assert!(exit.is_none(), "HAProxy exited with {exit:?}:\n{}", haproxy.output());
    };

    let warning = format!("connections from {} to", CLIENT.1);
    let is_served = |status: &str| ["SERVING", "DEGRADED"].iter().any(|it| status.starts_with(it));
    let is_named = timing::poll_until(MINUTE, || {
        assert_haproxy_runs();
        let status = scene.lvsctl("status");
        assert!(is_served(&status.out), "{status:?}");
        status.out.contains(&warning).then_some(())
    });
    assert!(is_named.is_some(), "{:?}", scene.lvsctl("status"));
    // Longer than a director waits for the result of a probe.
    timing::assert_no_fault_for("the check only warns", Duration::from_secs(35), || {
        assert_haproxy_runs();
        let probe = scene.lvsctl("probe quiet");
        let status = scene.lvsctl("status");
        let only_warns = probe.code == 0
            && is_served(&status.out)
            && [&probe, &status].iter().all(|it| it.out.contains(&warning));
        (!only_warns).then(|| format!("{probe:?}\n{status:?}"))
    });
    assert_eq!(scene.accepted_probes(), 0);
    let events = scene.lvsctl("events -n 0 -o json").expect_success();
    assert!(!events.contains("path-failed"), "{events}");

    // The server still answers probes.
    scene.repair(case, "drop input ip saddr $CLIENT");
    let fails = timing::poll_until(MINUTE, || {
        assert!(scene.unreachable_services().contains(case.name));
        let status = scene.lvsctl("status");
        (status.out.starts_with("UNKNOWN")
            && status.out.contains("new connections do not complete"))
        .then_some(())
    });
    assert!(fails.is_some(), "{:?}", scene.lvsctl("status"));
}
