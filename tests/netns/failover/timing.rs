//! Promise duration: fixed, or adapted by the holder.

use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::probe::{Echo, Prober};
use lvsmesh_tests::process::memory_kib;
use lvsmesh_tests::{Fleet, eventually};
use nix::sys::signal::Signal;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a fleet with one VIP. `timing` is a profile name or the promise duration in milliseconds.
fn start_fleet(timing: &str) -> Fleet {
    // Real-time scheduling keeps a busy machine from expiring the lease.
    let options = Options {
        timing_profile: timing.to_owned(),
        realtime: true,
        dedicated_directors: true,
        ..Options::default()
    };
    let fleet = Fleet::start_on(reference_lab(), &options);
    fleet.apply(&Document { attach: "responder", ..Document::vip_only() });
    fleet.wait_until_converged();
    fleet
}

/// Returns the holder and the promise duration that it requests, in milliseconds.
fn holder_and_promise(fleet: &Fleet) -> Option<(String, u64)> {
    let status = fleet.ctl.status()?;
    let vip = status.vips.first().filter(|vip| !vip.holder.is_empty())?;
    Some((vip.holder.clone(), vip.promise_ms))
}

#[test]
fn vip_is_served_and_fails_over_when_promise_duration_is_60_ms() {
    let fleet = start_fleet("60");
    let (first, promise) = eventually("somebody holds", TIMEOUT, || holder_and_promise(&fleet));
    assert_eq!(promise, 60);
    let output = fleet.ctl.run(&["vip", "status", "-o", "wide"]).expect_success();
    assert!(output.contains("an unresponsive holder is replaced after 60 ms"), "{output}");
    let _echoes: Vec<Echo> =
        fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
    let prober = Prober::start(fleet.client(), VIP);
    let answered_by = |name: &str| {
        let by = prober.current_responder(Duration::from_millis(500));
        by.is_some_and(|by| by == name).then_some(())
    };
    eventually("the holder answers", TIMEOUT, || answered_by(&first));
    let other = if first == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };
    fleet.lab.cut_off(&first);
    eventually("the other director holds", TIMEOUT, || {
        holder_and_promise(&fleet).is_some_and(|(holder, _)| holder == other).then_some(())
    });
    eventually("the other director answers", TIMEOUT, || answered_by(other));
    fleet.lab.reconnect(&first);
    fleet.wait_until_converged();
}

#[test]
fn failover_has_a_reason_although_the_paused_holder_has_recovered() {
    let fleet = start_fleet("relaxed");
    let (first, _) = eventually("somebody holds", TIMEOUT, || holder_and_promise(&fleet));
    let other = if first == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };
    let recorded = |text: &str| {
        let events = fleet.ctl.run(&["events"]).out;
        events.lines().rfind(|line| line.contains(text)).map(str::to_owned)
    };
    eventually("the holder is recorded", TIMEOUT, || recorded(&first));
    let leases = || fleet.agent(other).read_log().matches("lease acquired").count();
    let before = leases();
    fleet.lab.pause(&[&first], || {
        eventually("the standby takes over", TIMEOUT, || (leases() > before).then_some(()));
    });
    let moved = format!("moved from {first} to {other}");
    let event = eventually("the move is recorded", TIMEOUT, || recorded(&moved));
    assert!(event.split_once(&moved).is_some_and(|(_, why)| why.contains(&first)), "{event}");
}

#[test]
fn late_acknowledgements_lengthen_an_adaptive_promise() {
    assert_late_acknowledgements_lengthen_the_promise("adaptive");
}

#[test]
fn late_acknowledgements_lengthen_the_promise_without_timing_keys() {
    assert_late_acknowledgements_lengthen_the_promise("");
}

fn assert_late_acknowledgements_lengthen_the_promise(timing: &str) {
    let fleet = start_fleet(timing);
    let (holder, promise) = eventually("somebody holds", TIMEOUT, || holder_and_promise(&fleet));
    assert!(promise >= 200, "nothing shortens it before ten minutes have passed: {promise}");
    let others: Vec<_> =
        fleet.node_names().iter().filter(|name| **name != holder).cloned().collect();
    // Pause the voters repeatedly, for almost as long as a lease of 170 ms tolerates.
    let agents: Vec<_> = others.iter().map(|name| fleet.agent(name).process()).collect();
    let longer = eventually("the holder asks for longer promises", TIMEOUT, || {
        for agent in &agents {
            agent.signal(Signal::SIGSTOP);
        }
        std::thread::sleep(Duration::from_millis(135));
        for agent in &agents {
            agent.signal(Signal::SIGCONT);
        }
        std::thread::sleep(Duration::from_millis(300));
        holder_and_promise(&fleet).map(|(_, now)| now).filter(|now| *now > promise)
    });
    assert!(longer >= 300, "half as long again: {longer}");
    let message = "changing the lease duration";
    eventually("the holder logs it", Duration::from_secs(10), || {
        fleet
            .node_names()
            .iter()
            .any(|name| fleet.agent(name).read_log().contains(message))
            .then_some(())
    });
}

#[test]
fn realtime_locks_no_stack_for_each_core() {
    /// Half of what 128 stacks of 2 MiB would take.
    const MAX_DIFFERENCE_KIB: u32 = 128 << 10;
    let mut fleet = start_fleet("relaxed");
    fleet.agent_mut(LVS_2.0).imitate_cores(128);
    fleet.agent_mut(LVS_2.0).restart();
    fleet.wait_until_converged();
    let memory = |name: &str, field: &str| memory_kib(fleet.agent(name).process().pid(), field);
    assert!(memory(LVS_2.0, "VmLck") > 0, "the agent has locked its memory");
    let [usual, with_many_cores] = [LVS_1.0, LVS_2.0].map(|name| memory(name, "RssAnon"));
    assert!(
        with_many_cores < usual + MAX_DIFFERENCE_KIB,
        "{with_many_cores} KiB instead of {usual}"
    );
}
