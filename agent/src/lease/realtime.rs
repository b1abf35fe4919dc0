//! CPU priority of the lease thread: always nice -20, and real-time priority if `beat.realtime` is set.
//!
//! A real-time thread that never sleeps would freeze the machine. After [`SOFT_CPU_LIMIT`] without sleeping, the kernel
//! sends SIGXCPU, which by default terminates the process. The agent instead removes the thread's real-time priority
//! and logs an error. From then on, high load may cost it the lease.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lvsmesh_core::doctor::process_privileges::PRIORITY as PRIORITY_REMEDY;
use lvsmesh_kernel::raw::{
    RealTimeThread, lock_memory, set_highest_nice_priority, set_real_time_priority,
};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::counters::Counters;

/// Real-time priority of the lease thread: above keepalived's default (1), below important kernel threads (50 and up).
const REALTIME_PRIORITY: i32 = 10;

/// CPU time without sleeping after which the kernel sends SIGXCPU. A loop iteration takes well under a millisecond.
const SOFT_CPU_LIMIT: Duration = Duration::from_millis(50);

/// CPU time without sleeping after which the kernel kills the agent, if it has not lowered the priority by then.
const HARD_CPU_LIMIT: Duration = Duration::from_secs(5);

/// A handle to the lease thread, set once the thread has real-time priority.
pub type RealTimeHandle = Arc<OnceLock<RealTimeThread>>;

/// Raises the calling thread to nice -20, which also remains after real-time priority is lost. Without permission the
/// priority stays normal, and the timing profile must allow for that.
pub(super) fn raise_thread_priority() {
    if let Err(error) = set_highest_nice_priority() {
        tracing::warn!(%error, thread = std::thread::current().name().unwrap_or_default(), "cannot raise the CPU priority of this thread; {PRIORITY_REMEDY}");
    }
}

/// Requests real-time priority for the calling thread, and locks the process's memory against swapping.
pub(super) fn request_realtime_priority(handle: &RealTimeHandle) {
    match set_real_time_priority(REALTIME_PRIORITY, SOFT_CPU_LIMIT, HARD_CPU_LIMIT) {
        // Cannot fail: only this thread sets the handle, and only once.
        Ok(thread) => drop(handle.set(thread)),
        Err(error) => {
            tracing::warn!(%error, "cannot set real-time priority for the lease thread; \
                consider `profile = \"relaxed\"` under an uncommented `[beat]`");
        }
    }
    if let Err(error) = lock_memory() {
        tracing::warn!(%error, "cannot lock the agent's memory; it may be swapped out");
    }
}

/// The SIGXCPU handler that removes the lease thread's real-time priority.
#[derive(Debug)]
pub(crate) struct Demotion(Signal);

impl Demotion {
    /// Installs the handler, so that SIGXCPU no longer terminates the process. Call it before starting the lease
    /// thread.
    ///
    /// # Errors
    ///
    /// If the signal handler cannot be installed.
    pub(crate) fn register() -> std::io::Result<Self> {
        // `SignalKind` has no constructor for SIGXCPU. Linux defines it on all supported architectures.
        signal(SignalKind::from_raw(nix::libc::SIGXCPU)).map(Self)
    }

    /// Removes the lease thread's real-time priority when SIGXCPU arrives. Runs until `shutdown` is cancelled.
    pub(crate) async fn run(
        mut self,
        handle: RealTimeHandle,
        counters: Arc<Counters>,
        shutdown: CancellationToken,
    ) {
        while let Some(Some(())) = shutdown.run_until_cancelled(self.0.recv()).await {
            // Demote only once: the kernel repeats the signal every second, and other programs may send it too.
            let Some(thread) = handle.get().filter(|_| counters.demotions.get() == 0) else {
                continue;
            };
            match thread.demote() {
                Ok(()) => {
                    counters.demotions.add();
                    tracing::error!(
                        limit = ?SOFT_CPU_LIMIT,
                        "SIGXCPU: the lease thread exceeded its real-time CPU limit and lost real-time priority, so high load can now cause a failover. Restart the agent while it is a standby, and report this with the log"
                    );
                }
                Err(error) => {
                    tracing::error!(%error, "the lease thread exceeded its real-time CPU limit, and its priority cannot be lowered");
                }
            }
        }
    }
}

#[cfg(test)]
#[cfg(feature = "privileged")]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn spinning_thread_is_demoted_and_the_process_survives() {
        let demotion = Demotion::register().unwrap();
        let (favoured, counters) = (RealTimeHandle::default(), Arc::new(Counters::default()));
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let run = tokio::spawn(demotion.run(favoured.clone(), Arc::clone(&counters), stopped));
        let (thread_handle, thread_counters) = (favoured.clone(), Arc::clone(&counters));
        let spinner = std::thread::spawn(move || {
            request_realtime_priority(&thread_handle);
            // Without permission for real-time priority, no SIGXCPU would ever end the loop.
            let favoured = thread_handle.get().is_some();
            while favoured && thread_counters.demotions.get() == 0 {
                std::hint::spin_loop();
            }
            favoured
        });
        let favoured = tokio::task::spawn_blocking(|| spinner.join().unwrap()).await.unwrap();
        assert!(favoured, "this test needs CAP_SYS_NICE");
        assert_eq!(counters.demotions.get(), 1);
        stop.cancel();
        run.await.unwrap();
    }
}
