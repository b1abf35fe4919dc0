//! Deadlines, and how slow the machine under test is.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use lvsmesh_core::lease::Profile;
use lvsmesh_kernel::raw::set_real_time_priority;

/// Whether those who ask, answer and watch come before everybody else.
static URGENT: AtomicBool = AtomicBool::new(false);

/// How many times longer than a test somebody waits who only looks on.
static PATIENCE: AtomicU32 = AtomicU32::new(1);

/// Has everything that is waited for from here on take longer: in a demonstration a busy machine is no fault.
pub fn be_patient() {
    PATIENCE.store(5, Ordering::Relaxed);
}

/// Has probes, echoes and captures that are started from here on run before ordinary processes, so that a benchmark measures what it looks at and not
/// its own turn at the processor.
pub fn at_real_time() {
    URGENT.store(true, Ordering::Relaxed);
}

/// Puts the calling thread before ordinary processes, if [`at_real_time`] was called.
pub(crate) fn hasten() {
    /// Above the agents' 10 and below what the kernel itself needs.
    const PRIORITY: i32 = 30;
    /// None of these computes for as long at a stretch.
    const LIMIT: Duration = Duration::from_secs(5);

    if URGENT.load(Ordering::Relaxed) {
        let _this_thread = set_real_time_priority(PRIORITY, LIMIT, LIMIT)
            .expect("root may have real-time priority");
    }
}

/// How many times slower than a real machine this one is: `LVSMESH_SLOW`, 1 if it is not set. `tests/vm/boot` sets 10 for an emulated machine.
#[must_use]
pub fn slow() -> u32 {
    std::env::var("LVSMESH_SLOW").ok().and_then(|text| text.parse().ok()).unwrap_or(1).max(1)
}

/// A deadline for something that takes at most `span` on a real machine.
#[must_use]
pub fn scaled(span: Duration) -> Duration {
    span.saturating_mul(slow())
}

/// The timeout of a client's request: [`scaled`], and longer after [`be_patient`].
#[must_use]
pub fn request_timeout(span: Duration) -> Duration {
    span.saturating_mul(slow().max(PATIENCE.load(Ordering::Relaxed)))
}

/// The timing profile for the agents' leases: an emulated machine cannot renew a lease of 170 ms, nor
/// reliably one of 530 ms beside other work. On a real one `LVSMESH_BEAT` may name a profile.
#[must_use]
pub fn profile() -> &'static str {
    if slow() > 2 {
        return "wan";
    }
    let Ok(name) = std::env::var("LVSMESH_BEAT") else { return "default" };
    Profile::named(&name).expect("LVSMESH_BEAT names a profile").name()
}

/// How many processes there are to share a processor with, with oneself; ten at most. In a virtual machine the processors are those of its host, who writes
/// its load to the file `LVSMESH_LOAD`.
fn crowd() -> u32 {
    let file = std::env::var_os("LVSMESH_LOAD").unwrap_or_else(|| "/proc/loadavg".into());
    let load = std::fs::read_to_string(file).ok();
    let whole = load.and_then(|text| text.split('.').next()?.parse::<u32>().ok()).unwrap_or(0);
    let processors = std::thread::available_parallelism().map_or(1, |count| count.get());
    (1 + whole / u32::try_from(processors).unwrap_or(1)).min(10)
}

/// Asks again and again until there is an answer.
///
/// # Panics
///
/// If there is none `span` (scaled) after the first question, and for longer where other work wants the processors; says what it waited for, and how long.
pub fn eventually<T>(what: &str, span: Duration, mut ask: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    match within(span, &mut ask) {
        Some(answer) => answer,
        None => panic!("not within {:.1?}: {what}", began.elapsed()),
    }
}

/// As [`eventually`], for those who can live without an answer.
///
/// What is dear to ask, such as a run of lvsctl, is asked less often, so that those who wait leave the processors to those who are waited for.
pub fn within<T>(span: Duration, mut ask: impl FnMut() -> Option<T>) -> Option<T> {
    let (start, span) = (Instant::now(), scaled(span) * PATIENCE.load(Ordering::Relaxed));
    loop {
        let began = Instant::now();
        if let Some(answer) = ask() {
            return Some(answer);
        }
        if start.elapsed() >= span && start.elapsed() >= span * crowd() {
            return None;
        }
        let pause = began.elapsed() * 4;
        let most = (start.elapsed() / 3).clamp(Duration::from_millis(300), Duration::from_secs(1));
        std::thread::sleep(pause.clamp(Duration::from_millis(10), most));
    }
}

/// Checks that something stays true for `span`, which is not scaled: what is watched has timers of its own.
///
/// # Panics
///
/// As soon as `fault` says what is wrong.
pub fn throughout(what: &str, span: Duration, mut fault: impl FnMut() -> Option<String>) {
    let start = Instant::now();
    while start.elapsed() < span {
        let began = Instant::now();
        if let Some(fault) = fault() {
            panic!("{what}: {fault} after {:?}", start.elapsed());
        }
        std::thread::sleep(
            (began.elapsed() * 4).clamp(Duration::from_millis(20), Duration::from_millis(300)),
        );
    }
}

/// Prints a line, which the test harness shows if the test fails.
#[expect(clippy::print_stdout, reason = "the test harness collects what is printed")]
pub fn note(line: &str) {
    println!("{line}");
}
