//! Standard error behind a queue, so that a blocked pipe or journal blocks no thread that logs.

use std::io;
use std::sync::OnceLock;

use nix::sys::signal::{SigSet, SigmaskHow};
use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};

/// Capacity of the queue of log lines. Further lines are dropped while it is full.
const MAX_QUEUED_LINES: usize = 4096;

/// Counter of log lines dropped from the full queue. Global, because a process has only one standard error.
static DROPPED_LINES: OnceLock<ErrorCounter> = OnceLock::new();

/// Starts the writer thread. Dropping the guard waits up to a second for the queued lines.
pub fn queued() -> (NonBlocking, WorkerGuard) {
    // The thread inherits this mask, so it never takes a signal that another thread waits for.
    let old_mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let builder =
        NonBlockingBuilder::default().buffered_lines_limit(MAX_QUEUED_LINES).thread_name("log");
    let (writer, guard) = builder.finish(io::stderr());
    // Neither call can fail with these arguments.
    let _restored = old_mask.and_then(|old_mask| old_mask.thread_set_mask());
    DROPPED_LINES.get_or_init(|| writer.error_counter());
    (writer, guard)
}

/// Returns the number of lines dropped because the queue was full.
#[must_use]
pub(crate) fn dropped_lines() -> u64 {
    DROPPED_LINES.get().map_or(0, |counter| counter.dropped_lines() as u64)
}
