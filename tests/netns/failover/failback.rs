//! Failback policies: when the VIPs return to the preferred director.

use std::time::{Duration, Instant};

use lvsmesh_tests::ctl::FailbackStatus;
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::probe::{Echo, Prober};
use lvsmesh_tests::{Fleet, eventually, timing};

/// Starts a fleet with the failback `policy`. The VIP is on every director's `lo`, and the first director holds it.
fn start_fleet(policy: &str) -> (Fleet, Vec<Echo>) {
    // Only the policy may change the holder, not a late heartbeat on a busy machine.
    let options = Options { timing_profile: "relaxed".to_owned(), ..Options::default() };
    let fleet = Fleet::start_on(reference_lab(), &options);
    fleet.apply(&Document {
        attach: "responder",
        extra_fleet_keys: format!(", {policy}"),
        ..Document::vip_only()
    });
    wait_for_holder(&fleet, LVS_1.0);
    fleet.wait_until_converged();
    let echoes = fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
    (fleet, echoes)
}

fn holder_and_epoch(fleet: &Fleet) -> Option<(String, u64)> {
    let status = fleet.ctl.status()?;
    status.vips.first().map(|vip| (vip.holder.clone(), vip.epoch))
}

fn wait_for_holder(fleet: &Fleet, name: &str) -> u64 {
    let status =
        fleet.wait_for_status(&format!("{name} holds"), Duration::from_secs(30), |status| {
            status.vips.iter().any(|vip| vip.holder == name && vip.also_on.is_empty())
        });
    status.vips[0].epoch
}

fn wait_for_pending_failback(fleet: &Fleet, condition: &str) -> FailbackStatus {
    let status = fleet.wait_for_status(
        &format!("it waits for `{condition}`"),
        Duration::from_secs(30),
        |status| {
            status
                .vips
                .iter()
                .any(|vip| vip.failback.as_ref().is_some_and(|f| f.waits_for == condition))
        },
    );
    status.vips[0].failback.clone().expect("it was just there")
}

/// Kills the preferred director, waits for the standby to take over, and returns the new epoch.
fn kill_preferred_director(fleet: &mut Fleet) -> u64 {
    fleet.kill(LVS_1.0);
    wait_for_holder(fleet, LVS_2.0)
}

#[test]
fn policy_never_keeps_the_vip_on_the_new_holder() {
    let (mut fleet, _echoes) = start_fleet("failback: never");
    let epoch = kill_preferred_director(&mut fleet);
    fleet.agent_mut(LVS_1.0).start();
    fleet.wait_until_converged();
    timing::assert_no_faulty_answer_for(
        "the holder stays",
        Duration::from_secs(5),
        || holder_and_epoch(&fleet),
        |current| (current != (LVS_2.0.to_owned(), epoch)).then(|| format!("{current:?} holds")),
    );
}

#[test]
fn policy_immediate_fails_back_without_losing_a_datagram() {
    let (mut fleet, _echoes) = start_fleet("failback: immediate");
    kill_preferred_director(&mut fleet);
    let waiting = wait_for_pending_failback(&fleet, "fit");
    assert_eq!(waiting.to, LVS_1.0);
    let output = fleet.ctl.run(&["vip", "status", "-o", "wide"]).expect_success();
    assert!(output.contains("failback to lvs-1 when it is eligible"), "{output}");
    let prober = Prober::start(fleet.client(), VIP);
    eventually("the holder answers", Duration::from_secs(10), || {
        (prober.current_responder(Duration::from_millis(200))? == LVS_2.0).then_some(())
    });
    let prober = {
        drop(prober);
        Prober::start(fleet.client(), VIP)
    };
    let started_at = Instant::now();
    fleet.agent_mut(LVS_1.0).start();
    wait_for_holder(&fleet, LVS_1.0);
    eventually("the preferred one answers", Duration::from_secs(10), || {
        (prober.current_responder(Duration::from_millis(200))? == LVS_1.0).then_some(())
    });
    let silence = prober.longest_outage(started_at).expect("there were answers throughout");
    let (sent, lost) = prober.finish();
    timing::log_line(&format!("{lost} of {sent} datagrams lost, dark for {:?}", silence.duration));
    assert_eq!(lost, 0, "of {sent}; the longest silence: {silence:?}");
    let status = fleet.ctl.status().expect("the fleet answers");
    assert_eq!(status.vips[0].failback, None, "the VIP is where it is preferred");
}

#[test]
fn policy_delayed_waits_for_the_delay_and_reports_remaining_time() {
    let (mut fleet, _echoes) = start_fleet("failback: delayed, failback_delay: 5s");
    kill_preferred_director(&mut fleet);
    let started_at = Instant::now();
    fleet.agent_mut(LVS_1.0).start();
    let waiting = wait_for_pending_failback(&fleet, "time");
    assert!((1..=5000).contains(&waiting.remaining_ms), "{waiting:?}");
    let output = fleet.ctl.run(&["status"]).out;
    assert!(output.contains("failback to lvs-1 in "), "{output}");
    wait_for_holder(&fleet, LVS_1.0);
    // The director cannot have been eligible before it started.
    assert!(started_at.elapsed() >= Duration::from_secs(5), "after {:?}", started_at.elapsed());
}

#[test]
fn manual_failover_suspends_failback_until_preferred_director_was_down() {
    let (mut fleet, _echoes) = start_fleet("failback: immediate");
    let _moved = fleet.ctl.run(&["failover", "--to", LVS_2.0]).expect_success();
    let epoch = wait_for_holder(&fleet, LVS_2.0);
    assert_eq!(wait_for_pending_failback(&fleet, "operator").to, LVS_1.0);
    timing::assert_no_faulty_answer_for(
        "the holder stays",
        Duration::from_secs(5),
        || holder_and_epoch(&fleet),
        |current| (current != (LVS_2.0.to_owned(), epoch)).then(|| format!("{current:?} holds")),
    );
    fleet.kill(LVS_1.0);
    wait_for_pending_failback(&fleet, "fit");
    fleet.agent_mut(LVS_1.0).start();
    wait_for_holder(&fleet, LVS_1.0);
}
