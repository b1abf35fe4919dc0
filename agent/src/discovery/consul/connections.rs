//! Limits the connections of all pools to one Consul agent. By default it accepts 200 from each address, and other
//! programs on the director need some of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const MAX_WATCHES: usize = 100;
const MAX_READS: usize = 32;

/// The connections to each agent, by its URL, so that one that hangs delays no other. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(in crate::discovery) struct ConsulConnections(
    Arc<Mutex<BTreeMap<String, Weak<AgentConnections>>>>,
);

#[derive(Debug)]
pub(super) struct AgentConnections {
    watches: Arc<Semaphore>,
    reads: Semaphore,
}

impl ConsulConnections {
    pub(super) fn to_agent(&self, url: &str) -> Arc<AgentConnections> {
        let mut agents = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        agents.retain(|_, agent| agent.strong_count() > 0);
        let agent = agents.entry(url.trim_end_matches('/').to_owned()).or_default();
        agent.upgrade().unwrap_or_else(|| {
            let watches = Arc::new(Semaphore::new(MAX_WATCHES));
            let new = Arc::new(AgentConnections { watches, reads: Semaphore::new(MAX_READS) });
            *agent = Arc::downgrade(&new);
            new
        })
    }
}

impl AgentConnections {
    /// Returns the right to keep a blocking query open, unless too many pools have it.
    pub(super) fn try_watch(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.watches).try_acquire_owned().ok()
    }

    /// Runs a `request` that does not block, once a connection is free. Each pool has at most one waiting.
    pub(super) async fn read<T>(&self, request: impl Future<Output = T>) -> T {
        // The semaphore is never closed.
        let _permit = self.reads.acquire().await;
        request.await
    }
}
