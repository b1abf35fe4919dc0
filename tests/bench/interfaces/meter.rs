//! Measures the CPU time that a piece of work causes in this process's children and in the directors' agents.

use std::time::{Duration, Instant};

use lvsmesh_tests::scaled;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use nix::time::{ClockId, clock_getcpuclockid};

use crate::fleet::SizedFleet;

/// The agents count as idle again after one quiet period of this length.
const QUIET_PERIOD: Duration = Duration::from_millis(20);
const MAX_SETTLING_TIME: Duration = Duration::from_secs(3);
/// Longer than the announcements after a claim, which would count as the idle share.
const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(6);
/// Covers the agents' work that recurs every second or two.
const CALIBRATION_PERIOD: Duration = Duration::from_secs(2);

pub(crate) struct Meter {
    agents: Vec<ClockId>,
    /// The share of a core that the agents use together without a request.
    idle_share: f64,
}

/// Returns the CPU time of the children that have exited, in seconds.
fn children_seconds() -> f64 {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).expect("the argument is valid");
    (usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6
}

impl Meter {
    /// Waits until the agents' CPU use no longer falls, and takes that as their idle share.
    pub(crate) fn calibrate(fleet: &SizedFleet) -> Self {
        let clocks = fleet.agents[..2].iter().map(|it| clock_getcpuclockid(it.process().pid()));
        let agents = clocks.map(|clock| clock.expect("the agent runs")).collect();
        let mut meter = Self { agents, idle_share: f64::INFINITY };
        std::thread::sleep(ANNOUNCEMENT_TIME);
        loop {
            let share = meter.share_during(CALIBRATION_PERIOD);
            if share > 0.8 * meter.idle_share {
                meter.idle_share = f64::midpoint(share, meter.idle_share);
                return meter;
            }
            meter.idle_share = share;
        }
    }

    fn agent_seconds(&self) -> f64 {
        let read = |clock: &ClockId| Duration::from(clock.now().expect("the agent runs"));
        self.agents.iter().map(read).sum::<Duration>().as_secs_f64()
    }

    fn share_during(&self, period: Duration) -> f64 {
        let (before, started_at) = (self.agent_seconds(), Instant::now());
        std::thread::sleep(period);
        (self.agent_seconds() - before) / started_at.elapsed().as_secs_f64()
    }

    /// Returns the agents' CPU time for each second of `period`, in milliseconds, without their idle share.
    pub(crate) fn rate_during(&self, period: Duration) -> f64 {
        (self.share_during(period) - self.idle_share).max(0.0) * 1e3
    }

    /// Returns the CPU time of `work` and of what the agents do in consequence, in milliseconds.
    pub(crate) fn measure<T>(&self, work: impl FnOnce() -> T) -> (f64, T) {
        let (agents, children) = (self.agent_seconds(), children_seconds());
        let started_at = Instant::now();
        let result = work();
        let settled_by = Instant::now() + scaled(MAX_SETTLING_TIME);
        while self.share_during(QUIET_PERIOD) > 1.5 * self.idle_share + 0.05
            && Instant::now() < settled_by
        {}
        let idle = self.idle_share * started_at.elapsed().as_secs_f64();
        let agents = (self.agent_seconds() - agents - idle).max(0.0);
        ((agents + children_seconds() - children) * 1e3, result)
    }
}
