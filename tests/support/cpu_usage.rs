//! CPU time and wake-ups of a machine's threads, from the scheduler's statistics.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::netns::Namespace;

/// The CPU use of one or more threads.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    pub percent_of_a_core: f64,
    /// How often a thread was put on a CPU.
    pub wake_ups_per_second: f64,
}

/// Measures the CPU use of all processes in a namespace since its start. Threads that have exited are not counted.
#[derive(Debug)]
pub struct CpuMeter {
    namespace: Namespace,
    started_at: Instant,
    at_start: BTreeMap<PathBuf, ThreadCounters>,
}

#[derive(Debug)]
struct ThreadCounters {
    name: String,
    cpu_nanoseconds: f64,
    time_slices: f64,
}

impl CpuMeter {
    #[must_use]
    pub fn start(namespace: &Namespace) -> Self {
        let at_start = read_threads(namespace);
        Self { namespace: namespace.clone(), started_at: Instant::now(), at_start }
    }

    /// Returns the total, and the sum for each thread name. The threads of an agent's guard are all named `guard`.
    #[must_use]
    pub fn read(&self) -> (Usage, BTreeMap<String, Usage>) {
        let threads = read_threads(&self.namespace);
        let seconds = self.started_at.elapsed().as_secs_f64();
        let (mut total, mut by_name) = (Usage::default(), BTreeMap::<String, Usage>::new());
        for (path, now) in threads {
            let before = self.at_start.get(&path);
            let nanoseconds = now.cpu_nanoseconds - before.map_or(0.0, |it| it.cpu_nanoseconds);
            let time_slices = now.time_slices - before.map_or(0.0, |it| it.time_slices);
            for usage in [&mut total, by_name.entry(now.name).or_default()] {
                usage.percent_of_a_core += nanoseconds / 1e9 / seconds * 100.0;
                usage.wake_ups_per_second += time_slices / seconds;
            }
        }
        (total, by_name)
    }
}

/// Returns the counters of each thread, by its directory in `/proc`.
fn read_threads(namespace: &Namespace) -> BTreeMap<PathBuf, ThreadCounters> {
    let mut threads = BTreeMap::new();
    for pid in namespace.processes() {
        let command_line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"));
        let is_guard = command_line.is_ok_and(|line| line.split('\0').nth(1) == Some("guard"));
        for entry in std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten()
        {
            let path = entry.path();
            threads.extend(read_thread(&path, is_guard).map(|counters| (path, counters)));
        }
    }
    threads
}

fn read_thread(directory: &Path, is_guard: bool) -> Option<ThreadCounters> {
    let name = std::fs::read_to_string(directory.join("comm")).ok()?;
    // The time on a CPU, the time spent waiting for one, and the number of time slices.
    let statistics = std::fs::read_to_string(directory.join("schedstat")).ok()?;
    let mut fields = statistics.split_whitespace();
    Some(ThreadCounters {
        name: if is_guard { "guard" } else { name.trim_end() }.to_owned(),
        cpu_nanoseconds: fields.next()?.parse().ok()?,
        time_slices: fields.nth(1)?.parse().ok()?,
    })
}
