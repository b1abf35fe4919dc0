//! Forwards raft-rs's `slog` records to `tracing`.

use slog::{Drain, Level, Never, OwnedKVList, Record};

/// Returns a logger for raft-rs. Its `info` level reports protocol steps, so it is mapped to `debug`.
pub(super) fn logger() -> slog::Logger {
    slog::Logger::root(TracingDrain, slog::o!())
}

struct TracingDrain;

impl Drain for TracingDrain {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        let text = record.msg();
        match record.level() {
            Level::Critical | Level::Error => {
                tracing::error!(target: "raft", text = %text, "raft-rs");
            }
            Level::Warning => {
                tracing::warn!(target: "raft", text = %text, "raft-rs");
            }
            Level::Info => {
                tracing::debug!(target: "raft", text = %text, "raft-rs");
            }
            Level::Debug | Level::Trace => {
                tracing::trace!(target: "raft", text = %text, "raft-rs");
            }
        }
        Ok(())
    }
}
