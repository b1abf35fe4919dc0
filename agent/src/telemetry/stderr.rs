//! Standard error behind a queue, so that a blocked pipe or journal blocks no thread that logs.

use std::io;
use std::sync::OnceLock;

use nix::sys::signal::{SigSet, SigmaskHow};
use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};

/// Further lines are dropped while so many wait.
const LINES: usize = 4096;

/// A process has one standard error.
static DROPPED: OnceLock<ErrorCounter> = OnceLock::new();

/// Starts the thread that writes. Dropping the guard waits up to a second for the queued lines.
pub fn queued() -> (NonBlocking, WorkerGuard) {
    // The thread inherits this mask, so it never takes a signal that another thread waits for.
    let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let builder = NonBlockingBuilder::default().buffered_lines_limit(LINES).thread_name("log");
    let (writer, guard) = builder.finish(io::stderr());
    // Neither call can fail with these arguments.
    let _restored = before.and_then(|before| before.thread_set_mask());
    DROPPED.get_or_init(|| writer.error_counter());
    (writer, guard)
}

/// Lines that were dropped because the queue was full.
#[must_use]
pub fn dropped_lines() -> u64 {
    DROPPED.get().map_or(0, |counter| counter.dropped_lines() as u64)
}
