//! How often a VIP changes its holder though nobody has failed: while the machine has too much to do, or while its host takes the processor away.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use lvsmesh_kernel::raw::set_real_time_priority;
use lvsmesh_tests::document::{LVS_1, LVS_2, VIP};
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::watcher::Watcher;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use crate::{Pair, Schedule, fleet, holder, timing};

/// Processes that want the processor.
const HOGS: usize = 24;

/// For how long everybody is without a processor, in turns. keepalived's backups wait 36 ms for an advert of 10 ms, voters 60 ms or more.
const STALLS: [Duration; 4] = [
    Duration::from_millis(40),
    Duration::from_millis(80),
    Duration::from_millis(160),
    Duration::from_millis(320),
];

/// What the machine has to bear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strain {
    /// 24 processes that never rest, for so many minutes.
    Hogs(u64),
    /// Directors, witness and keepalived stand still together, so many times. A host does that to a virtual machine that has used up its share.
    Stalls(u64),
}

/// What came of it.
pub(crate) struct Seen {
    what: String,
    /// Times that a director became holder, after the first.
    ours: usize,
    /// Times that a holder's lease had run out and was renewed before anybody else had one: the VIP did not move, and was silent for a moment.
    lapses: usize,
    /// Times that a keepalived became master, after the first.
    theirs: usize,
    /// Questions to the fleet's VIP that two machines answered.
    twice: usize,
    /// Questions that there should have been, at least: one in ten milliseconds, on a machine on which nobody gets the processor when he wants it.
    expected: u32,
    /// Questions.
    asked: u32,
    /// What `ours` must be.
    gate: Gate,
}

/// What is asked of a count beside keepalived's.
#[derive(Clone, Copy)]
enum Gate {
    /// 0.
    None,
    /// Less, or 0 beside 0.
    Fewer,
    /// Not more.
    NotMore,
}

impl Seen {
    pub(crate) fn met(&self) -> bool {
        let enough = match self.gate {
            Gate::None => self.ours == 0,
            Gate::Fewer => self.ours < self.theirs || self.ours == 0,
            Gate::NotMore => self.ours <= self.theirs,
        };
        enough && self.twice == 0 && self.asked > self.expected
    }

    pub(crate) fn line(&self) -> String {
        let Self { what, ours, lapses, theirs, twice, asked, .. } = self;
        format!(
            "{what}: changes {ours} (lapses {lapses}), keepalived's {theirs}; overlap {twice} of {asked} questions"
        )
    }
}

/// 24 processes that never rest; ended when dropped.
struct Hogs(Vec<Child>);

impl Hogs {
    fn start() -> Self {
        let hog = |_| {
            let mut command = Command::new("sh");
            command.args(["-c", "while :; do :; done"]).stdin(Stdio::null());
            command.spawn().expect("there is a shell")
        };
        Self((0..HOGS).map(hog).collect())
    }
}

impl Drop for Hogs {
    fn drop(&mut self) {
        for hog in &mut self.0 {
            let _ended = hog.kill();
            let _reaped = hog.wait();
        }
    }
}

/// Has the calling thread, and what it starts from now on, run on the first processor alone. Returns where it ran before.
fn confine() -> CpuSet {
    let before = sched_getaffinity(Pid::from_raw(0)).expect("every thread has processors");
    let first = (0..CpuSet::count()).find(|cpu| before.is_set(*cpu).unwrap_or(false));
    let mut one = CpuSet::new();
    one.set(first.expect("one of them")).expect("it is one that there is");
    sched_setaffinity(Pid::from_raw(0), &one).expect("a thread may give processors up");
    before
}

/// Takes the first processor away from everybody who has no other.
fn stall(length: Duration) {
    /// Above whatever is measured, and those who watch it.
    const PRIORITY: i32 = 40;
    /// The longest stall is shorter.
    const LIMIT: Duration = Duration::from_secs(5);

    let spin = move || {
        let _before = confine();
        let _this_thread = set_real_time_priority(PRIORITY, LIMIT, LIMIT)
            .expect("root may have real-time priority");
        let began = Instant::now();
        while began.elapsed() < length {
            std::hint::spin_loop();
        }
    };
    std::thread::spawn(spin).join().expect("it only waits");
}

/// A fleet with that timing and a pair with adverts of that interval, neither of whose machines fails.
pub(crate) fn bear(
    strain: Strain,
    schedule: Schedule,
    spans: &str,
    interval: &'static str,
    two: bool,
) -> Seen {
    let everywhere = matches!(strain, Strain::Stalls(_)).then(confine);
    let fleet = fleet(spans, schedule == Schedule::RealTime, two);
    let pair = Pair::start(&fleet.lab, interval, schedule);
    if let Some(everywhere) = everywhere {
        sched_setaffinity(Pid::from_raw(0), &everywhere).expect("it had them before");
    }
    let watcher = Watcher::start(&fleet.lab, fleet.client(), VIP);
    let said = |what: &str| -> usize {
        let count = |name| fleet.agent(name).logged().matches(what).count();
        [LVS_1.0, LVS_2.0].into_iter().map(count).sum()
    };
    let masters = || -> usize {
        let states = pair.running.iter().flat_map(Keepalived::states);
        states.filter(|state| state == "MASTER").count()
    };
    let standby = if holder(&fleet) == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };
    let counts = || {
        let lapses = said("the lease expired and was renewed");
        if !two {
            return [said(": holding epoch="), lapses, masters()];
        }
        // The holder of a pair keeps the VIP when its lease expires, so only the other director's claims are changes.
        let standby = fleet.agent(standby).logged();
        let claims = [": holding epoch=", "holding the VIPs without"]
            .map(|line| standby.matches(line).count());
        [1 + claims[0] + claims[1], said("lease lost"), masters()]
    };
    // What happens while the one comes up beside the other is not what the load does.
    let mut before = [0; 3];
    while before != counts() {
        before = counts();
        std::thread::sleep(Duration::from_secs(3));
    }
    assert!(before[0] > 0 && before[2] > 0, "each has a holder");
    let since = || {
        let now = counts();
        [0, 1, 2].map(|which| now[which] - before[which])
    };
    let (began, at) = (watcher.mark(), Instant::now());
    let tell = |what: &str, number: u64| {
        let [ours, lapses, theirs] = since();
        println!("  {what} {number}: {ours} changes, {lapses} lapses, keepalived {theirs} changes");
    };
    match strain {
        Strain::Hogs(minutes) => {
            let load = Hogs::start();
            for minute in 1..=minutes {
                std::thread::sleep(Duration::from_secs(60));
                tell("minute", minute);
            }
            drop(load);
        }
        Strain::Stalls(count) => {
            for (number, length) in (1..=count).zip(STALLS.into_iter().cycle()) {
                stall(length);
                std::thread::sleep(Duration::from_secs(1));
                if number.is_multiple_of(STALLS.len() as u64) {
                    tell("stall", number);
                }
            }
        }
    }
    let asked = watcher.asked_since(began).0;
    let expected = u32::try_from(at.elapsed().as_millis() / 10).unwrap_or(u32::MAX);
    holder(&fleet);
    let [ours, lapses, theirs] = since();
    let seen = Seen {
        what: format!(
            "{strain:?}, {schedule:?}, lvsmesh at {}, keepalived with adverts of {interval} s",
            timing(spans)
        ),
        ours,
        lapses,
        theirs,
        twice: watcher.since(began).twice().len(),
        expected,
        asked,
        gate: match (interval, schedule) {
            ("1", _) => Gate::None,
            (_, Schedule::AsItComes) => Gate::Fewer,
            (_, Schedule::Nice | Schedule::RealTime) => Gate::NotMore,
        },
    };
    println!("  {}", seen.line());
    seen
}
