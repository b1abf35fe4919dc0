//! Counts spurious failovers while the machine is overloaded, or while its host steals the CPU.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use lvsmesh_core::model::Attach;
use lvsmesh_kernel::raw::set_real_time_priority;
use lvsmesh_tests::document::{LVS_1, LVS_2, VIP};
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::watcher::Watcher;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use crate::{KeepalivedPair, Scheduling, format_timing, start_fleet, wait_for_holder};

const CPU_HOG_COUNT: usize = 24;

/// Stall durations, used in rotation. With 10 ms adverts a keepalived backup waits 36 ms; a voter waits 60 ms or more.
const STALL_DURATIONS: [Duration; 4] = [
    Duration::from_millis(40),
    Duration::from_millis(80),
    Duration::from_millis(160),
    Duration::from_millis(320),
];

/// The kind of CPU stress to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stress {
    /// Runs 24 busy-looping processes for this many minutes.
    Hogs(u64),
    /// Stalls the directors, the witness and keepalived together this many times, as a host does to a VM that has used
    /// up its CPU share.
    Stalls(u64),
}

pub(crate) struct StressResult {
    label: String,
    /// Number of holder changes in the fleet.
    lvsmesh_failovers: usize,
    /// Number of times that the lease expired and the same holder renewed it. The VIP was briefly down but did not
    /// move.
    lease_lapses: usize,
    /// Number of master changes in the keepalived pair.
    keepalived_failovers: usize,
    /// Number of ARP requests for the fleet's VIP that two machines answered.
    double_answers: usize,
    /// Minimum number of ARP requests for a valid run: one per 10 ms, which allows for an overloaded machine.
    min_probes: u32,
    probes_sent: u32,
    failover_limit: FailoverLimit,
}

/// Limit on lvsmesh's failovers, relative to keepalived's.
#[derive(Clone, Copy)]
enum FailoverLimit {
    Zero,
    /// Fewer failovers than keepalived, or none at all.
    FewerThanKeepalived,
    NoMoreThanKeepalived,
}

impl StressResult {
    pub(crate) fn passed(&self) -> bool {
        let is_within_limit = match self.failover_limit {
            FailoverLimit::Zero => self.lvsmesh_failovers == 0,
            FailoverLimit::FewerThanKeepalived => {
                self.lvsmesh_failovers < self.keepalived_failovers || self.lvsmesh_failovers == 0
            }
            FailoverLimit::NoMoreThanKeepalived => {
                self.lvsmesh_failovers <= self.keepalived_failovers
            }
        };
        is_within_limit && self.double_answers == 0 && self.probes_sent > self.min_probes
    }

    pub(crate) fn summary(&self) -> String {
        let Self {
            label,
            lvsmesh_failovers,
            lease_lapses,
            keepalived_failovers,
            double_answers,
            probes_sent,
            ..
        } = self;
        format!(
            "{label}: changes {lvsmesh_failovers} (lapses {lease_lapses}), keepalived's {keepalived_failovers}; overlap {double_answers} of {probes_sent} questions"
        )
    }
}

/// Busy-looping processes, which are killed on drop.
struct CpuHogs(Vec<Child>);

impl CpuHogs {
    fn start() -> Self {
        let hog = |_| {
            let mut command = Command::new("sh");
            command.args(["-c", "while :; do :; done"]).stdin(Stdio::null());
            command.spawn().expect("there is a shell")
        };
        Self((0..CPU_HOG_COUNT).map(hog).collect())
    }
}

impl Drop for CpuHogs {
    fn drop(&mut self) {
        for hog in &mut self.0 {
            let _ended = hog.kill();
            let _reaped = hog.wait();
        }
    }
}

/// Pins the calling thread and its future children to the first CPU. Returns the previous affinity.
fn pin_to_first_cpu() -> CpuSet {
    let before = sched_getaffinity(Pid::from_raw(0)).expect("every thread has processors");
    let first = (0..CpuSet::count()).find(|cpu| before.is_set(*cpu).unwrap_or(false));
    let mut single_cpu = CpuSet::new();
    single_cpu.set(first.expect("one of them")).expect("it is one that there is");
    sched_setaffinity(Pid::from_raw(0), &single_cpu).expect("a thread may give processors up");
    before
}

/// Stalls all threads that are pinned to the first CPU, by spinning there at real-time priority.
fn stall_first_cpu(duration: Duration) {
    /// Higher than the priority of the daemons and the probes.
    const PRIORITY: i32 = 40;
    /// Must exceed the longest stall.
    const REALTIME_CPU_LIMIT: Duration = Duration::from_secs(5);

    let spin = move || {
        let _before = pin_to_first_cpu();
        let _this_thread = set_real_time_priority(PRIORITY, REALTIME_CPU_LIMIT, REALTIME_CPU_LIMIT)
            .expect("root may have real-time priority");
        let started_at = Instant::now();
        while started_at.elapsed() < duration {
            std::hint::spin_loop();
        }
    };
    std::thread::spawn(spin).join().expect("it only waits");
}

/// Runs a healthy fleet and a healthy keepalived pair under `stress`, and counts their failovers.
pub(crate) fn run_stress_test(
    stress: Stress,
    scheduling: Scheduling,
    profile: &str,
    interval: &'static str,
    options: &super::Options,
) -> StressResult {
    let original_affinity = matches!(stress, Stress::Stalls(_)).then(pin_to_first_cpu);
    let fleet = start_fleet(&options.fleet_options(profile), Attach::Responder);
    let pair = KeepalivedPair::start(&fleet.lab, interval, scheduling);
    if let Some(original_affinity) = original_affinity {
        sched_setaffinity(Pid::from_raw(0), &original_affinity).expect("it had them before");
    }
    let watcher = Watcher::start(&fleet.lab, fleet.client(), VIP);
    let count_in_logs = |text: &str| -> usize {
        let count = |name| fleet.agent(name).read_log().matches(text).count();
        [LVS_1.0, LVS_2.0].into_iter().map(count).sum()
    };
    let count_master_transitions = || -> usize {
        let states = pair.instances.iter().flat_map(Keepalived::state_history);
        states.filter(|state| state == "MASTER").count()
    };
    let standby = if wait_for_holder(&fleet) == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };
    let counts = || {
        let lapses = count_in_logs("the lease expired and was renewed");
        if !options.pair {
            return [count_in_logs(": holding epoch="), lapses, count_master_transitions()];
        }
        // The holder of a pair keeps the VIP when its lease expires, so only the other director's claims are changes.
        let standby = fleet.agent(standby).read_log();
        let claims = [": holding epoch=", "holding the VIPs without"]
            .map(|line| standby.matches(line).count());
        [1 + claims[0] + claims[1], count_in_logs("lease lost"), count_master_transitions()]
    };
    // Wait until the counts are stable, so that start-up transitions are not blamed on the load.
    let mut before = [0; 3];
    while before != counts() {
        before = counts();
        std::thread::sleep(Duration::from_secs(3));
    }
    assert!(before[0] > 0 && before[2] > 0, "each has a holder");
    let counts_since_start = || {
        let now = counts();
        [0, 1, 2].map(|index| now[index] - before[index])
    };
    let (start_mark, started_at) = (watcher.mark(), Instant::now());
    let print_progress = |text: &str, number: u64| {
        let [ours, lapses, theirs] = counts_since_start();
        println!("  {text} {number}: {ours} changes, {lapses} lapses, keepalived {theirs} changes");
    };
    match stress {
        Stress::Hogs(minutes) => {
            let load = CpuHogs::start();
            let mut loss_warnings = 0;
            for minute in 1..=minutes {
                // A warning lasts at least five seconds.
                for _ in 0..15 {
                    std::thread::sleep(Duration::from_secs(4));
                    let warns =
                        |name: &&str| !fleet.metrics(name).contains("lvsmesh_links_lossy 0");
                    loss_warnings += [LVS_1.0, LVS_2.0].into_iter().filter(warns).count();
                }
                print_progress("minute", minute);
            }
            println!("  samples with a warning about a lossy link: {loss_warnings}");
            drop(load);
        }
        Stress::Stalls(count) => {
            for (number, length) in (1..=count).zip(STALL_DURATIONS.into_iter().cycle()) {
                stall_first_cpu(length);
                std::thread::sleep(Duration::from_secs(1));
                if number.is_multiple_of(STALL_DURATIONS.len() as u64) {
                    print_progress("stall", number);
                }
            }
        }
    }
    let probes_sent = watcher.sent_since(start_mark).0;
    let min_probes = u32::try_from(started_at.elapsed().as_millis() / 10).unwrap_or(u32::MAX);
    wait_for_holder(&fleet);
    let [lvsmesh_failovers, lease_lapses, keepalived_failovers] = counts_since_start();
    let result = StressResult {
        label: format!(
            "{stress:?}, {scheduling:?}, lvsmesh at {}, keepalived with adverts of {interval} s",
            format_timing(profile)
        ),
        lvsmesh_failovers,
        lease_lapses,
        keepalived_failovers,
        double_answers: watcher.since(start_mark).double_answers().len(),
        min_probes,
        probes_sent,
        failover_limit: match (interval, scheduling) {
            ("1", _) => FailoverLimit::Zero,
            (_, Scheduling::AsItComes) => FailoverLimit::FewerThanKeepalived,
            (_, Scheduling::Nice | Scheduling::RealTime) => FailoverLimit::NoMoreThanKeepalived,
        },
    };
    println!("  {}", result.summary());
    result
}
