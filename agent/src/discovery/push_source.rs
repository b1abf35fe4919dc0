//! Push discovery: a `SyncPool` client supplies the real servers, for registries without a built-in source.

use lvsmesh_core::discovery::Targets;
use tokio::sync::watch;

use super::push_queue::{PushQueues, PushedPool};
use super::source::Source;

/// Discovery source that reads the state pushed for one pool.
#[derive(Debug)]
pub(super) struct Push {
    channel: watch::Sender<PushedPool>,
    /// The pool's update count at the last snapshot.
    last_seen_update_count: u64,
}

#[derive(Debug, thiserror::Error)]
#[error("no SyncPool client is connected")]
pub(super) struct NoClient;

impl Push {
    pub(super) fn new(queues: &PushQueues, pool: &str) -> Self {
        Self { channel: queues.channel_for(pool), last_seen_update_count: 0 }
    }
}

impl Source for Push {
    type Error = NoClient;

    async fn wait_until_due(&mut self) {
        // The caller waits for another snapshot, so it has processed the last one.
        self.channel.send_if_modified(|state| {
            std::mem::replace(&mut state.taken, self.last_seen_update_count)
                != self.last_seen_update_count
        });
        let mut state = self.channel.subscribe();
        // Cannot fail, because `self` holds the sender.
        let _update = state.wait_for(|state| state.count != self.last_seen_update_count).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, NoClient> {
        let state = self.channel.borrow().clone();
        self.last_seen_update_count = state.count;
        let real_servers = state.real_servers.ok_or(NoClient)?;
        Ok(Targets { real_servers, ..Targets::default() })
    }
}
