//! BGP announcements of a routed VIP group to a real router. These tests need no service and no IPVS;
//! `balancing/ipvs_routed.rs` tests the traffic.

use std::time::Duration;

use lvsmesh_tests::browser::Browser;
use lvsmesh_tests::peers::bgp::{BIRD_CONF, Speaker};
use lvsmesh_tests::peers::debian::Debian;
use lvsmesh_tests::routed::Daemon::{Bird, Bird3, Frr, Frr10};
use lvsmesh_tests::routed::{Daemon, Network, RoutedFleet, VIP, VIP6, document};
use lvsmesh_tests::{eventually, timing};
use nix::sys::signal::Signal;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts three directors and waits until they are ready.
fn start_fleet(daemons: [Daemon; 3], extra_config: &str) -> RoutedFleet {
    let fleet = RoutedFleet::start(Network::start(&daemons, 0), extra_config);
    for name in fleet.network.director_names() {
        // On a kernel without dummy devices, use empty bridges instead.
        let devices = "for it in quiet ready spare; do ip link add lvs-$it type bridge; done";
        fleet.network.lab.run_on(
            &name,
            &format!("if ip link add probe type dummy; then ip link del probe; else {devices}; fi"),
        );
    }
    fleet.apply(&document("", "", "", []));
    fleet.wait_until_ready();
    fleet
}

/// Waits until the lvsctl `command` prints `text`, and returns its exit code.
fn wait_for_output(fleet: &RoutedFleet, command: &str, text: &str) -> i32 {
    let run = || fleet.ctl.run(&command.split(' ').collect::<Vec<_>>());
    let found = timing::poll_until(TIMEOUT, || Some(run()).filter(|it| it.out.contains(text)));
    found.unwrap_or_else(|| panic!("lvsctl {command} does not print {text:?}: {:?}", run())).code
}

fn wait_until_healthy(fleet: &RoutedFleet) {
    let found = timing::poll_until(TIMEOUT, || {
        Some(fleet.ctl.run(&["status"])).filter(|it| it.code == 0 && !it.out.contains("WARNINGS"))
    });
    assert!(found.is_some(), "{:?}", fleet.ctl.run(&["status"]));
}

#[test]
fn status_and_doctor_show_the_sessions_of_bird_and_frr() {
    let mut fleet = start_fleet([Bird, Frr, Bird], "");
    eventually("IPv6 has three next hops", TIMEOUT, || {
        (fleet.network.next_hops(VIP6).len() == 3).then_some(())
    });
    eventually("every session exports, with BFD", TIMEOUT, || {
        let directors = fleet.status()["vips"][0]["routed"]["directors"].as_array()?.clone();
        let is_established = |it: &&serde_json::Value| {
            it["state"] == "Established" && it["bfd"] == "up" && it["exports"] == true
        };
        directors
            .iter()
            .all(|it| {
                it["exported"] == "yes"
                    && it["sessions"]
                        .as_array()
                        .is_some_and(|all| all.iter().filter(is_established).count() == 2)
            })
            .then_some(())
    });
    wait_until_healthy(&fleet);
    timing::log_line(&fleet.ctl.run(&["status"]).out);
    assert!(!fleet.ctl.run(&["doctor", "--all"]).out.contains("bgp"));
    let asymmetric_route = "ip link add m0 up type veth; ip route add default dev m0; sysctl net.ipv4.conf.all.rp_filter=1";
    fleet.network.lab.run_on("lvs-3", asymmetric_route);
    wait_for_output(&fleet, "doctor lvs-3", "[rp-filter]");
    fleet.network.lab.run_on("lvs-3", "ip link del m0");

    for (director, protocol, session) in
        [("lvs-1", "ipv4_0", "router4"), ("lvs-2", "ipv4_1", "192.168.3.254")]
    {
        let _done = fleet.network.router.birdc(&format!("disable {protocol}"));
        wait_for_output(&fleet, "status", &format!("{director}: BGP session {session} is down"));
        assert_eq!(
            wait_for_output(
                &fleet,
                "status",
                &format!("the route of {director} is withdrawn: no BGP session exports")
            ),
            3
        );
        wait_for_output(
            &fleet,
            "events",
            &format!("director {director} does not announce VIP group web"),
        );
    }
    assert_eq!(
        wait_for_output(
            &fleet,
            "node can-stop lvs-3",
            "no other director is known to announce VIP group web"
        ),
        3
    );
    let _done = fleet.network.router.birdc("disable ipv4_2");
    assert_eq!(wait_for_output(&fleet, "status", "no director announces the IPv4 addresses"), 3);
    let _done = fleet.network.router.birdc("enable all");
    wait_until_healthy(&fleet);

    fleet.network.stop_daemon("lvs-3");
    wait_for_output(&fleet, "status", "lvs-3: its BGP sessions are unknown: cannot query BIRD");
    fleet.wait_for_director_states(&["ready"; 3]);
    fleet.network.stop_daemon("lvs-2");
    assert_eq!(
        wait_for_output(&fleet, "node can-stop lvs-1", "no other director is known to announce"),
        3
    );
    let without_bfd = Speaker::start_bird(
        Debian::Host,
        fleet.network.lab.node("lvs-3"),
        &BIRD_CONF.replace("bfd on;", ""),
    );
    fleet.network.set_daemon("lvs-3", without_bfd);
    wait_for_output(&fleet, "doctor lvs-3", "BGP session router4 has no BFD");
}

#[test]
fn router_drops_a_next_hop_when_its_agent_fails_but_not_when_it_restarts() {
    let mut fleet = start_fleet([Bird, Bird, Frr], "");
    eventually("IPv6 has three next hops", TIMEOUT, || {
        (fleet.network.next_hops(VIP6).len() == 3).then_some(())
    });
    wait_until_healthy(&fleet);
    let updates = fleet.network.router.route_update_count();
    (1..=3).for_each(|number| fleet.agent(number).restart());
    timing::assert_no_fault_for("the router hears nothing", Duration::from_secs(12), || {
        let now = fleet.network.router.route_update_count();
        (now != updates).then(|| format!("{updates} updates became {now}"))
    });

    fleet.agent(3).stop_with(Signal::SIGKILL);
    fleet.network.wait_for_next_hops(&[1, 2]);
    assert_eq!(
        wait_for_output(&fleet, "status", "it keeps announcing its last known VIPs as spare"),
        3
    );
    fleet.agent(3).start();
    fleet.wait_until_ready();

    fleet.agent(2).process().signal(Signal::SIGSTOP);
    fleet.network.wait_for_next_hops(&[1, 3]);
    fleet.agent(2).process().signal(Signal::SIGCONT);
    fleet.agent(2).restart_if_exited();
    fleet.wait_until_ready();

    fleet.network.isolate_agent("lvs-3");
    fleet.network.wait_for_next_hops(&[1, 2]);
    fleet.network.reconnect_agent("lvs-3");
    fleet.wait_until_ready();
    let events = fleet.ctl.run(&["events", "-o", "json"]).expect_success();
    assert!(events.contains("route-ready") && !events.contains("vips-lost"), "{events}");
}

/// Waits until the router has routes with `med` from a director in both families, or no route if `None`. Asserts that
/// this state persists.
fn assert_router_sees_med(fleet: &RoutedFleet, number: u8, med: Option<&str>) {
    let mismatch = || {
        ["ipv4", "ipv6"].into_iter().find_map(|family| {
            let routes = fleet
                .network
                .router
                .birdc(&format!("show route all protocol {family}_{}", number - 1));
            let meds = routes.lines().filter_map(|line| line.trim().strip_prefix("BGP.med: "));
            meds.ne(med).then(|| format!("lvs-{number}, {family}, expected {med:?}: {routes}"))
        })
    };
    timing::poll_until(TIMEOUT, || mismatch().is_none().then_some(()));
    timing::assert_no_fault_for("the routes", Duration::from_secs(3), mismatch);
}

#[test]
fn frr_10_and_bird_3_export_ready_spare_and_withdrawn_states() {
    let mut fleet = start_fleet([Bird, Frr10, Bird3], "");
    for (number, name) in [(2, "lvs-2"), (3, "lvs-3")] {
        assert_router_sees_med(&fleet, number, Some("100"));
        wait_until_healthy(&fleet);
        fleet.agent(number).stop_with(Signal::SIGKILL);
        assert_router_sees_med(&fleet, number, Some("200"));
        fleet.agent(number).start();
        assert_router_sees_med(&fleet, number, Some("100"));
        fleet.network.stop_daemon(name);
        fleet.network.start_daemon(name);
        assert_router_sees_med(&fleet, number, Some("100"));
        for (command, med) in [("drain", None), ("undrain", Some("100"))] {
            let _printed = fleet.ctl.run(&[command, "--director", name]).expect_success();
            assert_router_sees_med(&fleet, number, med);
        }
    }
}

#[test]
fn drained_director_withdraws_its_route_and_leave_removes_the_devices() {
    let mut fleet = start_fleet([Bird; 3], "");
    let _printed = fleet
        .ctl
        .run(&["drain", "--director", "lvs-3", "-m", "new kernel", "--wait"])
        .expect_success();
    fleet.network.wait_for_next_hops(&[1, 2]);
    assert_eq!(wait_for_output(&fleet, "status", "drained by operator/ops: new kernel"), 0);
    let _printed = fleet.ctl.run(&["drain", "--director", "lvs-2", "--wait"]).expect_success();
    let last = fleet.ctl.run(&["drain", "--director", "lvs-1"]);
    assert!(
        last.code != 0 && last.err.contains("lvs-1 is the last director of VIP group web"),
        "{last:?}"
    );

    // Drained directors announce again if the VIP would otherwise be down.
    fleet.network.stop_daemon("lvs-1");
    fleet.network.wait_for_next_hops(&[2, 3]);
    fleet.network.start_daemon("lvs-1");
    fleet.network.wait_for_next_hops(&[1]);
    for name in ["lvs-2", "lvs-3"] {
        let _printed = fleet.ctl.run(&["undrain", "--director", name]).expect_success();
    }
    fleet.wait_until_ready();

    let _printed = fleet.ctl.run(&["node", "remove", "lvs-3", "--yes"]).expect_success();
    eventually("a removed node withdraws", TIMEOUT, || {
        (!fleet
            .network
            .shell_output("lvs-3", "ip address show lvs-spare")
            .contains(&VIP.to_string()))
        .then_some(())
    });
    fleet.agent(3).stop_with(Signal::SIGTERM);
    fleet.agent(3).run_subcommand_ok(&["leave"]);
    assert!(!fleet.network.shell_output("lvs-3", "ip link").contains("lvs-"));

    let _printed = fleet.ctl.apply("fleet: { name: routed }", &[]).expect_success();
    fleet.network.wait_for_next_hops(&[]);
    eventually("the devices go with the last group", TIMEOUT, || {
        (!fleet.network.shell_output("lvs-1", "ip link").contains("lvs-")).then_some(())
    });
}

#[test]
fn drained_director_keeps_a_backup_route_when_no_peers_bgp_export_is_confirmed() {
    let mut fleet = start_fleet([Bird; 3], "");
    for name in ["lvs-2", "lvs-3"] {
        let path = fleet.network.lab.directory(name).join("agent.toml");
        let routing = format!("[routing]\nbird = {:?}\n", fleet.network.socket_path(name));
        let config = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, config.replace(&routing, "")).unwrap();
    }
    (2..=3).for_each(|number| fleet.agent(number).restart());
    fleet.wait_until_ready();
    let _printed = fleet.ctl.run(&["drain", "--director", "lvs-1", "--wait"]).expect_success();
    fleet.network.wait_for_next_hops(&[2, 3]);
    fleet.network.stop_daemon("lvs-2");
    fleet.network.stop_daemon("lvs-3");
    fleet.network.wait_for_next_hops(&[1]);
}

#[test]
fn director_typo_or_node_removal_is_rejected_when_it_would_withdraw_the_last_route() {
    let mut fleet = start_fleet([Bird; 3], "");
    let document_for_director =
        |name: &str| document("", &format!(", routed: {{ directors: [{name}] }}"), "", []);
    let typo = fleet.ctl.apply(&document_for_director("lvs3"), &[]);
    assert!(typo.code != 0 && typo.err.contains("vips[0].routed.directors"), "{typo:?}");
    let unrouted =
        document("", "", "", []).replace("attach: routed", "interface: eth0, vrrp: { vrid: 7 }");
    let preview = fleet.ctl.apply(&unrouted, &["--dry-run"]);
    assert!(preview.out.contains("is no longer announced by BGP"), "{preview:?}");
    fleet.apply(&document_for_director("lvs-3"));
    let removal = fleet.ctl.run(&["node", "remove", "lvs-3", "--yes"]);
    assert!(removal.code != 0 && removal.err.contains("lvs-3 is the last director"), "{removal:?}");
    fleet.network.wait_for_next_hops(&[3]);
    fleet.agent(3).stop_with(Signal::SIGKILL);
    let _printed = fleet.ctl.run(&["node", "remove", "lvs-3", "--yes"]).expect_success();
}

#[test]
fn director_as_real_server_is_rejected_and_no_route_is_announced_without_ipvs() {
    let fleet = start_fleet([Bird; 3], "");
    let director_as_server = document("", "", "", [(1, 1)]).replace("192.168.3.21", "192.168.3.12");
    let refused = fleet.ctl.apply(&director_as_server, &[]);
    assert!(
        refused.code != 0
            && refused.err.contains("pools[0].real_servers[0].address")
            && refused.err.contains("lvs-2 announces"),
        "{refused:?}"
    );
    if !lvsmesh_tests::Lab::has_ipvs() {
        let _printed = fleet.ctl.apply(&document("", "", "", [(1, 1)]), &[]).expect_success();
        fleet.network.wait_for_next_hops(&[]);
        assert_ne!(wait_for_output(&fleet, "status", "down: no director announces the VIP"), 0);
    }
}

#[test]
fn the_web_ui_and_the_metrics_show_the_announcing_directors() {
    let mut fleet = start_fleet([Bird; 3], "");
    fleet.agent(1).enable_web_ui();
    let browser = Browser::start(&fleet.network.lab, fleet.network.client());
    let link: serde_json::Value = serde_json::from_str(
        &fleet.ctl.run(&["open", "--node", "lvs-1", "-o", "json"]).expect_success(),
    )
    .unwrap();
    browser.resize(1280, 700);
    browser.open(link["link"].as_str().unwrap());
    let wait_for_announcers = |count: u64| {
        eventually("the page shows who carries", TIMEOUT, || {
            (browser.run_script("return document.querySelectorAll('.holds').length") == count)
                .then_some(())
        });
    };
    wait_for_announcers(3);
    let _printed = fleet
        .ctl
        .run(&["drain", "--director", "lvs-3", "-m", "new kernel", "--wait"])
        .expect_success();
    browser.wait_for_text("withdrawn: drained by operator/ops: new kernel");
    wait_for_announcers(2);
    browser.save_screenshot("routed-1280");
    assert_eq!(browser.accessibility_violations(), [""; 0]);

    wait_for_output(&fleet, "failover --to lvs-2", "routed VIP groups do not move");
    let metrics = |name| fleet.network.shell_output(name, "curl -s http://127.0.0.1:7402/metrics");
    for (name, line) in [
        ("lvs-2", r#"lvsmesh_route_state{vip="web",state="ready"} 1"#),
        ("lvs-2", r#"lvsmesh_route_exported{vip="web"} 1"#),
        ("lvs-2", r#"lvsmesh_bgp_session_up{session="router4"} 1"#),
        ("lvs-2", r#"lvsmesh_vip_groups{attach="routed"} 1"#),
        ("lvs-3", r#"lvsmesh_route_wanted{vip="web"} 0"#),
    ] {
        eventually(&format!("{name} has {line}"), TIMEOUT, || {
            metrics(name).contains(line).then_some(())
        });
    }
}
