//! Faults that strike at a random moment, while the background clients run.

use std::thread::sleep;
use std::time::Duration;

use lvsmesh_tests::disk;
use lvsmesh_tests::document::CLIENT;
use lvsmesh_tests::lab::Direction;
use lvsmesh_tests::process::Process;
use lvsmesh_tests::random::Random;
use nix::sys::signal::Signal;

use super::scene::Scene;

const MAX_HEALTHY_TIME: Duration = Duration::from_secs(1);
const MIN_FAULT_TIME: Duration = Duration::from_millis(500);
/// Added to the minimum. Long enough for an election, and for a write of the log to count as hung.
const MAX_EXTRA_FAULT_TIME: Duration = Duration::from_secs(5);
pub(super) const SLOW_SYNC: Duration = Duration::from_millis(700);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    KillDuringSlowSyncs,
    Pause,
    /// Clients still reach the node, but its peers do not.
    Partition,
    CutOneWay(Direction),
    SlowDisk,
    HungDisk,
    FailingWrites(&'static str),
    FailingSyncs,
}

const FAULTS: [Fault; 11] = [
    Fault::Kill,
    Fault::KillDuringSlowSyncs,
    Fault::Pause,
    Fault::Partition,
    Fault::CutOneWay(Direction::Inbound),
    Fault::CutOneWay(Direction::Outbound),
    Fault::SlowDisk,
    Fault::HungDisk,
    Fault::FailingWrites("EIO"),
    Fault::FailingWrites("ENOSPC"),
    Fault::FailingSyncs,
];

/// Injects one fault, mostly into the leader and sometimes while another node is down. Then lets the fleet recover.
pub(super) fn inject(scene: &mut Scene, random: &mut Random) {
    let mut names = scene.leader_and_followers();
    let position = random.pick(&[0, 0, 1, names.len() - 1]);
    let victim = names.remove(position);
    let fault = random.pick(&FAULTS);
    let duration = MIN_FAULT_TIME + random.duration_below(MAX_EXTRA_FAULT_TIME);
    sleep(random.duration_below(MAX_HEALTHY_TIME));
    if random.below(4) == 0 {
        scene.log(&format!("killing {}", names[0]));
        scene.fleet.kill(&names[0]);
    }
    let role = if position == 0 { "leader" } else { "follower" };
    scene.log(&format!("{fault:?} of the {role} {victim} for {duration:.1?}"));
    hold(scene, fault, &victim, duration);
    scene.recover();
}

fn hold(scene: &mut Scene, fault: Fault, victim: &str, duration: Duration) {
    let lab = &scene.fleet.lab;
    let agent = scene.fleet.agent(victim);
    let hold_disk_fault = |_injection: Process| sleep(duration);
    match fault {
        Fault::Kill => {
            scene.fleet.kill(victim);
            sleep(duration);
        }
        Fault::KillDuringSlowSyncs => {
            let delay = disk::delay_syncs(agent, SLOW_SYNC);
            sleep(duration / 2);
            kill_during_sync(scene, victim, delay);
            sleep(duration / 2);
        }
        Fault::Pause => lab.pause(&[victim], || sleep(duration)),
        Fault::Partition => {
            lab.cut_control_plane(victim, CLIENT.1);
            sleep(duration);
            lab.clear_switch_filter();
        }
        Fault::CutOneWay(direction) => {
            lab.cut_one_way(victim, direction);
            sleep(duration);
            lab.clear_switch_filter();
        }
        Fault::SlowDisk => hold_disk_fault(disk::delay_syncs(agent, SLOW_SYNC)),
        Fault::HungDisk => hold_disk_fault(disk::delay_syncs(agent, duration)),
        Fault::FailingWrites(error) => hold_disk_fault(disk::fail_writes(agent, error)),
        Fault::FailingSyncs => hold_disk_fault(disk::fail_syncs(agent)),
    }
}

/// Kills an agent whose syncs `delay` slows.
pub(super) fn kill_during_sync(scene: &mut Scene, victim: &str, delay: Process) {
    // The agent cannot exit during the delay, and must not finish its sync after it.
    scene.fleet.agent(victim).process().signal(Signal::SIGKILL);
    drop(delay);
    scene.fleet.kill(victim);
}
