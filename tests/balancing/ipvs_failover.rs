//! The VIP moves under load to the dual-role node (director and real server), and back.

use std::time::{Duration, Instant};

use lvsmesh_tests::document::{CLIENT, Document, FORWARDED_PORTS, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{HttpClient, WebServer, fetch_server_name};
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::reference::{ReferenceDeployment, failures_outside_windows, http_timeout};
use lvsmesh_tests::{eventually, scaled, timing};
use nix::sys::signal::Signal;

/// Asserts that eight connections all succeed. Repeats until both servers respond, because `wlc` sends all connections
/// to one server while the other has more old ones.
fn assert_both_servers_answer(deployment: &ReferenceDeployment, phase: &str) {
    let pages = eventually("both servers answer", Duration::from_secs(60), || {
        let pages = deployment.fetch_many(8);
        [LVS_2.0, RS_1.0]
            .iter()
            .all(|server| pages.iter().any(|page| page == server))
            .then_some(pages)
    });
    timing::log_line(&format!("{phase}: {pages:?}"));
}

fn wait_for_ten_requests(client: &HttpClient) {
    let before = client.requests().len();
    eventually("the client goes on", Duration::from_secs(20), || {
        (client.requests().len() >= before + 10).then_some(())
    });
}

#[test]
fn all_connections_succeed_before_and_after_failover_and_failback() {
    let mut deployment = ReferenceDeployment::start();
    deployment.apply_document("0s");
    deployment.fleet.wait_until_held_by(LVS_1.0);
    assert_both_servers_answer(&deployment, "before");
    let (client, prober) = (deployment.start_client(), deployment.start_prober());
    wait_for_ten_requests(&client);

    let killed_at = deployment.fleet.kill(LVS_1.0);
    let failover_window = deployment.measure_failover(&prober, killed_at, LVS_2.0);
    timing::log_line(&format!(
        "killed: {:?} dark (profile {})",
        failover_window.outage.duration,
        timing::profile()
    ));
    deployment.fleet.wait_until_held_by(LVS_2.0);
    assert_both_servers_answer(&deployment, "while the dual-role node holds and the other is down");

    deployment.fleet.agent_mut(LVS_1.0).start();
    deployment.fleet.wait_until_converged();
    assert_both_servers_answer(&deployment, "while the dual-role node holds and the other is back");
    let requested_at = Instant::now();
    let _moved = deployment
        .fleet
        .ctl
        .run(&["--timeout", "60s", "failover", "--to", LVS_1.0])
        .expect_success();
    let failback_window = deployment.measure_failover(&prober, requested_at, LVS_1.0);
    timing::log_line(&format!(
        "moved back: {:?} dark (profile {})",
        failback_window.outage.duration,
        timing::profile()
    ));
    deployment.fleet.wait_until_held_by(LVS_1.0);
    deployment.wait_until_ready();
    assert_both_servers_answer(&deployment, "after");
    wait_for_ten_requests(&client);

    let requests = client.requests();
    let lost = failures_outside_windows(&requests, &[failover_window, failback_window]);
    timing::log_line(&format!("{} requests", requests.len()));
    assert!(lost.is_empty(), "requests were lost while nothing was wrong: {lost:#?}");
}

/// Asserts that each forwarding method serves four connections, from both real servers.
fn assert_every_method_serves(deployment: &ReferenceDeployment, phase: &str) {
    for (method, port) in FORWARDED_PORTS {
        let fetch = || fetch_server_name((VIP, port).into(), http_timeout());
        let pages = deployment.fleet.client().namespace.run_inside(|| [(); 4].map(|()| fetch()));
        let mut pages =
            pages.map(|page| page.unwrap_or_else(|error| panic!("{method}, {phase}: {error}")));
        pages.sort();
        assert_eq!(pages, [LVS_2.0, LVS_2.0, RS_1.0, RS_1.0], "{method}, {phase}");
    }
}

#[test]
fn direct_routing_nat_and_a_tunnel_serve_after_a_crash_and_a_planned_move() {
    let mut deployment = ReferenceDeployment::start();
    let _pages = [LVS_2.0, RS_1.0].map(|name| {
        FORWARDED_PORTS.map(|(_, port)| WebServer::start(deployment.fleet.lab.node(name), port))
    });
    let mut document = Document::every_forwarding(&[LVS_2.1, RS_1.1]);
    // The path probes would take turns of the round robin.
    document.pools_and_services =
        document.pools_and_services.replace("scheduler: rr", "scheduler: rr, probe: false");
    deployment.fleet.apply(&document);
    let wait_for_holder = |deployment: &ReferenceDeployment, name: &str| {
        deployment.fleet.wait_until_held_by(name);
        deployment.wait_until_serving();
    };
    wait_for_holder(&deployment, LVS_1.0);
    assert_every_method_serves(&deployment, "before");

    deployment.fleet.kill(LVS_1.0);
    wait_for_holder(&deployment, LVS_2.0);
    assert_every_method_serves(&deployment, "after the holder's crash");

    deployment.fleet.agent_mut(LVS_1.0).start();
    deployment.fleet.wait_until_converged();
    let failover = ["--timeout", "60s", "failover", "--to", LVS_1.0];
    let _moved = deployment.fleet.ctl.run(&failover).expect_success();
    wait_for_holder(&deployment, LVS_1.0);
    eventually("the dual-role node no longer forwards", Duration::from_secs(20), || {
        (!deployment.forwards(LVS_2.0)).then_some(())
    });
    assert_every_method_serves(&deployment, "after the planned move");
}

#[test]
fn partitioned_holder_is_replaced_without_duplicate_responses() {
    let deployment = ReferenceDeployment::start();
    deployment.apply_document("0s");
    deployment.fleet.wait_until_held_by(LVS_1.0);
    let (client, prober) = (deployment.start_client(), deployment.start_prober());
    wait_for_ten_requests(&client);
    let cut_at = Instant::now();
    deployment.fleet.lab.cut_off(LVS_1.0);
    let window = deployment.measure_failover(&prober, cut_at, LVS_2.0);
    timing::log_line(&format!(
        "cut: {:?} dark (profile {})",
        window.outage.duration,
        timing::profile()
    ));
    deployment.fleet.wait_until_held_by(LVS_2.0);
    wait_for_ten_requests(&client);
    deployment.fleet.lab.reconnect(LVS_1.0);
    deployment.fleet.wait_until_converged();
    deployment.fleet.wait_until_held_by(LVS_2.0);
    wait_for_ten_requests(&client);
    let lost = failures_outside_windows(&client.requests(), &[window]);
    assert!(lost.is_empty(), "requests were lost while nothing was wrong: {lost:#?}");
}

/// A dual-role node has its IPVS table only while it holds, so a move must also program the table. The test reports the
/// loss during the moves, and allows none outside them.
#[test]
fn planned_failovers_with_dual_role_node_lose_few_requests_and_only_during_a_move() {
    const ROUNDS: usize = 5;

    let deployment = ReferenceDeployment::start();
    deployment.apply_responder_document("0s");
    let (client, prober) = (deployment.start_client(), deployment.start_prober());
    wait_for_ten_requests(&client);
    let mut windows = Vec::new();
    for _ in 0..ROUNDS {
        for to in [LVS_2.0, LVS_1.0] {
            let requested_at = Instant::now();
            deployment.fleet.ctl.fail_over(&["--to", to]);
            windows.push(deployment.measure_failover(&prober, requested_at, to));
            deployment.fleet.wait_until_converged();
            deployment.wait_until_serving();
            wait_for_ten_requests(&client);
        }
    }
    let requests = client.requests();
    let failed = requests.iter().filter(|request| request.result.is_err()).count();
    let max_downtime = |to: &str| {
        let matching = windows.iter().filter(|window| window.outage.responder_after == to);
        matching.map(|window| window.outage.duration).max().unwrap_or_default()
    };
    let (sent, unanswered) = prober.finish();
    timing::log_line(&format!(
        "{ROUNDS} planned moves to the dual-role node and back (profile {}): {failed} of {} requests failed; {unanswered} of {sent} datagrams lost; dark for at most {:?} on the way there and {:?} on the way back",
        timing::profile(),
        requests.len(),
        max_downtime(LVS_2.0),
        max_downtime(LVS_1.0),
    ));
    let lost = failures_outside_windows(&requests, &windows);
    assert!(lost.is_empty(), "requests were lost outside the moves: {lost:#?}");
    // A table that is programmed too late or removed too early loses more than half a request per move.
    assert!(failed <= ROUNDS, "{failed} requests failed in {} moves", 2 * ROUNDS);
}

/// Measures the loss when the agent of a dual-role holder is stopped, as by `systemctl stop lvs-agent`.
#[test]
fn clean_stop_of_dual_role_holder_loses_few_requests_and_none_afterwards() {
    const ROUNDS: usize = 3;

    let mut deployment = ReferenceDeployment::start();
    deployment.apply_responder_document("0s");
    let (client, prober) = (deployment.start_client(), deployment.start_prober());
    wait_for_ten_requests(&client);
    let mut windows = Vec::new();
    let mut max_downtime = Duration::ZERO;
    for _ in 0..ROUNDS {
        let requested_at = Instant::now();
        deployment.fleet.ctl.fail_over(&["--to", LVS_2.0]);
        windows.push(deployment.measure_failover(&prober, requested_at, LVS_2.0));
        deployment.fleet.wait_until_converged();
        deployment.wait_until_serving();
        wait_for_ten_requests(&client);

        let stopped_at = Instant::now();
        deployment.fleet.agent_mut(LVS_2.0).stop_with(Signal::SIGTERM);
        let window = deployment.measure_failover(&prober, stopped_at, LVS_1.0);
        max_downtime = max_downtime.max(window.outage.duration);
        windows.push(window);
        wait_for_ten_requests(&client);
        deployment.fleet.agent_mut(LVS_2.0).start();
        deployment.fleet.wait_until_converged();
        deployment.wait_until_serving();
    }
    let requests = client.requests();
    let failed = requests.iter().filter(|request| request.result.is_err()).count();
    let (sent, unanswered) = prober.finish();
    timing::log_line(&format!(
        "{ROUNDS} moves to the dual-role node, and its agent stopped (profile {}): {failed} of {} requests failed; {unanswered} of {sent} datagrams lost; dark for at most {max_downtime:?} after a stop",
        timing::profile(),
        requests.len(),
    ));
    let lost = failures_outside_windows(&requests, &windows);
    assert!(lost.is_empty(), "requests were lost while nothing was done: {lost:#?}");
    assert!(failed <= ROUNDS, "{failed} requests failed in {ROUNDS} moves and as many stops");
}

/// Under `vrrp-fallback` the surviving dual-role node takes the VIP and programs its IPVS table, which it has only
/// while it holds.
#[test]
fn dual_role_node_serves_the_vip_when_it_survives_alone_without_quorum() {
    let mut deployment = ReferenceDeployment::start();
    deployment.fleet.apply(&Document {
        extra_fleet_keys: ", no_quorum: vrrp-fallback".into(),
        extra_vip_keys: format!("\n    arbiters: [{}]", CLIENT.1),
        ..Document::reference("0s")
    });
    deployment.wait_until_ready();
    deployment.fleet.wait_until_held_by(LVS_1.0);
    assert_both_servers_answer(&deployment, "before");
    deployment.fleet.kill(RS_1.0);
    deployment.fleet.kill(LVS_1.0);
    // Allows for ten promises of the emulated machine's profile, plus VRRP's takeover time.
    eventually("lvs-2 takes the VIP", Duration::from_secs(60), || {
        (deployment.fleet.nodes_with_vip() == [LVS_2.0]).then_some(())
    });
    assert_both_servers_answer(&deployment, "without a quorum");
    deployment.fleet.wait_for_status("it says so", Duration::from_secs(20), |status| {
        !status.quorum && status.vips.first().is_some_and(|vip| vip.authority == "vrrp-fallback")
    });
    deployment.fleet.agent_mut(RS_1.0).start();
    deployment.fleet.wait_for_status(
        "a lease again, and no move",
        Duration::from_secs(60),
        |status| {
            let vip = status.vips.first();
            status.quorum
                && vip.is_some_and(|vip| vip.holder == LVS_2.0 && vip.authority == "lease")
        },
    );
    deployment.fleet.wait_until_held_by(LVS_2.0);
    deployment.wait_until_ready();
    assert_both_servers_answer(&deployment, "with a quorum again");
}

/// With `attach: responder`, the agents answer ARP and the VIP is not on the network interface. Under either holder
/// both real servers serve, including the one that is also a director.
#[test]
fn all_connections_succeed_with_arp_responder_on_either_holder() {
    let mut deployment = ReferenceDeployment::start();
    deployment.apply_responder_document("0s");
    let wait_for_sole_holder = |deployment: &ReferenceDeployment, name: &'static str| {
        deployment.fleet.wait_for_status(
            &format!("{name} alone holds"),
            Duration::from_secs(30),
            |status| status.vips.iter().all(|vip| vip.holder == name && vip.also_on.is_empty()),
        );
        assert_eq!(deployment.fleet.nodes_with_vip(), Vec::<String>::new());
    };
    wait_for_sole_holder(&deployment, LVS_1.0);
    let capture = deployment.fleet.lab.start_capture();
    let _arp_prober =
        ArpProber::start(deployment.fleet.client(), VIP, scaled(Duration::from_millis(20)));
    assert_both_servers_answer(&deployment, "before");
    let (client, prober) = (deployment.start_client(), deployment.start_prober());
    wait_for_ten_requests(&client);

    let killed_at = deployment.fleet.kill(LVS_1.0);
    let failover_window = deployment.measure_failover(&prober, killed_at, LVS_2.0);
    timing::log_line(&format!(
        "killed: {:?} dark (profile {})",
        failover_window.outage.duration,
        timing::profile()
    ));
    wait_for_sole_holder(&deployment, LVS_2.0);
    assert_both_servers_answer(&deployment, "while the dual-role node holds and the other is down");
    deployment.fleet.agent_mut(LVS_1.0).start();
    deployment.fleet.wait_until_converged();
    assert_both_servers_answer(&deployment, "while the dual-role node holds and the other is back");

    let requested_at = Instant::now();
    let _moved = deployment
        .fleet
        .ctl
        .run(&["--timeout", "60s", "failover", "--to", LVS_1.0])
        .expect_success();
    let failback_window = deployment.measure_failover(&prober, requested_at, LVS_1.0);
    wait_for_sole_holder(&deployment, LVS_1.0);
    deployment.wait_until_serving();
    assert_both_servers_answer(&deployment, "after");
    wait_for_ten_requests(&client);
    let lost = failures_outside_windows(&client.requests(), &[failover_window, failback_window]);
    assert!(lost.is_empty(), "requests were lost while nothing was wrong: {lost:#?}");
    let answering: Vec<_> = capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
    assert_eq!(answering, [LVS_1.0, LVS_2.0, LVS_1.0], "who answers, in order");
}
