//! systemd integration: signal handling, state notifications and the watchdog.

use sd_notify::NotifyState;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::error::{AppError, system_error};

/// Registers the handlers, and returns the reload signal (SIGHUP) and the stop signals.
pub(super) fn register_signals() -> Result<(Signal, StopSignals), AppError> {
    let register = |kind| signal(kind).map_err(system_error("register signal handlers"));
    let terminate = register(SignalKind::terminate())?;
    let interrupt = register(SignalKind::interrupt())?;
    Ok((register(SignalKind::hangup())?, StopSignals { terminate, interrupt }))
}

pub(super) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Waits for a stop signal, and returns its name.
    pub(super) async fn recv(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Feeds systemd's watchdog, if it is enabled, while the lease thread makes progress. `loop_count` returns that
/// thread's number of iterations, which increases at least once a second.
pub(super) async fn feed_watchdog(loop_count: impl Fn() -> u64, shutdown: CancellationToken) {
    let Some(watchdog_timeout) = sd_notify::watchdog_enabled() else {
        shutdown.cancelled().await;
        return;
    };
    let mut interval = tokio::time::interval(watchdog_timeout / 2);
    let mut progress = ProgressDetector::default();
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            _ = interval.tick() => if progress.has_advanced(loop_count()) {
                notify_systemd(&[NotifyState::Watchdog]);
            } else {
                tracing::error!("the thread that renews the VIP lease is stalled; skipping the watchdog notification so that systemd restarts the agent");
            },
        }
    }
}

/// Detects whether a counter has changed since it was last read.
#[derive(Debug, Default)]
struct ProgressDetector(Option<u64>);

impl ProgressDetector {
    fn has_advanced(&mut self, count: u64) -> bool {
        self.0.replace(count) != Some(count)
    }
}

pub(super) fn notify_systemd(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_counter_is_not_progress() {
        let mut progress = ProgressDetector::default();
        assert!(progress.has_advanced(0), "nothing to compare with yet");
        assert!(!progress.has_advanced(0));
        assert!(progress.has_advanced(1));
        assert!(!progress.has_advanced(1));
    }
}
