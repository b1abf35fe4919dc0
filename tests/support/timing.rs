//! Timeouts and polling, scaled to the speed of the machine under test.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use lvsmesh_core::lease::Profile;
use lvsmesh_kernel::raw::set_real_time_priority;

/// Whether probe, echo and capture threads run at real-time priority.
static REALTIME_PROBES: AtomicBool = AtomicBool::new(false);

/// Additional timeout factor: 1 in tests, higher in demonstrations.
static TIMEOUT_MULTIPLIER: AtomicU32 = AtomicU32::new(1);

/// Extends all later timeouts, so that a demonstration does not fail on a busy machine.
pub fn extend_timeouts() {
    TIMEOUT_MULTIPLIER.store(5, Ordering::Relaxed);
}

/// Gives real-time priority to probes, echo servers and captures that start after this call, so that a benchmark does
/// not measure its own scheduling delay.
pub fn enable_realtime_probes() {
    REALTIME_PROBES.store(true, Ordering::Relaxed);
}

/// Gives the calling thread real-time priority, if [`enable_realtime_probes`] was called.
pub(crate) fn raise_thread_priority() {
    /// Above the agents' priority of 10, and below that of kernel threads.
    const PRIORITY: i32 = 30;
    /// No probe thread runs this long without blocking.
    const REALTIME_CPU_LIMIT: Duration = Duration::from_secs(5);

    if REALTIME_PROBES.load(Ordering::Relaxed) {
        let _this_thread = set_real_time_priority(PRIORITY, REALTIME_CPU_LIMIT, REALTIME_CPU_LIMIT)
            .expect("root may have real-time priority");
    }
}

/// Returns how many times slower this machine is than real hardware: `LVSMESH_SLOW`, or 1 by default. `tests/vm/boot`
/// sets 10 for an emulated machine.
#[must_use]
pub fn slowdown_factor() -> u32 {
    std::env::var("LVSMESH_SLOW").ok().and_then(|text| text.parse().ok()).unwrap_or(1).max(1)
}

/// Multiplies a duration chosen for real hardware by [`slowdown_factor`].
#[must_use]
pub fn scaled(duration: Duration) -> Duration {
    duration.saturating_mul(slowdown_factor())
}

/// Returns the timeout for a client request: [`scaled`], and longer after [`extend_timeouts`].
#[must_use]
pub fn request_timeout(timeout: Duration) -> Duration {
    timeout.saturating_mul(slowdown_factor().max(TIMEOUT_MULTIPLIER.load(Ordering::Relaxed)))
}

/// Returns the agents' lease timing profile. An emulated machine cannot renew a 170 ms lease, nor reliably a 530 ms
/// lease under load. On real hardware, `LVSMESH_BEAT` can select a profile.
#[must_use]
pub fn profile() -> &'static str {
    if slowdown_factor() > 2 {
        return "wan";
    }
    let Ok(name) = std::env::var("LVSMESH_BEAT") else { return "default" };
    Profile::named(&name).expect("LVSMESH_BEAT names a profile").name()
}

/// Returns 1 plus the load average per CPU, at most 10. A VM shares its host's CPUs, so it reads the host's load from
/// the file named by `LVSMESH_LOAD`.
fn load_factor() -> u32 {
    let file = std::env::var_os("LVSMESH_LOAD").unwrap_or_else(|| "/proc/loadavg".into());
    let load = std::fs::read_to_string(file).ok();
    let load_average =
        load.and_then(|text| text.split('.').next()?.parse::<u32>().ok()).unwrap_or(0);
    let cpus = std::thread::available_parallelism().map_or(1, |count| count.get());
    (1 + load_average / u32::try_from(cpus).unwrap_or(1)).min(10)
}

/// Calls `poll` until it returns a value. Panics with `description` and the elapsed time after `timeout`, which is
/// scaled, and extended on a loaded machine.
pub fn eventually<T>(
    description: &str,
    timeout: Duration,
    mut poll: impl FnMut() -> Option<T>,
) -> T {
    let started_at = Instant::now();
    match poll_until(timeout, &mut poll) {
        Some(value) => value,
        None => panic!("not within {:.1?}: {description}", started_at.elapsed()),
    }
}

/// Like [`eventually`], but returns `None` on timeout.
///
/// An expensive `poll`, such as a run of lvsctl, is called less often, to leave CPU time for the processes under test.
pub fn poll_until<T>(timeout: Duration, mut poll: impl FnMut() -> Option<T>) -> Option<T> {
    let (start, timeout) =
        (Instant::now(), scaled(timeout) * TIMEOUT_MULTIPLIER.load(Ordering::Relaxed));
    loop {
        let polled_at = Instant::now();
        if let Some(value) = poll() {
            return Some(value);
        }
        if start.elapsed() >= timeout && start.elapsed() >= timeout * load_factor() {
            return None;
        }
        let pause = polled_at.elapsed() * 4;
        let max_pause =
            (start.elapsed() / 3).clamp(Duration::from_millis(300), Duration::from_secs(1));
        std::thread::sleep(pause.clamp(Duration::from_millis(10), max_pause));
    }
}

/// Polls `fault` for `duration`, and panics as soon as it returns `Some`. The duration is not scaled, because the
/// observed process has its own timers.
pub fn assert_no_fault_for(
    description: &str,
    duration: Duration,
    mut fault: impl FnMut() -> Option<String>,
) {
    let start = Instant::now();
    while start.elapsed() < duration {
        let polled_at = Instant::now();
        if let Some(fault) = fault() {
            panic!("{description}: {fault} after {:?}", start.elapsed());
        }
        std::thread::sleep(
            (polled_at.elapsed() * 4).clamp(Duration::from_millis(20), Duration::from_millis(300)),
        );
    }
}

/// Like [`assert_no_fault_for`], for a question that may stay unanswered. Also panics if `ask` never has an answer,
/// because nothing was observed then.
pub fn assert_no_faulty_answer_for<T>(
    description: &str,
    duration: Duration,
    mut ask: impl FnMut() -> Option<T>,
    fault: impl Fn(T) -> Option<String>,
) {
    let mut has_answer = false;
    assert_no_fault_for(description, duration, || {
        let answer = ask()?;
        has_answer = true;
        fault(answer)
    });
    assert!(has_answer, "{description}: no answer within {duration:?}");
}

/// Prints a line, which the test harness shows if the test fails.
pub fn log_line(line: &str) {
    println!("{line}");
}
