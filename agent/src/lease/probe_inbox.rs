//! Passes authenticated probes of the paths between voters from the lease thread to their controller.

use std::sync::{Mutex, PoisonError};

use lvsmesh_core::fleet::peer_paths::Probe;
use lvsmesh_core::time::Mono;

/// Several seconds of probes from all voters. Further ones are dropped.
const MAX_QUEUED_PROBES: usize = 256;

/// The probes, each with its time of arrival.
#[derive(Debug, Default)]
pub(crate) struct ProbeInbox(Mutex<Vec<(Mono, Probe)>>);

impl ProbeInbox {
    /// Queues a probe without blocking. If the inbox is locked or full, the probe is dropped like a lost datagram.
    pub(super) fn push(&self, now: Mono, probe: Probe) {
        if let Some(mut probes) = self.0.try_lock().ok().filter(|it| it.len() < MAX_QUEUED_PROBES) {
            probes.push((now, probe));
        }
    }

    pub(crate) fn take(&self) -> Vec<(Mono, Probe)> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
