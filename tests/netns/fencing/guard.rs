//! The guard cleans up after a dead agent, kills a hung agent, and relinquishes the lease so that the voters can elect
//! a successor.

use std::time::{Duration, Instant};

use lvsmesh_tests::capture::Frame;
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::{self, Options};
use lvsmesh_tests::{Fleet, eventually, timing};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::failover::holder::ProbedFleet;

/// Returns the PID of the guard on the node `name`.
pub(super) fn guard_pid(fleet: &Fleet, name: &str) -> Option<Pid> {
    let is_guard = |pid: &Pid| {
        let cmdline = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let mut words = cmdline.split(|byte| *byte == 0);
        words.next().is_some_and(|program| program.ends_with(b"lvs-agent"))
            && words.next() == Some(b"guard")
    };
    fleet.lab.node(name).namespace.processes().into_iter().find(is_guard)
}

/// Kills an agent's guard and then the agent, so that nothing cleans up.
pub(super) fn kill_with_guard(fleet: &mut Fleet, name: &str) {
    let guard = guard_pid(fleet, name).expect("a director has a guard");
    // Stop the agent first, because it would restart a dead guard.
    fleet.agent(name).process().signal(Signal::SIGSTOP);
    kill(guard, Signal::SIGKILL).expect("it runs");
    fleet.kill(name);
}

fn sent_priority_0_advert(probed: &ProbedFleet, since: Instant) -> bool {
    let priority_zero = Frame::Advert { version: 2, vrid: 51, priority: 0 };
    let frames = probed.capture.frames();
    frames.iter().any(|seen| {
        seen.captured_at >= since && seen.sender == LVS_1.0 && seen.frame == priority_zero
    })
}

/// Message that a voter logs when it is released from its promise.
const RELINQUISHED_MESSAGE: &str = "the holder released its lease; an election can start";
const BY_GUARD_FIELD: &str = "by_its_guard=true";

fn was_released_by_guard(probed: &ProbedFleet, name: &str) -> bool {
    let logged = probed.fleet.agent(name).read_log();
    logged.lines().any(|line| line.contains(RELINQUISHED_MESSAGE) && line.contains(BY_GUARD_FIELD))
}

/// A kill takes little time and the next HOLD is due within 25 ms, so the voters are released long before their
/// promises expire.
#[test]
fn guard_of_killed_holder_relinquishes_lease_and_sends_priority_0_advert() {
    let mut probed = ProbedFleet::start();
    let since = probed.fleet.kill(LVS_1.0);
    probed.assert_failed_over(since, Duration::from_secs(2));
    eventually("backups that are no members are told", Duration::from_secs(10), || {
        sent_priority_0_advert(&probed, since).then_some(())
    });
    for name in [LVS_2.0, RS_1.0] {
        eventually(&format!("{name} was freed by the guard"), Duration::from_secs(10), || {
            was_released_by_guard(&probed, name).then_some(())
        });
    }
    let logged = probed.fleet.agent(LVS_2.0).wait_for_log("lease acquired");
    let (released, elected) = (logged.find(BY_GUARD_FIELD), logged.find("lease acquired"));
    assert!(released.is_some() && released < elected, "freed first, then elected:\n{logged}");
    eventually("the guard is done", Duration::from_secs(10), || {
        guard_pid(&probed.fleet, LVS_1.0).is_none().then_some(())
    });

    // The guard's relinquish message does not block the node's next agent from becoming the holder.
    probed.fleet.agent_mut(LVS_1.0).start();
    probed.fleet.wait_until_converged();
    let since = Instant::now();
    let _moved = probed.fleet.ctl.run(&["failover", "--to", LVS_1.0]).expect_success();
    probed.wait_until_answered_by(LVS_1.0, since);
}

#[test]
fn hung_holder_is_killed_by_its_guard_and_replaced() {
    let mut probed = ProbedFleet::start();
    let stopped_at = Instant::now();
    probed.fleet.agent(LVS_1.0).process().signal(Signal::SIGSTOP);
    let guard_exited = || guard_pid(&probed.fleet, LVS_1.0).is_none().then_some(());
    eventually("the guard has done its work", Duration::from_secs(20), guard_exited);
    let logged = probed.fleet.agent(LVS_1.0).wait_for_log("released the lease of the crashed");
    let (killed, relinquished) =
        (logged.find("killing the agent"), logged.find("released the lease of the crashed"));
    assert!(
        killed.is_some() && killed < relinquished,
        "killed first, then relinquished:\n{logged}"
    );
    // Only SIGKILL can terminate a stopped process.
    let status = probed.fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGCONT);
    assert_eq!(
        std::os::unix::process::ExitStatusExt::signal(&status),
        Some(Signal::SIGKILL as i32)
    );
    probed.wait_until_answered_by(LVS_2.0, stopped_at);
    probed.fleet.wait_until_held_by(LVS_2.0);
    assert!(sent_priority_0_advert(&probed, stopped_at));
}

#[test]
fn killed_guard_is_restarted_and_can_still_relinquish_the_lease() {
    let mut probed = ProbedFleet::start();
    let epoch = |probed: &ProbedFleet| probed.fleet.ctl.status().map(|status| status.vips[0].epoch);
    let before = epoch(&probed);
    let first = guard_pid(&probed.fleet, LVS_1.0).expect("a director has a guard");
    kill(first, Signal::SIGKILL).unwrap();
    eventually("there is another", Duration::from_secs(10), || {
        guard_pid(&probed.fleet, LVS_1.0).filter(|pid| *pid != first)
    });
    timing::assert_no_fault_for("the holder stays", Duration::from_secs(2), || {
        let attached = probed.fleet.nodes_with_vip();
        (attached != [LVS_1.0]).then(|| format!("{attached:?} have the VIP"))
    });
    assert_eq!(epoch(&probed), before, "one tenure");
    let killed_at = probed.fleet.kill(LVS_1.0);
    probed.assert_failed_over(killed_at, Duration::from_secs(2));
    eventually("the voters were freed by it", Duration::from_secs(10), || {
        was_released_by_guard(&probed, LVS_2.0).then_some(())
    });
}

/// An agent that stops cleanly relinquishes the lease itself.
#[test]
fn guard_sends_nothing_after_a_clean_stop() {
    let mut probed = ProbedFleet::start();
    let stopped_at = Instant::now();
    assert!(probed.fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM).success());
    probed.assert_failed_over(stopped_at, Duration::from_secs(2));
    assert!(!probed.fleet.agent(LVS_1.0).read_log().contains("released the lease of the crashed"));
    assert!(!was_released_by_guard(&probed, LVS_2.0));
    assert!(guard_pid(&probed.fleet, LVS_1.0).is_none());
}

/// Closing a packet socket takes an RCU grace period, and every group has some, so an agent with many groups exits long
/// after it stops running. The guard must not wait for the exit, because the promises would expire first.
#[test]
fn guard_relinquishes_promptly_when_the_killed_holder_has_many_groups() {
    // Long leases tolerate other load on this machine. Closing all sockets still takes longer than these promises.
    let options = Options { timing_profile: "relaxed".to_owned(), ..Options::default() };
    let mut fleet = Fleet::start_on(fleet::reference_lab(), &options);
    let group = |number: u8| {
        format!(
            "  - {{ name: more-{number}, addresses: [192.168.3.{number}], interface: eth0, preference: [{}, {}], \
             vrrp: {{ vrid: {number}, version: 3, advert_interval: 1s, priority: 200 }} }}\n",
            LVS_1.0, LVS_2.0
        )
    };
    let extra_vip_groups = (150..180).map(group).collect();
    fleet.apply(&Document { attach: "responder", extra_vip_groups, ..Document::vip_only() });
    fleet.wait_until_converged();
    fleet.wait_for_status("the first director holds", Duration::from_secs(20), |status| {
        status.vips.len() == 31 && status.vips.iter().all(|vip| vip.holder == LVS_1.0)
    });
    let before = fleet.agent(LVS_2.0).read_log().len();
    fleet.kill(LVS_1.0);
    let logged = eventually("the second director holds", Duration::from_secs(20), || {
        let logged = fleet.agent(LVS_2.0).read_log().split_off(before);
        logged.contains("lease acquired").then_some(logged)
    });
    let (released, elected) = (logged.find(BY_GUARD_FIELD), logged.find("lease acquired"));
    assert!(released.is_some() && released < elected, "freed first, then elected:\n{logged}");
}
