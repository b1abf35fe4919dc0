//! The lease thread's priority: always the highest nice level, and real-time priority if `beat.realtime` asks for it.
//!
//! A real-time thread that never sleeps would stop the machine. When one has run for [`LIMIT`] without a pause, the kernel sends SIGXCPU, which by default
//! ends the process. Here the thread loses its real-time priority instead, and an operator is told: from then on a busy machine may cost it the lease.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lvsmesh_core::doctor::process_privileges::PRIORITY as PRIORITY_REMEDY;
use lvsmesh_kernel::raw::{RealTimeThread, favour, lock_memory, real_time};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::counters::Counters;

/// Above nothing but what has to be: keepalived's default is 1, kernel threads that matter are at 50 and above.
const PRIORITY: i32 = 10;

/// A turn takes well under a millisecond.
const LIMIT: Duration = Duration::from_millis(50);

/// If the agent gets no chance to lower the priority by then, the kernel ends it.
const LAST_RESORT: Duration = Duration::from_secs(5);

/// The lease thread, if it has real-time priority.
pub type Favoured = Arc<OnceLock<RealTimeThread>>;

/// Puts the calling thread before other ordinary ones, which is also what is left of a real-time priority that is lost. Without the permission it runs as
/// any other; the profile then has to leave room for that.
pub(super) fn come_first() {
    if let Err(error) = favour() {
        tracing::warn!(%error, thread = std::thread::current().name().unwrap_or_default(), "cannot raise the CPU priority of this thread; {PRIORITY_REMEDY}");
    }
}

/// Asks for real-time priority, for the calling thread, and for memory that is never swapped out.
pub(super) fn ask(favoured: &Favoured) {
    match real_time(PRIORITY, LIMIT, LAST_RESORT) {
        // Only this thread sets it, once.
        Ok(thread) => drop(favoured.set(thread)),
        Err(error) => {
            tracing::warn!(%error, "cannot set real-time priority for the lease thread; consider beat.profile = \"relaxed\"");
        }
    }
    if let Err(error) = lock_memory() {
        tracing::warn!(%error, "cannot lock the agent's memory; it may be swapped out");
    }
}

/// Receives SIGXCPU.
#[derive(Debug)]
pub struct Demotion(Signal);

impl Demotion {
    /// From here on SIGXCPU does not end the process. To be called before the lease thread starts.
    ///
    /// # Errors
    ///
    /// If no handler can be had.
    pub fn register() -> std::io::Result<Self> {
        // What Linux calls it on every architecture that there is an agent for.
        signal(SignalKind::from_raw(nix::libc::SIGXCPU)).map(Self)
    }

    /// Takes the lease thread's real-time priority away when SIGXCPU comes, until `shutdown` is cancelled.
    pub async fn run(
        mut self,
        favoured: Favoured,
        counters: Arc<Counters>,
        shutdown: CancellationToken,
    ) {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                heard = self.0.recv() => if heard.is_none() {
                    return;
                },
            }
            // The kernel repeats the signal each second, and other programs may send it too.
            let Some(thread) = favoured.get().filter(|_| counters.demotions.get() == 0) else {
                continue;
            };
            match thread.demote() {
                Ok(()) => {
                    counters.demotions.add();
                    tracing::error!(
                        limit = ?LIMIT,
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
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_thread_that_never_pauses_loses_its_priority_and_the_process_lives() {
        let demotion = Demotion::register().unwrap();
        let (favoured, counters) = (Favoured::default(), Arc::new(Counters::default()));
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let run = tokio::spawn(demotion.run(favoured.clone(), Arc::clone(&counters), stopped));
        let (own, count) = (favoured.clone(), Arc::clone(&counters));
        let spins = std::thread::spawn(move || {
            ask(&own);
            // Without the right to real-time priority there is nothing to lose.
            let favoured = own.get().is_some();
            while favoured && count.demotions.get() == 0 {
                std::hint::spin_loop();
            }
            favoured
        });
        let favoured = tokio::task::spawn_blocking(|| spins.join().unwrap()).await.unwrap();
        assert!(favoured, "this test needs CAP_SYS_NICE");
        assert_eq!(counters.demotions.get(), 1);
        stop.cancel();
        run.await.unwrap();
    }
}
