//! What systemd asks of the agent, and what it is told.

use sd_notify::NotifyState;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::error::{AppError, system};

/// What people and systemd ask by.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    pub(super) fn register() -> Result<Self, AppError> {
        let register = |kind| signal(kind).map_err(system("register signal handlers"));
        Ok(Self {
            terminate: register(SignalKind::terminate())?,
            interrupt: register(SignalKind::interrupt())?,
            hangup: register(SignalKind::hangup())?,
        })
    }

    /// The way to be asked to read the configuration again, and the rest.
    pub(super) fn split(self) -> (Signal, Stop) {
        (self.hangup, Stop { terminate: self.terminate, interrupt: self.interrupt })
    }
}

/// What asks the agent to stop.
pub(super) struct Stop {
    terminate: Signal,
    interrupt: Signal,
}

impl Stop {
    /// Waits for one, and returns its name.
    pub(super) async fn asked(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Feeds systemd's watchdog, if there is one, for as long as the lease thread goes through its loop. `turns` counts its rounds, at least one a second.
pub(super) async fn watchdog(turns: impl Fn() -> u64, shutdown: CancellationToken) {
    let Some(patience) = sd_notify::watchdog_enabled() else {
        shutdown.cancelled().await;
        return;
    };
    let mut interval = tokio::time::interval(patience / 2);
    let mut progress = Progress::default();
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            _ = interval.tick() => if progress.since_last(turns()) {
                notify(&[NotifyState::Watchdog]);
            } else {
                tracing::error!("the thread that renews the VIP lease is stalled; skipping the watchdog notification so that systemd restarts the agent");
            },
        }
    }
}

/// Whether a counter has moved since it was last read.
#[derive(Debug, Default)]
struct Progress(Option<u64>);

impl Progress {
    fn since_last(&mut self, count: u64) -> bool {
        self.0.replace(count) != Some(count)
    }
}

pub(super) fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_that_goes_on_is_progress() {
        let mut progress = Progress::default();
        assert!(progress.since_last(0), "nothing to compare with yet");
        assert!(!progress.since_last(0));
        assert!(progress.since_last(1));
        assert!(!progress.since_last(1));
    }
}
