//! The VIP moves to the node that is also a realserver, and back, under load.

use std::time::{Duration, Instant};

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::HttpClient;
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::reference::{ReferenceDeployment, failures_outside_windows};
use lvsmesh_tests::{eventually, pace, scaled};
use nix::sys::signal::Signal;

/// Eight connections, all answered, and again until both servers are among those that answer: `wlc` sends all to one for as long as the other has more old connections.
fn eight_of_eight(running: &ReferenceDeployment, when: &str) {
    let pages = eventually("both servers answer", Duration::from_secs(60), || {
        let pages = running.fetch_many(8);
        [LVS_2.0, RS_1.0]
            .iter()
            .all(|server| pages.iter().any(|page| page == server))
            .then_some(pages)
    });
    pace::log_line(&format!("{when}: {pages:?}"));
}

fn settle(client: &HttpClient) {
    let before = client.requests().len();
    eventually("the client goes on", Duration::from_secs(20), || {
        (client.requests().len() >= before + 10).then_some(())
    });
}

#[test]
fn eight_of_eight_connections_are_answered_before_during_and_after_a_failover_and_back() {
    let mut running = ReferenceDeployment::start();
    running.apply_document("0s");
    running.fleet.wait_until_held_by(LVS_1.0);
    eight_of_eight(&running, "before");
    let (client, prober) = (running.start_client(), running.start_prober());
    settle(&client);

    let killed = running.fleet.kill(LVS_1.0);
    let away = running.measure_failover(&prober, killed, LVS_2.0);
    pace::log_line(&format!(
        "killed: {:?} dark (profile {})",
        away.outage.duration,
        pace::profile()
    ));
    running.fleet.wait_until_held_by(LVS_2.0);
    eight_of_eight(&running, "while the dual-role node holds and the other is down");

    running.fleet.agent_mut(LVS_1.0).start();
    running.fleet.wait_until_converged();
    eight_of_eight(&running, "while the dual-role node holds and the other is back");
    let asked = Instant::now();
    let _moved =
        running.fleet.ctl.run(&["--timeout", "60s", "failover", "--to", LVS_1.0]).expect_success();
    let back = running.measure_failover(&prober, asked, LVS_1.0);
    pace::log_line(&format!(
        "moved back: {:?} dark (profile {})",
        back.outage.duration,
        pace::profile()
    ));
    running.fleet.wait_until_held_by(LVS_1.0);
    running.wait_until_ready();
    eight_of_eight(&running, "after");
    settle(&client);

    let requests = client.requests();
    let lost = failures_outside_windows(&requests, &[away, back]);
    pace::log_line(&format!("{} requests", requests.len()));
    assert!(lost.is_empty(), "requests were lost while nothing was wrong: {lost:#?}");
}

#[test]
fn a_director_that_is_cut_off_is_replaced_and_leaves_no_second_answer() {
    let running = ReferenceDeployment::start();
    running.apply_document("0s");
    running.fleet.wait_until_held_by(LVS_1.0);
    let (client, prober) = (running.start_client(), running.start_prober());
    settle(&client);
    let cut = Instant::now();
    running.fleet.lab.cut_off(LVS_1.0);
    let window = running.measure_failover(&prober, cut, LVS_2.0);
    pace::log_line(&format!(
        "cut: {:?} dark (profile {})",
        window.outage.duration,
        pace::profile()
    ));
    running.fleet.wait_until_held_by(LVS_2.0);
    settle(&client);
    running.fleet.lab.reconnect(LVS_1.0);
    running.fleet.wait_until_converged();
    running.fleet.wait_until_held_by(LVS_2.0);
    settle(&client);
    let lost = failures_outside_windows(&client.requests(), &[window]);
    assert!(lost.is_empty(), "requests were lost while nothing was wrong: {lost:#?}");
}

/// A node of both roles has its table only while it holds, so that a move is more than a change of who answers. What that costs is said, and it costs
/// nothing outside the moves.
#[test]
fn planned_moves_to_the_dual_role_node_and_back_lose_little_and_only_while_they_last() {
    const ROUNDS: usize = 5;

    let running = ReferenceDeployment::start();
    running.apply_responder_document("0s");
    let (client, prober) = (running.start_client(), running.start_prober());
    settle(&client);
    let mut refused = 0;
    let mut windows = Vec::new();
    for _ in 0..ROUNDS {
        for to in [LVS_2.0, LVS_1.0] {
            let asked = Instant::now();
            // An emulated machine that is busy besides may take longer over a move than the command waits: it says so, and is asked again.
            eventually(&format!("the VIPs move to {to}"), Duration::from_secs(30), || {
                let run = running.fleet.ctl.run(&["failover", "--to", to]);
                if run.code != 0 {
                    refused += 1;
                    pace::log_line(&format!("not moved to {to} at once: {}", run.err.trim()));
                    running.fleet.print_diagnostics();
                }
                (run.code == 0).then_some(())
            });
            windows.push(running.measure_failover(&prober, asked, to));
            running.fleet.wait_until_converged();
            running.wait_until_serving();
            settle(&client);
        }
    }
    let requests = client.requests();
    let failed = requests.iter().filter(|request| request.result.is_err()).count();
    let longest = |to: &str| {
        let of = windows.iter().filter(|window| window.outage.responder_after == to);
        of.map(|window| window.outage.duration).max().unwrap_or_default()
    };
    let (sent, unanswered) = prober.finish();
    pace::log_line(&format!(
        "{ROUNDS} planned moves to the dual-role node and back (profile {}): {failed} of {} requests failed; {unanswered} of {sent} datagrams lost; dark for at most {:?} on the way there and {:?} on the way back",
        pace::profile(),
        requests.len(),
        longest(LVS_2.0),
        longest(LVS_1.0),
    ));
    let lost = failures_outside_windows(&requests, &windows);
    assert!(lost.is_empty(), "requests were lost outside the moves: {lost:#?}");
    assert!(refused <= ROUNDS, "{refused} of {} moves had to be asked for again", 2 * ROUNDS);
    // Half a request a move is what a table that comes too late or goes too early exceeds.
    assert!(failed <= ROUNDS, "{failed} requests failed in {} moves", 2 * ROUNDS);
}

/// The same of a node of both roles whose agent is stopped while it holds: `systemctl stop lvs-agent`.
#[test]
fn a_clean_stop_of_the_dual_role_holder_loses_little_and_only_while_it_lasts() {
    const ROUNDS: usize = 3;

    let mut running = ReferenceDeployment::start();
    running.apply_responder_document("0s");
    let (client, prober) = (running.start_client(), running.start_prober());
    settle(&client);
    let mut windows = Vec::new();
    let mut longest = Duration::ZERO;
    for _ in 0..ROUNDS {
        let asked = Instant::now();
        eventually("the VIPs move to the dual-role node", Duration::from_secs(30), || {
            let run = running.fleet.ctl.run(&["failover", "--to", LVS_2.0]);
            (run.code == 0).then_some(())
        });
        windows.push(running.measure_failover(&prober, asked, LVS_2.0));
        running.fleet.wait_until_converged();
        running.wait_until_serving();
        settle(&client);

        let stopped = Instant::now();
        running.fleet.agent_mut(LVS_2.0).stop_with(Signal::SIGTERM);
        let window = running.measure_failover(&prober, stopped, LVS_1.0);
        longest = longest.max(window.outage.duration);
        windows.push(window);
        settle(&client);
        running.fleet.agent_mut(LVS_2.0).start();
        running.fleet.wait_until_converged();
        running.wait_until_serving();
    }
    let requests = client.requests();
    let failed = requests.iter().filter(|request| request.result.is_err()).count();
    let (sent, unanswered) = prober.finish();
    pace::log_line(&format!(
        "{ROUNDS} moves to the dual-role node, and its agent stopped (profile {}): {failed} of {} requests failed; {unanswered} of {sent} datagrams lost; dark for at most {longest:?} after a stop",
        pace::profile(),
        requests.len(),
    ));
    let lost = failures_outside_windows(&requests, &windows);
    assert!(lost.is_empty(), "requests were lost while nothing was done: {lost:#?}");
    assert!(failed <= ROUNDS, "{failed} requests failed in {ROUNDS} moves and as many stops");
}

/// Under `vrrp-fallback` the node that is left takes the VIP, with the table that a node of both roles has only while it holds.
#[test]
fn the_dual_role_node_serves_alone_without_a_quorum() {
    let mut running = ReferenceDeployment::start();
    running.fleet.apply(&Document {
        extra_fleet_keys: ", no_quorum: vrrp-fallback".into(),
        extra_vip_keys: format!("\n    arbiters: [{}]", CLIENT.1),
        ..Document::reference("0s")
    });
    running.wait_until_ready();
    running.fleet.wait_until_held_by(LVS_1.0);
    eight_of_eight(&running, "before");
    running.fleet.kill(RS_1.0);
    running.fleet.kill(LVS_1.0);
    // Ten promises of the emulated machine's profile, and VRRP's time.
    eventually("lvs-2 takes the VIP", Duration::from_secs(60), || {
        (running.fleet.nodes_with_vip() == [LVS_2.0]).then_some(())
    });
    eight_of_eight(&running, "without a quorum");
    running.fleet.wait_for_status("it says so", Duration::from_secs(20), |status| {
        !status.quorum && status.vips.first().is_some_and(|vip| vip.authority == "vrrp-fallback")
    });
    running.fleet.agent_mut(RS_1.0).start();
    running.fleet.wait_for_status(
        "a lease again, and no move",
        Duration::from_secs(60),
        |status| {
            let vip = status.vips.first();
            status.quorum
                && vip.is_some_and(|vip| vip.holder == LVS_2.0 && vip.authority == "lease")
        },
    );
    running.fleet.wait_until_held_by(LVS_2.0);
    running.wait_until_ready();
    eight_of_eight(&running, "with a quorum again");
}

/// Nothing of the VIP is on any interface; the agents answer. Whoever holds, both servers serve, one of which is the other director.
#[test]
fn eight_of_eight_connections_are_answered_whichever_agent_answers_for_the_vip() {
    let mut running = ReferenceDeployment::start();
    running.apply_responder_document("0s");
    let named = |running: &ReferenceDeployment, name: &'static str| {
        running.fleet.wait_for_status(
            &format!("{name} alone holds"),
            Duration::from_secs(30),
            |status| status.vips.iter().all(|vip| vip.holder == name && vip.also_on.is_empty()),
        );
        assert_eq!(running.fleet.nodes_with_vip(), Vec::<String>::new());
    };
    named(&running, LVS_1.0);
    let capture = running.fleet.lab.capture();
    let _asking = ArpProber::start(running.fleet.client(), VIP, scaled(Duration::from_millis(20)));
    eight_of_eight(&running, "before");
    let (client, prober) = (running.start_client(), running.start_prober());
    settle(&client);

    let killed = running.fleet.kill(LVS_1.0);
    let away = running.measure_failover(&prober, killed, LVS_2.0);
    pace::log_line(&format!(
        "killed: {:?} dark (profile {})",
        away.outage.duration,
        pace::profile()
    ));
    named(&running, LVS_2.0);
    eight_of_eight(&running, "while the dual-role node holds and the other is down");
    running.fleet.agent_mut(LVS_1.0).start();
    running.fleet.wait_until_converged();
    eight_of_eight(&running, "while the dual-role node holds and the other is back");

    let asked = Instant::now();
    let _moved =
        running.fleet.ctl.run(&["--timeout", "60s", "failover", "--to", LVS_1.0]).expect_success();
    let back = running.measure_failover(&prober, asked, LVS_1.0);
    named(&running, LVS_1.0);
    running.wait_until_serving();
    eight_of_eight(&running, "after");
    settle(&client);
    let lost = failures_outside_windows(&client.requests(), &[away, back]);
    assert!(lost.is_empty(), "requests were lost while nothing was wrong: {lost:#?}");
    let answering: Vec<_> = capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
    assert_eq!(answering, [LVS_1.0, LVS_2.0, LVS_1.0], "who answers, in order");
}
