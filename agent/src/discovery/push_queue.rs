//! Holds the real servers pushed by `SyncPool` clients until each pool's source consumes them. Used only on the leader.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use lvsmesh_core::model::RealServer;
use tokio::sync::watch;

/// The real servers that `SyncPool` clients have pushed, by pool name. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct PushQueues(Arc<Mutex<BTreeMap<String, watch::Sender<PushedPool>>>>);

/// The latest state that a `SyncPool` client pushed for one pool.
#[derive(Clone, Debug, Default)]
pub(crate) struct PushedPool {
    /// Sequence number of the current client. Incremented for each new client.
    pub client: u64,
    /// Update counter. Incremented for each message and when a client disconnects.
    pub count: u64,
    /// The value of `count` at the last update that was processed: committed to the log, or found to change nothing.
    pub taken: u64,
    /// `None` if no client is connected.
    pub real_servers: Option<Vec<RealServer>>,
}

impl PushQueues {
    /// Returns the channel for `pool`, creating it if needed.
    pub(crate) fn channel_for(&self, pool: &str) -> watch::Sender<PushedPool> {
        // Nothing panics while it is locked.
        let mut pools = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pools.entry(pool.to_owned()).or_default().clone()
    }
}

/// A `SyncPool` client of one pool. Dropping it clears the pushed state, unless a newer client has replaced it.
#[derive(Debug)]
pub(crate) struct PushClient {
    channel: watch::Sender<PushedPool>,
    client_id: u64,
    pub(crate) update_count_at_connect: u64,
}

impl PushClient {
    /// Registers a client, replacing the pool's previous client.
    pub(crate) fn register(channel: watch::Sender<PushedPool>) -> Self {
        let (mut client_id, mut update_count_at_connect) = (0, 0);
        channel.send_modify(|channel| {
            channel.client += 1;
            (client_id, update_count_at_connect) = (channel.client, channel.count);
        });
        Self { channel, client_id, update_count_at_connect }
    }

    /// Sets the pool's real servers. Returns `false`, and changes nothing, if a newer client has replaced this one.
    pub(crate) fn push(&self, real_servers: Option<Vec<RealServer>>) -> bool {
        self.channel.send_if_modified(|state| {
            let is_current = state.client == self.client_id;
            if is_current {
                state.count += 1;
                state.real_servers = real_servers;
            }
            is_current
        })
    }

    /// Waits until the processed update count exceeds `after`, and returns it. `None` if this client was replaced.
    pub(crate) async fn wait_until_processed(&self, after: u64) -> Option<u64> {
        let mut state = self.channel.subscribe();
        let is_done = |state: &PushedPool| state.client != self.client_id || state.taken > after;
        let state = state.wait_for(is_done).await.ok()?;
        (state.client == self.client_id).then_some(state.taken)
    }
}

impl Drop for PushClient {
    fn drop(&mut self) {
        self.push(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn newest_client_replaces_previous_client() {
        let queues = PushQueues::default();
        let real_servers = || Some(vec![RealServer::new([10, 0, 0, 1].into(), 80, 1)]);
        let (state, first) =
            (queues.channel_for("web"), PushClient::register(queues.channel_for("web")));
        assert!(first.push(real_servers()));
        state.send_modify(|state| state.taken = state.count);
        assert_eq!(first.wait_until_processed(0).await, Some(1));
        let second = PushClient::register(queues.channel_for("web"));
        assert_eq!(
            first.wait_until_processed(1).await,
            None,
            "it learns that another one has come"
        );
        assert!(second.push(real_servers()) && !first.push(None));
        drop(first);
        assert!(state.borrow().real_servers.is_some(), "it takes nothing along");
        drop(second);
        assert!(state.borrow().real_servers.is_none());
        assert!(queues.channel_for("mail").borrow().real_servers.is_none());
    }
}
