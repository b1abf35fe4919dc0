//! Real servers from a client that calls `SyncPool`: what has no source of its own here gets one there.

use lvsmesh_core::discovery::Targets;
use tokio::sync::watch;

use super::push_queue::{PushQueues, PushedPool};
use super::source::Source;

/// What is said of one pool.
#[derive(Debug)]
pub(super) struct Push {
    said: watch::Sender<PushedPool>,
    /// How much of it the last snapshot had.
    count: u64,
}

impl Push {
    pub(super) fn new(pushed: &PushQueues, pool: &str) -> Self {
        Self { said: pushed.of(pool), count: 0 }
    }
}

impl Source for Push {
    async fn due(&mut self) {
        // Whoever waits for another snapshot has taken the last one.
        self.said
            .send_if_modified(|said| std::mem::replace(&mut said.taken, self.count) != self.count);
        let mut said = self.said.subscribe();
        // This end of it is held here.
        let _news = said.wait_for(|said| said.count != self.count).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, String> {
        let said = self.said.borrow().clone();
        self.count = said.count;
        let real_servers = said.real_servers.ok_or("no SyncPool client is connected")?;
        Ok(Targets { real_servers, ignored: Vec::new(), unhealthy: [].into() })
    }
}
