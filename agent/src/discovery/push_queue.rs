//! What clients of `SyncPool` say of pools, until the pools' sources have taken it. Only the leader has any.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use lvsmesh_core::model::RealServer;
use tokio::sync::watch;

/// By pool. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct PushQueues(Arc<Mutex<BTreeMap<String, watch::Sender<PushedPool>>>>);

/// What is said of one pool.
#[derive(Clone, Debug, Default)]
pub struct PushedPool {
    /// Grows with each client.
    pub client: u64,
    /// Grows with each message, and when a client ends.
    pub count: u64,
    /// The last of these that is in the log, or changed nothing.
    pub taken: u64,
    /// `None`: there is no client.
    pub real_servers: Option<Vec<RealServer>>,
}

impl PushQueues {
    /// The place for what is said of that pool.
    pub(crate) fn of(&self, pool: &str) -> watch::Sender<PushedPool> {
        // Nothing panics while it is locked.
        let mut pools = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pools.entry(pool.to_owned()).or_default().clone()
    }
}

/// Somebody who fills a pool. When it is dropped there is nobody any more, unless another one has come meanwhile.
#[derive(Debug)]
pub(crate) struct Client {
    said: watch::Sender<PushedPool>,
    number: u64,
    /// How much had been said before it came.
    pub(crate) before: u64,
}

impl Client {
    /// Takes the place of whoever filled the pool before.
    pub(crate) fn of(said: watch::Sender<PushedPool>) -> Self {
        let (mut number, mut before) = (0, 0);
        said.send_modify(|said| {
            said.client += 1;
            (number, before) = (said.client, said.count);
        });
        Self { said, number, before }
    }

    /// Says which real servers the pool has. Returns whether it is still this client's.
    pub(crate) fn say(&self, real_servers: Option<Vec<RealServer>>) -> bool {
        self.said.send_if_modified(|said| {
            let own = said.client == self.number;
            if own {
                said.count += 1;
                said.real_servers = real_servers;
            }
            own
        })
    }

    /// Returns when more was taken than before, with how much that is; `None` if another client has come.
    pub(crate) async fn taken(&self, before: u64) -> Option<u64> {
        let mut said = self.said.subscribe();
        let news = |said: &PushedPool| said.client != self.number || said.taken > before;
        let said = said.wait_for(news).await.ok()?;
        (said.client == self.number).then_some(said.taken)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.say(None);
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {PushQueues as Pushed, PushedPool as Said};

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_client_counts() {
        let pushed = PushQueues::default();
        let found = || Some(vec![RealServer::new([10, 0, 0, 1].into(), 80, 1)]);
        let (said, first) = (pushed.of("web"), Client::of(pushed.of("web")));
        assert!(first.say(found()));
        said.send_modify(|said| said.taken = said.count);
        assert_eq!(first.taken(0).await, Some(1));
        let second = Client::of(pushed.of("web"));
        assert_eq!(first.taken(1).await, None, "it learns that another one has come");
        assert!(second.say(found()) && !first.say(None));
        drop(first);
        assert!(said.borrow().real_servers.is_some(), "it takes nothing along");
        drop(second);
        assert!(said.borrow().real_servers.is_none());
        assert!(pushed.of("mail").borrow().real_servers.is_none());
    }
}
